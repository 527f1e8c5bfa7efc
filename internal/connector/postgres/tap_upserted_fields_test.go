package postgres

import (
	"weir/internal/connector/text"
	"weir/internal/failure/exitcode"
	"weir/stream"
)

func testMissingUpsertedFieldIsRejected(d *testDatabase) {
	d.exec(`CREATE TABLE renamed (n int PRIMARY KEY, quantity int, doc jsonb); INSERT INTO renamed VALUES (1, 2, '{}')`)
	for _, cfg := range []Config{{Table: "renamed"}, {Query: "SELECT * FROM renamed"}} {
		for path, wantRejected := range map[string]bool{"quantity": false, "doc.any": false, "qty": true} {
			cfg.text = text.WithUpsertedFields(text.Config{}, []text.UpsertedField{{Path: path}})
			_, _, err := d.readLines(d.openReader(d.newTap(cfg), nil), 1)
			if (err != nil) != wantRejected || wantRejected && stream.ExitCode(err) != exitcode.Data {
				d.Errorf("%s of %s%s: got %v, want a rejection: %t", path, cfg.Table, cfg.Query, err, wantRejected)
			}
		}
	}
}

package postgres

import (
	"fmt"
	"strings"

	"weir/stream"
)

// testTotalsGetEachRowOnce changes a table between two runs of a tap that feeds a cumulative total.
func testTotalsGetEachRowOnce(d *testDatabase) {
	const insert = `INSERT INTO summed VALUES (30, 2);`
	for _, c := range []struct{ cursor, change, wantError string }{
		{"", insert, ""},
		{"version", insert, ""},
		{"", insert + `DELETE FROM summed WHERE n = 10`, ""},
		{"n", insert + `DELETE FROM summed WHERE n = 10`, ""},
		{"version", `UPDATE summed SET version = 3 WHERE n = 10`, "twice"},
		{"version n", `UPDATE summed SET version = 2 WHERE n = 20`, "twice"},
		{"", `INSERT INTO summed VALUES (15, 3)`, "has not counted"},
	} {
		d.exec(`DROP TABLE IF EXISTS summed; CREATE TABLE summed (n int PRIMARY KEY, version int NOT NULL); INSERT INTO summed VALUES (10, 1), (20, 2)`)
		cfg := Config{Table: "summed", Cursor: strings.Fields(c.cursor), TotalRole: "sum"}
		first := d.openReader(d.newTap(cfg), nil)
		_, pos, err := d.readLines(first, -1)
		d.must(err)
		history, err := first.(stream.HistoryReader).ReadHistory(d.Context(), pos, true)
		d.must(err)
		d.exec(c.change)
		tap := d.newTap(cfg)
		unread, _ := tap.(stream.RereadTap).Unread(d.Context(), "", history)
		lines, _, err := d.readLines(d.openReader(tap, history), -1)
		if c.wantError == "" {
			d.must(err)
			d.expectRows(lines, "30")
		} else if !unread || len(lines) > 0 || !strings.Contains(fmt.Sprint(err), c.wantError) {
			d.Errorf("%+v: unread is %v, and the tap gives %q, %v", c, unread, lines, err)
		}
	}
}

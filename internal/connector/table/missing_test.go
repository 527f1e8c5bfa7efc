package table

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"

	"weir/internal/connector/file/write"
	"weir/internal/connector/store/storetest"
	"weir/stream"
)

// The log names a column that no row has, once, and no column that some row has.
func TestWarnMissing(t *testing.T) {
	columns := []Column{{Name: "user", JSON: "user"}, {Name: "typo", JSON: "usr"}, {Name: "from", Header: "hots"}, {Name: "raw"}}
	rs := storetest.NumberedRecords(0, 1)
	rs[0].Body = []byte(`{"user":null}` + strings.Repeat("\n{}", missingRows-3) + "\n" + `{"user":1}`) // one row fewer than missingRows
	for name, tt := range map[string]struct{ writes, warns, rows string }{
		"many rows": {"xxx", "open", "1000"},
		"few rows":  {"x", "closed", "999"},
	} {
		var log bytes.Buffer
		s := WarnOfNullColumns(write.Discard(), columns, slog.New(slog.NewTextHandler(&log, nil)))
		for range tt.writes {
			if err := s.Write(t.Context(), rs, stream.Seen{}); err != nil {
				t.Fatal(err)
			}
		}
		if warned := log.Len() > 0; warned != (tt.warns == "open") {
			t.Errorf("%s: before it is closed the log has %q", name, log.String())
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
		got := log.String()
		if strings.Count(got, "WARN") != 2 || !strings.Contains(got, "column=typo is=json:usr lines="+tt.rows) || !strings.Contains(got, "column=from is=header:hots") {
			t.Errorf("%s: the log has %q, want typo and from, once each", name, got)
		}
	}
}

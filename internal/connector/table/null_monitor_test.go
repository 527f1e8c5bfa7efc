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

// A column that is NULL in every row is logged once. A column that has a value in any row is not logged.
func TestWarnOfNullColumns(t *testing.T) {
	columns := []Column{{Name: "user", JSON: "user"}, {Name: "typo", JSON: "usr"}, {Name: "from", Header: "hots"}, {Name: "raw"}}
	rs := storetest.NumberedRecords(0, 1)
	rs[0].Body = []byte(`{"user":null}` + strings.Repeat("\n{}", nullWarningRows-3) + "\n" + `{"user":1}`) // one row fewer than nullWarningRows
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

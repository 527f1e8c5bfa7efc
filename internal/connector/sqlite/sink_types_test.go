package sqlite

import (
	"path/filepath"
	"strings"
	"testing"

	"weir/internal/connector/store/storetest"
	"weir/internal/connector/table"
	"weir/stream"
)

// upsertBlocks writes each block with a sink of its own, and returns the errors. The table t has the key k and the column v.
func upsertBlocks(t *testing.T, path string, columns []table.Column, blocks ...string) (errs []error) {
	t.Helper()
	for i, block := range blocks {
		s := NewSink(path, table.Config{Table: "t", Columns: columns, Upsert: []string{"k"}})
		records := storetest.NumberedRecords(i, i+1)
		records[0].Body = []byte(block)
		if err := s.Write(t.Context(), records, stream.Seen{}); err != nil {
			errs = append(errs, err)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
	return errs
}

var keyAndValue = []table.Column{{Name: "k", JSON: "k"}, {Name: "v", JSON: "v"}}

func TestSinkConvertsByDeclaredType(t *testing.T) {
	const rejected = ""
	for _, tc := range []struct{ declared, value, want string }{
		{"INTEGER", `""`, "NULL"}, {"INTEGER", `" 007"`, "7"}, {"INT", `"1.5"`, "1.5"}, {"INTEGER", `"TRUE"`, "1"},
		{"INTEGER", `"n/a"`, rejected}, {"INTEGER", `"0x10"`, rejected}, {"INTEGER", `"1-2"`, rejected}, {"INTEGER", `[1]`, rejected},
		{"BIGINT", `18446744073709551615`, rejected}, {"DECIMAL(9,2)", `"9.50"`, "9.5"},
		{"REAL", `"2"`, "2.0"}, {"REAL", `"NaN"`, "NULL"}, {"DOUBLE", `9007199254740993`, rejected}, {"REAL", `1e999`, rejected},
		{"BOOLEAN", `"False"`, "0"}, {"BOOLEAN", `"yes"`, "1"}, {"BOOLEAN", `""`, "NULL"}, {"BOOLEAN", `"maybe"`, rejected},
		{"DATE", `""`, "NULL"}, {"INTERVAL", `"1 day"`, "'1 day'"}, {"VARCHAR(9)", `""`, "''"}, {"TEXT", `"007"`, "'007'"}, {"", `""`, "''"},
	} {
		for _, columns := range [][]table.Column{keyAndValue, nil} {
			path := filepath.Join(t.TempDir(), "x.db")
			sqliteExec(t, path, "CREATE TABLE t (k INTEGER PRIMARY KEY, V "+tc.declared+")")
			errs := upsertBlocks(t, path, columns, `{"k":"1","v":`+tc.value+`}`)
			got := strings.Join(querySortedColumn(t, path, "SELECT quote(v) FROM t"), " ")
			if got != tc.want || (len(errs) == 1 && stream.IsPoison(errs[0])) != (tc.want == rejected) {
				t.Errorf("%s in %s: got %q and %v, want %q", tc.value, tc.declared, got, errs, tc.want)
			}
		}
	}
}

func TestSinkChoosesColumnTypes(t *testing.T) {
	const untyped = `CREATE TABLE "t" ("k" , "v" , PRIMARY KEY ("k"));`
	for _, tc := range []struct {
		before       string
		blocks       []string
		types, want  string
		wantFailures int
	}{
		{"", []string{`{"k":"1","v":"10"}`, `{"k":1,"v":11}`}, "TEXT,TEXT", "'1':'11'", 0},
		{"", []string{`{"k":1,"v":2.0}`, `{"k":"1","v":"3"}`}, "BIGINT,REAL", "1:3.0", 0},
		{"", []string{`{"k":1,"v":1}` + "\n" + `{"k":"1","v":"a"}`}, "TEXT,", "'1':'a'", 0},
		{"", []string{`{"k":1,"v":1}` + "\n" + `{"k":2,"v":"NaN"}` + "\n" + `{"k":3,"v":0.5}`}, "BIGINT,NUMERIC", "1:1 2:NULL 3:0.5", 0},
		{"", []string{`{"k":1,"v":null}`, `{"k":2,"v":5}`}, "BIGINT,", "1:NULL 2:5", 0},
		{"", []string{`{"k":1,"v":18446744073709551615}`}, "BIGINT,", "1:'18446744073709551615'", 0},
		{"", []string{`{"v":1}`, `{"k":1,"v":true}`, `{"k":2,"v":"?"}` + "\n" + `{"k":3,"v":"no"}`}, "BIGINT,BOOLEAN", "1:1 3:0", 2},
		{untyped, []string{`{"k":1,"v":"a"}`}, "BIGINT,TEXT", "1:'a'", 0},
		{untyped + `INSERT INTO t VALUES ('1', 5)`, []string{`{"k":"1","v":""}`}, ",", "'1':''", 0},
		{untyped + `CREATE INDEX mine ON t (v)`, []string{`{"k":1,"v":"a"}`}, ",", "1:'a'", 0},
	} {
		path := filepath.Join(t.TempDir(), "x.db")
		sqliteExec(t, path, tc.before+";SELECT 1")
		errs := upsertBlocks(t, path, keyAndValue, tc.blocks...)
		types := querySortedColumn(t, path, "SELECT group_concat(type) FROM pragma_table_info('t')")[0]
		got := strings.Join(querySortedColumn(t, path, "SELECT quote(k) || ':' || quote(v) FROM t"), " ")
		if types != tc.types || got != tc.want || len(errs) != tc.wantFailures {
			t.Errorf("%q: got the types %q, the rows %s and %v, want %+v", tc.blocks, types, got, errs, tc)
		}
	}
}

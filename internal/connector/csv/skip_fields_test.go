package csv

import (
	"bytes"
	"strings"
	"testing"
)

// FuzzSkippedFields compares the fast path with the general one, where it skips several columns in a row.
func FuzzSkippedFields(f *testing.F) {
	for _, field := range []string{"", "x", "seven77", "a longer field than one word", `"a,b"`, `a"b`, `a\b`, "é", "\xc3", "a\r", "a\n", "#", "a,b"} {
		for i := range 7 {
			fields := strings.Split("1,22,,4444,55555,6,c", ",")
			fields[i] = field
			f.Add([]byte(strings.Join(fields, ",") + "\nthe next row, with more, fields, in it"))
		}
	}
	f.Add([]byte(",,,,,,\nthe next row"))
	f.Fuzz(func(t *testing.T, row []byte) {
		for _, sep := range []string{",", "\t"} {
			text, names := bytes.ReplaceAll(row, []byte(","), []byte(sep)), strings.Split("a,long,b,d,e,f,c", ",")
			for _, selected := range [][]string{nil, {"a", "c"}} {
				format, err := Detect([]byte(strings.Join(names, sep)+"\n"), Dialect{Sep: sep, Names: names}, 1<<20, true, false, false)
				if err != nil || format.SelectColumns(selected, nil) != nil {
					t.Fatalf("no format: %v", err)
				}
				format.SetRequiredColumns([]string{"c"}, 1)
				checkFastPath(t, format, text)
			}
		}
	})
}

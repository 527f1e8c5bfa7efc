package write

import (
	"bytes"
	"testing"

	"weir/internal/base/fieldpath"
)

var fastPathLines = []string{`{"a":-1.5e3,"b":"x,é"}`, `{"a": null, "b": "=\n"}`, `{"a":[{"c":0}],"b":false}`, `{"a":true,"b":""}`}

// checkFastPath reports whether the fast path accepts a line. If so, it checks that the general path gives the same
// row.
func checkFastPath(t *testing.T, line string) bool {
	e := newCSVEncoding([]string{"a", "b"})
	got, matched := e.appendRowFast(nil, []byte(line))
	if !matched {
		return false
	}
	cells := make([][]byte, 2)
	if err := e.extractValues(cells, []byte(line)); err != nil {
		t.Fatalf("%q is taken, but %v", line, err)
	}
	for i, value := range cells {
		cells[i] = nil
		if value[0] != 'n' {
			cells[i] = e.appendTextCell(nil, fieldpath.AppendUnquoted(nil, value))
		}
	}
	if want := bytes.Join(cells, []byte(",")); !bytes.Equal(got, want) {
		t.Fatalf("%q: got %q, want %q", line, got, want)
	}
	return true
}

func TestCSVFastPathMatchesGeneralPath(t *testing.T) {
	for _, line := range fastPathLines {
		if !checkFastPath(t, line) {
			t.Errorf("%s is not usual", line)
		}
		for i := range len(line) {
			for _, c := range []string{"", " ", "\t", `"`, `\`, ",", "}", "0", ".", "n", "\xff"} {
				checkFastPath(t, line[:i]+c+line[i+1:])
				checkFastPath(t, line[:i]+c+line[i:])
				checkFastPath(t, line[:i]+c)
			}
		}
	}
}

func FuzzUsualRowOfCSV(f *testing.F) {
	for _, line := range fastPathLines {
		f.Add(line)
	}
	f.Fuzz(func(t *testing.T, line string) { checkFastPath(t, line) })
}

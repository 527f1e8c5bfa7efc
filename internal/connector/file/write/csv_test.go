package write

import (
	"bytes"
	"testing"

	"weir/internal/base/fieldpath"
)

var usualLines = []string{`{"a":-1.5e3,"b":"x,é"}`, `{"a": null, "b": "=\n"}`, `{"a":[{"c":0}],"b":false}`, `{"a":true,"b":""}`}

// checkUsual reports whether a line is usual, and then compares its row with that of the general path.
func checkUsual(t *testing.T, line string) bool {
	e := newCSV([]string{"a", "b"})
	got, usual := e.appendUsual(nil, []byte(line))
	if !usual {
		return false
	}
	cells := make([][]byte, 2)
	if err := e.split(cells, []byte(line)); err != nil {
		t.Fatalf("%q is taken, but %v", line, err)
	}
	for i, value := range cells {
		cells[i] = nil
		if value[0] != 'n' {
			cells[i] = e.appendCell(nil, fieldpath.AppendUnquoted(nil, value))
		}
	}
	if want := bytes.Join(cells, []byte(",")); !bytes.Equal(got, want) {
		t.Fatalf("%q: got %q, want %q", line, got, want)
	}
	return true
}

func TestUsualRowsOfCSV(t *testing.T) {
	for _, line := range usualLines {
		if !checkUsual(t, line) {
			t.Errorf("%s is not usual", line)
		}
		for i := range len(line) {
			for _, c := range []string{"", " ", "\t", `"`, `\`, ",", "}", "0", ".", "n", "\xff"} {
				checkUsual(t, line[:i]+c+line[i+1:])
				checkUsual(t, line[:i]+c+line[i:])
				checkUsual(t, line[:i]+c)
			}
		}
	}
}

func FuzzUsualRowOfCSV(f *testing.F) {
	for _, line := range usualLines {
		f.Add(line)
	}
	f.Fuzz(func(t *testing.T, line string) { checkUsual(t, line) })
}

package csvrows

import (
	"bytes"
	"encoding/csv"
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"weir/internal/base/fieldpath"
)

var fastPathLines = []string{`{"a":-1.5e3,"b":"x,é"}`, `{"a": null, "b": "=\n"}`, `{"a":[{"c":0}],"b":false}`, `{"a":true,"b":""}`}

// checkFastPath reports whether the fast path accepts a line. If so, it checks that the general path gives the same
// row.
func checkFastPath(t *testing.T, line string) bool {
	e := New([]string{"a", "b"})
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

func FuzzCSVCell(f *testing.F) {
	for _, text := range []string{"", "=1", "@a", "a,\"b\"\nc", "-5", `{"a":{"b":1}}`} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		e := New([]string{"a", "a.b"})
		_ = e.NewRowBuffer().Add([]byte(text), nil)
		text = strings.ReplaceAll(strings.ToValidUTF8(text, ""), "\r", "") // Package csv drops a CR before a newline.
		line, _ := json.Marshal(map[string]string{"a": text})
		rows := e.NewRowBuffer()
		if err := rows.Add(line, nil); err != nil {
			t.Fatal(err)
		}
		data, _ := rows.Finish()
		got, err := csv.NewReader(bytes.NewReader(data)).Read()
		if err != nil || len(got) != 2 || !slices.Contains([]string{text, "'" + text}, got[0]) || strings.IndexAny(got[0], "=@\t") == 0 {
			t.Errorf("%q is read as %q, %v", data, got, err)
		}
	})
}

package tap

import (
	"bufio"
	"bytes"
	"io"
	"strings"
	"testing"
)

// Every text of up to six of these pieces gives the same row by appendRow and by encoding/csv. appendRow leaves out only what it says.
func TestAppendRowAgreesWithEncodingCSV(t *testing.T) {
	pieces := []string{"a", ",", `"`, "\n", "\r", "\\\x1fé", "\xc3"}
	keys := [][]byte{[]byte(`"a":`), []byte(`"b":`)}
	r := &rows{reader: reader{src: nameless{}, rule: rule{recordMax: 1000}}, buffer: bufio.NewReader(nil)}
	var try func(text []byte, more int)
	try = func(text []byte, more int) {
		for columns := 1; columns <= len(keys); columns++ {
			r.names, r.body = keys[:columns], r.body[:0]
			want, err := r.oddRow(text)
			if err != nil || len(r.body) == 0 || endsLine(text) || text[want-1] != '\n' {
				want, r.body = 0, r.body[:0]
			}
			if body, n := appendRow(nil, r.names, text); n != want || !bytes.Equal(body, r.body) {
				t.Fatalf("%q in %d columns: %d bytes make %s, want %d and %s", text, columns, n, body, want, r.body)
			}
		}
		for i := 0; more > 0 && i < len(pieces); i++ {
			try(append(text, pieces[i]...), more-1)
		}
	}
	try(nil, 6)
}

// nameless is a source that is only asked where it is.
type nameless struct{ source }

func (nameless) at() (string, int64) { return "", 0 }

func BenchmarkCSVBlocks(b *testing.B) {
	row := "123456,/api/v1/items/137,500,229.56\n"
	tp, _ := Stdin(io.MultiReader(strings.NewReader("id,url,status,ms\n"), &again{text: strings.Repeat(row, 100)}), Config{CSV: true, Block: true})
	r, _ := tp.Open(b.Context(), "stdin", nil)
	rows := 0
	for b.Loop() {
		out, _, err := r.Next(b.Context())
		if err != nil {
			b.Fatal(err)
		}
		rows += bytes.Count(out.Body, newline) + 1
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(rows), "ns/row")
}

package tap

import (
	"bufio"
	"bytes"
	"encoding/csv"
	"io"
	"strings"
	"testing"
)

// Every text of up to six of these pieces gives the same row by the fast path and by the general one. The reading of the first
// releases gives the same fields as encoding/csv wherever that accepts the row.
func TestRowsAgree(t *testing.T) {
	pieces := []string{"a", ",", `"`, "\n", "\r", "\\ é", "\xc3"}
	var readers []*rows
	for _, names := range []string{"x\n", "x,y\n"} {
		f, _ := Config{}.formOf([]byte(names), true, false, false)
		readers = append(readers, &rows{form: f, said: make(map[string]int)})
	}
	legacy, buffer := syntax{sep: ',', width: 1, legacy: true}, bufio.NewReader(nil)
	var old row
	var try func(text []byte, more int)
	try = func(text []byte, more int) {
		for _, r := range readers {
			if body, n := r.form.appendRow(nil, text); n > 0 {
				r.body = r.body[:0]
				if want, err := r.object(text, false, false); n != want || err != nil || !bytes.Equal(body, r.body) {
					t.Fatalf("%q: %d bytes make %s, want %d and %s, %v", text, n, body, want, r.body, err)
				}
			}
		}
		buffer.Reset(bytes.NewReader(text))
		in := csv.NewReader(buffer)
		if want, err := in.Read(); err == nil && legacy.lineEnd(text, 0, true) == 0 {
			n, err := legacy.split(&old, text, true)
			if err != nil || n != int(in.InputOffset()) || len(old.ends) != len(want) || string(old.text) != strings.Join(want, "") {
				t.Fatalf("%q: %d bytes make %q, %v, want %q", text, n, old.text, err, want)
			}
		}
		for i := 0; more > 0 && i < len(pieces); i++ {
			try(append(text, pieces[i]...), more-1)
		}
	}
	try(nil, 6)
}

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

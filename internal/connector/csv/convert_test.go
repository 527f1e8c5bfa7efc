package csv

import (
	"bufio"
	"bytes"
	"encoding/csv"
	"strings"
	"testing"
)

// Every text of up to six of these pieces gives the same row by the fast path and by the general one. The reading of the first
// releases gives the same fields as encoding/csv wherever that accepts the row.
func TestRowsAgree(t *testing.T) {
	pieces := []string{"a", ",", `"`, "\n", "\r", "\\ é", "\xc3"}
	var forms []*FileFormat
	for _, names := range []string{"x\n", "x,y\n"} {
		f, _ := Detect([]byte(names), Dialect{}, 1<<20, true, false, false)
		forms = append(forms, f)
	}
	legacy, buffer := syntax{sep: ',', width: 1, legacy: true}, bufio.NewReader(nil)
	var old row
	var try func(text []byte, more int)
	try = func(text []byte, more int) {
		for _, r := range forms {
			if body, n, _ := r.AppendPlain(nil, text, false); n > 0 {
				if general, want, err := r.Append(nil, text, 0, false, false); n != want || err != nil || !bytes.Equal(body, general) {
					t.Fatalf("%q: %d bytes make %s, want %d and %s, %v", text, n, body, want, general, err)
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

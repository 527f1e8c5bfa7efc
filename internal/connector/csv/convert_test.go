package csv

import (
	"bufio"
	"bytes"
	"encoding/csv"
	"strings"
	"testing"
)

// For every text of up to six tokens, the fast path must produce the same row as the general path. Legacy parsing must
// also produce the same fields as encoding/csv, wherever that accepts the row.
func TestFastPathAndLegacyParserAgreeWithReferences(t *testing.T) {
	tokens := []string{"a", ",", `"`, "\n", "\r", "\\ é", "\xc3"}
	var formats []*FileFormat
	for _, names := range []string{"x\n", "x,y\n"} {
		f, _ := Detect([]byte(names), Dialect{}, 1<<20, true, false, false)
		formats = append(formats, f)
	}
	legacy, buffer := rowSyntax{sep: ',', unitBytes: 1, legacy: true}, bufio.NewReader(nil)
	var old rawRow
	var try func(text []byte, more int)
	try = func(text []byte, more int) {
		for _, r := range formats {
			if body, n, _ := r.AppendPlain(nil, text, false); n > 0 {
				if general, want, err := r.Append(nil, text, 0, false, false); n != want || err != nil || !bytes.Equal(body, general) {
					t.Fatalf("%q: %d bytes make %s, want %d and %s, %v", text, n, body, want, general, err)
				}
			}
		}
		buffer.Reset(bytes.NewReader(text))
		in := csv.NewReader(buffer)
		if want, err := in.Read(); err == nil && legacy.lineEndLen(text, 0, true) == 0 {
			n, err := legacy.splitRow(&old, text, true)
			if err != nil || n != int(in.InputOffset()) || len(old.ends) != len(want) || string(old.text) != strings.Join(want, "") {
				t.Fatalf("%q: %d bytes make %q, %v, want %q", text, n, old.text, err, want)
			}
		}
		for i := 0; more > 0 && i < len(tokens); i++ {
			try(append(text, tokens[i]...), more-1)
		}
	}
	try(nil, 6)
}

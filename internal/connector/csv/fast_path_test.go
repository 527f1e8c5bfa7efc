package csv

import (
	"bytes"
	"encoding/json"
	"math/rand/v2"
	"strings"
	"testing"

	"weir/internal/tier"
)

// fastPathFormats returns various formats with three columns. A pruned row retains the first column and the one named
// c.
func fastPathFormats(t testing.TB) (formats []*FileFormat) {
	for _, dialect := range []Dialect{
		{Sep: ","},
		{Sep: "\t", Numbers: []string{"c"}},
		{Sep: " "},
		{Sep: ",", Numbers: []string{"b"}},
		{Sep: ";", Numbers: []string{"b", "c"}},
		{Sep: ";", Numbers: []string{"b"}, Decimal: ","},
	} {
		for _, first := range []string{"a", "", strings.Repeat("long", 10)} {
			dialect.Names = []string{first, "b", "c"}
			f, err := Detect([]byte(strings.Join(dialect.Names, dialect.Sep)+"\n"), dialect, 1<<20, true, false, false)
			if err != nil {
				t.Fatal(err)
			}
			f.SetRequiredColumns([]string{"c"}, 1)
			formats = append(formats, f)
		}
	}
	return formats
}

// checkFastPath compares the result of AppendPlain with that of Append, and reports whether AppendPlain accepted the
// row.
func checkFastPath(t *testing.T, f *FileFormat, text []byte) bool {
	unpruned, n, _ := f.AppendPlain(make([]byte, 0, 100), text, false)
	pruned, prunedN, omitted := f.AppendPlain(nil, text, true)
	if prunedN != n || len(pruned)+omitted != len(unpruned) {
		t.Fatalf("%q by %s: %s and %d bytes are not %s", text, f.dialect, pruned, omitted, unpruned)
	}
	if n == 0 {
		return false
	}
	if want, size, err := f.Append(nil, text, 0, false, false); size != n || err != nil || !bytes.Equal(unpruned, want) {
		t.Fatalf("%q by %s: %d bytes make %s, want %d and %s, %v", text, f.dialect, n, unpruned, size, want, err)
	}
	if !json.Valid(pruned) || !bytes.HasSuffix(pruned, unpruned[bytes.LastIndex(unpruned, []byte(`,"c":`)):]) {
		t.Fatalf("%q by %s: %s is pruned to %s", text, f.dialect, unpruned, pruned)
	}
	return true
}

func TestFastPathAgreesOnRandomRows(t *testing.T) {
	tier.Slow(t)
	rng := rand.New(rand.NewPCG(1, 2))
	tokens := strings.Split("1|0|234|1|0|234|.|.|-|+|e|,|;| |!#|\t|\r|\n|\x00|\"|\"\"|\\|é|\xc3|\xa2|a_text_of_more_than_32_bytes_in_all", "|")
	for _, f := range fastPathFormats(t) {
		accepted := 0
		for range 10_000 {
			fields := make([]string, []int{2, 3, 3, 3, 3, 4}[rng.IntN(6)])
			for i := range fields {
				for range rng.IntN(4) {
					fields[i] += tokens[rng.IntN(1+rng.IntN(len(tokens)))]
				}
				if rng.IntN(3) == 0 {
					fields[i] = `"` + fields[i] + `"`
				}
			}
			end := []string{"", "\n", "\r\n", "\nthe next row", "\r\nthe next row"}[rng.IntN(5)]
			if checkFastPath(t, f, append(make([]byte, 0, 100), strings.Join(fields, f.dialect.Sep)+end...)) {
				accepted++
			}
		}
		if accepted < 500 {
			t.Errorf("%s: only %d rows were plain", f.dialect, accepted)
		}
	}
}

func FuzzPlainRow(f *testing.F) {
	f.Add([]byte("\"a \"\"b\"\"\",-1.50,é\r\nthe next row"))
	f.Add([]byte("a;1.234;007\nthe next row"))
	formats := fastPathFormats(f)
	f.Fuzz(func(t *testing.T, text []byte) {
		for _, format := range formats {
			checkFastPath(t, format, text)
		}
	})
}

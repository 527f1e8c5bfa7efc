package csv

import (
	"bytes"
	"encoding/json"
	"math/rand/v2"
	"strings"
	"testing"

	"weir/internal/tier"
)

// plainForms returns forms of three columns. A pruned row has the first and the one named c.
func plainForms(t testing.TB) (forms []*FileFormat) {
	for _, set := range []Dialect{
		{Sep: ","},
		{Sep: "\t", Numbers: []string{"c"}},
		{Sep: " "},
		{Sep: ",", Numbers: []string{"b"}},
		{Sep: ";", Numbers: []string{"b", "c"}},
		{Sep: ";", Numbers: []string{"b"}, Decimal: ","},
	} {
		for _, first := range []string{"a", "", strings.Repeat("long", 10)} {
			set.Names = []string{first, "b", "c"}
			f, err := Detect([]byte(strings.Join(set.Names, set.Sep)+"\n"), set, 1<<20, true, false, false)
			if err != nil {
				t.Fatal(err)
			}
			f.SetRequiredColumns([]string{"c"}, 1)
			forms = append(forms, f)
		}
	}
	return forms
}

// checkPlain holds AppendPlain to Append, and reports whether it has taken the row.
func checkPlain(t *testing.T, f *FileFormat, text []byte) bool {
	whole, n, _ := f.AppendPlain(make([]byte, 0, 100), text, false)
	pruned, prunedN, omitted := f.AppendPlain(nil, text, true)
	if prunedN != n || len(pruned)+omitted != len(whole) {
		t.Fatalf("%q by %s: %s and %d bytes are not %s", text, f.set, pruned, omitted, whole)
	}
	if n == 0 {
		return false
	}
	if want, size, err := f.Append(nil, text, 0, false, false); size != n || err != nil || !bytes.Equal(whole, want) {
		t.Fatalf("%q by %s: %d bytes make %s, want %d and %s, %v", text, f.set, n, whole, size, want, err)
	}
	if !json.Valid(pruned) || !bytes.HasSuffix(pruned, whole[bytes.LastIndex(whole, []byte(`,"c":`)):]) {
		t.Fatalf("%q by %s: %s is pruned to %s", text, f.set, whole, pruned)
	}
	return true
}

func TestPlainRowsAgree(t *testing.T) {
	tier.Slow(t)
	draw := rand.New(rand.NewPCG(1, 2))
	pieces := strings.Split("1|0|234|1|0|234|.|.|-|+|e|,|;| |!#|\t|\r|\n|\x00|\"|\"\"|\\|é|\xc3|\xa2|a_text_of_more_than_32_bytes_in_all", "|")
	for _, f := range plainForms(t) {
		taken := 0
		for range 10_000 {
			fields := make([]string, []int{2, 3, 3, 3, 3, 4}[draw.IntN(6)])
			for i := range fields {
				for range draw.IntN(4) {
					fields[i] += pieces[draw.IntN(1+draw.IntN(len(pieces)))]
				}
				if draw.IntN(3) == 0 {
					fields[i] = `"` + fields[i] + `"`
				}
			}
			end := []string{"", "\n", "\r\n", "\nthe next row", "\r\nthe next row"}[draw.IntN(5)]
			if checkPlain(t, f, append(make([]byte, 0, 100), strings.Join(fields, f.set.Sep)+end...)) {
				taken++
			}
		}
		if taken < 500 {
			t.Errorf("%s: only %d rows were plain", f.set, taken)
		}
	}
}

func FuzzPlainRow(f *testing.F) {
	f.Add([]byte("\"a \"\"b\"\"\",-1.50,é\r\nthe next row"))
	f.Add([]byte("a;1.234;007\nthe next row"))
	forms := plainForms(f)
	f.Fuzz(func(t *testing.T, text []byte) {
		for _, form := range forms {
			checkPlain(t, form, text)
		}
	})
}

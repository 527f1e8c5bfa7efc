package jq

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

// requestLines returns request logs of about 175 bytes each, with extra inserted among their members. The numbers
// vary in length, because branch prediction would otherwise make the results look too good.
func requestLines(extra string) (lines [][]byte) {
	r := rand.New(rand.NewPCG(1, 1))
	for i := range 4096 {
		user := r.IntN(100000)
		lines = append(lines, fmt.Appendf(nil, `{"id":%d,"ts":"2026-10-01T12:00:00Z","method":"%s","url":"/api/v1/items/%d","status":%d,"bytes":%d,"ms":%g,%s`+
			`"user":{"id":%d,"name":"user%d","country":"ES"}}`, i*200, []string{"GET", "GET", "POST"}[r.IntN(3)], r.IntN(1000),
			[]int{200, 200, 200, 404, 500, 503}[r.IntN(6)], r.IntN(100000), float64(r.IntN(100000))/100, extra, user, user))
	}
	return lines
}

func BenchmarkLine(b *testing.B) {
	const reshape = `select(.status >= 500) | {url, status, country: .user.country}`
	spaced := requestLines("")
	for i, line := range spaced {
		spaced[i] = []byte(strings.NewReplacer(`":`, `": `, `,"`, `, "`).Replace(string(line)))
	}
	items := requestLines(`"items":[` + strings.Repeat(`{"sku":"abc-123","price":12.5,"tags":["x","y"]},`, 9) + `{"sku":"z","price":1}],`)
	for _, c := range []struct {
		name    string
		lines   [][]byte
		filters []string
	}{
		{"reshape", requestLines(""), []string{reshape}},
		{"two paths", requestLines(""), []string{".url", ".bytes"}},
		{"blanks", spaced, []string{reshape}},
		{"long text", requestLines(`"text":"` + strings.Repeat("some plain words. ", 100) + `",`), []string{reshape}},
		{"escapes", requestLines(`"text":"` + strings.Repeat(`größer \"als\" \u00e9 日本語\n`, 50) + `",`), []string{`{text}`}},
		{"many members", requestLines(strings.Repeat(`"other":true,"more":"x",`, 50)), []string{reshape}},
		{"nested arrays", items, []string{`{id, total: (.items | map(.price) | add)}`}},
		{"strings", requestLines(""), []string{`select(.url | test("items/1")) | "\(.method | ascii_downcase) \(.ms / 1000)"`}},
		{"change", requestLines(""), []string{`del(.user) | .kb = .bytes / 1024`}},
		{"part in gojq", requestLines(""), []string{`{url, at: (.ts | fromdate)}`}},
		{"sort_by", items, []string{`.items | sort_by(.price) | map(.sku)`}},
		{"reduce", items, []string{`reduce .items[] as $i ({}; .[$i.sku] += $i.price)`}},
		{"walk", requestLines(""), []string{`walk(if type == "string" then ascii_downcase else . end)`}},
		{"caught", items, []string{`try (.id | ascii_downcase) catch 0`}},
		{"entries", requestLines(""), []string{`with_entries(select(.value != 200))`}},
		{"all in gojq", requestLines(""), []string{forceGojq + reshape}},
	} {
		b.Run(c.name, func(b *testing.B) {
			m, ctx := newTestMachine(b, c.filters...), b.Context()
			var out []byte
			b.SetBytes(int64(len(c.lines[0])))
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				if err := m.Load(c.lines[i%4096]); err != nil {
					b.Fatal(err)
				}
				for filter := range c.filters {
					outputs, err := m.Run(ctx, filter)
					if err != nil {
						b.Fatal(err)
					}
					for _, v := range outputs {
						out = v.AppendJSON(out[:0])
					}
				}
			}
		})
	}
}

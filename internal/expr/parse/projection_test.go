package parse

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestOnlyOmitsOtherMembers(t *testing.T) {
	for line, spec := range map[string]Spec{
		getRequest + `200 1 "r" "a"`: {Format: "combined"},
		"a=1 url=/ b":                {Format: "logfmt"},
		"1 /":                        {Fields: []string{"n", "url"}, Numbers: []string{"n"}},
		"x/":                         {Regex: `(?P<a>.)(?P<url>.)(?P<b>.)?`},
	} {
		for want, names := range map[string][]string{`{"url":"/"}`: {"url", "unknown"}, `{}`: nil} {
			if got, err := mustCompile(t, spec).SelectMembers(names).Append(t.Context(), nil, []byte(line)); string(got) != want {
				t.Errorf("%s: got %s, %v; want %s", line, got, err, want)
			}
		}
	}
}

// TestOnlyPreservesValuesAndErrors parses randomly corrupted lines, and checks that a Parser restricted to random
// members gives the same values and errors as the unrestricted one.
func TestOnlyPreservesValuesAndErrors(t *testing.T) {
	const alphabet = "\"\\ -=[]0x|\xff"
	random := rand.New(rand.NewPCG(3, 4))
	members := func(p *Parser, line []byte) (m map[string]json.RawMessage, err error) {
		text, err := p.Append(t.Context(), nil, line)
		if err == nil && json.Unmarshal(text, &m) != nil {
			t.Fatalf("%q gives %s", line, text)
		}
		return m, err
	}
	for _, e := range parseCases {
		p := mustCompile(t, e.spec)
		for range 2000 {
			line := []byte(e.lines[random.IntN(len(e.lines))][0])
			if i := random.IntN(2*len(line) + 1); i < len(line) {
				line[i] = alphabet[random.IntN(len(alphabet))]
			}
			want, wantErr := members(p, line)
			names := slices.DeleteFunc(slices.Sorted(maps.Keys(want)), func(string) bool { return random.IntN(2) == 0 })
			got, err := members(p.SelectMembers(names), line)
			differs := func(name string) bool { return string(got[name]) != string(want[name]) }
			if fmt.Sprint(err) != fmt.Sprint(wantErr) || slices.ContainsFunc(names, differs) {
				t.Fatalf("%q of %q:\n got %s, %v\nwant %s, %v", names, line, got, err, want, wantErr)
			}
		}
	}
}

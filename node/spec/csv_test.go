package spec

import (
	"fmt"
	"strings"
	"testing"
)

func parseCSV(set, filter string) (*File, error) {
	const text = "pipeline: p\ngraph: a -> b -> c\nroles:\n  a: {tap: {file: x, csv: %s}}\n  b: {jq: '%s'}\n  c: {sink: stdout}\n"
	return Parse("f.yaml", fmt.Appendf(nil, text, set, filter), nil)
}

// A message spells the settings as a file does.
func TestDialect(t *testing.T) {
	for set, wrong := range map[string]string{
		"true":                "",
		"{sep: tab, skip: 0}": "",
		"{sep: '''', encoding: cp850, names: [a, 'b c'], numbers: [a], decimal: ',', quotes: none, ragged: fill}": "",
		"{sep: ab}":           "sep must be tab, or one ASCII character",
		"{encoding: klingon}": `encoding is "klingon"`,
		"{decimal: ','}":      "goes with numbers",
	} {
		f, err := parseCSV(set, ".")
		if err != nil || wrong != "" {
			if wrong == "" || !strings.Contains(fmt.Sprint(err), wrong) {
				t.Errorf("%s: %v, want %q", set, err, wrong)
			}
		} else if c := f.Roles["a"].Tap.Dialect; c == nil && set != "true" || c != nil && c.String() != "csv: "+set {
			t.Errorf("%s is spelled %v", set, c)
		}
	}
}

func TestComparedStrings(t *testing.T) {
	for filter, warns := range map[string]bool{
		"select(.a >= 500)":               true,
		"select(0.5 < .a)":                true,
		"select(.n > 1 and .a == -1)":     true,
		"select(.n > 1)":                  false,
		`select(.a == "500")`:             false,
		"select((.a | tonumber) >= 500)":  false,
		".a |= tonumber | select(.a > 5)": false,
	} {
		f, err := parseCSV("{numbers: [n]}", filter)
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(f.Lint()); strings.Contains(got, "write csv: {numbers: [n, a]}") != warns || !warns && got != "[]" {
			t.Errorf("%s: %s", filter, got)
		}
	}
}

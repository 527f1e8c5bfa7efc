package pipefile_test

import (
	"fmt"
	"strings"
	"testing"

	"weir/internal/specfile"
)

func parseCSV(dialect, filter string) (*specfile.File, error) {
	const text = "pipeline: p\ngraph: a -> b -> c\nroles:\n  a: {tap: {file: x, csv: %s}}\n  b: {jq: '%s'}\n  c: {sink: stdout}\n"
	return specfile.Parse("f.yaml", fmt.Appendf(nil, text, dialect, filter), nil)
}

// A dialect must print in messages exactly as a file would spell it.
func TestCSVDialectRoundTrips(t *testing.T) {
	for dialect, wantErr := range map[string]string{
		"true":                "",
		"{sep: tab, skip: 0}": "",
		"{sep: '''', encoding: cp850, names: [a, 'b c'], numbers: [a], decimal: ',', quotes: none, ragged: fill}": "",
		"{sep: ab}":           "sep must be tab, or one ASCII character",
		"{encoding: klingon}": `encoding is "klingon"`,
		"{decimal: ','}":      "",
	} {
		f, err := parseCSV(dialect, ".")
		if err != nil || wantErr != "" {
			if wantErr == "" || !strings.Contains(fmt.Sprint(err), wantErr) {
				t.Errorf("%s: %v, want %q", dialect, err, wantErr)
			}
		} else if c := f.Roles["a"].Tap.Dialect; c == nil && dialect != "true" || c != nil && c.String() != "csv: "+dialect {
			t.Errorf("%s is spelled %v", dialect, c)
		}
	}
}

func TestColumnComparedWithNumberIsNumeric(t *testing.T) {
	for filter, isNumeric := range map[string]bool{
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
		numbers := f.Roles["a"].Tap.Dialect.Numbers
		if (fmt.Sprint(numbers) == "[n a]") != isNumeric || len(f.Lint()) > 0 {
			t.Errorf("%s: got the numbers %v and %v", filter, numbers, f.Lint())
		}
	}
}

package fileseries

import (
	"encoding/json"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
	"unicode/utf8"
)

func TestNameExpanderEscapesFieldValues(t *testing.T) {
	n := NewNameExpander("{json:a.b}/k={json:a.b}/{year}{month}{day}{hour}-{n}", "", PathAlphabet)
	now := time.Date(2026, 3, 1, 0, 30, 0, 0, time.FixedZone("", 3600))
	for value, want := range map[string]string{
		`"web"`:  "web/k=web",
		`"../é"`: "%2E.%2Fé/k=%2E.%2Fé",
		`"{n}%"`: "%7Bn%7D%25/k=%7Bn%7D%25",
		`1.0`:    "1/k=1",
		`""`:     missingValueName + "/k=" + missingValueName,
		`null`:   missingValueName + "/k=" + missingValueName,
	} {
		got, err := n.Name([]byte(`{"a":{"b":`+value+"}}\r"), now)
		if want += "/2026022823-{n}"; string(got) != want {
			t.Errorf("%s: got %s, %v; want %s", value, got, err, want)
		}
	}
}

func TestNameExpanderParsesTimeFormats(t *testing.T) {
	n := NewNameExpander("{date} {hour}", "t", PathAlphabet)
	for want, values := range map[string][]string{
		"2026-02-28 23": {
			`"2026-03-01T00:30:00.5+01:00"`, `"2026-02-28 23:59:59,999"`, `"2026-02-28T23:00:00"`, `"2026-03-01T00:30:00+0100"`,
			`"01/Mar/2026:00:30:00 +0100"`, `1772323199.9`, `"1772323199999"`, `1772323199999999`, `1772323199999999999`,
		},
		"2026-03-01 00": {`"2026-03-01"`, `1772323200`},
		"":              {`null`, `""`, `"NaN"`, `1e300`, `"2026-02-30"`, `"Mar  1 00:00:00"`, `{}`, `1} cut`},
	} {
		for _, value := range values {
			if got, err := n.Name([]byte(`{"t":`+value+strings.Repeat("}", 1-strings.Count(value, "cut"))), time.Now()); string(got) != want {
				t.Errorf("%s: got %q, %v; want %q", value, got, err, want)
			}
		}
	}
}

func TestCheckName(t *testing.T) {
	for name, ok := range map[string]bool{
		"{json:a.b}/{date}{hour}-{node}-{n}": true, "{app}": false, "{json:}": false, "{json:a": false, "{{n}}": false, "{}": false,
	} {
		if err := CheckName(name); (err == nil) != ok {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// Any field value yields a single safe path segment, which differs from that of other values.
func FuzzNameExpander(f *testing.F) {
	for _, value := range []string{"", ".", "..", "/", "a\x00\n", "{n}", "2026-03-01T00:00:00", strings.Repeat("é/", 5000)} {
		f.Add(value)
	}
	topic := regexp.MustCompile(`^[a-zA-Z0-9._-]{1,249}$`)
	f.Fuzz(func(t *testing.T, value string) {
		name := func(value string, a Alphabet) string {
			line, _ := json.Marshal(map[string]string{"a": value})
			got, _ := NewNameExpander("{json:a}{json:a}{json:a}", "", a).Name(line, time.Time{})
			return string(got)
		}
		got := name(value, PathAlphabet)
		if !filepath.IsLocal(got) || got[0] == '.' || strings.ContainsAny(got, "/\x00\n{") || len(got) > maxSegmentBytes || !utf8.ValidString(got) ||
			got == name(value+"x", PathAlphabet) || !topic.MatchString(name(value, TopicAlphabet)) {
			t.Errorf("%q becomes %q and %q", value, got, name(value, TopicAlphabet))
		}
		parseTime(value, time.UTC)
		if CheckName(value) == nil {
			_, _ = NewNameExpander(value, "", PathAlphabet).Name([]byte("{}"), time.Time{})
		}
	})
}

package glob

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func createFiles(t *testing.T, names string) {
	t.Chdir(t.TempDir())
	for name := range strings.FieldsSeq(names) {
		if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, nil, 0o600)); err != nil {
			t.Skip("the file system takes no such name:", err)
		}
	}
}

func findPaths(t *testing.T, pattern string) string {
	words, err := Find(pattern)
	if err = errors.Join(err, Validate(pattern)); err != nil {
		t.Errorf("%s: %v", pattern, err)
	}
	var paths []string
	for _, w := range words {
		paths = append(paths, w.Paths...)
	}
	return strings.Join(paths, " ")
}

func TestFind(t *testing.T) {
	createFiles(t, "a.t b.t _c.t .d.t 7.t ].t s/a.t s/.h/a.t s/u/a.t n08 n09 n10 a[1] b[1] b1 {x}.log {p,q} r[1]/f")
	for pattern, want := range map[string]string{
		"[!_]*.t": "7.t ].t a.t b.t", "[^_a-b]*.t": "7.t ].t", "[]a].t": "].t a.t", "[!]a].t": "7.t b.t", ".*": ".d.t",
		"[[:digit:]].t": "7.t", "[![:alpha:][:digit:]].t": "].t", "[[:punct:]]*.t": "].t _c.t",
		"{b,a}.t": "b.t a.t", "{s/{u/,},}a.t": "s/u/a.t s/a.t a.t", "{.d,*c}.t": ".d.t _c.t", "n{10..08}": "n10 n09 n08", "{a..c}.t": "a.t b.t",
		"n{08..10..2}": "n08 n10", "**/a.t": "a.t s/a.t s/u/a.t", "s/**": "s/a.t s/u s/u/a.t", "s/.h/*": "s/.h/a.t",
		"a[1]": "a[1]", "b[1]": "b1", `b\[1]`: "b[1]", "{x}.log": "{x}.log", "{x}*": "{x}.log", "{p,q}": "{p,q}", "r[1]/*": "r[1]/f", "none": "",
	} {
		if got := findPaths(t, pattern); got != want {
			t.Errorf("%s matches %q, want %q", pattern, got, want)
		}
	}
}

func TestInvalidUTF8BytesAreDistinct(t *testing.T) {
	createFiles(t, "\xe8a \xe9a \ufffda")
	for pattern, want := range map[string]string{"\xe9*": "\xe9a", "[!\xe9]a": "\xe8a \ufffda", "?a": "\xe8a \xe9a \ufffda"} {
		if got := findPaths(t, pattern); got != want {
			t.Errorf("%q matches %q, want %q", pattern, got, want)
		}
	}
	if got := EscapeInvalidUTF8("é\xe9\ufffd"); got != "é\\xe9\ufffd" {
		t.Errorf("the text is %q", got)
	}
}

func TestQuotedPathMatchesOnlyItself(t *testing.T) {
	const dirs = `r[1] r1 r* r? r\1 {r1,x} {1..2} 1 r{ r} r[ {node}`
	createFiles(t, strings.ReplaceAll(dirs+" ", " ", "/f "))
	for dir := range strings.FieldsSeq(dirs) {
		if got := findPaths(t, Quote(dir)+"/{f,g}*"); got != dir+"/f" || !Match(Quote(dir)+"/**", got) || len(FindIn(dir, "*")) != 1 {
			t.Errorf("%s has %q", dir, got)
		}
	}
	if got := Quote("{node}"); got != "{node}" {
		t.Errorf("braces that are text become %s, which renames a partition", got)
	}
}

func TestValidateRejectsBadPatterns(t *testing.T) {
	for pattern, want := range map[string]string{
		"": "empty", "a[": "not closed", `a\`: "backslash", "{a,b**}": "must stand alone", "[[:number:]]": "no class [:number:]",
		"[[=a=]]":                   "no class",
		strings.Repeat("{a,b}", 40): "more than 10000 patterns", "{1..999999999999}": "more than 10000 patterns", strings.Repeat("{", 99): "64 braces",
	} {
		if err := Validate(pattern); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: error %v, want %q", pattern, err, want)
		}
	}
}

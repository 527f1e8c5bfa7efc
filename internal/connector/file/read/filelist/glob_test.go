package filelist

import (
	"strings"
	"testing"

	"weir/internal/connector/taptest"
	"weir/internal/connector/text"
)

// globReadOrder returns the paths that a glob reads, in order.
func globReadOrder(patterns ...string) (paths []string, err error) {
	l, err := taptest.Must(ForPatterns(patterns, text.Config{})).Listing(true)
	if err != nil {
		return nil, err
	}
	for _, f := range InReadOrder(l.Buckets[0], "") {
		paths = append(paths, f.Path)
	}
	return paths, l.NoMatchErr
}

// Several patterns are read in the given order, and each file only once.
func TestGlobPatterns(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"b", "a", "B", "sub/a", ".hidden", "a.b"} {
		taptest.WriteFile(t, dir, name, "")
	}
	for _, tc := range []struct{ patterns, want string }{
		{"b a", "b a"},
		{"{b,a}", "b a"},
		{"a *", "a B a.b b"},
		{"* a", "B a a.b b"},
		{"**", "B a a.b b sub/a"},
		{"**/a", "a sub/a"},
		{"s*/* [ab]", "sub/a a b"},
		{"[^a]", "B b"},
		{".h*", ".hidden"},
		{"sub//a", "sub/a"},
		{`\a`, "a"},
	} {
		var patterns []string
		for p := range strings.FieldsSeq(tc.patterns) {
			patterns = append(patterns, dir+"/"+p)
		}
		got, err := globReadOrder(patterns...)
		if err != nil {
			t.Errorf("%s: %v", tc.patterns, err)
		}
		if names := strings.ReplaceAll(strings.Join(got, " "), dir+"/", ""); names != tc.want {
			t.Errorf("%s: got %s, want %s", tc.patterns, names, tc.want)
		}
	}
	t.Chdir(dir)
	if got, err := globReadOrder("*/a", "./b"); err != nil || strings.Join(got, " ") != "sub/a ./b" {
		t.Errorf("relative: got %s, %v", got, err)
	}
}

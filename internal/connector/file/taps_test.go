package file

import (
	"testing"

	"weir/internal/base/glob"
)

func TestExclude(t *testing.T) {
	for _, c := range []struct {
		pattern, path string
		want          bool
	}{
		{"*.tmp", "/job/in/a.tmp", true},
		{"*.tmp", "/job/in/x/y/a.tmp", true},
		{"*.tmp", "/data/a.tmp", true},
		{"*.tmp", "/job/in/a.tmp.jpg", false},
		{"*.{tmp,bak}", "/job/in/a.bak", true},
		{"**/*.tmp", "/data/x/a.tmp", true},
		{"drafts", "/job/in/x/drafts/y/a", true},
		{"drafts/", "/job/in/drafts/a", true},
		{"drafts/**", "/job/in/drafts/a", true},
		{"drafts", "/job/in/drafts2/a", false},
		{"in/drafts", "/job/in/drafts/a", true},
		{"./in/a", "/job/in/a", true},
		{"in/a", "/job/in/x/a", false},
		{"../data/a", "/data/a", true},
		{"/data/*", "/data/x/a", true},
		{"job", "/job/in/a", false}, // A name does not match the directories above the input.
		{"i*", "/job/in/a", false},
	} {
		resolved := resolveExclude([]string{c.pattern}, []string{"/job/in/**", "/data/**"}, "/job")
		if got := glob.NewSubtrees(resolved).Contains(c.path); got != c.want {
			t.Errorf("%s excludes %s: %t, want %t", c.pattern, c.path, got, c.want)
		}
	}
}

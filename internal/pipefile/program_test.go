package pipefile_test

import (
	"slices"
	"strings"
	"testing"

	"weir/internal/base/shellcmd"
	"weir/internal/specfile"
)

func TestDefaultOK(t *testing.T) {
	zeroOrOne, zeroOnly := []int{0, 1}, []int{0}
	for _, c := range []struct {
		sh   string
		exec []string
		want []int
	}{
		{exec: []string{"grep", "-v", "x"}, want: zeroOrOne},
		{exec: []string{"/usr/bin/rg", "x"}, want: zeroOrOne},
		{exec: []string{"env", "LANG=C", "zgrep", "x"}, want: zeroOrOne},
		{exec: []string{"sh", "-c", "cat | egrep x"}, want: zeroOrOne},
		{exec: []string{"jq", "grep"}, want: zeroOnly},
		{exec: []string{"sh", "grep"}, want: zeroOnly},
		{exec: []string{"./grep.sh"}, want: zeroOnly},
		{sh: "grep x", want: zeroOrOne},
		{sh: "a | grep x", want: zeroOrOne},
		{sh: "a|fgrep -e x -e y", want: zeroOrOne},
		{sh: "a | LC_ALL=C grep x", want: zeroOrOne},
		{sh: "a | grep x | b", want: zeroOnly},
		{sh: "grep x || true", want: zeroOnly},
		{sh: "a && grep x", want: zeroOrOne},
		{sh: "a; grep x;", want: zeroOrOne},
		{sh: "a | grep 'x | y; z'", want: zeroOrOne},
		{sh: `a | grep "x\" | y"`, want: zeroOrOne},
		{sh: "a | 'grep' x", want: zeroOrOne},
		{sh: `a | \grep x`, want: zeroOrOne},
		{sh: "echo '| grep'", want: zeroOnly},
		{sh: `echo "\" | grep"`, want: zeroOnly},
		{sh: "echo a \\| grep", want: zeroOnly},
		{sh: "grep x > out", want: zeroOrOne},
		{sh: "grep x 2>&1", want: zeroOrOne},
		{sh: "grep x &>log", want: zeroOrOne},
		{sh: "2>/dev/null grep x", want: zeroOrOne},
		{sh: "<in grep x", want: zeroOrOne},
		{sh: "a | grep $(cat p | head -1)", want: zeroOrOne},
		{sh: "a | grep `cat p`", want: zeroOrOne},
		{sh: "a | (b; grep x)", want: zeroOrOne},
		{sh: "a | { grep x; }", want: zeroOrOne},
		{sh: "if a; then grep x; fi", want: zeroOrOne},
		{sh: "! grep x", want: zeroOrOne},
		{sh: "a | # b\n  grep x # c | d", want: zeroOrOne},
		{sh: "a | \\\n grep x", want: zeroOrOne},
		{sh: "cat a#grep", want: zeroOnly},
		{sh: "'", want: zeroOnly},
		{sh: "$(", want: zeroOnly},
		{sh: "\\", want: zeroOnly},
		{sh: "", want: zeroOnly},
		{want: zeroOnly},
	} {
		if got := shellcmd.DefaultOKCodes(c.exec, c.sh); !slices.Equal(got, c.want) {
			t.Errorf("DefaultOK(%q, %q) = %v, want %v", c.exec, c.sh, got, c.want)
		}
	}
}

func TestUnbuffered(t *testing.T) {
	for _, c := range []struct{ sh, want string }{
		{"sed s/a/b/", "sed -u"},
		{"sed -n p", "sed -u"},
		{"sed -u s/a/b/", ""},
		{"sed -nu p", ""},
		{"sed --unbuffered p", ""},
		{"sed -u p | grep x", "grep --line-buffered"},
		{"grep --line-buffered x | sed p", "sed -u"},
		{"rg x", "rg --line-buffered"},
		{"jq -c .", "jq --unbuffered"},
		{"jq --unbuffered -c .", ""},
		{"awk '{print; fflush()}'", "mawk -Winteractive"},
		{"mawk -Winteractive 1", ""},
		{"mawk -W interactive 1", ""},
		{"gawk 1", "gawk with fflush() after each print"},
		{"gawk '{print; fflush()}'", ""},
		{"perl -pe '$x = 1'", "perl with $| = 1"},
		{"perl -w work.pl", ""},
		{"perl -pe 'BEGIN { $| = 1 }'", ""},
		{"tr a b", "stdbuf -oL tr"},
		{"stdbuf -oL tr a b", ""},
		{"LANG=C stdbuf -oL cut -f 1; tr a b", "stdbuf -oL tr"},
		{"cat", ""},
		{"./mine.py # sed", ""},
		{"", ""},
	} {
		if got := shellcmd.UnbufferedHint(nil, c.sh); got != c.want {
			t.Errorf("Unbuffered(%q) = %q, want %q", c.sh, got, c.want)
		}
	}
	if got := shellcmd.UnbufferedHint([]string{"/usr/bin/sed", "-E", "s/u/-u/"}, ""); got != "sed -u" {
		t.Errorf("of exec: %q", got)
	}
}

// A node needs values only for the variables of the roles that it serves.
func TestUnsetReportsOnlyNamedRoles(t *testing.T) {
	f, err := specfile.Parse("f.yaml", []byte(`pipeline: p
graph: a -> b -> c
roles:
  a: {tap: {file: "${WEIR_TEST_UNSET}"}}
  b: {exec: [cat]}
  c: {sink: discard}
`), nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := f.Unset("b", "c"); err != nil {
		t.Errorf("roles without variables: %v", err)
	}
	for _, roles := range [][]string{{"a", "b"}, nil} {
		if err := f.Unset(roles...); err == nil || !strings.Contains(err.Error(), "f.yaml:4:19: the variable WEIR_TEST_UNSET is not set") {
			t.Errorf("roles %q: %v", roles, err)
		}
	}
}

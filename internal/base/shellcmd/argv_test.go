package shellcmd

import (
	"strings"
	"testing"
)

func TestArgv(t *testing.T) {
	for text, want := range map[string]string{
		`grep -v 'a b' # c`: `grep|-v|a b`,
		`tr "\t\"" a\ `:     `tr|\t"|a `,
		`grep ''`:           `grep|`,
		`grep a | cut -c 1`: "",
		`LC_ALL=C grep a`:   "",
		`grep a 2>&1`:       "",
		`grep "$a"`:         "",
		`grep ["a"]`:        "",
		`command grep a`:    "",
		`./mine`:            "",
	} {
		stages, err := SplitStages(text)
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(stages[0].Argv(), "|"); got != want {
			t.Errorf("%s: %q, want %q", text, got, want)
		}
	}
}

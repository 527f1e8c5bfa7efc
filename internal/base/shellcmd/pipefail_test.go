package shellcmd

import (
	"os/exec"
	"strings"
	"testing"
)

var pipefailCases = []struct {
	text       string
	ok         []int
	wantOutput string
	wantCode   int
}{
	{text: "cat | tr i o | cat", wantOutput: "on\n"},
	{text: "(echo a; exit 3) | cat", wantOutput: "a\n", wantCode: 3},
	{text: "exit 3 | exit 65 | cat", wantCode: 65},
	{text: "exit 3 | exit 4", wantCode: 4},
	{text: "yes | head -n 1", wantOutput: "y\n"},
	{text: "grep x | cat"},
	{text: "cat | grep x", wantCode: 1},
	{text: "false | grep x", wantCode: 2},
	{text: "exit 3 | cat", ok: []int{0, 3}},
	{text: "cat | exit 3", ok: []int{0, 3}, wantCode: 3},
	{text: "{ false || true; } | cat"},
	{text: "cd / && false | cat || echo failed", wantOutput: "failed\n"},
	{text: "false | cat; echo $?", wantOutput: "1\n"},
	{text: "set -eu; { false; echo no; } | cat; echo no", wantCode: 1},
	{text: "! false | cat", wantCode: 1},
	{text: "echo $(false | cat)a", wantOutput: "a\n"},
	{text: "cat <<END | # comment\na | b\nEND\ntr a c; echo d", wantOutput: "c | b\nd\n"},
	{text: "false | cat <<END\na\nEND", wantOutput: "a\n", wantCode: 1},
	{text: "exec 9>&1 8>&1; echo a >&9 | echo b 2>&1 >/dev/null; echo c >&8 | cat", wantOutput: "a\nc\n"},
	{text: "set -- x; IFS=_1; echo \"$1\" \\\n | exec cat >&1 # é", wantOutput: "x\n"},
	{text: "sh -c 'kill -9 $$' | cat", wantCode: 137},
}

func TestWithPipefail(t *testing.T) {
	for _, shell := range []string{"sh", "bash"} {
		if _, err := exec.LookPath(shell); err != nil {
			continue
		}
		for _, c := range pipefailCases {
			if c.ok == nil {
				c.ok = DefaultOKCodes(nil, c.text)
			}
			cmd := exec.Command(shell, "-c", WithPipefail(c.text, c.ok))
			cmd.Stdin = strings.NewReader("in\n")
			output, _ := cmd.Output() // The exit code has the error.
			if code := cmd.ProcessState.ExitCode(); string(output) != c.wantOutput || code != c.wantCode {
				t.Errorf("%s: %q: got %q and exit %d, want %q and %d\n%s", shell, c.text, output, code, c.wantOutput, c.wantCode, cmd)
			}
		}
	}
}

func FuzzWithPipefail(f *testing.F) {
	for _, c := range pipefailCases {
		f.Add(c.text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if got := WithPipefail(text, nil); strings.Count(got, "\n") != strings.Count(text, "\n") {
			t.Errorf("%q has other lines than %q", got, text)
		}
	})
}

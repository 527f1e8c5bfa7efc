package shellcmd

import "testing"

func TestHiddenFailure(t *testing.T) {
	for _, c := range []struct {
		argv        []string
		text        string
		longRunning bool
		want        string
	}{
		{text: "./ask | cut -f 2 | cat"},
		{text: "sh -c './ask | cut -f 2'", want: "ask"},
		{text: "(tr a b | timeout 5 curl -f x | jq .a)", want: "curl"},
		{text: `echo "$(curl x | jq .a)"`, want: "curl"},
		{argv: []string{"bash", "-c", "./ask | cat"}, want: "ask"},
		{text: "while read -r l; do curl x | jq -c .; done", longRunning: true, want: "curl"},
		{text: "python3 -u m.py | sed -u s/a/b/", longRunning: true},
		{text: `read l; echo "$l" | cut -f 2 | ./ask`},
		{text: "./ask || echo 'a | b'"},
		{text: "set -o pipefail; ./ask | cat"},
		{argv: []string{"bash", "-o", "pipefail", "-c", "./ask | cat"}},
		{argv: []string{"./ask", "|", "cat"}},
	} {
		if got := HiddenFailure(c.argv, c.text, c.longRunning); got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}

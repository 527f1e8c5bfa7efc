package deadreason

import (
	"strings"
	"testing"
	"unicode/utf8"
)

const traceback = "python3: exit 1: Traceback (most recent call last):\n  File \"w.py\", line 3\nValueError: no such user\n"

func TestCauseComesFirst(t *testing.T) {
	longTraceback := strings.Replace(traceback, "\n", strings.Repeat("\n  File é", 500), 1)
	for reason, want := range map[string]string{
		traceback:                    "ValueError: no such user (python3: exit 1)",
		Shorten(longTraceback, 1024): "ValueError: no such user (python3: exit 1)",
		"sh: exit 3":                 "sh: exit 3",
		"sh: exit 1: 10%\r90%\rfull": "full (sh: exit 1)",
		"sh: killed by SIGSEGV: a":   "a (sh: killed by SIGSEGV)",
		"line 7 of in.csv: bad":      "line 7 of in.csv: bad",

		`post http://h:80: 422 Unprocessable Entity: {"e": "no"}`: `{"e": "no"} (post http://h:80: 422 Unprocessable Entity)`,
		`the line "a: \"b": db: not a date: x (SQLSTATE 22007)`:   `not a date: x (SQLSTATE 22007) (db; the line "a: \"b")`,
	} {
		if got := Split(reason).String(); got != want {
			t.Errorf("%.80q:\ngot  %q\nwant %q", reason, got, want)
		}
	}
}

func TestCauseOfPythonIsTheFirstLineOfItsException(t *testing.T) {
	const (
		stack = "Traceback (most recent call last):\n  File \"w.py\", line 3\n    check(doc)\n    ^^^^^\n"
		want  = "ValidationError: bad Review"
	)
	for _, reason := range []string{
		"w.py:check: " + stack + want + "\nprice\n  is not a number\n    See https://docs.example",
		"w.py:check: " + stack + "KeyError: 1\n\nDuring handling of the above exception:\n\n" + stack + want + "\nmore",
		Shorten("w.py:check: "+stack+want+strings.Repeat("\nanother field", 200), 1024),
		"python3: exit 1: retrying\n" + stack + "OSError: handled\n" + want,
	} {
		if got := Split(reason).Cause; got != want {
			t.Errorf("%.200q:\ngot  %q\nwant %q", reason, got, want)
		}
	}
}

const (
	nodeSource  = "node: exit 1: /w.js:1\nthrow e\n      ^\n"
	nodeStack   = "\n    at f (/w.js:1:7)\n    at node:internal/main:28:49"
	nodeVersion = "\n\nNode.js v20.20.2\n"
)

func TestCauseOfNodeIsItsMessage(t *testing.T) {
	const properties = " {\n  code: 'E1',\n  [cause]: Error: inner\n      at g (/w.js:2:1)\n}"
	for _, tc := range []struct{ reason, want string }{
		{nodeSource + "\nError: no user" + nodeStack + nodeVersion, "Error: no user"},
		{nodeSource + "\nError: no module\nRequire stack:\n- /w.js" + nodeStack + properties + nodeVersion, "Error: no module"},
		{nodeSource + "a string\n(Use `node --trace-uncaught ...`)" + nodeVersion, "a string"},
		{Shorten(nodeSource+"\nError: deep"+strings.Repeat(nodeStack, 50)+nodeVersion, 1024), "Error: deep"},
		{"node: exit 1: starting\nTypeError [E2]: caught\nmore" + nodeStack + properties, "TypeError [E2]: caught"},
		{"node: Error: in a frame" + nodeStack, "node: Error: in a frame"},
		{"node: exit 1: Error: earlier" + nodeStack + "\nNotFound: later" + nodeStack, "NotFound: later"},
		{"node: exit 1: Error: earlier" + nodeStack + "\ngiving up", "giving up"},
	} {
		if got := Split(tc.reason).Cause; got != tc.want {
			t.Errorf("%q:\ngot  %q\nwant %q", tc.reason, got, tc.want)
		}
	}
}

func FuzzReason(f *testing.F) {
	f.Add(nodeSource+"\nError: é"+nodeStack+nodeVersion, uint8(40))
	f.Add(traceback, uint8(0))
	f.Add(strings.Repeat("é", 40), uint8(1))
	f.Fuzz(func(t *testing.T, reason string, extra uint8) {
		limit := 16 + int(extra)
		if short := Shorten(reason, limit); len(short) > limit || utf8.ValidString(reason) && !utf8.ValidString(short) {
			t.Errorf("Shorten(%q, %d) = %q", reason, limit, short)
		}
		if cause := Split(reason).Cause; strings.Contains(cause, "\n") || !strings.Contains(reason, cause) {
			t.Errorf("the cause of %q is %q", reason, cause)
		}
	})
}

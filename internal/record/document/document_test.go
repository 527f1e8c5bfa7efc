package document

import (
	"bytes"
	"testing"
)

func TestMark(t *testing.T) {
	for _, c := range []struct {
		body, contentType string
		want              bool
	}{
		{"{\n\"a\": 1\n}", "", true},
		{"\ufeff[\r\n1\r\n]\r", "text/plain", true},
		{"{\"a\": {}\n}", "", true},
		{"<p>\n</p>", "Text/HTML ; charset=utf-8", true},
		{"<a>\n</a>", "application/xml", true},
		{"<a>\n</a>", "application/atom+xml", true},
		{"<a>\n</a>", "text/plain", false},
		{"\ufeff{}\r\n\n[1]\n2", "text/html; charset=utf-8", false},
		{"{}\n<br>", "text/html", true},
		{"{\n}", "text/html", true},
		{"--b\r\n\r\n1\r\n--b--", "multipart/form-data; boundary=b", true},
		{"<a/>", "text/xml", false},
		{"{}\n{}", "application/json", false},
		{"{\n}\n{\n}", "", false},
		{"{}\n", "", false},
		{"\n", "", false},
	} {
		if got := IsMarked([]byte(c.body), Mark([]byte(c.body), nil, c.contentType)); got != c.want {
			t.Errorf("%q as %q: got marked %v, want %v", c.body, c.contentType, got, c.want)
		}
	}
}

func TestOutputInheritsMarkOnlyWithSameBody(t *testing.T) {
	input := Mark([]byte("<p>\n</p>"), map[string]string{"path": "/"}, "text/html")
	for body, want := range map[string]bool{"<p>\n</p>": true, "<p>\n</p>\n": true, "row 1\nrow 2": false, "<p>": false} {
		output := Mark([]byte(body), input, "")
		if _, has := output[Header]; has != want || IsMarked([]byte(body), input) != want || output["path"] != "/" {
			t.Errorf("%q: got headers %v from %v, want marked %v", body, output, input, want)
		}
	}
}

func FuzzCompact(f *testing.F) {
	f.Add([]byte("\ufeff{\r\n\"a\": \"\xff\"\n}"))
	f.Add([]byte("{}\n{}"))
	f.Fuzz(func(t *testing.T, body []byte) {
		got := Compact(body)
		if !IsMarked(body, Mark(body, nil, "")) {
			if !bytes.Equal(got, body) {
				t.Errorf("got %q, want %q unchanged", got, body)
			}
		} else if len(got) == 0 || bytes.Contains(got, []byte("\n")) {
			t.Errorf("got %q for %q, want one line", got, body)
		}
	})
}

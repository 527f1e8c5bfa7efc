package callfilter

import (
	"fmt"
	"strings"
	"testing"

	"weir/internal/expr/urltemplate"
	"weir/stream"
)

func TestAccept(t *testing.T) {
	const missing = "accept rejected a missing response"
	for _, c := range []struct {
		filter, response string
		minResponses     int // 0 selects Check instead of CheckLines
		want             string
	}{
		{".ok", `{"ok":0}`, 0, "<nil>"},
		{".ok", "\ufeff{\n  \"ok\": true\n}\r\n", 0, "<nil>"},
		{".ok", `{"ok":false}`, 0, `accept rejected the response {"ok":false}`},
		{".ok", "{\n  \"a\": 1\n}", 0, `accept rejected the response { "a": 1 }`},
		{".ok", "{\"ok\":1}\n{}", 0, "accept rejected the response {}"},
		{".[]", "[1,null]", 0, "accept rejected the response [1,null]"},
		{"select(.ok)", "{}", 0, "accept rejected the response {}"},
		{".ok", "\n\n", 0, missing},
		{". == null or .ok", "", 0, "<nil>"},
		{`. == "a\nb"`, "a\nb\n", 0, "<nil>"},
		{".error | not", "<html>", 0, `accept failed on the response "<html>": `},
		{"false", "key s3cr3t \x1b[0m\xff", 0, `accept rejected the response "key `},
		{"false", strings.Repeat("é", 1000), 0, `accept rejected the response "ééé`},
		{`. != "b"`, "a\nb", 2, `accept rejected the response "b"`},
		{`. != null`, "a\n2", 2, "<nil>"},
		{`. != null`, "a\n\n", 2, missing},
		{`. != "b"`, "a", 2, "<nil>"},
	} {
		a, err := CompileAccept(c.filter, urltemplate.Secrets{"s3cr3t"})
		if err != nil {
			t.Fatal(err)
		}
		if err = a.Check(t.Context(), []byte(c.response)); c.minResponses > 0 {
			err = a.CheckLines(t.Context(), []byte(c.response), c.minResponses)
		}
		got := fmt.Sprint(err)
		if !strings.HasPrefix(got, c.want) || stream.ExitCode(err) != 0 || len(got) > 300 || strings.Contains(got, "s3cr3t") || strings.Contains(got, "\x1b") {
			t.Errorf("%s on %q: got %s, want %s", c.filter, c.response, got, c.want)
		}
	}
}

func TestBody(t *testing.T) {
	for filter, want := range map[string]string{
		"{m: [{c: .text}], n}": `{"m":[{"c":"a\"b"}],"n":1.10}`,
		".text":                `"a\"b"`,
		".absent":              "body: the filter returned null",
		".n, .n":               "body: the filter returned 2 values, but a request needs exactly one",
		"empty":                "body: the filter returned 0 values, but a request needs exactly one",
		`error("no")`:          "body: ",
	} {
		b, err := CompileBody(filter)
		if err != nil {
			t.Fatal(err)
		}
		request, err := b.Build(t.Context(), []byte("{\"text\": \"a\\\"b\",\n\"n\": 1.10}\n"))
		if string(request) != want && !(stream.IsPoison(err) && strings.HasPrefix(err.Error(), want)) {
			t.Errorf("%s: got %s, %v, want %s", filter, request, err, want)
		}
	}
}

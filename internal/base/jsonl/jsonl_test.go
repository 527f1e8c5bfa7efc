package jsonl

import (
	"bytes"
	"strings"
	"testing"
)

func TestValues(t *testing.T) {
	for text, want := range map[string]string{
		"":                                  "",
		"\ufeff\r\n \t\n\x1a":               "",
		"\ufeff1\r\n\r\n\ufeff\"a\" \r\n":   `1|"a"`,
		"{\n \"a\": 1\n}\n[\n]\rnull\n\x1a": "{\n \"a\": 1\n}|[\n]|null",
		"\"\ufeff\"":                        "\"\ufeff\"",
		"3 14":                              "!",
		"2024-01-02":                        "!",
		"\"Jos\xe9\"":                       "!",
		"{}\n{":                             "!",
		"{}\nwarning":                       "!",
	} {
		values, ok := Values([]byte(text))
		got := string(bytes.Join(values, []byte("|")))
		if !ok {
			got += "!"
		}
		if got != want {
			t.Errorf("%q has %q; want %q", text, got, want)
		}
	}
}

func TestFixUnicode(t *testing.T) {
	for text, want := range map[string]string{
		`["\ud83d\uDE00\\ud83d\u00e9",1234567890123456789]`: `["\ud83d\uDE00\\ud83d\u00e9",1234567890123456789]`,
		`"\ud83d"`:                   `"\ufffd"`,
		`"\ude00\ud83d\ud83d\ude00"`: `"\ufffd\ufffd\ud83d\ude00"`,
		"\"Jos\xe9\"":                "\"Jos\ufffd\"",
	} {
		in := []byte(text)
		if got := FixUnicode(in); string(got) != want || string(in) != text {
			t.Errorf("%s becomes %s, and leaves %s; want %s", text, got, in, want)
		}
	}
}

func TestDiagnosisNamesCause(t *testing.T) {
	for _, tc := range []struct {
		diagnose   func([]byte) string
		text, want string // want is empty if no cause should be reported.
	}{
		{DiagnoseInput, "\ufeff\r\n{\"a\":1}\r\r\n{}", ""},
		{DiagnoseInput, "[1]\n[2]\n", ""},
		{DiagnoseInput, "{\"a\":\n{}\n", ""},
		{DiagnoseInput, "{\"a\":\n" + strings.Repeat("{}\n", HeadBytes), ""},
		{DiagnoseInput, "[" + strings.Repeat("{},", HeadBytes), ""},
		{DiagnoseInput, "{}\r{}\r", "CR alone"},
		{DiagnoseInput, "\ufeff{\r\n \"a\": 1\r\n}", "jq -c ."},
		{DiagnoseInput, "[" + strings.Repeat("{},\n", HeadBytes), "jq -c '.[]'"},
		{DiagnoseInput, "\xff\xfe{\x00", "-f UTF-16 "},
		{DiagnoseInput, "{\x00}\x00", "-f UTF-16LE"},
		{DiagnoseInput, "\x00{\x00}", "-f UTF-16BE"},
		{ErrorHint, `{"a":1}`, ""},
		{ErrorHint, `{"a":`, ""},
		{ErrorHint, `[{"a":1}]`, ".[]"},
		{ErrorHint, "{}\ufeff{}", "share the line"},
		{ErrorHint, "\"\xe9\"", "iconv"},
		{ErrorHint, "\x00{\x00}", "UTF-16"},
	} {
		if got := tc.diagnose([]byte(tc.text)); !strings.Contains(got, tc.want) || tc.want == "" && got != "" {
			t.Errorf("%.40q: %q; want %q", tc.text, got, tc.want)
		}
	}
}

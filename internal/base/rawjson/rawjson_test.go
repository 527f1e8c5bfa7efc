package rawjson

import (
	"bytes"
	"encoding/json"
	"testing"
	"unicode/utf8"
)

// Record IDs and stored keys depend on these bytes.
func TestStylesKeepTheirBytes(t *testing.T) {
	const text = "plain text\x00\b\t\n\v\f\r\x1f\"\\/<\x7fé\u2028\xff\xc3"
	const common = `\u001f\"\\/<` + "\x7fé\u2028"
	for style, want := range map[*Style]string{
		Normal:    `plain text\u0000\b\t\n\u000b\f\r` + common + "\xff\xc3",
		Sanitized: `plain text\u0000\u0008\t\n\u000b\u000c\r` + common + "\ufffd\ufffd",
		CSVField:  `plain text\u0000\u0008\u0009\n\u000b\u000c\u000d` + common + "\xff\xc3",
	} {
		if got := style.AppendEscaped(nil, []byte(text)); string(got) != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func FuzzAgreesWithEncodingJSON(f *testing.F) {
	for _, seed := range []string{
		``, `"`, `"\`, `"\u12"`, `""`, `"12345678"`, `"1234567\"\\"`, `"\ud83d\ude00 \ud83d\u0041 \uDE00\b\/"`,
		`{"a":["]",{"é":-1.5e3}]}`, `true`, "\xff\x01\n",
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		var decoded string
		quoted := Sanitized.AppendQuoted(nil, text)
		if err := json.Unmarshal(quoted, &decoded); err != nil || decoded != string(bytes.Runes(text)) {
			t.Fatalf("%q is quoted as %s, which decodes to %q, %v", text, quoted, decoded, err)
		}
		if n := ScalarLength(text); n > 0 && !json.Valid(text[:n]) {
			t.Fatalf("%q counts as a scalar", text[:n])
		}
		AppendUnescaped(FirstValue(bytes.Clone(text)), text) // Malformed text must not cause a panic.
		if !json.Valid(text) || !utf8.Valid(text) {
			return
		}
		value := bytes.TrimSpace(text)
		if got := FirstValue([]byte(string(value) + `,"the next"`)); !bytes.Equal(got, value) {
			t.Fatalf("the first value is %s, want %s", got, value)
		}
		if value[0] == '"' && json.Unmarshal(value, &decoded) == nil {
			if got := AppendUnescaped(nil, value[1:len(value)-1]); string(got) != decoded {
				t.Fatalf("%s is unescaped as %q, want %q", value, got, decoded)
			}
		}
	})
}

package pipefile_test

import (
	"encoding/binary"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/google/go-cmp/cmp"

	"weir/internal/specfile"
)

// withRole returns a pipeline file that ends with text as the definition of role b.
func withRole(text string) string {
	return "pipeline: p\ngraph: a -> b -> c\nroles:\n  a: {tap: stdin}\n  c: {sink: stdout}\n  b:" + text + "\n"
}

func mustParse(t *testing.T, text string) *specfile.File {
	t.Helper()
	f, err := specfile.Parse("/p.yaml", []byte(text), nil)
	if err != nil {
		t.Fatalf("%q: %v", text, err)
	}
	return f
}

// assertEquivalent fails the test unless two files yield the same roles, settings and program hashes.
func assertEquivalent(t *testing.T, text, clean string) {
	t.Helper()
	meaning := func(f *specfile.File) []any { return []any{f.Pipeline, f.Roles, fileOf(f).ProgramHash("b")} }
	if diff := cmp.Diff(meaning(mustParse(t, clean)), meaning(mustParse(t, text))); diff != "" {
		t.Errorf("%q: -want +got\n%s", text, diff)
	}
}

func encodeUTF16(text string, order binary.AppendByteOrder) string {
	var out []byte
	for _, unit := range utf16.Encode([]rune("\ufeff" + text)) {
		out = order.AppendUint16(out, unit)
	}
	return string(out)
}

func TestFileEncodingsAreEquivalent(t *testing.T) {
	clean := withRole("\n    sh: |\n      echo é😀\n      cat")
	crlf := strings.ReplaceAll(clean, "\n", "\r\n")
	for _, text := range []string{
		"\ufeff" + clean, "\ufeff" + crlf, strings.ReplaceAll(clean, "\n", "\r"),
		encodeUTF16(crlf, binary.LittleEndian), encodeUTF16(clean, binary.BigEndian),
		"---\n" + clean + "...\n", "%YAML 1.1\n---\n" + clean, clean + "---\n", "\t\n# a\n" + clean,
	} {
		assertEquivalent(t, text, clean)
	}
}

func TestYAMLSpellingsAreEquivalent(t *testing.T) {
	const shared = "x-base: &base {sh: cat, attempts: 5}\nx-more: &more {attempts: 7, procs: 2}\nx-word: &word grep\n"
	for text, clean := range map[string]string{
		" *base":                                                   " {sh: cat, attempts: 5}",
		" {attempts: 2, <<: *base}":                                " {sh: cat, attempts: 2}",
		"\n    <<: [*base, *more]":                                 " {sh: cat, attempts: 5, procs: 2}",
		" {<<: {<<: *more, sh: cat}}":                              " {sh: cat, attempts: 7, procs: 2}",
		" {exec: [*word, !!str null]}":                             " {exec: [grep, 'null']}",
		" {jq: ., raw: True}":                                      " {jq: ., raw: true}",
		" {jq: ., raw: FALSE}":                                     " {jq: ., raw: false}",
		" {exec: [cut, -d:, :, a:b, -F:]}":                         " {exec: [cut, '-d:', ':', 'a:b', '-F:']}",
		"\n    exec:\n    - cut\n    - é:":                         " {exec: [cut, 'é:']}",
		"\n    sh: tr '\t' ,":                                      ` {sh: "tr '\t' ,"}`,
		" {exec: [x, 007, 1.10, no, 0x10, 1e3, True, 2001-01-01]}": " {exec: [x, '007', '1.10', 'no', '0x10', '1e3', 'True', '2001-01-01']}",
	} {
		assertEquivalent(t, shared+withRole(text), withRole(clean))
	}
}

func TestInvalidYAMLIsRejected(t *testing.T) {
	billionLaughs := "x-0: &a0 [x]\n"
	for i := range 20 {
		billionLaughs += fmt.Sprintf("x-%d: &a%[1]d [*a%d, *a%[2]d]\n", i+1, i)
	}
	long := "x-0: &a " + strings.Repeat("x", 1e5) + "\nx-1: [" + strings.Repeat("*a, ", 50) + "]\n"
	for text, want := range map[string]string{
		billionLaughs: "with its aliases expanded, the file has more than 200000 values",
		long:          "2:167: with its aliases expanded",
		"%YAML 1.2\n---\n" + withRole(" {sh: cat}"): "1:1: this is not YAML: remove the line with %YAML",
		withRole(" {sh:cat}"):                       `has no setting "sh:cat"`,
		withRole(" {exec: [cat, -]}"):               `6:19: this is not YAML: unquoted text cannot begin with "-": put it in quotes`,
		withRole("\n    sh: echo \x1b[0m"):          "7:14: this is not YAML: control characters are not allowed",
		"x-a: &a [*a]":                              "1:10: the alias *a is part of its own anchor",
		withRole(" {sh: cat}\n---\npipeline: q"):    "8:1: found a second YAML document",
		withRole(" {sh: cat, 'sh': tac}"):           `6:16: the key "sh" is duplicated`,
		withRole(" {<<: cat}"):                      "6:7: << merges mappings",
		withRole(" {exec: [ls, *.log]}"):            "put text that begins with * in quotes",
		withRole("\n    sh: ! grep x"):              "7:9: YAML reads ! as a tag",
		withRole(" {sh: !ENV x}"):                   "6:11: YAML reads !ENV as a tag",
		withRole(" {exec: [a, b :]}"):               "6:17: an argument of exec must be text",
		withRole(" {exec: [a, {b}]}"):               "6:17: an argument of exec must be text",
		withRole(" {exec: [a, ${V}]}"):              "6:18: this is not YAML: a comma or ']' must come here",
		withRole("\n    sh: 'cat"):                  "7:9: this is not YAML: this quote is not closed",
		withRole("\n    sh: \"C:\\dir\""):           "use single quotes",
		withRole("\n    sh: @x"):                    `7:9: this is not YAML: unquoted text cannot begin with "@"`,
		withRole("\n\tsh: cat"):                     "7:1: a tab cannot indent YAML",
		withRole("\n    sh: cat\n\tprocs: 1"):       "8:1: a tab cannot indent YAML",
		withRole(" {sh: cat, mode: “line”}"):        "column 22 has the typographic quote “",
		withRole("\n\u00a0\u00a0sh: cat"):           "line 7, column 1 has a no-break space",
		"pipeline:\u00a0p\ngraph: a -> b\n":         "column 10 has a no-break space",
		withRole(" {sh: \x93cat\x94}"):              "6:11: the byte 0x93 is not UTF-8: save the file as UTF-8",
		"\xff\xfe\x00\x00p\x00\x00\x00":             "save the file as UTF-8",
	} {
		if _, err := specfile.Parse("p.yaml", []byte(text), nil); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.200q: the error is %v, want %s", text, err, want)
		}
	}
}

func TestLookalikeCharactersCauseWarnings(t *testing.T) {
	for text, want := range map[string]string{
		" {exec: [grep, “a”]}":           "6:20: warning: the text has the typographic quote “",
		"\n    sh: grep –v a":            "7:14: warning: the text has the dash –",
		"\n    sh: |\n      grep\u00a0a": "8:11: warning: the text has a no-break space",
		" {exec: [grep, '“a”']}":         "",
		"\n    sh: grep ' “a” – b'":      "",
	} {
		got := fmt.Sprint(mustParse(t, withRole(text)).Lint())
		if !strings.Contains(got, want) || want == "" && got != "[]" {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}

func TestEnvKeyIsParsedAndRedacted(t *testing.T) {
	t.Setenv("KEY", "c4nary")
	const role = " {sh: cat, attempts: 2, env: {N: 007, EMPTY: '', K: 'a ${KEY}'}}"
	f := mustParse(t, withRole(role))
	if got, want := f.Roles["b"].Environ(), []string{"EMPTY=", "K=a c4nary", "N=007"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	pointers := regexp.MustCompile(`0x[0-9a-f]+`) // An address may have the digits 007.
	shown := pointers.ReplaceAllString(fmt.Sprintf("%+v %+v", f.Pipeline, f.Roles), "")
	if strings.Contains(shown, "c4nary") || strings.Contains(shown, "007") {
		t.Errorf("a value is shown: %s", shown)
	}
	t.Setenv("KEY", "other")
	if fileOf(mustParse(t, withRole(role))).ProgramHash("b") != fileOf(f).ProgramHash("b") {
		t.Error("the value of a variable is in the program hash")
	}
	if fileOf(mustParse(t, withRole(strings.Replace(role, "007", "7", 1)))).ProgramHash("b") == fileOf(f).ProgramHash("b") {
		t.Error("another env is the same program")
	}
	adopted, err := adopt(f, mustParse(t, withRole(" {sh: cat, attempts: 9}")).Pipeline, "b")
	if err != nil || len(adopted.Roles["b"].Env) != 3 || fileOf(adopted).ProgramHash("b") != fileOf(f).ProgramHash("b") {
		t.Errorf("the cluster's settings take env away: %v", err)
	}
	for text, want := range map[string]string{
		" {sh: cat, env: [A=c4nary]}":                                 "env must be a mapping",
		" {sh: cat, env: {A=c4nary}}":                                 "write A: VALUE",
		" {sh: cat, env: {1A: c4nary}}":                               "cannot start with a digit",
		" {sh: cat, env: {WEIR_ROLE: x}}":                             "weir reserves names",
		" {sh: cat, env: {A: }}":                                      "write '' for an empty string",
		" {jq: ., env: {A: c4nary}}":                                  "it runs no program",
		" {sh: cat, env: {A: " + strings.Repeat("c4nary", 2e4) + "}}": "; the limit is 65536",
	} {
		if _, err := specfile.Parse("p.yaml", []byte(withRole(text)), nil); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "c4nary") {
			t.Errorf("%.80q: the error is %v, want %s", text, err, want)
		}
	}
}

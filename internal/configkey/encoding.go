package configkey

// The bytes of a file to its text, and the characters that editors put in place of those that YAML needs. Pure.

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"
	xunicode "golang.org/x/text/encoding/unicode"
)

// decodeText returns a file as UTF-8 with LF line ends and without a byte order mark.
func (d *Decoder) decodeText(file []byte) (string, error) {
	begins := func(mark string) bool { return bytes.HasPrefix(file, []byte(mark)) }
	switch {
	case len(file) > MaxFileBytes:
		return "", d.at(1, 1, "the file is larger than %d bytes", MaxFileBytes)
	case begins("\xff\xfe\x00\x00"), begins("\x00\x00\xfe\xff"):
		return "", d.at(1, 1, "the file is UTF-32: save it as UTF-8")
	case begins("\xff\xfe"), begins("\xfe\xff"):
		var err error
		file, err = xunicode.UTF16(xunicode.BigEndian, xunicode.ExpectBOM).NewDecoder().Bytes(file)
		if err != nil || bytes.ContainsRune(file, utf8.RuneError) {
			return "", d.at(1, 1, "the file begins as UTF-16 and does not go on so: save it as UTF-8")
		}
	case len(file) >= 4 && (file[0] == 0 && file[2] == 0 || file[1] == 0 && file[3] == 0):
		return "", d.at(1, 1, "the file looks like UTF-16 without a byte order mark: save it as UTF-8")
	}
	text := strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(strings.TrimLeft(string(file), "\ufeff"))
	for i, line := range strings.Split(text, "\n") {
		for at, r := range line {
			if _, n := utf8.DecodeRuneInString(line[at:]); r == utf8.RuneError && n == 1 {
				return "", d.at(i+1, column(line, at), "the byte 0x%02x is not UTF-8, but perhaps Windows-1252 (ANSI): save the file as UTF-8", line[at])
			} else if r == 0 {
				return "", d.at(i+1, column(line, at), "the byte 0x00 is not part of a text: save the file as UTF-8")
			}
		}
	}
	return text, nil
}

// column is the column of a byte of a line.
func column(line string, at int) int { return utf8.RuneCountInString(line[:at]) + 1 }

// lookalike returns the first character of a line that looks like one with a meaning in YAML or in a command: where it is, and what
// it is with the remedy. It returns "" if there is none. What is between straight quotes is meant as it is.
func lookalike(line string) (at int, what string) {
	var quote rune
	before := ' '
	for i, r := range line {
		begins := strings.ContainsRune(" \t[{,=", before)
		switch {
		case quote != 0:
			if r == quote {
				quote = 0
			}
		case r == '\'' || r == '"':
			quote = r
		case r == '#' && (before == ' ' || before == '\t'):
			return 0, ""
		case r == '\u00a0':
			return i, "a no-break space, which is no blank in YAML: write a space"
		case r != ' ' && unicode.Is(unicode.Zs, r):
			return i, fmt.Sprintf("the space %U, which is no blank in YAML: write a plain space", r)
		case strings.ContainsRune("\u200b\u2060\ufeff\u200e\u200f\u202a\u202c\u00ad\x1a", r):
			return i, fmt.Sprintf("the invisible character %U: remove it", r)
		case begins && strings.ContainsRune("‘’‚“”„", r):
			return i, fmt.Sprintf("the typographic quote %c, which quotes nothing: write ' or \"", r)
		case begins && strings.ContainsRune("–—−", r):
			return i, fmt.Sprintf("the dash %c, which is no hyphen: write -", r)
		}
		before = r
	}
	return 0, ""
}

// lookalikesMax is how many lookalikes get a warning: finding the place of each takes a pass over the file.
const lookalikesMax = 20

// noteLookalike warns of a lookalike in a text without quotes.
func (d *Decoder) noteLookalike(n Node) {
	if len(d.Warnings) >= lookalikesMax || !isPlain(n) && n.Style&(yaml.LiteralStyle|yaml.FoldedStyle) == 0 {
		return
	}
	for i, line := range strings.Split(n.Value, "\n") {
		if at, what := lookalike(line); what != "" {
			d.warn(d.PosInScalar(n, i+1, column(line, at)), "the text has "+what+", or put the text in straight quotes if it is meant")
			return
		}
	}
}

// blameLookalike adds to an error the lookalike that may have caused it: one in its line, or else the first of the file.
func (d *Decoder) blameLookalike(err error) error {
	if n, ok := err.(notYAML); ok {
		err = n.error
	}
	bad, ok := errors.AsType[*Error](err)
	if !ok {
		return err
	}
	line := d.line(bad.Line)
	if at, what := lookalike(line); what != "" {
		bad.Text += fmt.Sprintf("; column %d has %s", column(line, at), what)
		return err
	}
	for i, line := range strings.Split(d.Source, "\n") {
		if at, what := lookalike(line); what != "" {
			bad.Text += fmt.Sprintf("; line %d, column %d has %s", i+1, column(line, at), what)
			break
		}
	}
	return err
}

package configkey

// This file converts the bytes of a pipeline file to text, and detects lookalikes. A lookalike is a character, such as
// a typographic quote or a no-break space, that an editor or a web page substituted for the ASCII character that YAML
// needs.

import (
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"
	xunicode "golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// decodeText converts a file to UTF-8 with LF line endings and without a byte order mark. It accepts UTF-8, and UTF-16
// with a byte order mark.
func (d *Decoder) decodeText(file []byte) (string, error) {
	if len(file) > MaxFileBytes {
		return "", d.errorAt(1, 1, "the file is larger than %d bytes", MaxFileBytes)
	}
	file, _, _ = transform.Bytes(xunicode.BOMOverride(transform.Nop), file) // These decoders never fail.
	text := strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(strings.TrimLeft(string(file), "\ufeff"))
	for i, line := range strings.Split(text, "\n") {
		for offset, r := range line {
			if _, n := utf8.DecodeRuneInString(line[offset:]); r == utf8.RuneError && n == 1 {
				return "", d.errorAt(i+1, columnOf(line, offset),
					"the byte 0x%02x is not UTF-8: save the file as UTF-8", line[offset])
			} else if r == 0 {
				return "", d.errorAt(i+1, columnOf(line, offset), "the byte 0x00 is not allowed in text: save the file as UTF-8")
			}
		}
	}
	return text, nil
}

// columnOf returns the column, counted in characters from 1, of a byte offset in line.
func columnOf(line string, offset int) int { return utf8.RuneCountInString(line[:offset]) + 1 }

// findLookalike finds the first character in line that resembles one with a meaning in YAML or in a shell command. It
// returns the character's byte offset, and a text that describes it and says what to write instead. The text is "" if there
// is no such character. Whatever is between ASCII quotes is assumed to be intentional.
func findLookalike(line string) (offset int, description string) {
	var quote rune
	previous := ' '
	for i, r := range line {
		startsWord := strings.ContainsRune(" \t[{,=", previous)
		switch {
		case quote != 0:
			if r == quote {
				quote = 0
			}
		case r == '\'' || r == '"':
			quote = r
		case r == '#' && (previous == ' ' || previous == '\t'): // The rest of the line is a comment.
			return 0, ""
		case r == '\u00a0':
			return i, "a no-break space, which is not whitespace in YAML: write a space"
		case r != ' ' && unicode.Is(unicode.Zs, r):
			return i, fmt.Sprintf("the space %U, which is not whitespace in YAML: write a plain space", r)
		case strings.ContainsRune("\u200b\u2060\ufeff\u200e\u200f\u202a\u202c\u00ad\x1a", r):
			return i, fmt.Sprintf("the invisible character %U: remove it", r)
		case startsWord && strings.ContainsRune("‘’‚“”„", r):
			return i, fmt.Sprintf("the typographic quote %c, which is not a quote in YAML: write ' or \"", r)
		case startsWord && strings.ContainsRune("–—−", r):
			return i, fmt.Sprintf("the dash %c, which is not a hyphen: write -", r)
		}
		previous = r
	}
	return 0, ""
}

// maxLookalikeWarnings limits the warnings about lookalikes, because finding the line and column for each warning takes a
// pass over the file.
const maxLookalikeWarnings = 20

// warnAboutLookalike adds a warning if a YAML scalar without quotes contains a lookalike. That includes the block
// scalars that start with | or >.
func (d *Decoder) warnAboutLookalike(n Node) {
	// Check a plain scalar or a block scalar, but none in quotes.
	if len(d.Warnings) >= maxLookalikeWarnings || !isPlain(n) && n.Style&(yaml.LiteralStyle|yaml.FoldedStyle) == 0 {
		return
	}
	for i, line := range strings.Split(n.Value, "\n") {
		if offset, description := findLookalike(line); description != "" {
			d.warn(d.PosInScalar(n, i+1, columnOf(line, offset)), "the text has "+description+", or put the text in straight quotes if it is intended")
			return
		}
	}
}

// addLookalikeHint extends an error with the lookalike that may have caused it: one on the error's line, or else the
// first in the file.
func (d *Decoder) addLookalikeHint(err error) error {
	fileErr, ok := errors.AsType[*Error](err)
	if !ok {
		return err
	}
	line := d.sourceLine(fileErr.Line)
	if offset, description := findLookalike(line); description != "" {
		fileErr.Text += fmt.Sprintf("; column %d has %s", columnOf(line, offset), description)
		return err
	}
	for i, line := range strings.Split(d.Source, "\n") {
		if offset, description := findLookalike(line); description != "" {
			fileErr.Text += fmt.Sprintf("; line %d, column %d has %s", i+1, columnOf(line, offset), description)
			break
		}
	}
	return err
}

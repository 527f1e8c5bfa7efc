package csv

import (
	"strings"

	"weir/internal/base/keys"
)

// skipMax is the most lines that may be above a table.
const skipMax = 10_000

// DialectType is true, which it reads as nil, or a mapping.
var DialectType = keys.Reading(keys.AnyOf(keys.Flag.Schema, new(Dialect).keys().Schema()), readDialect)

// EncodingType is the name of an encoding.
var EncodingType = keys.Text.Checked(checkEncoding)

func (c *Dialect) keys() keys.Set {
	return keys.Set{
		"sep":      keys.Reading(keys.TextSchema, readSep).Into(&c.Sep, keys.Cuts, "The character between two fields, or tab (default: detected)."),
		"skip":     keys.Reading(keys.NumberFrom(0), readSkip).Into(&c.Skip, keys.Cuts, "How many lines to skip at the start of each file."),
		"encoding": EncodingType.Into(&c.Encoding, keys.Cuts, "The encoding of a file without a byte order mark, as in windows-1252 (default: UTF-8)."),
		"names":    keys.Names.Into(&c.Names, keys.Cuts, "The names of the columns, for a file without a header row."),
		"numbers":  keys.Names.Into(&c.Numbers, keys.Cuts, "The columns that are numbers instead of strings."),
		"decimal":  keys.OneOf(",", ".").Into(&c.Decimal, keys.Cuts, "The decimal mark of the numeric columns (default: a point)."),
		"quotes":   keys.OneOf("backslash", "none").Into(&c.Quotes, keys.Cuts, "With backslash, a backslash escapes a quote. With none, quotes are plain text (default: a quote is escaped by doubling it)."),
		"ragged":   keys.OneOf("fill", "skip").Into(&c.Ragged, keys.Cuts, "What to do with a row that has too few or too many fields (default: the row is invalid)."),
	}
}

func readDialect(d *keys.Decoder, n keys.Node, key string) (*Dialect, error) {
	if _, ok := keys.Scalar(n); ok {
		_, err := keys.Flag.Read(d, n, key)
		return nil, err
	}
	var c Dialect
	err := d.Mapping(n, key, c.keys())
	if err == nil && c.Decimal != "" && c.Numbers == nil {
		err = d.Fail(n, "csv has decimal, which goes with numbers: name the columns, as in numbers: [price]")
	}
	return &c, err
}

func readSep(d *keys.Decoder, n keys.Node, _ string) (string, error) {
	sep, _ := keys.Scalar(n)
	if sep == "tab" || sep == `\t` {
		return "\t", nil
	}
	if len(sep) != 1 || strings.ContainsAny(sep, "\"\r\n\x00") {
		return "", d.Fail(n, "sep must be tab, or one ASCII character in quotes, as in sep: ';'")
	}
	return sep, nil
}

func readSkip(d *keys.Decoder, n keys.Node, key string) (*int, error) {
	lines, err := d.Number(n, key, 0, skipMax)
	return &lines, err
}

func checkEncoding(d *keys.Decoder, n keys.Node, name string) error {
	if e, _ := (Dialect{Encoding: name}).Charset(); e == nil {
		return d.Fail(n, "encoding is %q: write a name such as windows-1252, iso-8859-2, macintosh, cp850, shift_jis, gbk or utf-16le", name)
	}
	return nil
}

package csv

import (
	"strings"

	"weir/internal/configkey"
)

// maxSkipLines is the largest number of lines that may precede a table.
const maxSkipLines = 10_000

// DialectType parses the value of the csv key in a pipeline file. The value is either a mapping of settings, or true,
// which selects the defaults and yields a nil *Dialect. configkey.Flag is the type of that boolean form.
var DialectType = configkey.NewType(configkey.AnyOf(configkey.Flag.Schema, new(Dialect).keys().Schema()), readDialect)

// EncodingType parses and validates the name of a character encoding.
var EncodingType = configkey.Text.WithCheck(checkEncoding)

// keys declares the CSV settings. Bind gives each key the field that receives its value, the effect of editing it, and
// its documentation. Each setting affects how a file is split into rows, so editing one changes record IDs.
func (c *Dialect) keys() configkey.Set {
	return configkey.Set{
		"sep": configkey.NewType(configkey.TextSchema, readSep).Bind(&c.Sep, configkey.ChangesRecordIDs,
			"The character between two fields, or tab (default: detected)."),
		"skip": configkey.NewType(configkey.IntegerSchema(0), readSkip).Bind(&c.Skip, configkey.ChangesRecordIDs,
			"How many lines to skip at the start of each file."),
		"encoding": EncodingType.Bind(&c.Encoding, configkey.ChangesRecordIDs,
			"The encoding of a file without a byte order mark, as in windows-1252 (default: UTF-8)."),
		"names":   configkey.FieldNames.Bind(&c.Names, configkey.ChangesRecordIDs, "The names of the columns, for a file without a header row."),
		"numbers": configkey.FieldNames.Bind(&c.Numbers, configkey.ChangesRecordIDs, "The columns that are numbers instead of strings."),
		"decimal": configkey.OneOf(",", ".").Bind(&c.Decimal, configkey.ChangesRecordIDs, "The decimal mark of the numeric columns (default: a point)."),
		"quotes": configkey.OneOf("backslash", "none").Bind(&c.Quotes, configkey.ChangesRecordIDs,
			"With backslash, a backslash escapes a quote. With none, quotes are plain text (default: a quote is escaped by doubling it)."),
		"ragged": configkey.OneOf("fill", "skip").Bind(&c.Ragged, configkey.ChangesRecordIDs,
			"What to do with a row that has too few or too many fields (default: the row is invalid)."),
	}
}

func readDialect(d *configkey.Decoder, n configkey.Node, key string) (*Dialect, error) {
	if _, ok := configkey.Scalar(n); ok {
		_, err := configkey.Flag.Read(d, n, key)
		return nil, err
	}
	var c Dialect
	err := d.DecodeMapping(n, key, c.keys())
	if err == nil && c.Decimal != "" && c.Numbers == nil {
		err = d.Errorf(n, "csv has decimal, which goes with numbers: name the columns, as in numbers: [price]")
	}
	return &c, err
}

func readSep(d *configkey.Decoder, n configkey.Node, _ string) (string, error) {
	sep, _ := configkey.Scalar(n)
	if sep == "tab" || sep == `\t` {
		return "\t", nil
	}
	if len(sep) != 1 || strings.ContainsAny(sep, "\"\r\n\x00") {
		return "", d.Errorf(n, "sep must be tab, or one ASCII character in quotes, as in sep: ';'")
	}
	return sep, nil
}

func readSkip(d *configkey.Decoder, n configkey.Node, key string) (*int, error) {
	lines, err := d.Int(n, key, 0, maxSkipLines)
	return &lines, err
}

func checkEncoding(d *configkey.Decoder, n configkey.Node, name string) error {
	if e, _ := (Dialect{Encoding: name}).Charset(); e == nil {
		return d.Errorf(n, "encoding is %q: write a name such as windows-1252, iso-8859-2, macintosh, cp850, shift_jis, gbk or utf-16le", name)
	}
	return nil
}

package csv

import (
	"strings"

	"weir/internal/configkey"
)

// maxSkipLines is the largest value of the key "skip", the number of lines to ignore at the start of each CSV file.
const maxSkipLines = 10_000

// DialectType parses the value of the key "csv" in a pipeline file into a Dialect, which describes the syntax of the CSV
// files. The value is either a mapping of settings, or just true. The latter selects the defaults, and yields a nil
// *Dialect. configkey.Flag parses that form, and accepts no other scalar.
var DialectType = configkey.NewType(configkey.AnyOf(configkey.Flag.Schema, new(Dialect).keys().Schema()), readDialect)

// SwitchType is like DialectType, but also accepts false. It sets *isCSV to whether the value is any other.
func SwitchType(isCSV *bool) configkey.Type[*Dialect] {
	schema := configkey.AnyOf(configkey.Bool.Schema, new(Dialect).keys().Schema())
	return configkey.NewType(schema, func(d *configkey.Decoder, n configkey.Node, key string) (_ *Dialect, err error) {
		if _, isScalar := configkey.Scalar(n); isScalar {
			*isCSV, err = configkey.Bool.Read(d, n, key)
			return nil, err
		}
		*isCSV = true
		return readDialect(d, n, key)
	})
}

// EncodingType parses and validates the name of a character encoding.
var EncodingType = configkey.Text.WithCheck(checkEncoding)

// keys declares the keys of the mapping under "csv". Each call of Bind names the field that receives the parsed value,
// says what an edit of the key means for a pipeline that has already run, and gives the help text. All these keys affect
// which records are made of a file, so an edit of any of them changes record IDs.
func (dialect *Dialect) keys() configkey.Set {
	return configkey.Set{
		"sep": configkey.NewType(configkey.TextSchema, readSeparator).Bind(&dialect.Sep, configkey.ChangesRecordIDs,
			"The character between two fields, or tab (default: detected)."),
		"skip": configkey.NewType(configkey.IntegerSchema(0), readSkip).Bind(&dialect.Skip, configkey.ChangesRecordIDs,
			"How many lines to skip at the start of each file."),
		"encoding": EncodingType.Bind(&dialect.Encoding, configkey.ChangesRecordIDs,
			"The encoding of a file without a byte order mark, as in windows-1252 (default: UTF-8)."),
		"names":   configkey.FieldNames.Bind(&dialect.Names, configkey.ChangesRecordIDs, "The names of the columns, for a file without a header row."),
		"numbers": configkey.FieldNames.Bind(&dialect.Numbers, configkey.ChangesRecordIDs, "The columns that are numbers instead of strings, besides those that later steps use as numbers."),
		"decimal": configkey.OneOf(",", ".").Bind(&dialect.Decimal, configkey.ChangesRecordIDs, "The decimal mark of the numeric columns (default: a point)."),
		"quotes": configkey.OneOf("double", "backslash", "none").Bind(&dialect.Quotes, configkey.ChangesRecordIDs,
			"A quote is escaped by doubling it, or by a backslash. With none, quotes are plain text (default: double, unless a file with tabs also fits none)."),
		"ragged": configkey.OneOf("fill", "skip").Bind(&dialect.Ragged, configkey.ChangesRecordIDs,
			"What to do with a row that has too few or too many fields (default: the row is invalid)."),
	}
}

func readDialect(d *configkey.Decoder, n configkey.Node, key string) (*Dialect, error) {
	if _, ok := configkey.Scalar(n); ok {
		_, err := configkey.Flag.Read(d, n, key)
		return nil, err
	}
	var dialect Dialect
	err := d.DecodeMapping(n, key, dialect.keys())
	return &dialect, err
}

func readSeparator(d *configkey.Decoder, n configkey.Node, _ string) (string, error) {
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

// Package csv detects the format of a CSV file and converts its rows to JSON objects. It opens no files: package text
// supplies the bytes, and makes records of the objects.
package csv

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/htmlindex"
)

// A Dialect holds the CSV settings from a pipeline file. A field with the zero value is detected separately for each
// file, or takes its default.
type Dialect struct {
	Sep      string   `json:"sep,omitempty"`      // the field separator, one ASCII character
	Skip     *int     `json:"skip,omitempty"`     // the number of lines above the table
	Encoding string   `json:"encoding,omitempty"` // for files without a byte order mark; "" means UTF-8
	Names    []string `json:"names,omitempty"`    // the column names, for files without a header row
	Numbers  []string `json:"numbers,omitempty"`  // the columns that are numbers instead of strings
	Decimal  string   `json:"decimal,omitempty"`  // the decimal separator, "," or ".", in the numeric columns; "" means "."
	// Quotes is "backslash" if a backslash escapes a quote, "none" if quotes are plain text, and "double" if a quote is
	// escaped by doubling it. "" is like "double", but rejects a row with tabs that is also valid with "none".
	Quotes string `json:"quotes,omitempty"`
	// Ragged says what to do with a row that has too few or too many fields: "fill" converts it anyway, "skip" drops it,
	// and "" treats it as an error.
	Ragged string `json:"ragged,omitempty"`

	// MayLackTabs is set for a file named .tsv. If Sep is a tab that the file turns out to lack, the separator is detected.
	MayLackTabs bool `json:"-"`
}

// String formats the dialect as the key "csv" of a pipeline file, with its value. Error messages use it to suggest
// settings.
func (d Dialect) String() string {
	var parts []string
	add := func(key string, values ...string) {
		if len(values) == 0 || values[0] == "" {
			return
		}
		text := ""
		for _, v := range values {
			if v == "\t" {
				v = "tab"
			} else if !unquotedYAMLWord.MatchString(v) {
				v = "'" + strings.ReplaceAll(v, "'", "''") + "'"
			}
			text += ", " + v
		}
		if text = text[2:]; key == "names" || key == "numbers" {
			text = "[" + text + "]"
		}
		parts = append(parts, key+": "+text)
	}
	add("sep", d.Sep)
	if d.Skip != nil {
		add("skip", fmt.Sprint(*d.Skip))
	}
	add("encoding", d.Encoding)
	add("names", d.Names...)
	add("numbers", d.Numbers...)
	add("decimal", d.Decimal)
	add("quotes", d.Quotes)
	add("ragged", d.Ragged)
	if parts == nil {
		return "csv: true"
	}
	return "csv: {" + strings.Join(parts, ", ") + "}"
}

var unquotedYAMLWord = regexp.MustCompile(`^\w[\w-]*$`)

// encodingAliases maps common encoding names that the WHATWG Encoding Standard lacks to standard names.
var encodingAliases = map[string]string{
	"latin-1": "latin1", "cp932": "shift_jis", "cp936": "gbk", "cp949": "euc-kr", "cp950": "big5",
	"utf16": "utf-16", "utf16le": "utf-16le", "utf16be": "utf-16be",
}

// Charset returns the encoding that d.Encoding names, and its standard name. The encoding is nil if the name is unknown
// or unsupported. Charset accepts the names in the WHATWG Encoding Standard, some common aliases, and two code pages of
// the Windows console.
func (d Dialect) Charset() (encoding.Encoding, string) {
	switch name := strings.ToLower(d.Encoding); name {
	case "cp437":
		return charmap.CodePage437, name
	case "cp850":
		return charmap.CodePage850, name
	}
	e, _ := htmlindex.Get(cmp.Or(encodingAliases[strings.ToLower(d.Encoding)], d.Encoding))
	name, err := htmlindex.Name(e)
	// In ISO-2022-JP, a byte of a multi-byte character may look like a comma. The same is true of encodings such as
	// ISO-2022-KR, which the standard maps to the name "replacement".
	if err != nil || name == "iso-2022-jp" || name == "replacement" {
		return nil, ""
	}
	return e, name
}

// Package csv detects the form of a CSV file, and converts its rows to JSON objects. It opens no files: package text feeds it, and makes
// records of the objects.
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

// Dialect is what a pipeline says of its CSV. A field with the zero value is detected for each file, or has the default.
type Dialect struct {
	Sep      string   `json:"sep,omitempty"`      // one character of ASCII
	Skip     *int     `json:"skip,omitempty"`     // lines above the table
	Encoding string   `json:"encoding,omitempty"` // of a file without a byte order mark; "" = UTF-8
	Names    []string `json:"names,omitempty"`    // of the columns, where no row has them
	Numbers  []string `json:"numbers,omitempty"`  // the columns that are numbers instead of strings
	Decimal  string   `json:"decimal,omitempty"`  // the decimal mark of Numbers; "" = "."
	Quotes   string   `json:"quotes,omitempty"`   // "backslash" or "none"; "" = a quote within quotes is doubled
	Ragged   string   `json:"ragged,omitempty"`   // "fill" or "skip" rows with another number of fields; "" = refuse them
}

// String returns the key as a pipeline file has it.
func (c Dialect) String() string {
	var parts []string
	add := func(key string, values ...string) {
		if len(values) == 0 || values[0] == "" {
			return
		}
		text := ""
		for _, v := range values {
			if v == "\t" {
				v = "tab"
			} else if !plainWord.MatchString(v) {
				v = "'" + strings.ReplaceAll(v, "'", "''") + "'"
			}
			text += ", " + v
		}
		if text = text[2:]; key == "names" || key == "numbers" {
			text = "[" + text + "]"
		}
		parts = append(parts, key+": "+text)
	}
	add("sep", c.Sep)
	if c.Skip != nil {
		add("skip", fmt.Sprint(*c.Skip))
	}
	add("encoding", c.Encoding)
	add("names", c.Names...)
	add("numbers", c.Numbers...)
	add("decimal", c.Decimal)
	add("quotes", c.Quotes)
	add("ragged", c.Ragged)
	if parts == nil {
		return "csv: true"
	}
	return "csv: {" + strings.Join(parts, ", ") + "}"
}

var plainWord = regexp.MustCompile(`^\w[\w-]*$`)

// aliases are common names that the WHATWG Encoding Standard lacks.
var aliases = map[string]string{
	"latin-1": "latin1", "cp932": "shift_jis", "cp936": "gbk", "cp949": "euc-kr", "cp950": "big5",
	"utf16": "utf-16", "utf16le": "utf-16le", "utf16be": "utf-16be",
}

// Charset returns the Encoding and its standard name; nil: it is not known. The names are those of the WHATWG Encoding Standard, the
// aliases, and two code pages of the Windows console.
func (c Dialect) Charset() (encoding.Encoding, string) {
	switch name := strings.ToLower(c.Encoding); name {
	case "cp437":
		return charmap.CodePage437, name
	case "cp850":
		return charmap.CodePage850, name
	}
	e, _ := htmlindex.Get(cmp.Or(aliases[strings.ToLower(c.Encoding)], c.Encoding))
	name, err := htmlindex.Name(e)
	if err != nil || name == "iso-2022-jp" || name == "replacement" { // a byte of these may look like a comma
		return nil, ""
	}
	return e, name
}

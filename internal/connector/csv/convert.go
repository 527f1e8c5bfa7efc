package csv

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"

	"weir/internal/step/parse"
)

// trailMax is how many bytes of empty lines at the end of a file of one column are no rows.
const trailMax = 1 << 10

// These errors of Append say why a row is left out. The caller warns, and continues with the next row.
var (
	ErrNoValues       = errors.New("a CSV file has rows without any value: they are left out")
	ErrRepeatedHeader = errors.New("a CSV file repeats the row of its names: that is left out")
	ErrRagged         = errors.New("a row of CSV has another number of fields: it is left out")
)

// Append appends the first row of text to body as a JSON object, unless it is left out. It returns the bytes of the row, or 0 if it needs
// more text. line is the number of the row's line, or 0 if that is not known. ended says that the file has no more text, and final that the
// caller has no room for more. The error of a wrong row continues the sentence "the row at line 3 ...".
func (f *FileFormat) Append(body, text []byte, line int, ended, final bool) (_ []byte, n int, err error) {
	if n, err = f.split(&f.row, text, ended); err != nil {
		return body, 0, errors.New(badQuotes(err, text[:n], f.set))
	}
	fields := len(f.row.ends)
	for fields > len(f.columns) && fields <= f.most && f.blank(f.row.field(fields-1)) {
		fields--
	}
	switch {
	case n == 0, f.legacy && f.lineEnd(text, 0, ended) > 0:
		return body, n, nil
	case f.legacy:
	case len(f.columns) == 1 && fields == 1: // an empty line is an empty cell, but not at the end of the file
		if !final && len(text) < trailMax && (len(f.row.text) == 0 || text[0] == 0x1a) && f.blank(text) {
			if !ended {
				return body, 0, nil
			}
			return body, n, nil
		}
	case fields == 1 && f.blank(f.row.text), len(f.columns) == 0:
		return body, n, nil
	case len(f.row.text) == 0:
		return body, n, ErrNoValues
	case bytes.Equal(text[:n], f.header):
		return body, n, ErrRepeatedHeader
	}
	if fields < f.least || fields > len(f.columns) {
		switch f.set.Ragged {
		case "":
			return body, 0, f.ragged(line)
		case "skip":
			return body, n, ErrRagged
		}
	}
	body, err = f.members(body, max(fields, len(f.columns)))
	return body, n, err
}

// members appends so many fields of the row as a JSON object.
func (f *FileFormat) members(body []byte, fields int) (_ []byte, err error) {
	body = append(body, '{')
	for i, start := 0, len(body); i < fields; i++ {
		c := column{unnamed: true}
		if i < len(f.columns) {
			c = f.columns[i]
		} else {
			c.key = fmt.Appendf(nil, `"column_%d":`, i+1)
		}
		value, ok := f.decode(&f.decoded, f.row.field(i))
		if !ok {
			return body, errors.New(f.badEncoding(f.set))
		}
		if c.unnamed && len(value) == 0 {
			continue
		}
		if len(body) > start {
			body = append(body, ',')
		}
		if body = append(body, c.key...); !c.number {
			body = appendJSON(body, value)
		} else if body, err = f.appendNumber(body, value, c.name); err != nil {
			return body, err
		}
	}
	body = append(body, '}')
	return body, nil
}

// thousands is a whole number as spreadsheets write it where they separate fields by semicolons.
var thousands = regexp.MustCompile(`^-?[1-9]\d{0,2}\.\d{3}$`)

// appendNumber appends a value of a column of numbers. Separators of thousands are refused, since 1.234 may be either.
func (f *FileFormat) appendNumber(body, value []byte, name string) ([]byte, error) {
	set, text := f.set, value
	if set.Decimal == "," {
		text = bytes.Replace(bytes.ReplaceAll(value, []byte("."), []byte("?")), []byte(","), []byte("."), 1)
	}
	if set.Decimal == "" && f.sep == ';' && thousands.Match(value) {
		set.Decimal = "."
		return body, fmt.Errorf("has %q in the column %s, which may be thousands: if the point is its decimal mark, write %s", value, name, set)
	}
	longer, err := parse.AppendNumber(body, text, name)
	if err == nil {
		return longer, nil
	}
	if _, err := parse.AppendNumber(nil, bytes.Replace(value, []byte(","), []byte("."), 1), name); err == nil && set.Decimal != "," {
		set.Decimal = ","
		return body, fmt.Errorf("has %.40q in the column %s: if the comma is its decimal mark, write %s", value, name, set)
	}
	return body, fmt.Errorf("has %.40q in the column %s, which is not a number without units or separators of thousands: correct it, or take the column out of numbers", value, name)
}

// ragged is the error of a row with another number of fields than the file has columns.
func (f *FileFormat) ragged(line int) error {
	set := f.set
	cause := fmt.Sprintf("has %d instead of %d fields", len(f.row.ends), len(f.columns))
	fill, skip := set, set
	fill.Ragged = "fill"
	skip.Ragged = "skip"
	titled, single := set, set
	titled.Skip = f.other
	single.Sep = ";"
	switch {
	case f.other != nil && line > 0 && line <= *f.other+1 && len(f.columns) > 1:
		return fmt.Errorf("%s: if the names are in line %d, write %s; to read such rows, write %s", cause, *f.other+1, titled, fill)
	case f.other != nil && line > 0 && line <= *f.other+1:
		return fmt.Errorf("%s: if the names are in line %d, write %s; if the file has one column, write %s", cause, *f.other+1, titled, single)
	case len(f.columns) == 1 && f.sep == ',':
		return fmt.Errorf("%s: if the file has one column, write %s; if the names are in a later line, set skip", cause, single)
	case len(f.row.ends) > len(f.columns):
		return fmt.Errorf("%s: put quotes around a field that has %q in it, or write %s to keep further fields", cause, f.sep, fill)
	}
	return fmt.Errorf("%s: write %s to leave out such rows, as of a footer, or %s to leave the missing fields empty", cause, skip, fill)
}

// RowError says that a row of CSV is wrong, or its whole file. Reading again does not help (exit 65).
type RowError struct {
	File string
	Line int // where the row begins, from 1; 0: the file is wrong
	Why  string
}

func (e *RowError) Error() string {
	if e.Line == 0 {
		return e.File + " " + e.Why
	}
	return fmt.Sprintf("%s: the row at line %d %s", e.File, e.Line, e.Why)
}

// ExitCode is EX_DATAERR of sysexits.h.
func (e *RowError) ExitCode() int { return 65 }

// appendJSON appends a text in UTF-8 as a string of JSON (RFC 8259 section 7).
func appendJSON(b, text []byte) []byte {
	b = append(b, '"')
	for _, c := range text {
		b = appendEscaped(b, c)
	}
	return append(b, '"')
}

// appendEscaped appends a byte of a JSON string.
func appendEscaped(b []byte, c byte) []byte {
	switch {
	case c == '"' || c == '\\':
		return append(b, '\\', c)
	case c == '\n':
		return append(b, `\n`...)
	case c < ' ':
		return append(b, '\\', 'u', '0', '0', '0'+c>>4, "0123456789abcdef"[c&15])
	}
	return append(b, c)
}

package csv

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"

	"weir/internal/base/rawjson"
	"weir/internal/expr/parse"
)

// maxTrailingBlankBytes is how many bytes of empty lines at the end of a single-column file are ignored. Elsewhere in
// such a file, an empty line is a row with an empty value.
const maxTrailingBlankBytes = 1 << 10

// Append returns these errors for a row that it skips. The caller logs a warning and continues with the next row.
var (
	ErrNoValues       = errors.New("skipping empty rows of a CSV file")
	ErrRepeatedHeader = errors.New("skipping a repeated header row of a CSV file")
	ErrRagged         = errors.New("skipping a CSV row with the wrong number of fields")
)

// Append converts the first CSV row of text to a JSON object and appends it to dst, unless the row is skipped. It is
// the general path, which handles every format and reports errors; AppendPlain is the fast path for ordinary rows.
//
// n is the size of the row in text, or 0 if more text is needed. line is the row's line number, or 0 if that is
// unknown. atEOF means that the file has no more text, and atSizeLimit that the caller's buffer cannot grow to hold
// more. The message of an error for an invalid row has no subject, because the caller prefixes it with words such as
// "the row at line 3".
func (f *FileFormat) Append(dst, text []byte, line int, atEOF, atSizeLimit bool) (_ []byte, n int, err error) {
	if n, err = f.splitRow(&f.row, text, atEOF); err != nil {
		return dst, 0, errors.New(badQuotesReason(err, text[:n], f.dialect))
	}
	// f.row.ends has the end offset of each field. Blank fields beyond the last column are ignored, unless the row has more
	// than f.maxFields fields.
	numFields := len(f.row.ends)
	for numFields > len(f.columns) && numFields <= f.maxFields && f.isBlank(f.row.field(numFields-1)) {
		numFields--
	}
	switch {
	// f.legacy selects the parsing of weir's first releases, which skip empty lines and nothing else. A line is empty if text
	// starts with a line terminator.
	case n == 0, f.legacy && f.lineEndLen(text, 0, atEOF) > 0:
		return dst, n, nil
	case f.legacy: // The cases below do not apply.
	case len(f.columns) == 1 && numFields == 1: // An empty line is an empty value, except at the end of the file.
		// If only a few blank bytes remain, they may be the end of the file. Wait for more text, and skip them if none comes. 0x1a
		// is Ctrl-Z, which marks the end of a DOS file.
		if !atSizeLimit && len(text) < maxTrailingBlankBytes && (len(f.row.text) == 0 || text[0] == 0x1a) && f.isBlank(text) {
			if !atEOF {
				return dst, 0, nil
			}
			return dst, n, nil
		}
	case numFields == 1 && f.isBlank(f.row.text), len(f.columns) == 0:
		return dst, n, nil
	case len(f.row.text) == 0:
		return dst, n, ErrNoValues
	case bytes.Equal(text[:n], f.header):
		return dst, n, ErrRepeatedHeader
	}
	// A row is "ragged" if it has more fields than there are columns, or if it ends before the last column that has a name.
	if numFields < f.minFields || numFields > len(f.columns) {
		// By default that is an error. The key "ragged" can be set to "skip", or to "fill", which converts the row anyway.
		switch f.dialect.Ragged {
		case "":
			return dst, 0, f.raggedRowError(line)
		case "skip":
			return dst, n, ErrRagged
		}
	}
	if f.isAlsoSeveralRows(text[:n]) {
		return dst, 0, errors.New(f.twoReadingsReason())
	}
	dst, err = f.appendObject(dst, max(numFields, len(f.columns)))
	return dst, n, err
}

// isAlsoSeveralRows reports whether a row with tabs spans lines that each have all columns. Many such files have no quoting, so that
// a single quote character would swallow the rows up to the next one.
func (f *FileFormat) isAlsoSeveralRows(row []byte) bool {
	if f.sep != '\t' || f.dialect.Quotes != "" || f.legacy || len(f.columns) < 2 {
		return false
	}
	numLines := 0
	for line := range bytes.Lines(bytes.TrimRight(row, "\r\n\x00")) {
		if numLines++; bytes.Count(line, []byte{'\t'}) != len(f.columns)-1 {
			return false
		}
	}
	return numLines > 1
}

// twoReadingsReason is the message for a row that isAlsoSeveralRows. The caller supplies its subject, a file or a row.
func (f *FileFormat) twoReadingsReason() string {
	asText, asQuotes := f.dialect, f.dialect
	asText.Quotes, asQuotes.Quotes = "none", "double"
	return fmt.Sprintf("has quotes around lines that are each a complete row: if quotes are plain text, write %s; "+
		"if they enclose one value, write %s", asText, asQuotes)
}

// appendObject appends the given number of fields of f.row to body as a JSON object.
func (f *FileFormat) appendObject(dst []byte, numFields int) (_ []byte, err error) {
	start := len(dst)
	for i := range numFields {
		c := column{unnamed: true} // A column without a name in the header is omitted when its value is empty.
		if i < len(f.columns) {
			c = f.columns[i]
		} else {
			c.key = fmt.Appendf(nil, `"column_%d":`, i+1)
		}
		if f.selected == nil {
			dst, err = f.appendMember(dst, c, f.row.field(i))
		} else if c.member != nil {
			c.member.text, err = f.appendMember(c.member.text[:0], c, f.row.field(i))
		}
		if err != nil {
			return dst, err
		}
	}
	if dst = f.joinSelected(dst); len(dst) == start {
		return append(dst, "{}"...), nil
	}
	dst[start] = '{' // Overwrite the first comma.
	return append(dst, '}'), nil
}

// appendMember appends a comma, the key of a column, and the value of its raw field.
func (f *FileFormat) appendMember(dst []byte, c column, field []byte) ([]byte, error) {
	value, ok := f.decodeField(&f.decoded, field)
	if !ok {
		return dst, errors.New(f.badEncodingReason(f.dialect))
	}
	if c.unnamed && len(value) == 0 {
		return dst, nil
	}
	if dst = append(append(dst, ','), c.key...); c.numeric {
		return f.appendNumber(dst, value, c.name)
	}
	return rawjson.CSVField.AppendQuoted(dst, value), nil
}

// thousandsPattern matches a number such as 1.234. Spreadsheets write the integer 1234 that way in the locales in which
// they separate fields by semicolons.
var thousandsPattern = regexp.MustCompile(`^-?[1-9]\d{0,2}\.\d{3}$`)

// appendNumber appends a value of a numeric column. It accepts no thousands separators. In a file with semicolons, a value
// such as 1.234 could be an integer or a fraction, so it is rejected unless the key "decimal" names the decimal mark.
func (f *FileFormat) appendNumber(dst, value []byte, name string) ([]byte, error) {
	// dialect is a copy of the tap's CSV settings, and prints as it would appear in the pipeline file. The errors below change
	// it and print it, to show the user the settings that would help.
	dialect, text := f.dialect, value
	if dialect.Decimal == "," {
		// Turn the decimal comma into a point. Any original point becomes a "?", so that parsing fails.
		text = bytes.Replace(bytes.ReplaceAll(value, []byte("."), []byte("?")), []byte(","), []byte("."), 1)
	}
	if dialect.Decimal == "" && f.sep == ';' && thousandsPattern.Match(value) {
		dialect.Decimal = "."
		return dst, fmt.Errorf("has %q in the column %s, which may be thousands: if the point is its decimal mark, write %s", value, name, dialect)
	}
	extended, err := parse.AppendNumber(dst, text, name)
	if err == nil {
		return extended, nil
	}
	if _, err := parse.AppendNumber(nil, bytes.Replace(value, []byte(","), []byte("."), 1), name); err == nil && dialect.Decimal != "," {
		dialect.Decimal = ","
		return dst, fmt.Errorf("has %.40q in the column %s: if the comma is its decimal mark, write %s", value, name, dialect)
	}
	return dst, fmt.Errorf(
		"has %.40q in the column %s, which is not a number without units or thousands separators: correct it, or take the column out of numbers",
		value, name)
}

// raggedRowError returns the error for a row whose number of fields differs from the number of columns. The message
// suggests the setting that is most likely to help.
func (f *FileFormat) raggedRowError(line int) error {
	dialect := f.dialect
	cause := fmt.Sprintf("has %d instead of %d fields", len(f.row.ends), len(f.columns))
	// Each suggestion is a modified copy of the tap's CSV settings.
	fill, skip := dialect, dialect
	fill.Ragged = "fill"
	skip.Ragged = "skip"
	skipTitleLines, singleColumn := dialect, dialect
	// If a later row could be the real header, altHeaderSkip is the number of lines above it. Otherwise it is nil.
	skipTitleLines.Skip = f.altHeaderSkip
	singleColumn.Sep = ";"
	switch {
	case f.altHeaderSkip != nil && line > 0 && line <= *f.altHeaderSkip+1 && len(f.columns) > 1:
		return fmt.Errorf("%s: if the names are in line %d, write %s; to read such rows, write %s", cause, *f.altHeaderSkip+1, skipTitleLines, fill)
	case f.altHeaderSkip != nil && line > 0 && line <= *f.altHeaderSkip+1:
		return fmt.Errorf("%s: if the names are in line %d, write %s; if the file has one column, write %s", cause, *f.altHeaderSkip+1, skipTitleLines, singleColumn)
	case len(f.columns) == 1 && f.sep == ',':
		return fmt.Errorf("%s: if the file has one column, write %s; if the names are in a later line, set skip", cause, singleColumn)
	case len(f.row.ends) > len(f.columns):
		return fmt.Errorf("%s: put quotes around a field that has %q in it, or write %s to keep further fields", cause, f.sep, fill)
	}
	return fmt.Errorf("%s: write %s to skip such rows, for example a footer, or %s to leave the missing fields empty", cause, skip, fill)
}

// RowError reports an invalid CSV row or file. Reading it again would not help, so the exit code is 65.
type RowError struct {
	File string
	Line int    // the line on which the row starts, from 1; 0 if the whole file is invalid
	Why  string // the reason, as the rest of a sentence about the row or file
}

func (e *RowError) Error() string {
	if e.Line == 0 {
		return e.File + " " + e.Why
	}
	return fmt.Sprintf("%s: the row at line %d %s", e.File, e.Line, e.Why)
}

// ExitCode returns EX_DATAERR from sysexits.h.
func (e *RowError) ExitCode() int { return 65 }

package csv

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"
)

// FileFormat is what the start of a file of CSV and the settings say of its rows.
type FileFormat struct {
	syntax
	set     Dialect
	Size    int // bytes before the first row of data
	Line    int // the number of the line there
	columns []column
	least   int // fields of a row: up to the last one with a name
	most    int // fields of a row: those behind the columns are empty

	header  []byte   // the row of the names, as the file has it; nil: there is none
	Notes   []string // what is unusual
	Doubts  []string // what may be misread, each with the setting that helps
	Unclear string   // why the file is refused until a setting says how to read it, as the rest of a sentence; "": it is not
	other   *int     // the lines above another row that may have the names
	rows    int      // of data, in the sample
	Sure    bool     // more rows would hardly tell anything else

	plain []plainColumn // nil: AppendPlain cannot read this file

	row     row    // the one that Append works on
	decoded []byte // a buffer for its fields
}

type column struct {
	name    string
	key     []byte // of JSON, with its colon
	unnamed bool   // it is left out where it is empty
	number  bool
}

// sampleMin is how many bytes of a file tell its form, if they have a row of data.
const sampleMin = 64 << 10

// Detect returns the form of a file that begins with text; nil: more text must tell. For a file that is not live it does not depend on
// how much of the file text has. The error is a *RowError without a file.
func Detect(text []byte, set Dialect, recordMax int, ended, live, legacy bool) (*FileFormat, error) {
	for size := sampleMin; ; size *= 2 {
		short := len(text) <= size
		if short && !ended && !live {
			return nil, nil
		}
		f := &FileFormat{set: set, syntax: syntax{width: 1, quotes: set.Quotes, legacy: legacy}}
		err := f.read(text[:min(len(text), size)], short && ended, set)
		f.Sure = f.Sure || !short || ended
		switch {
		case err != nil || f.rows > 0 || short && ended || !short && size > recordMax && f.columns != nil:
			return f, err
		case short:
			return nil, nil
		case size > recordMax:
			return nil, &RowError{Line: 1, Why: TooLongReason(recordMax)}
		}
	}
}

// NumColumns returns how many columns the file has.
func (f *FileFormat) NumColumns() int { return len(f.columns) }

// ReadFormat returns the form of the file that in reads from its start.
func ReadFormat(in io.Reader, set Dialect, recordMax int, legacy bool) (*FileFormat, error) {
	var text bytes.Buffer
	for {
		_, end := io.CopyN(&text, in, int64(max(text.Len(), sampleMin+1))) // the reader of the rows meets an error again
		if f, err := Detect(text.Bytes(), set, recordMax, end != nil, false, legacy); f != nil || err != nil {
			return f, err
		}
	}
}

// notCSV are files that get called CSV by mistake.
var notCSV = []struct {
	start *regexp.Regexp
	why   string
}{
	{regexp.MustCompile(`^(504b0304|d0cf11e0)`), "a workbook or a ZIP archive, not CSV: save the sheet as CSV, or unpack the archive"},
	{regexp.MustCompile(`^(1f8b|28b52ffd)`), "compressed data, not CSV: decompress it first"},
	{regexp.MustCompile(`^(fffe0000|0000feff)`), "UTF-32: convert it first, as with iconv -f UTF-32 -t UTF-8"},
	{regexp.MustCompile(`^5041523115`), "Parquet, not CSV: read it by a tap of files, without csv"},
}

var (
	jsonStart   = regexp.MustCompile(`^\s*(\[\s*)?\{\s*"[^"]*"\s*:|^\s*\[\s*\[`)
	markupStart = regexp.MustCompile(`(?i)^\s*<(\?xml|!doctype|html|table)[\s>]`)
	sepLine     = regexp.MustCompile(`^"?(?i:sep)=([\t -!#-~])"?[,;\t]*\r*(\n|\r|$)`)
)

// encoding finds the encoding, and returns the bytes of its mark. A mark counts more than the setting, since files of a glob may differ.
func (f *FileFormat) encoding(text []byte, set Dialect) (mark int, err error) {
	for _, kind := range notCSV {
		if kind.start.MatchString(fmt.Sprintf("%x", text[:min(len(text), 5)])) {
			return 0, &RowError{Why: "is " + kind.why}
		}
	}
	charset, name := set.Charset()
	switch start := text[:min(len(text), 256)]; {
	case bytes.HasPrefix(text, []byte("\ufeff")):
		return 3, nil
	case bytes.HasPrefix(text, []byte("\xff\xfe")), bytes.HasPrefix(text, []byte("\xfe\xff")):
		f.width = 2
		f.low = int(0xff - text[0])
		f.legacy = false
		f.Notes = append(f.Notes, "UTF-16")
		return 2, nil
	case name == "utf-16le":
		f.width = 2
	case name == "utf-16be":
		f.width, f.low = 2, 1
	case bytes.Count(bytes.TrimRight(start, "\x00"), []byte{0}) > max(1, len(start)/16) && !f.legacy:
		set.Encoding = []string{"utf-16be", "utf-16le"}[bytes.IndexByte(start, 0)%2]
		return 0, &RowError{Why: fmt.Sprintf("has NUL bytes: if it is UTF-16 without a byte order mark, write %s", set)}
	case charset != nil && name != "utf-8":
		f.decoder = charset.NewDecoder()
		if utf8.Valid(text) && utf8.RuneCount(text) < len(text) {
			f.Doubts = append(f.Doubts, "it looks like UTF-8, and is read as "+name+": leave encoding out if its letters arrive garbled")
		}
	}
	return 0, nil
}

// read finds the form from the start of a file.
func (f *FileFormat) read(text []byte, ended bool, set Dialect) error {
	at, err := f.encoding(text, set)
	if err != nil {
		return err
	}
	var start []byte // in ASCII
	for i := at; i < min(len(text), 512); i += f.width {
		start = append(start, f.char(text, i))
	}
	seps, titles := cmp.Or(set.Sep, ",;\t|"), set.Skip == nil && set.Names == nil
	switch said := sepLine.FindSubmatch(start); {
	case f.legacy:
		seps, titles = ",", false
	case said != nil:
		seps, at = cmp.Or(set.Sep, string(said[1])), at+len(said[0])*f.width
	case set.Sep == "" && titles && jsonStart.Match(start):
		return &RowError{Why: "is JSON, not CSV: leave csv out of its tap"}
	case set.Sep == "" && titles && markupStart.Match(start):
		return &RowError{Why: "is HTML or XML, not CSV: export the table as CSV"}
	}
	f.cr = !f.legacy && f.endsWithCR(text)
	if f.cr {
		f.Notes = append(f.Notes, "lines end with CR")
	}
	for line := f.CountLines(text[:at]); set.Skip != nil && line < *set.Skip && at < len(text); {
		n := max(f.lineEnd(text, at, true), 0)
		at, line = min(at+max(n, f.width), len(text)), line+min(n, 1)
	}
	all, i := f.guess(text, at, ended, seps, titles)
	if i > 0 && len(seps) > 1 && (f.sep == ';' || f.sep == '|') {
		all, i = f.titleOrColumn(text, at, ended, all, i, set)
	}
	f.Size = at
	if len(all) > 0 {
		f.doubtComment(text, all, i, set)
		f.doubtSeparator(text, ended, all[i:], seps, set)
		err = f.table(text, all, i, set)
	}
	if f.legacy { // the first releases refused no file
		f.Unclear = ""
	}
	f.Line = 1 + f.CountLines(text[:f.Size])
	return err
}

// table finds the columns from the first rows, of which row i is the first of the table.
func (f *FileFormat) table(text []byte, all []sampled, i int, set Dialect) error {
	first := all[i]
	data := all[i:]
	width := usualWidth(all[i:])
	names, above := set.Names, f.CountLines(text[:first.from])
	f.Size = first.from
	if names == nil || slices.Equal(names, first.fields) {
		var r row
		var buf []byte
		if _, err := f.split(&r, text[first.from:first.to], true); err != nil {
			return &RowError{Line: above + 1, Why: badQuotes(err, text[first.from:first.to], set)}
		}
		if _, ok := f.decode(&buf, r.text); !ok {
			return &RowError{Line: above + 1, Why: f.badEncoding(set)}
		}
		for k := 0; f.legacy && k < len(r.ends); k++ {
			first.fields[k] = string(r.field(k))
		}
		f.padded = len(r.ends) > 1 && !f.legacy
		for k := 1; k < len(r.ends); k++ {
			f.padded = f.padded && f.char(r.field(k), 0) == ' '
		}
		names = first.fields
		data = data[1:]
		f.Size = first.to
		f.header = bytes.Clone(text[first.from:first.to])
	}
	if k := slices.IndexFunc(all, func(r sampled) bool { return len(r.fields) == width }); k > i && !slices.ContainsFunc(all[k].fields, isValue) {
		f.other = new(f.CountLines(text[:all[k].from]))
	}
	if f.sep != ',' && set.Sep == "" {
		f.Notes = append(f.Notes, fmt.Sprintf("fields are separated by %q", f.sep))
	}
	if f.padded {
		f.Notes = append(f.Notes, "blanks behind a separator are left out")
	}
	if i > 0 {
		f.Notes = append(f.Notes, fmt.Sprintf("the names are in line %d, and the lines above are left out (skip sets that)", above+1))
	}
	f.name(names, set)
	f.rows, f.most = len(data), len(names)
	if 2*agreement(data, width) > len(data) {
		f.most = max(f.most, width)
	}
	f.Sure = len(all) == sampleRows || first.filled > 1 && agreement(data, first.filled) == len(data)
	next := above
	if len(data) > 0 {
		next = f.CountLines(text[:data[0].from])
	}
	f.doubt(first, data, above, next, set)
	f.Sure = f.Sure && (f.Unclear == "" || len(all) == sampleRows) // a preamble looks like a table without names
	for _, name := range set.Numbers {
		if !slices.ContainsFunc(f.columns, func(c column) bool { return c.name == name }) && len(data) > 0 {
			return &RowError{Why: fmt.Sprintf("has no column %q, which numbers names: it has %.300s", name, strings.Join(names, ", "))}
		}
	}
	return nil
}

// name makes the columns. One without a name is called column_3 by its place, and the second of a name gets _2.
func (f *FileFormat) name(names []string, set Dialect) {
	taken := make(map[string]bool)
	counts := make(map[string]int)
	fast := f.width == 1 && f.decoder == nil && !f.cr && !f.padded && f.quotes == ""
	for _, name := range names {
		taken[name] = true
	}
	var renamed []string
	for i, name := range names {
		c := column{name: name, unnamed: name == "" && !f.legacy}
		if c.unnamed {
			name = fmt.Sprint("column_", i+1)
		} else {
			f.least = i + 1
		}
		counts[name]++
		if c.unnamed || counts[name] > 1 {
			c.name = name
			if !c.unnamed || taken[name] {
				for counts[name] = max(counts[name], 2); taken[fmt.Sprint(name, "_", counts[name])]; {
					counts[name]++
				}
				c.name = fmt.Sprint(name, "_", counts[name])
			}
			taken[c.name], renamed = true, append(renamed, c.name)
		}
		c.key, c.number = append(appendJSON(nil, []byte(c.name)), ':'), slices.Contains(set.Numbers, c.name)
		f.columns = append(f.columns, c)
		if fast {
			f.plain = append(f.plain, newPlainColumn(c))
		}
	}
	if renamed != nil {
		f.Notes = append(f.Notes, fmt.Sprintf("columns with an empty or repeated name are called %.200s", strings.Join(renamed, ", ")))
	}
}

// TooLongReason says that a row is longer than a record may be, and what helps.
func TooLongReason(recordMax int) string {
	return fmt.Sprintf("is longer than %d bytes: close its quotes, or raise record-max", recordMax)
}

// badQuotes says what is wrong with the quotes of a row, and what helps.
func badQuotes(err error, text []byte, set Dialect) string {
	if bytes.Contains(text, []byte(`\"`)) && set.Quotes == "" {
		set.Quotes = "backslash"
		return fmt.Sprintf(`%v: if \" stands for a quote, write %s`, err, set)
	}
	set.Quotes = "none"
	return fmt.Sprintf("%v: correct it, or write %s if quotes are ordinary characters in this file", err, set)
}

// badEncoding says that a row is not in the encoding of its file, and what helps.
func (f *FileFormat) badEncoding(set Dialect) string {
	switch {
	case f.width == 2:
		return "has half a character of UTF-16: the file is damaged"
	case f.decoder != nil:
		return fmt.Sprintf("is not %s: set encoding to that of the file", set.Encoding)
	}
	set.Encoding = "windows-1252"
	return fmt.Sprintf("is not UTF-8: name the encoding of the file, as in %s", set)
}

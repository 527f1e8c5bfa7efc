package csv

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"weir/internal/base/colname"
	"weir/internal/base/rawjson"
)

// A FileFormat describes how to parse the rows of one CSV file: its encoding, separator, line endings and columns. CSV
// files do not declare these. The user may state some of them in a Dialect, the tap's "csv" settings, and Detect infers
// the rest from a sample at the start of the file. Detect also finds the header row, since spreadsheets often put
// titles, which are lines of free text, above it.
//
// A FileFormat contains scratch buffers, and is not safe for concurrent use.
type FileFormat struct {
	rowSyntax
	dialect Dialect
	// Size is the number of bytes before the first data row, such as titles and the header row. Line is the line number of
	// that data row.
	Size    int
	Line    int
	columns []column
	// minFields is the fewest fields that a row may have: enough to reach the last column that the header gives a name.
	minFields int
	// maxFields is the most fields that a row may have. Fields beyond the last column must be blank.
	maxFields int

	header []byte // the raw header row; nil if there is none
	// Notes describes what is unusual about the file, for the log.
	Notes []string
	// Doubts holds warnings that the file may be misread, each with the setting that would fix that. The file is still read.
	Doubts []string
	// Unclear is the reason to reject the file as ambiguous until a setting says how to read it, or "" if there is none.
	// It is phrased as the rest of a sentence that starts with the file name.
	Unclear string
	// altHeaderSkip is set if a later row might be the real header row. It is the number of lines above that row, which the
	// user would give as the setting "skip" to select it.
	altHeaderSkip   *int
	sampledDataRows int
	lacksTabs       bool // the dialect has tabs, but each sampled row has another separator
	// Sure is set if the detected format is reliable, in that a larger sample is unlikely to change it.
	Sure bool

	// fastPathColumns serves the fast conversion of simple rows to JSON. It is nil if the file's format rules that out.
	fastPathColumns []fastPathColumn
	// selected has the members of each row, in order. It is nil if a row has all columns.
	selected []*selectedMember

	row     rawRow // the row that is being converted to JSON
	decoded []byte // scratch space for decoding its fields
}

type column struct {
	name    string
	key     []byte // the name as a JSON key, including the colon
	unnamed bool   // The header gave no name, so empty values are omitted.
	numeric bool
	member  *selectedMember // receives the value, if SelectColumns has selected the column
}

// minSampleBytes is how much of a file is used to detect its format. The sample grows if it contains no data row.
const minSampleBytes = 64 << 10

// Detect returns the format of a file that starts with text, or nil if it needs more text. Any error is a *RowError
// without a file name.
//
// mayBlock means that the input is a pipe or similar, where more text may be slow to come, so Detect makes do with a
// short sample. Otherwise it waits for a full sample, and the result is the same however much text the caller passes.
//
// If legacy is set, the file is parsed as in weir's first releases, which assumed a comma as the separator and no
// titles, among other differences.
func Detect(text []byte, dialect Dialect, maxRecordBytes int, atEOF, mayBlock, legacy bool) (*FileFormat, error) {
	for size := minSampleBytes; ; size *= 2 {
		usesAllText := len(text) <= size
		if usesAllText && !atEOF && !mayBlock {
			return nil, nil
		}
		f := &FileFormat{dialect: dialect, rowSyntax: rowSyntax{unitBytes: 1, quotes: dialect.Quotes, legacy: legacy}}
		if f.quotes == "double" { // the default, which the user has confirmed
			f.quotes = ""
		}
		err := f.detectFromSample(text[:min(len(text), size)], usesAllText && atEOF, dialect)
		if f.lacksTabs && dialect.MayLackTabs {
			dialect.Sep = ""
			return Detect(text, dialect, maxRecordBytes, atEOF, mayBlock, legacy)
		}
		f.Sure = f.Sure || !usesAllText || atEOF
		switch {
		// The result is final after an error, or once the sample has a data row or is the entire file. It is also final if the
		// columns are known and the sample has outgrown the largest allowed record.
		case err != nil || f.sampledDataRows > 0 || usesAllText && atEOF || !usesAllText && size > maxRecordBytes && f.columns != nil:
			return f, err
		case usesAllText:
			return nil, nil
		case size > maxRecordBytes:
			return nil, &RowError{Line: 1, Why: TooLongReason(maxRecordBytes)}
		}
	}
}

// NumColumns returns the number of columns in the file.
func (f *FileFormat) NumColumns() int { return len(f.columns) }

// ColumnNames returns the names under which the columns appear in a row's JSON.
func (f *FileFormat) ColumnNames() (names []string) {
	for _, member := range f.selected {
		names = append(names, member.name)
	}
	if names != nil {
		return names
	}
	for _, c := range f.columns {
		names = append(names, c.name)
	}
	return names
}

// ReadFormat detects the format of a file. in must read the file from its start.
func ReadFormat(in io.Reader, dialect Dialect, maxRecordBytes int, legacy bool) (*FileFormat, error) {
	var text bytes.Buffer
	for {
		// An error is treated as the end of the file here. The reader of the rows will hit it again and report it.
		_, readErr := io.CopyN(&text, in, int64(max(text.Len(), minSampleBytes+1)))
		if f, err := Detect(text.Bytes(), dialect, maxRecordBytes, readErr != nil, false, legacy); f != nil || err != nil {
			return f, err
		}
	}
}

// nonCSVSignatures recognizes files that are often mistaken for CSV, by their first bytes in hexadecimal.
var nonCSVSignatures = []struct {
	hexPrefix   *regexp.Regexp
	description string
}{
	{regexp.MustCompile(`^(504b0304|d0cf11e0)`), "a workbook or a ZIP archive, not CSV: save the sheet as CSV, or unpack the archive"},
	{regexp.MustCompile(`^(1f8b|28b52ffd)`), "compressed data, not CSV: decompress it first"},
	{regexp.MustCompile(`^(fffe0000|0000feff)`), "UTF-32: convert it first, as with iconv -f UTF-32 -t UTF-8"},
	{regexp.MustCompile(`^5041523115`), "Parquet, not CSV: read it with a tap of files, without csv"},
}

var (
	jsonStart           = regexp.MustCompile(`^\s*(\[\s*)?\{\s*"[^"]*"\s*:|^\s*\[\s*\[`)
	markupStart         = regexp.MustCompile(`(?i)^\s*<(\?xml|!doctype|html|table)[\s>]`)
	sepDirectivePattern = regexp.MustCompile(`^"?(?i:sep)=([\t -!#-~])"?[,;\t]*\r*(\n|\r|$)`)
)

// detectEncoding determines the file's encoding and returns the length of its byte order mark. A byte order mark
// overrides the dialect, because the files of a glob may differ.
func (f *FileFormat) detectEncoding(text []byte, dialect Dialect) (bomBytes int, err error) {
	for _, kind := range nonCSVSignatures {
		if kind.hexPrefix.MatchString(fmt.Sprintf("%x", text[:min(len(text), 5)])) {
			return 0, &RowError{Why: "is " + kind.description}
		}
	}
	charset, name := dialect.Charset()
	switch start := text[:min(len(text), 256)]; {
	case bytes.HasPrefix(text, []byte("\ufeff")):
		return 3, nil
	case bytes.HasPrefix(text, []byte("\xff\xfe")), bytes.HasPrefix(text, []byte("\xfe\xff")):
		f.unitBytes = 2                      // A UTF-16 code unit has two bytes.
		f.lowByteIndex = int(0xff - text[0]) // 0 for little-endian (FF FE), 1 for big-endian (FE FF)
		f.legacy = false
		f.Notes = append(f.Notes, "UTF-16")
		return 2, nil
	case name == "utf-16le":
		f.unitBytes = 2
	case name == "utf-16be":
		f.unitBytes, f.lowByteIndex = 2, 1
	case bytes.Count(bytes.TrimRight(start, "\x00"), []byte{0}) > max(1, len(start)/16) && !f.legacy:
		dialect.Encoding = []string{"utf-16be", "utf-16le"}[bytes.IndexByte(start, 0)%2]
		return 0, &RowError{Why: fmt.Sprintf("has NUL bytes: if it is UTF-16 without a byte order mark, write %s", dialect)}
	case charset != nil && name != "utf-8":
		f.decoder = charset.NewDecoder()
	}
	return 0, nil
}

// detectFromSample fills in f from text, the start of a file. It determines, in order, the encoding, the line endings,
// the separator and header row, and the columns.
func (f *FileFormat) detectFromSample(text []byte, atEOF bool, dialect Dialect) error {
	offset, err := f.detectEncoding(text, dialect)
	if err != nil {
		return err
	}
	var start []byte // one byte per character, for matching ASCII patterns
	for i := offset; i < min(len(text), 512); i += f.unitBytes {
		start = append(start, f.charAt(text, i))
	}
	separators, allowTitles := cmp.Or(dialect.Sep, ",;\t|"), dialect.Skip == nil && dialect.Names == nil
	// Spreadsheets accept a first line such as "sep=;", which names the separator.
	switch sepDirective := sepDirectivePattern.FindSubmatch(start); {
	case f.legacy:
		separators, allowTitles = ",", false
	case sepDirective != nil:
		separators, offset = cmp.Or(dialect.Sep, string(sepDirective[1])), offset+len(sepDirective[0])*f.unitBytes
	case dialect.Sep == "" && allowTitles && jsonStart.Match(start):
		return &RowError{Why: "is JSON, not CSV: remove csv from its tap"}
	case dialect.Sep == "" && allowTitles && markupStart.Match(start):
		return &RowError{Why: "is HTML or XML, not CSV: export the table as CSV"}
	}
	f.crEndsLine = !f.legacy && f.usesCRLineEnds(text)
	if f.crEndsLine {
		f.Notes = append(f.Notes, "lines end with CR")
	}
	// Skip the number of lines that the setting "skip" gives.
	for line := f.CountLines(text[:offset]); dialect.Skip != nil && line < *dialect.Skip && offset < len(text); {
		n := max(f.lineEndLen(text, offset, true), 0)
		offset, line = min(offset+max(n, f.unitBytes), len(text)), line+min(n, 1)
	}
	rows, headerIndex := f.guessSeparator(text, offset, atEOF, separators, allowTitles)
	// What looks like titles above a table may be a single column, in which some values contain ";" or "|".
	if headerIndex > 0 && len(separators) > 1 && (f.sep == ';' || f.sep == '|') {
		rows, headerIndex = f.resolveTitleOrSingleColumn(text, offset, atEOF, rows, headerIndex, dialect)
	}
	f.Size = offset
	if len(rows) > 0 {
		f.checkCommentAmbiguity(text, rows, headerIndex, dialect)
		f.checkSeparatorAmbiguity(text, atEOF, rows[headerIndex:], separators, dialect)
		err = f.detectColumns(text, rows, headerIndex, dialect)
		// Append finds such a row too, but only after the rows before it have been delivered.
		hasTwoReadings := func(r sampledRow) bool { return !r.hasBadQuotes && f.isAlsoSeveralRows(text[r.start:r.end]) }
		if slices.ContainsFunc(rows[headerIndex:], hasTwoReadings) {
			f.Unclear = f.twoReadingsReason()
		}
	}
	if f.legacy { // The first releases rejected no file as ambiguous.
		f.Unclear = ""
	}
	f.Line = 1 + f.CountLines(text[:f.Size])
	return err
}

// detectColumns derives the columns from the sampled rows, where the table starts at rows[headerIndex].
func (f *FileFormat) detectColumns(text []byte, rows []sampledRow, headerIndex int, dialect Dialect) error {
	first := rows[headerIndex]
	data := rows[headerIndex:]
	width := commonFieldCount(rows[headerIndex:])
	names, linesAboveFirst := dialect.Names, f.CountLines(text[:first.start])
	f.Size = first.start
	if names == nil || f.isHeaderOf(first.fields, names) {
		var r rawRow
		var buf []byte
		if _, err := f.splitRow(&r, text[first.start:first.end], true); err != nil {
			return &RowError{Line: linesAboveFirst + 1, Why: badQuotesReason(err, text[first.start:first.end], dialect)}
		}
		if _, ok := f.decodeField(&buf, r.text); !ok {
			return &RowError{Line: linesAboveFirst + 1, Why: f.badEncodingReason(dialect)}
		}
		for k := 0; f.legacy && k < len(r.ends); k++ {
			first.fields[k] = string(r.field(k))
		}
		f.trimsLeadingSpace = len(r.ends) > 1 && !f.legacy
		for k := 1; k < len(r.ends); k++ {
			f.trimsLeadingSpace = f.trimsLeadingSpace && f.charAt(r.field(k), 0) == ' '
		}
		if names == nil || f.legacy {
			names = first.fields
		}
		data = data[1:]
		f.Size = first.end
		f.header = bytes.Clone(text[first.start:first.end])
	}
	// If a later row is the first with the usual number of fields, and has no numbers or dates, it may be the real header.
	if k := slices.IndexFunc(rows, func(r sampledRow) bool { return len(r.fields) == width }); k > headerIndex &&
		!slices.ContainsFunc(rows[k].fields, isNumberOrDate) {
		f.altHeaderSkip = new(f.CountLines(text[:rows[k].start]))
	}
	if f.sep != ',' && dialect.Sep == "" {
		f.Notes = append(f.Notes, fmt.Sprintf("fields are separated by %q", f.sep))
	}
	if f.trimsLeadingSpace {
		f.Notes = append(f.Notes, "spaces after a separator are ignored")
	}
	if headerIndex > 0 {
		f.Notes = append(f.Notes, fmt.Sprintf("the names are in line %d, and the lines above are skipped (set skip to override)", linesAboveFirst+1))
	}
	f.buildColumns(names)
	_, respellErr := f.respellColumns(dialect.Numbers, nil)
	f.sampledDataRows, f.maxFields = len(data), len(names)
	// If more than 3/4 of the data rows have the most common number of fields (width), accept that many. consistencyScore
	// counts +1 for each such row and -1 for any other, so 3/4 of the rows give a score of half their number.
	if 2*consistencyScore(data, width) > len(data) {
		f.maxFields = max(f.maxFields, width)
	}
	f.Sure = len(rows) == maxSampleRows || first.nonEmpty > 1 && consistencyScore(data, first.nonEmpty) == len(data)
	linesAboveData := linesAboveFirst
	if len(data) > 0 {
		linesAboveData = f.CountLines(text[:data[0].start])
	}
	f.checkHeaderAmbiguity(first, data, linesAboveFirst, linesAboveData, dialect)
	// A short sample may hold only titles, which look like a table without a header row. More rows could resolve that
	// ambiguity, so an ambiguous result is reliable only once maxSampleRows rows have been sampled.
	f.Sure = f.Sure && (f.Unclear == "" || len(rows) == maxSampleRows)
	if respellErr != nil && len(data) > 0 {
		return respellErr
	}
	for _, name := range dialect.Numbers {
		if !slices.ContainsFunc(f.columns, func(c column) bool { return c.name == name }) && len(data) > 0 {
			return &RowError{Why: fmt.Sprintf("has no column %q, which is listed in numbers: it has %.300s", name, strings.Join(names, ", "))}
		}
	}
	return nil
}

// isHeaderOf reports whether a row repeats the setting "names", in any letter case.
func (f *FileFormat) isHeaderOf(fields, names []string) bool {
	return slices.Equal(fields, names) || !f.legacy && slices.EqualFunc(fields, names, strings.EqualFold)
}

// respellColumns gives the columns that names match in another letter case the spelling of those names. It returns the
// resulting names of the file's columns, followed by those of others.
func (f *FileFormat) respellColumns(names, others []string) ([]string, error) {
	respelled, err := colname.Respell(append(f.ColumnNames(), others...), names)
	if err != nil {
		return nil, &RowError{Why: err.Error()}
	}
	f.RenameColumns(respelled)
	return respelled, nil
}

// RenameColumns gives each column the name that has its index. It must precede SelectColumns.
func (f *FileFormat) RenameColumns(names []string) {
	for i := range f.columns {
		c := &f.columns[i]
		if c.name == names[i] {
			continue
		}
		c.setName(names[i], f.dialect)
		if f.fastPathColumns != nil {
			f.fastPathColumns[i] = newFastPathColumn(*c)
		}
	}
}

func (c *column) setName(name string, dialect Dialect) {
	c.name, c.key = name, append(rawjson.CSVField.AppendQuoted(nil, []byte(name)), ':')
	c.numeric = c.numeric || slices.Contains(dialect.Numbers, name)
}

// buildColumns creates the columns from their names. An unnamed column is called after its position, as in column_3.
// The second use of a name gets the suffix _2.
func (f *FileFormat) buildColumns(names []string) {
	used := make(map[string]bool)
	counts := make(map[string]int)
	canUseFastPath := f.unitBytes == 1 && f.decoder == nil && !f.crEndsLine && !f.trimsLeadingSpace && f.quotes == ""
	for _, name := range names {
		used[name] = true
	}
	var renamed []string
	for i, name := range names {
		c := column{name: name, unnamed: name == "" && !f.legacy}
		if c.unnamed {
			name = fmt.Sprint("column_", i+1)
		} else {
			f.minFields = i + 1
		}
		counts[name]++
		if c.unnamed || counts[name] > 1 {
			c.name = name
			if !c.unnamed || used[name] {
				for counts[name] = max(counts[name], 2); used[fmt.Sprint(name, "_", counts[name])]; {
					counts[name]++
				}
				c.name = fmt.Sprint(name, "_", counts[name])
			}
			used[c.name], renamed = true, append(renamed, c.name)
		}
		c.setName(c.name, f.dialect)
		f.columns = append(f.columns, c)
		if canUseFastPath {
			f.fastPathColumns = append(f.fastPathColumns, newFastPathColumn(c))
		}
	}
	if renamed != nil {
		f.Notes = append(f.Notes, fmt.Sprintf("columns with an empty or repeated name are called %.200s", strings.Join(renamed, ", ")))
	}
}

// TooLongReason returns the RowError.Why of a row that exceeds the record size limit, with the remedy.
func TooLongReason(maxRecordBytes int) string {
	return fmt.Sprintf("is longer than %d bytes: close its quotes, or raise record-max", maxRecordBytes)
}

// badQuotesReason returns the RowError.Why of a row with invalid quoting, with the remedy.
func badQuotesReason(err error, text []byte, dialect Dialect) string {
	if bytes.Contains(text, []byte(`\"`)) && dialect.Quotes == "" {
		dialect.Quotes = "backslash"
		return fmt.Sprintf(`%v: if \" stands for a quote, write %s`, err, dialect)
	}
	dialect.Quotes = "none"
	return fmt.Sprintf("%v: correct it, or write %s if quotes are ordinary characters in this file", err, dialect)
}

// badEncodingReason returns the RowError.Why of a row that is invalid in the file's encoding, with the remedy.
func (f *FileFormat) badEncodingReason(dialect Dialect) string {
	switch {
	case f.unitBytes == 2:
		return "has an incomplete UTF-16 character: the file is damaged"
	case f.decoder != nil:
		return fmt.Sprintf("is not %s: set encoding to that of the file", dialect.Encoding)
	}
	dialect.Encoding = "windows-1252"
	return fmt.Sprintf("is not UTF-8: name the encoding of the file, as in %s", dialect)
}

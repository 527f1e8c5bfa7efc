package csv

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// The checks below find CSV files that can be read in two ways, because a wrong guess would silently produce wrong data.
// A serious ambiguity puts an error message in FileFormat.Unclear, so that the file is rejected until a setting resolves
// it. A minor one adds a warning to FileFormat.Doubts. The checks do no I/O.
//
// Both kinds of message suggest settings to choose from. A Dialect holds the user's CSV settings, so each suggestion is
// a modified copy of it. Most change Skip, the number of lines above the table, or Sep, the separator.
//
// Throughout, "names" are the column names in the header row, a "title" is free text above the table, and the sampled
// rows are the first rows of the file.

// resolveTitleOrSingleColumn decides whether an apparent table below title lines is really a single column whose values
// contain the separator, such as lists of tags. It returns the sampled rows and the index of the header row, which
// differ from its arguments if it decides on a single column.
func (f *FileFormat) resolveTitleOrSingleColumn(text []byte, offset int, atEOF bool, rows []sampledRow, headerIndex int, dialect Dialect) ([]sampledRow, int) {
	commaSyntax := f.rowSyntax
	commaSyntax.sep = ','
	singleColumnRows, table := commaSyntax.sampleRows(text, offset, atEOF), rows[headerIndex:]
	// A single column is possible only if every row is one field when it is split at commas, the default separator.
	// consistencyScore adds 1 for each row with the given number of fields and subtracts 1 for any other, so it equals the
	// number of rows only if all of them match.
	if consistencyScore(singleColumnRows, 1) < len(singleColumnRows) || strings.HasPrefix(singleColumnRows[0].fields[0], "#") {
		return rows, headerIndex
	}
	names, score := table[0].fields, consistencyScore(table, len(table[0].fields))
	// If a later row repeats one of the first eight names, the presumed header is more likely a list of tags.
	namesRecur := slices.ContainsFunc(table[1:], func(r sampledRow) bool {
		return !slices.Equal(r.fields, names) &&
			slices.ContainsFunc(r.fields, func(v string) bool { return v != "" && slices.Contains(names[:min(len(names), 8)], v) })
	})
	switch {
	// Numbers or dates below the names, or consistent rows after an empty line, indicate a real table.
	case score > 0 && hasDataBelow(table), score == len(table) && score > 1 && table[0].afterBlankLine:
		return rows, headerIndex
	case score <= 0 || namesRecur:
		f.sep = ','
		return singleColumnRows, 0
	}
	withTitle, singleColumn := dialect, dialect
	withTitle.Skip, singleColumn.Sep = new(f.CountLines(text[:table[0].start])), ","
	f.Unclear = fmt.Sprintf("may begin with a title: if the names are in line %d, write %s; if the file has one column, write %s",
		*withTitle.Skip+1, withTitle, singleColumn)
	return rows, headerIndex
}

// checkCommentAmbiguity rejects a file in which a line that was taken for a comment could be the header row, such as
// "# of items,name". A real comment is recognized by a space after each separator, as in prose, or by an empty line
// below it.
func (f *FileFormat) checkCommentAmbiguity(text []byte, rows []sampledRow, headerIndex int, dialect Dialect) {
	header := rows[headerIndex]
	for k, r := range rows[:headerIndex] {
		couldBeHeader := strings.HasPrefix(r.fields[0], "#") && len(r.fields) == len(header.fields) && r.nonEmpty > 1
		if !couldBeHeader || rows[k+1].afterBlankLine || f.looksLikeProse(text, r) && !f.looksLikeProse(text, header) {
			continue
		}
		commentAsHeader, asDetected := dialect, dialect
		commentAsHeader.Skip = new(f.CountLines(text[:r.start]))
		asDetected.Skip = new(f.CountLines(text[:header.start]))
		f.Unclear = fmt.Sprintf("may begin with a comment: if the names are in line %d, write %s; if line %d has them, write %s",
			*asDetected.Skip+1, asDetected, *commentAsHeader.Skip+1, commentAsHeader)
	}
}

// looksLikeProse reports whether a space follows every separator in a row.
func (s *rowSyntax) looksLikeProse(text []byte, r sampledRow) bool {
	for offset := r.start; offset < r.end; offset += s.unitBytes { // unitBytes is 1, or 2 in UTF-16
		if s.charAt(text, offset) == s.sep && s.charAt(text, offset+s.unitBytes) != ' ' {
			return false
		}
	}
	return true
}

// checkSeparatorAmbiguity rejects a table whose header and rows fit another separator in seps equally well, such as
// "a;b,c". It only warns if the other separator gives fewer columns, or is followed by spaces in the header, as in
// prose. Tab-separated files are not checked, because a tab is hardly ever part of a name.
func (f *FileFormat) checkSeparatorAmbiguity(text []byte, atEOF bool, table []sampledRow, seps string, dialect Dialect) {
	width := len(table[0].fields)
	for _, sep := range []byte(seps) {
		if sep == f.sep || f.sep == '\t' || len(table) < 2 || !strings.Contains(strings.Join(table[0].fields, ""), string(sep)) {
			continue
		}
		other := f.rowSyntax
		other.sep = sep
		rows := other.sampleRows(text, table[0].start, atEOF)
		rows = rows[:min(len(rows), len(table))]
		if len(rows) == 0 || len(rows[0].fields) < 2 || consistencyScore(rows, len(rows[0].fields)) < consistencyScore(table, width) {
			continue
		}
		asDetected, alternative := dialect, dialect
		asDetected.Sep = string(f.sep)
		alternative.Sep = string(sep)
		reason := fmt.Sprintf("may have %q or %q as its separator: write %s or %s", asDetected.Sep, alternative.Sep, asDetected, alternative)
		if len(rows[0].fields) < width || other.looksLikeProse(text, rows[0]) {
			f.Doubts = append(f.Doubts, "it "+reason)
		} else {
			f.Unclear = reason
		}
	}
}

// checkHeaderAmbiguity checks whether first, the presumed header row, could be a title or a row of data instead. The
// two line counts give the number of lines above the first and the second row.
func (f *FileFormat) checkHeaderAmbiguity(first sampledRow, data []sampledRow, linesAboveFirst, linesAboveSecond int, dialect Dialect) {
	if dialect.Names != nil {
		return
	}
	if len(first.fields) == 1 && dialect.Sep == "" {
		f.checkSingleColumnAmbiguity(first.fields[0], data, dialect)
	}
	if len(first.fields) == 1 && dialect.Sep == "\t" {
		f.checkMissingTabs(first.fields[0], data, dialect)
	}
	// There is doubt only if the first row contains a number or a date, which is rarely a column name.
	if dialect.Skip != nil || len(data) == 0 || !slices.ContainsFunc(first.fields, isNumberOrDate) || namesAreColumnNumbers(first.fields) {
		return
	}
	asDetected, alternative := dialect, dialect
	asDetected.Skip = &linesAboveFirst
	switch {
	case data[0].afterBlankLine && !slices.ContainsFunc(data[0].fields, isNumberOrDate):
		alternative.Skip = &linesAboveSecond
		f.Unclear = fmt.Sprintf("may begin with a title: if the names are in line %d, write %s", linesAboveSecond+1, alternative)
	case slices.EqualFunc(first.fields, data[0].fields, sameValueKind):
		for k := range first.fields {
			alternative.Names = append(alternative.Names, fmt.Sprint("c", k+1))
		}
		f.Unclear = fmt.Sprintf("has names that look like values: if no row has names, write %s", alternative)
	default:
		return
	}
	f.Unclear += fmt.Sprintf("; if line %d has them, write %s", linesAboveFirst+1, asDetected)
}

// checkSingleColumnAmbiguity handles a file that appears to have one column, and so may use a separator that is not
// detected automatically. It rejects the file if every row contains a likely separator equally often, and otherwise
// warns.
func (f *FileFormat) checkSingleColumnAmbiguity(name string, data []sampledRow, dialect Dialect) {
	singleColumn := dialect
	singleColumn.Sep, dialect.Sep = ",", ","
	// Suggest the first character in the column's name that could be a separator.
	if k := strings.IndexAny(name, ";\t|:^~\x01\x1f "); k >= 0 {
		dialect.Sep = name[k : k+1]
	}
	refutesSeparator := func(r sampledRow) bool {
		return len(r.fields) != 1 || isNumberOrDate(r.fields[0]) && strings.Contains(name, " ") ||
			strings.Count(r.fields[0], dialect.Sep) != strings.Count(name, dialect.Sep)
	}
	// Only the unusual separators, which are not detected automatically, lead to a rejection.
	if strings.Contains(":^~\x01\x1f", dialect.Sep) && len(data) > 0 && !slices.ContainsFunc(data, refutesSeparator) {
		f.Unclear = fmt.Sprintf("has %q in each row: if that is its separator, write %s; if the file has one column, write %s",
			dialect.Sep, dialect, singleColumn)
		return
	}
	f.Doubts = append(f.Doubts, fmt.Sprintf("it has one column: if it has more, name the separator, as in %s", dialect))
}

// checkMissingTabs rejects a file that should have tabs, but has none, and another usual separator in its header and in each row.
func (f *FileFormat) checkMissingTabs(header string, data []sampledRow, dialect Dialect) {
	for _, sep := range []string{",", ";", "|"} {
		lacksSeparator := func(r sampledRow) bool { return len(r.fields) > 1 || !strings.Contains(r.fields[0], sep) }
		if strings.Contains(header, sep) && !slices.ContainsFunc(data, lacksSeparator) {
			f.lacksTabs = dialect.Names == nil
			other, singleColumn := dialect, dialect
			other.Sep, singleColumn.Names, singleColumn.Skip = sep, []string{header}, new(1)
			f.Unclear = fmt.Sprintf("has no tabs, but %q in each row: if that is its separator, write %s; if the file has one column, write %s",
				sep, other, singleColumn)
		}
	}
}

// sameValueKind reports whether two fields are both text, both numbers, or both dates or times.
func sameValueKind(a, b string) bool {
	isDate := func(v string) bool { return strings.ContainsAny(v[1:], "-/:") || strings.Count(v, ".") == 2 }
	return isNumberOrDate(a) == isNumberOrDate(b) && (!isNumberOrDate(a) || isDate(a) == isDate(b))
}

// namesAreColumnNumbers reports whether the numeric names just count the columns. They may count from 0, as in "0,1,2",
// which pandas writes. They may count from 1 only if they follow a name that is a word, as in "id,1,2".
func namesAreColumnNumbers(names []string) bool {
	numbers := names[slices.IndexFunc(names, isNumberOrDate):]
	firstIndex := 0
	if numbers[0] == "1" && len(numbers) < len(names) {
		firstIndex = 1
	}
	for k, name := range numbers {
		if name != strconv.Itoa(firstIndex+k) {
			return false
		}
	}
	return len(numbers) > 1 || firstIndex == 0 && (len(names) == 1 || names[0] == "")
}

package csv

import (
	"regexp"
	"slices"
	"strings"
)

// The heuristics below infer the separator and the header row from the first rows of a CSV file. They allow for comments
// and for titles, lines of free text, which exported spreadsheets often have above the header row. They do no I/O.

// maxSampleRows is how many non-empty rows are used to detect the format of a file.
const maxSampleRows = 64

// A sampledRow is a parsed row near the start of a file.
type sampledRow struct {
	start, end     int      // its byte range in the file
	fields         []string // decoded, with surrounding white space trimmed
	nonEmpty       int      // the number of non-empty fields
	afterBlankLine bool     // An empty row precedes this one.
	hasBadQuotes   bool
}

// sampleRows returns the first non-empty rows of text from offset on. It parses them according to s, which describes
// the file's encoding, separator and quoting.
func (s *rowSyntax) sampleRows(text []byte, offset int, atEOF bool) (rows []sampledRow) {
	var r rawRow
	var buf []byte
	for blank := false; offset < len(text) && len(rows) < maxSampleRows; {
		n, err := s.splitRow(&r, text[offset:], atEOF)
		if n == 0 {
			break
		}
		sampled := sampledRow{start: offset, end: offset + n, afterBlankLine: blank, hasBadQuotes: err != nil}
		for i := range r.ends { // r.ends has one element for each field
			field, _ := s.decodeField(&buf, r.field(i)) // Encoding errors are reported when the row is converted.
			sampled.fields = append(sampled.fields, strings.Trim(string(field), paddingChars+"\u00a0\ufeff"))
			if sampled.fields[i] != "" {
				sampled.nonEmpty++
			}
		}
		// A row whose fields are all empty counts as blank, and is left out. If s.legacy is set, to parse as weir's first
		// releases did, only a line without any characters counts as blank.
		blank = sampled.nonEmpty == 0 && err == nil && (!s.legacy || s.lineEndLen(text, offset, atEOF) > 0)
		if offset += n; !blank {
			rows = append(rows, sampled)
		}
	}
	return rows
}

// usesCRLineEnds reports whether the lines of text end with a bare CR. It tolerates a final LF, which an editor may
// have added.
func (s *rowSyntax) usesCRLineEnds(text []byte) bool {
	var cr, lf int
	quoted := false
	for offset := 0; offset < len(text); offset += s.unitBytes { // unitBytes is the size of an ASCII character: 1, or 2 in UTF-16
		switch c := s.charAt(text, offset); {
		case c == '"':
			quoted = !quoted
		case c == '\n' && !quoted:
			lf++
		case c == '\r' && !quoted && s.lineEndLen(text, offset, false) == 0: // a CR that is not part of a CRLF
			cr++
		}
	}
	// Bare CRs must outnumber LFs, and by far if there is more than one LF.
	return cr > lf && (lf <= 1 || cr > 16*lf)
}

// commonFieldCount returns the most frequent number of fields among the rows that have more than one. In a tie, the
// number that occurs first wins.
func commonFieldCount(rows []sampledRow) (fieldCount int) {
	counts := make(map[int]int)
	for _, r := range rows {
		if n := len(r.fields); n > 1 {
			counts[n]++
		}
	}
	for _, r := range rows {
		if counts[len(r.fields)] > counts[fieldCount] {
			fieldCount = len(r.fields)
		}
	}
	return fieldCount
}

var (
	numberOrDatePattern = regexp.MustCompile(`^[-+$€£]?\d[\d.,:/ TZ+%-]*$`) // a number, an amount, a date or a time
	yearPattern         = regexp.MustCompile(`^(19|20)\d\d$`)
)

// isNumberOrDate reports whether a field looks like a number, an amount, a date or a time, and so is unlikely to be a
// column name. Years do not count, because they often are column names.
func isNumberOrDate(field string) bool {
	return numberOrDatePattern.MatchString(field) && !yearPattern.MatchString(field)
}

// findHeaderRow returns the index of the header row. That is the first row, unless a later row with more fields filled
// in looks like a header below titles.
func findHeaderRow(rows []sampledRow) int {
	fieldCount := commonFieldCount(rows)
	for i := 1; i < len(rows); i++ {
		if len(rows[i].fields) == fieldCount && rows[i].nonEmpty > 1 && isHeaderBelowTitles(rows, i) {
			return i
		}
	}
	return 0
}

// hasDataBelow reports whether some non-empty field of the first row has a number or date below it, as a column name
// would.
func hasDataBelow(rows []sampledRow) bool {
	for k := 0; len(rows) > 1 && k < min(len(rows[0].fields), len(rows[1].fields)); k++ {
		if rows[0].fields[k] != "" && isNumberOrDate(rows[1].fields[k]) {
			return true
		}
	}
	return false
}

// isHeaderBelowTitles reports whether rows[i] looks like a header row, and the rows above it like titles or comments.
func isHeaderBelowTitles(rows []sampledRow, i int) bool {
	r, dataBelow := rows[i], hasDataBelow(rows[i:])
	if r.hasBadQuotes || slices.ContainsFunc(r.fields, isNumberOrDate) {
		return false
	}
	if top := rows[0]; !r.afterBlankLine && !rows[1].afterBlankLine && len(top.fields) == len(r.fields) &&
		top.fields[0] == "" && top.nonEmpty == len(r.fields)-1 {
		return false // The first row is the header: pandas and R leave the index column unnamed.
	}
	// Among the rows above that are not comments, find the highest number of non-empty fields, and whether any row contains
	// a phrase, which here means several words separated by spaces.
	maxNonEmpty, hasPhrase := 0, false
	for _, above := range rows[:i] {
		rowText := strings.Join(above.fields, "")
		// Skip the comments. A row that starts with "#" is a comment unless it could be a header itself, because it has as many
		// fields as r and several of them are filled. Such a row still counts as a comment if a space follows the "#" and r has
		// data below it.
		if !strings.HasPrefix(rowText, "#") || len(above.fields) == len(r.fields) && above.nonEmpty > 1 && !(dataBelow && strings.HasPrefix(rowText, "# ")) {
			maxNonEmpty, hasPhrase = max(maxNonEmpty, above.nonEmpty), hasPhrase || strings.Contains(rowText, " ")
		}
	}
	switch {
	case maxNonEmpty >= r.nonEmpty:
		return false
	case maxNonEmpty == 0:
		return true
	case 2*maxNonEmpty > r.nonEmpty: // A row above has more than half as many filled fields as r, so require strong evidence.
		return r.afterBlankLine && dataBelow
	case i > 1 && !r.afterBlankLine && !hasPhrase: // The rows above may be the start of a sparse table.
		return false
	}
	// The rows above are likely a title if none has more than one filled field, and they contain a phrase or r has at least
	// three filled fields. A comma or semicolon within a field of r speaks against that.
	likelyTitle := maxNonEmpty == 1 && (hasPhrase || r.nonEmpty > 2) && !strings.ContainsAny(strings.Join(r.fields, ""), ",;")
	// Accept r if it follows a blank line, or has data below it. Otherwise there must be a likely title that is a phrase or
	// has no separator, and the row below r must have as many fields as r.
	return r.afterBlankLine || dataBelow || likelyTitle && (hasPhrase || len(rows[0].fields) == 1) && i+1 < len(rows) && len(rows[i+1].fields) == len(r.fields)
}

// consistencyScore returns the number of rows with fieldCount fields, minus the number of other rows. One extra empty
// field at the end of a row is tolerated.
func consistencyScore(rows []sampledRow, fieldCount int) (score int) {
	for _, r := range rows {
		if n := len(r.fields); !r.hasBadQuotes && (n == fieldCount || n == fieldCount+1 && r.fields[fieldCount] == "") {
			score++
		} else {
			score--
		}
	}
	return score
}

// guessSeparator sets s.sep to the separator in seps that gives the most consistent number of fields. It returns the
// rows from offset on, parsed with that separator, and the index of the header row. Ties go to the separator with fewer
// title rows, and then to the one with more columns. allowTitles says whether rows may precede the header.
func (s *rowSyntax) guessSeparator(text []byte, offset int, atEOF bool, seps string, allowTitles bool) (best []sampledRow, headerIndex int) {
	var bestScore []int
	bestSep := seps[0]
	for _, sep := range []byte(seps) {
		s.sep = sep
		rows, i := s.sampleRows(text, offset, atEOF), 0
		if allowTitles {
			i = findHeaderRow(rows)
		}
		// A score is a list of criteria, the most important first, and scores are compared element by element. The criteria are
		// a valid header of several columns, consistent field counts, few title rows, many columns, and the separator itself.
		score := []int{0}
		if len(rows) > 0 && len(rows[i].fields) > 1 && !rows[i].hasBadQuotes {
			score = []int{1, consistencyScore(rows[i:], len(rows[i].fields)), -i, len(rows[i].fields)}
			if sep == ';' || sep == '\t' { // Semicolons and tabs occur in ordinary text less often than commas do.
				score = append(score, 1)
			}
		}
		if slices.Compare(score, bestScore) > 0 {
			best = rows
			headerIndex = i
			bestScore = score
			bestSep = sep
		}
	}
	s.sep = bestSep
	return best, headerIndex
}

package csv

import (
	"regexp"
	"slices"
	"strings"
)

// This file is pure: it tells the separator and the row of the names from the first rows of a file.

// sampleRows is how many rows that are not empty tell the form of a file.
const sampleRows = 64

// sampled is a row near the start of a file.
type sampled struct {
	from, to int      // its bytes
	fields   []string // without blanks around them
	filled   int      // how many are not empty
	spaced   bool     // an empty row is above it
	wrong    bool     // its quotes are wrong
}

// sample returns the first rows of a text from an offset on, but for the empty ones.
func (s *syntax) sample(text []byte, at int, ended bool) (all []sampled) {
	var r row
	var buf []byte
	for spaced := false; at < len(text) && len(all) < sampleRows; {
		n, err := s.split(&r, text[at:], ended)
		if n == 0 {
			break
		}
		one := sampled{from: at, to: at + n, spaced: spaced, wrong: err != nil}
		for i := range r.ends {
			field, _ := s.decode(&buf, r.field(i)) // a row that is read says what is wrong
			one.fields = append(one.fields, strings.Trim(string(field), padding+"\u00a0\ufeff"))
			if one.fields[i] != "" {
				one.filled++
			}
		}
		spaced = one.filled == 0 && err == nil && (!s.legacy || s.lineEnd(text, at, ended) > 0)
		if at += n; !spaced {
			all = append(all, one)
		}
	}
	return all
}

// endsWithCR reports whether the lines of a text end with a CR alone. An editor may have added a last LF.
func (s *syntax) endsWithCR(text []byte) bool {
	var cr, lf int
	quoted := false
	for at := 0; at < len(text); at += s.width {
		switch c := s.char(text, at); {
		case c == '"':
			quoted = !quoted
		case c == '\n' && !quoted:
			lf++
		case c == '\r' && !quoted && s.lineEnd(text, at, false) == 0:
			cr++
		}
	}
	return cr > lf && (lf <= 1 || cr > 16*lf)
}

// usualWidth returns the number of fields above one that most rows have; the first of equals.
func usualWidth(all []sampled) (width int) {
	rows := make(map[int]int)
	for _, r := range all {
		if n := len(r.fields); n > 1 {
			rows[n]++
		}
	}
	for _, r := range all {
		if rows[len(r.fields)] > rows[width] {
			width = len(r.fields)
		}
	}
	return width
}

var (
	figure = regexp.MustCompile(`^[-+$€£]?\d[\d.,:/ TZ+%-]*$`) // a number, an amount, a date or a time
	year   = regexp.MustCompile(`^(19|20)\d\d$`)
)

// isValue reports whether a field is hardly a name. A year often is one.
func isValue(field string) bool { return figure.MatchString(field) && !year.MatchString(field) }

// namesRow returns the index of the row with the names. That is the first, unless a fuller one below shows that it has them.
func namesRow(all []sampled) int {
	width := usualWidth(all)
	for i := 1; i < len(all); i++ {
		if len(all[i].fields) == width && all[i].filled > 1 && belowTitles(all, i) {
			return i
		}
	}
	return 0
}

// aboveValues reports whether a field of the first row has a value below it.
func aboveValues(all []sampled) bool {
	for k := 0; len(all) > 1 && k < min(len(all[0].fields), len(all[1].fields)); k++ {
		if all[0].fields[k] != "" && isValue(all[1].fields[k]) {
			return true
		}
	}
	return false
}

// belowTitles reports whether row i has names, and the rows above it are titles or comments.
func belowTitles(all []sampled, i int) bool {
	r, contrast := all[i], aboveValues(all[i:])
	if r.wrong || slices.ContainsFunc(r.fields, isValue) {
		return false
	}
	if top := all[0]; !r.spaced && !all[1].spaced && len(top.fields) == len(r.fields) && top.fields[0] == "" && top.filled == len(r.fields)-1 {
		return false // pandas and R give the column of the index no name
	}
	most, phrase := 0, false // of the rows above that are no comments: the most fields that one fills, and whether one has several words
	for _, above := range all[:i] {
		first := strings.Join(above.fields, "")
		if !strings.HasPrefix(first, "#") || len(above.fields) == len(r.fields) && above.filled > 1 && !(contrast && strings.HasPrefix(first, "# ")) {
			most, phrase = max(most, above.filled), phrase || strings.Contains(first, " ")
		}
	}
	switch {
	case most >= r.filled:
		return false
	case most == 0:
		return true
	case 2*most > r.filled:
		return r.spaced && contrast
	case i > 1 && !r.spaced && !phrase: // these may be the first rows of a table with few values
		return false
	}
	plain := most == 1 && (phrase || r.filled > 2) && !strings.ContainsAny(strings.Join(r.fields, ""), ",;")
	return r.spaced || contrast || plain && (phrase || len(all[0].fields) == 1) && i+1 < len(all) && len(all[i+1].fields) == len(r.fields)
}

// agreement is how many rows have so many fields, less how many have not. Empty fields at the end need not count.
func agreement(all []sampled, width int) (score int) {
	for _, r := range all {
		if n := len(r.fields); !r.wrong && (n == width || n == width+1 && r.fields[width] == "") {
			score++
		} else {
			score--
		}
	}
	return score
}

// guess sets the separator to the one of seps with which most rows agree, and returns the rows from an offset on and the index of the
// names. Of equals it takes the one with fewer titles, then the one with more columns. titles says that there may be any.
func (s *syntax) guess(text []byte, at int, ended bool, seps string, titles bool) (best []sampled, names int) {
	var top []int
	chosen := seps[0]
	for _, sep := range []byte(seps) {
		s.sep = sep
		all, i := s.sample(text, at, ended), 0
		if titles {
			i = namesRow(all)
		}
		score := []int{0}
		if len(all) > 0 && len(all[i].fields) > 1 && !all[i].wrong {
			score = []int{1, agreement(all[i:], len(all[i].fields)), -i, len(all[i].fields)}
			if sep == ';' || sep == '\t' { // commas are more often a part of the text than these
				score = append(score, 1)
			}
		}
		if slices.Compare(score, top) > 0 {
			best = all
			names = i
			top = score
			chosen = sep
		}
	}
	s.sep = chosen
	return best, names
}

package csv

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// This file is pure: it finds the files of CSV that can be read in two ways.

// titleOrColumn decides whether a table below titles is rather one column whose values have the separator in them, such as lists
// of tags. It returns the rows and the index of the names, as guess does.
func (f *FileFormat) titleOrColumn(text []byte, at int, ended bool, all []sampled, i int, set Dialect) ([]sampled, int) {
	commas := f.syntax
	commas.sep = ','
	single, table := commas.sample(text, at, ended), all[i:]
	if agreement(single, 1) < len(single) || strings.HasPrefix(single[0].fields[0], "#") {
		return all, i
	}
	names, agreed := table[0].fields, agreement(table, len(table[0].fields))
	recur := slices.ContainsFunc(table[1:], func(r sampled) bool {
		return !slices.Equal(r.fields, names) && slices.ContainsFunc(r.fields, func(v string) bool { return v != "" && slices.Contains(names[:min(len(names), 8)], v) })
	})
	switch {
	case agreed > 0 && aboveValues(table), agreed == len(table) && agreed > 1 && table[0].spaced:
		return all, i
	case agreed <= 0 || recur:
		f.sep = ','
		return single, 0
	}
	titled, column := set, set
	titled.Skip, column.Sep = new(f.CountLines(text[:table[0].from])), ","
	f.Unclear = fmt.Sprintf("may begin with a title: if the names are in line %d, write %s; if the file has one column, write %s",
		*titled.Skip+1, titled, column)
	return all, i
}

// doubtComment refuses a file in which a line that was taken for a comment may have the names, as "# of items,name" does. A comment
// shows itself by a blank after each separator, as prose has, or by an empty line below it.
func (f *FileFormat) doubtComment(text []byte, all []sampled, i int, set Dialect) {
	names := all[i]
	for k, r := range all[:i] {
		fits := strings.HasPrefix(r.fields[0], "#") && len(r.fields) == len(names.fields) && r.filled > 1
		if !fits || all[k+1].spaced || f.prose(text, r) && !f.prose(text, names) {
			continue
		}
		upper, lower := set, set
		upper.Skip = new(f.CountLines(text[:r.from]))
		lower.Skip = new(f.CountLines(text[:names.from]))
		f.Unclear = fmt.Sprintf("may begin with a comment: if the names are in line %d, write %s; if line %d has them, write %s",
			*lower.Skip+1, lower, *upper.Skip+1, upper)
	}
}

// prose reports whether a blank follows each separator of a row.
func (s *syntax) prose(text []byte, r sampled) bool {
	for at := r.from; at < r.to; at += s.width {
		if s.char(text, at) == s.sep && s.char(text, at+s.width) != ' ' {
			return false
		}
	}
	return true
}

// doubtSeparator refuses a table whose names and rows fit another of seps just as well, as "a;b,c" does. If that gives fewer columns, or
// stands in the names as in prose, it only warns. A tab is hardly ever a part of a name.
func (f *FileFormat) doubtSeparator(text []byte, ended bool, table []sampled, seps string, set Dialect) {
	width := len(table[0].fields)
	for _, sep := range []byte(seps) {
		if sep == f.sep || f.sep == '\t' || len(table) < 2 || !strings.Contains(strings.Join(table[0].fields, ""), string(sep)) {
			continue
		}
		other := f.syntax
		other.sep = sep
		rows := other.sample(text, table[0].from, ended)
		rows = rows[:min(len(rows), len(table))]
		if len(rows) == 0 || len(rows[0].fields) < 2 || agreement(rows, len(rows[0].fields)) < agreement(table, width) {
			continue
		}
		first, second := set, set
		first.Sep = string(f.sep)
		second.Sep = string(sep)
		why := fmt.Sprintf("may have %q or %q as its separator: write %s or %s", first.Sep, second.Sep, first, second)
		if len(rows[0].fields) < width || other.prose(text, rows[0]) {
			f.Doubts = append(f.Doubts, "it "+why)
		} else {
			f.Unclear = why
		}
	}
}

// doubt notes what may be misread. above is how many lines are above the first row, and next how many are above the second.
func (f *FileFormat) doubt(first sampled, data []sampled, above, next int, set Dialect) {
	if set.Names != nil {
		return
	}
	if len(first.fields) == 1 && set.Sep == "" {
		f.doubtColumn(first.fields[0], data, set)
	}
	if set.Skip != nil || len(data) == 0 || !slices.ContainsFunc(first.fields, isValue) || counted(first.fields) {
		return
	}
	kept, other := set, set
	kept.Skip = &above
	switch {
	case data[0].spaced && !slices.ContainsFunc(data[0].fields, isValue):
		other.Skip = &next
		f.Unclear = fmt.Sprintf("may begin with a title: if the names are in line %d, write %s", next+1, other)
	case slices.EqualFunc(first.fields, data[0].fields, alike):
		for k := range first.fields {
			other.Names = append(other.Names, fmt.Sprint("c", k+1))
		}
		f.Unclear = fmt.Sprintf("has names that look like values: if no row has names, write %s", other)
	default:
		return
	}
	f.Unclear += fmt.Sprintf("; if line %d has them, write %s", above+1, kept)
}

// doubtColumn notes that a file of one column may have a separator that is not detected.
func (f *FileFormat) doubtColumn(name string, data []sampled, set Dialect) {
	column := set
	column.Sep, set.Sep = ",", ","
	if k := strings.IndexAny(name, ";\t|:^~\x01\x1f "); k >= 0 {
		set.Sep = name[k : k+1]
	}
	differs := func(r sampled) bool {
		return len(r.fields) != 1 || isValue(r.fields[0]) && strings.Contains(name, " ") || strings.Count(r.fields[0], set.Sep) != strings.Count(name, set.Sep)
	}
	if strings.Contains(":^~\x01\x1f", set.Sep) && len(data) > 0 && !slices.ContainsFunc(data, differs) {
		f.Unclear = fmt.Sprintf("has %q in each row: if that is its separator, write %s; if the file has one column, write %s", set.Sep, set, column)
		return
	}
	f.Doubts = append(f.Doubts, fmt.Sprintf("it has one column: if it has more, name the separator, as in %s", set))
}

// alike reports whether two fields are both text, both numbers, or both dates or times.
func alike(a, b string) bool {
	date := func(v string) bool { return strings.ContainsAny(v[1:], "-/:") || strings.Count(v, ".") == 2 }
	return isValue(a) == isValue(b) && (!isValue(a) || date(a) == date(b))
}

// counted reports whether names number their columns: from 0 as pandas does, or from 1 behind a name that is a word.
func counted(names []string) bool {
	numbers := names[slices.IndexFunc(names, isValue):]
	from := 0
	if numbers[0] == "1" && len(numbers) < len(names) {
		from = 1
	}
	for k, name := range numbers {
		if name != strconv.Itoa(from+k) {
			return false
		}
	}
	return len(numbers) > 1 || from == 0 && (len(names) == 1 || names[0] == "")
}

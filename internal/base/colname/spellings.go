package colname

import "strings"

// Spellings gives a column the same name in all files of a tap, whose headers may differ in letter case. The first spelling
// that it sees wins. The zero value knows none. It is not safe for concurrent use.
type Spellings struct {
	isKnown     map[string]bool
	byLowerCase map[string]string
}

// Add makes names the spellings of their columns, unless those already have one.
func (s *Spellings) Add(names []string) {
	if s.isKnown == nil {
		s.isKnown, s.byLowerCase = make(map[string]bool), make(map[string]string)
	}
	for _, name := range names {
		s.isKnown[name] = true
		if lower := strings.ToLower(name); s.byLowerCase[lower] == "" {
			s.byLowerCase[lower] = name
		}
	}
}

// Unify returns the columns of a file in their known spellings, and adds the others. Columns of one file that differ only in
// letter case stay as they are.
func (s *Spellings) Unify(columns []string) []string {
	counts := make(map[string]int, len(columns))
	for _, column := range columns {
		counts[strings.ToLower(column)]++
	}
	unified := make([]string, len(columns))
	for i, column := range columns {
		unified[i] = column
		if lower := strings.ToLower(column); !s.isKnown[column] && counts[lower] == 1 && s.byLowerCase[lower] != "" {
			unified[i] = s.byLowerCase[lower]
		}
	}
	s.Add(unified)
	return unified
}

package dead

import (
	"maps"
	"slices"
	"strings"
)

// alias is another name for the letters of one pipeline. The zero value changes nothing.
type alias struct{ stored, shown string }

// Alias makes the store show and take the letters of one pipeline under another name, and hides all others. Call it right after Open.
func (s *Store) Alias(stored, shown string) { s.alias = alias{stored, shown} }

// show gives a stored letter its alias, and reports false if it is hidden.
func (a alias) show(l *Letter) bool {
	if a.shown == "" {
		return true
	}
	visible := l.Pipeline == a.stored
	l.Pipeline = a.shown
	return visible
}

// toStore returns letters as they are stored.
func (a alias) toStore(ls []Letter) []Letter {
	if a.shown == "" {
		return ls
	}
	ls = slices.Clone(ls)
	for i := range ls {
		ls[i].Pipeline = a.stored
	}
	return ls
}

// counts returns a copy of the stored counts as they are shown.
func (a alias) counts(stored map[string]int) map[string]int {
	if a.shown == "" {
		return maps.Clone(stored)
	}
	shown := make(map[string]int)
	for of, n := range stored {
		role, visible := strings.CutPrefix(of, a.stored+"/")
		if visible {
			shown[a.shown+"/"+role] = n
		}
	}
	return shown
}

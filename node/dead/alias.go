package dead

import (
	"maps"
	"slices"
	"strings"
)

// pipelineAlias presents the dead letters of one pipeline under another pipeline name than the one with which they are
// stored. The zero value changes nothing.
type pipelineAlias struct{ stored, shown string }

// Alias makes the store return and accept the dead letters of pipeline stored under the name shown, and hides those of
// all other pipelines. It must be called directly after Open.
func (s *Store) Alias(stored, shown string) { s.alias = pipelineAlias{stored, shown} }

// renameIfVisible replaces the pipeline name of a stored dead letter with the alias. It returns false if the dead letter
// is hidden.
func (a pipelineAlias) renameIfVisible(l *Letter) bool {
	if a.shown == "" {
		return true
	}
	visible := l.Pipeline == a.stored
	l.Pipeline = a.shown
	return visible
}

// toStored returns the dead letters with the pipeline name under which they are stored. It does not modify its
// argument.
func (a pipelineAlias) toStored(letters []Letter) []Letter {
	if a.shown == "" {
		return letters
	}
	letters = slices.Clone(letters)
	for i := range letters {
		letters[i].Pipeline = a.stored
	}
	return letters
}

// mapCounts returns a copy of the counts, which are keyed by pipeline/role, with the alias applied.
func (a pipelineAlias) mapCounts(stored map[string]int) map[string]int {
	if a.shown == "" {
		return maps.Clone(stored)
	}
	shown := make(map[string]int)
	for key, n := range stored {
		role, visible := strings.CutPrefix(key, a.stored+"/")
		if visible {
			shown[a.shown+"/"+role] = n
		}
	}
	return shown
}

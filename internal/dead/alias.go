package dead

import (
	"maps"
	"slices"
	"strings"
)

// pipelineAlias presents the dead letters of one pipeline under a different pipeline name than they are stored with.
// `weir run --join` needs that, because the cluster knows the pipeline by a new name in each run, while the dead letters
// of all runs are stored under the name in the pipeline file. The zero value changes nothing.
type pipelineAlias struct{ stored, shown string }

// Alias makes the Store present the pipeline storedName as shownName, both in the dead letters that it returns and in
// those that it accepts. It hides the dead letters of all other pipelines. Alias must be called directly after Open.
func (s *Store) Alias(storedName, shownName string) { s.alias = pipelineAlias{storedName, shownName} }

// applyAlias replaces the pipeline name of a stored dead letter with the alias. It returns false if the dead letter
// is hidden.
func (a pipelineAlias) applyAlias(l *Letter) bool {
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

// renameCounts takes the numbers of dead letters by "pipeline/role", and returns a copy with the alias applied.
func (a pipelineAlias) renameCounts(stored map[string]int) map[string]int {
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

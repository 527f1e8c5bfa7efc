package worker

import (
	"fmt"
	"log/slog"
	"sync/atomic"

	"weir/internal/worker/docmerge"
)

// An overwriteWarning tells the user, once, that an endpoint's response has changed a field of its document. Users choose
// the fields that their own program prints, but a service may add any, such as the id of a completion.
type overwriteWarning struct {
	log       *slog.Logger
	hasWarned atomic.Bool
}

// withOverwriteWarning returns a copy of d that has an overwriteWarning, or d itself if it needs none. d may be nil.
func (d *Document) withOverwriteWarning(log *slog.Logger) *Document {
	if d == nil || !d.Merge || d.Under != "" {
		return d
	}
	watched := *d
	watched.overwrites = &overwriteWarning{log: log}
	return &watched
}

// check compares a document with the result of its merge. w may be nil.
func (w *overwriteWarning) check(before, after *docmerge.Object) {
	if w == nil || w.hasWarned.Load() {
		return
	}
	if name, found := docmerge.FirstChangedField(before, after); found && !w.hasWarned.Swap(true) {
		w.log.Warn("the endpoint's response replaces a field of the document: to keep both, set under, as in under: response",
			"field", fmt.Sprintf("%.100s", name))
	}
}

package responsecache

import (
	"context"
	"slices"

	"weir/internal/base/glob"
)

// A Redo asks the roles with `remember` of a run to call again for some of their inputs. Data directories store it.
type Redo struct {
	Filters []string `json:"filters,omitempty"` // the jq filters of --redo-where
	Files   []string `json:"files,omitempty"`   // the absolute patterns of --redo-file
	// SinceMS is when the redo began, in Unix milliseconds on the machine of the store. Later responses are not replaced, so an
	// interrupted redo repeats no call.
	SinceMS int64 `json:"since_ms,omitempty"`
}

// IsEmpty reports whether r selects no input.
func (r Redo) IsEmpty() bool { return len(r.Filters)+len(r.Files) == 0 }

// HasFile reports whether r selects the input file at path.
func (r Redo) HasFile(path string) bool {
	return slices.ContainsFunc(r.Files, func(pattern string) bool { return MatchesFile(pattern, path) })
}

// MatchesFile reports whether a pattern of Redo.Files, or the same text taken literally, matches path.
func MatchesFile(pattern, path string) bool {
	alternatives, _ := glob.ExpandBraces(pattern) // An invalid pattern has only its literal meaning.
	return pattern == path || slices.ContainsFunc(alternatives, func(alternative string) bool { return glob.Match(alternative, path) })
}

// Redoer is implemented by a Memory that supports a Redo.
type Redoer interface {
	// PendingRedo returns the redo of the run, which is empty if there is none. It does not change during a run.
	PendingRedo(ctx context.Context) (Redo, error)
	// ReportRedoMatch durably records that a filter of the redo has matched an input.
	ReportRedoMatch(ctx context.Context) error
	// DeleteOlder deletes the response for key if it was stored before Redo.SinceMS.
	DeleteOlder(ctx context.Context, key Key, sinceMS int64) error
}

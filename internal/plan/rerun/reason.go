package rerun

import (
	"fmt"
	"slices"
)

// A Code identifies a kind of Reason. messages.go declares all codes, and the value of each is its wording.
type Code string

// A Reason is a cause, a consequence or a remedy. Rules return nil if they find none.
type Reason struct {
	Code Code
	// Subjects has what the reason is about, in the order of the wording: names, or further reasons.
	Subjects []any
	// IsWarning marks a note about a consequence that the user may not expect.
	IsWarning bool
}

func (c Code) with(subjects ...any) *Reason { return &Reason{Code: c, Subjects: subjects} }

// join combines the reasons that are not nil, by a code that takes two.
func (c Code) join(reasons ...*Reason) (all *Reason) {
	for _, next := range reasons {
		switch {
		case all == nil:
			all = next
		case next != nil:
			all = c.with(all, next)
		}
	}
	return all
}

func (r *Reason) asWarning() *Reason {
	r.IsWarning = true
	return r
}

// String returns the wording of r, or "" for nil.
func (r *Reason) String() string {
	if r == nil {
		return ""
	}
	return fmt.Sprintf(string(r.Code), r.Subjects...)
}

// Quote returns the reason for a text that a data directory has stored, or that a node words in the same way. It returns nil for "".
func Quote(text string) *Reason {
	if text == "" {
		return nil
	}
	return quoted.with(text)
}

// appendNew appends a reason unless it is nil, or reasons has an equal one.
func appendNew(reasons []*Reason, r *Reason) []*Reason {
	if r == nil || slices.ContainsFunc(reasons, func(other *Reason) bool { return other.String() == r.String() }) {
		return reasons
	}
	return append(reasons, r)
}

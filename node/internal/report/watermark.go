package report

import (
	"maps"
	"slices"

	"weir/consensus/state"
	"weir/node/api"
)

// roleWatermarks returns the event-time watermark of each role that computes windows over unbounded input, for
// `weir status`. A Survey holds the last status report of every node, and Answered says which nodes responded to the
// latest poll. Only their reports are used.
func (survey Survey) roleWatermarks(p state.Pipeline) (all []api.Watermark) {
	byRole := make(map[string]api.Watermark)
	for id, r := range survey.roleReports(p.Name) {
		// Skip a report with Past set. It only sums up the counters of a node's earlier incarnations.
		if r.Watermark != nil && !r.Past && survey.Answered[id] {
			byRole[r.Role] = *r.Watermark
		}
	}
	for _, role := range slices.Sorted(maps.Keys(byRole)) {
		w := byRole[role]
		w.Role = role
		w.Text = describeWatermark(w)
		all = append(all, w)
	}
	return all
}

// describeWatermark formats a watermark as a sentence. The watermark advances with the slowest of the role's inputs, so
// the sentence names that input, w.HeldBy. It also counts the late lines, which arrived after their window had closed.
func describeWatermark(w api.Watermark) string {
	text := "role " + w.Role + " has no watermark yet"
	if w.Time != "" {
		text = "role " + w.Role + " has the watermark " + w.Time
	}
	if w.HeldBy != "" {
		text += ", and is held back by " + w.HeldBy
	}
	if w.Silent { // the slowest input has produced no line yet
		text += ", from which no line has arrived (the window's idle setting limits that wait)"
	}
	if w.Late > 0 {
		text += "; " + api.Plural(w.Late, "line") + " came late"
	}
	return text
}

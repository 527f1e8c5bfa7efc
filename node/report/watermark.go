package report

import (
	"maps"
	"slices"

	"weir/consensus"
	"weir/node/api"
)

// roleWatermarks returns the event-time watermark of each role that computes windows over unbounded input, for
// `weir status`. A Survey holds the status reports that were collected from all nodes. Only those of nodes that
// responded to the latest poll (v.Answered) are used.
func (v Survey) roleWatermarks(p consensus.Pipeline) (all []api.Watermark) {
	byRole := make(map[string]api.Watermark)
	for id, r := range v.roleReports(p.Name) {
		// A report with Past set summarizes earlier incarnations of a node, and has only counters.
		if r.Watermark != nil && !r.Past && v.Answered[id] {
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

// describeWatermark formats a watermark as a sentence, including the input that holds it back and the late lines.
func describeWatermark(w api.Watermark) string {
	text := "role " + w.Role + " has no watermark yet"
	if w.Time != "" {
		text = "role " + w.Role + " has the watermark " + w.Time
	}
	if w.HeldBy != "" {
		text += ", and is held back by " + w.HeldBy
	}
	if w.Silent { // the input in HeldBy has produced no line yet
		text += ", from which no line has come (the window's key idle limits that wait)"
	}
	if w.Late > 0 {
		text += "; " + api.Plural(w.Late, "line") + " came late"
	}
	return text
}

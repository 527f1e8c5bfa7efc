package report

import (
	"maps"
	"slices"

	"weir/consensus"
	"weir/node/api"
)

// watermarks returns the watermark of each role that has one, from the nodes that answer.
func (v Survey) watermarks(p consensus.Pipeline) (all []api.Watermark) {
	byRole := make(map[string]api.Watermark)
	for id, r := range v.rolesOf(p.Name) {
		if r.Watermark != nil && !r.Past && v.Answered[id] {
			byRole[r.Role] = *r.Watermark
		}
	}
	for _, role := range slices.Sorted(maps.Keys(byRole)) {
		w := byRole[role]
		w.Role = role
		w.Text = watermarkText(w)
		all = append(all, w)
	}
	return all
}

func watermarkText(w api.Watermark) string {
	text := "role " + w.Role + " has no watermark yet"
	if w.Time != "" {
		text = "role " + w.Role + " has the watermark " + w.Time
	}
	if w.HeldBy != "" {
		text += ", and is held back by " + w.HeldBy
	}
	if w.Silent {
		text += ", from which no line has come (the window's key idle limits that wait)"
	}
	if w.Late > 0 {
		text += "; " + api.Plural(w.Late, "line") + " came late"
	}
	return text
}

package rerun

// This file answers one question for all that can repeat input: does that do harm, and to which role? Decide asks before
// a run, and a node asks before its tap reads a replaced file or starts a program again.

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"weir/internal/connector"
	"weir/internal/plan"
)

// harmOfRepeats returns what happens if the role from emits lines again. A dedupe that knows all earlier lines protects
// the roles after it.
func (f Facts) harmOfRepeats(d *planDiff, from string) connector.RepeatHarm {
	harm := connector.RepeatHarm{Confirmation: connector.ConfirmByFlag, IsConfirmed: f.AllowDuplicates}
	isUpsert := func(name string) bool { return f.New.Roles[name].hasSinkKey("upsert") }
	for _, name := range reachable(from, d.successors, d.isCompleteDedupe) {
		switch r := f.New.Roles[name]; {
		case d.mayHaveHadSideEffects(name):
			harm.SideEffect = cmp.Or(harm.SideEffect, name)
		case r.Writes == WriteAppend && r.hasSinkKey("table"):
			harm.Tables = append(harm.Tables, name)
		case d.resumes(name) && (r.Keeps == RetainAllInput || r.Upserts):
			harm.Total = cmp.Or(harm.Total, name)
		}
		if f.New.Roles[name].Writes != WriteIdempotent {
			harm.Doubled = cmp.Or(harm.Doubled, name)
		}
		if isUpsert(name) || slices.ContainsFunc(reachable(name, d.successors, neverStop), isUpsert) {
			harm.BeforeUpsert = append(harm.BeforeUpsert, name)
		}
	}
	for _, name := range reachable(from, d.successors, neverStop) { // New lines pass a dedupe.
		if f.New.Roles[name].Keeps == RetainAllInput && harm.ResentTo == "" {
			if caller := f.harmOfRepeats(d, name).SideEffect; caller != "" {
				harm.ResentTotal, harm.ResentTo = name, caller
			}
		}
	}
	return harm
}

// hasSinkKey reports whether the role has the key sink.KIND.name, for any kind of sink.
func (r StoredRole) hasSinkKey(name string) bool {
	for path := range r.Keys {
		if parts := strings.Split(path, "."); len(parts) == 3 && parts[0] == "sink" && parts[2] == name {
			return true
		}
	}
	return false
}

// HarmOfRepeats returns what happens if a tap of a running pipeline delivers lines again.
func (f Fingerprint) HarmOfRepeats(tap string) connector.RepeatHarm {
	facts := Facts{Old: f, New: f, Progress: Progress{Used: slices.Collect(maps.Keys(f.Roles))}}
	d := facts.diff()
	harm := facts.harmOfRepeats(d, tap)
	harm.SplitTotal = d.splitTotal(tap)
	harm.SplitTotalName = f.declaredName(harm.SplitTotal)
	return harm
}

// harmByTap returns the names of the taps, sorted, and the harm that each would do.
func (f Facts) harmByTap() (taps []string, harms map[string]connector.RepeatHarm) {
	d, harms := f.diff(), make(map[string]connector.RepeatHarm)
	for _, name := range d.names {
		if f.New.Roles[name].Kind == plan.KindTap {
			taps, harms[name] = append(taps, name), f.harmOfRepeats(d, name)
		}
	}
	return taps, harms
}

// IsHarmedByRereads reports whether the verdict on a run that continues depends on which files the taps will read.
func (f Facts) IsHarmedByRereads() bool {
	taps, harms := f.harmByTap()
	return len(f.Progress.Used) > 0 && slices.ContainsFunc(taps, func(tap string) bool {
		h := harms[tap]
		mayUndoUpsert := len(h.BeforeUpsert) > 0 && f.Directory.isReplaying()
		return cmp.Or(h.SideEffect, h.Total, h.ResentTo) != "" || len(h.Tables) > 0 || mayUndoUpsert
	})
}

package plan

// The rules of Compare for records in flight.

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"weir/internal/configkey"
)

// renumbers refuses an edit after which the records in flight reach a sink or a role with state under other IDs.
func (c *revision) renumbers(end string) string {
	now, former := c.now.Roles[end], cmp.Or(c.formerSink(end), end)
	if !slices.Contains(c.progress.InFlight, former) || !c.stays(end) && former == end || c.dropsAllRepeats(end) ||
		now.Kind == KindSink && (now.Writes == WriteIdempotent || now.Output != c.was.Roles[former].Output) {
		return ""
	}
	hasState := func(name string) bool { return c.now.Roles[name].Keeps != "" }
	way := append(c.upstream(end, hasState), end)
	recomputed := make(map[string]string) // It has a role upstream whose lines may now be others, by role.
	for _, name := range way {
		if c.recomputes(name) {
			for _, after := range walk(name, c.next, hasState) {
				recomputed[after] = name
			}
		}
	}
	for _, name := range way {
		edit := c.otherIDs(name, end)
		if edit == "" && recomputed[name] != "" && c.now.Roles[name].Splits && (name == end || !hasState(name)) {
			edit = "role " + recomputed[name] + " may now send a line another way"
		}
		if edit != "" {
			return fmt.Sprintf("%s while records are in flight, so role %s could get their lines twice: "+
				"run the earlier file until it ends, or until it has caught up with its input and you stop it with Ctrl-C", edit, c.now.written(end))
		}
	}
	return ""
}

// CheckFraming adds to a verdict that a role must keep blocks which lose an order. kept returns how a role will cut. The verdict is a
// refusal if the edit has brought that about, and a warning if the pipeline has run so before. was is zero if none was stored.
func (v CompareResult) CheckFraming(was Fingerprint, kept func(role string) string) CompareResult {
	for _, name := range slices.Sorted(maps.Keys(v.Basis.Roles)) {
		why := v.Basis.Roles[name].LinesFor
		if why == "" || kept(name) != Blocks {
			continue
		}
		text := fmt.Sprintf("role %s has begun with blocks, but %s, so each block arrives branch by branch", v.Basis.written(name), why)
		if before, known := was.Roles[name]; known && before.LinesFor == "" {
			return CompareResult{Refusal: text + ": undo the edit, or start over with --from-start"}
		}
		v.Notes = append(v.Notes, "warning: "+text+"; --from-start gives the right order")
	}
	return v
}

// mayRepeat reports whether a role has changed whose results may be half stored. A sink notices a second result only if that takes the
// place of a record which it has.
func (c *revision) mayRepeat(name string) bool {
	if !c.stays(name) || !c.recomputes(name) {
		return false
	}
	hasState := func(role string) bool { return c.now.Roles[role].Keeps != "" }
	below := append(walk(name, c.next, hasState), name)
	return slices.ContainsFunc(below, func(role string) bool { return c.now.Roles[role].Divides }) &&
		slices.ContainsFunc(below, func(role string) bool { return slices.Contains(c.progress.InFlight, role) })
}

// recomputes reports whether a role has another step or another command. A sink drops the second result of a line only if it has the first.
func (c *revision) recomputes(name string) bool {
	was, now := c.was.Roles[name], c.now.Roles[name]
	return now.Kind == KindStep && c.changed(name, configkey.ChangesResults) != "" ||
		now.Kind == KindProgram && (was.Keys["exec"] != now.Keys["exec"] || was.Keys["sh"] != now.Keys["sh"])
}

// otherIDs names the edit of a role after which its records have other IDs on their way to end; "": there is none.
func (c *revision) otherIDs(name, end string) string {
	was, now, written := c.was.Roles[name], c.now.Roles[name], c.now.written(name)
	meanings := []configkey.EditEffect{configkey.ChangesRecordIDs}
	switch {
	case now.Kind == KindTap:
		meanings = append(meanings, configkey.ChangesLocation, configkey.ResetsPosition)
	case name == end:
		meanings = nil
	}
	switch key := c.changed(name, meanings...); {
	case !c.stays(name):
		return "role " + written + " is new"
	case key != "":
		return "role " + written + " has another " + key
	case was.Edges != now.Edges && (name == end || now.Keeps == ""):
		return "role " + written + " has other edges"
	case was.Records != now.Records && !now.AnyRecords && name != end:
		return "role " + written + " has records: " + now.Records
	}
	return ""
}

package plan

// Whether a pipeline can continue under another plan. Pure.

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"weir/internal/configkey"
	"weir/internal/pipefile"
)

// Progress says how far the roles of a stored Basis have come. Each field lists roles.
type Progress struct {
	Used     []string // These may have read, stored or written a line.
	Pending  []string // These may have input whose result they have not emitted.
	Emitted  []string // These have emitted a result of all their input.
	InFlight []string // These may have stored records that are not acked, and so will come again.
}

// CompareResult is the result of Compare.
type CompareResult struct {
	// Refusal names an edit, what would go wrong, and the remedy. If it is "", the pipeline continues.
	Refusal string
	// Notes say which edits hold only for new input. Those that may surprise begin with "warning: ".
	Notes []string
	// BeginFiles lists the sinks that would replace a file with the results of only the new input.
	BeginFiles []string
	// Basis is what to store if the pipeline continues.
	Basis Fingerprint
}

// Compare decides whether a pipeline that has made progress under was gives a right result if it continues under now.
func Compare(was Fingerprint, progress Progress, now Fingerprint) CompareResult {
	c := newRevision(was, progress, now)
	v := CompareResult{Basis: now}
	for _, name := range slices.Sorted(maps.Keys(was.Roles)) {
		v.Refusal = cmp.Or(v.Refusal, c.losesState(name))
	}
	for _, name := range c.names {
		v.Refusal = cmp.Or(v.Refusal, c.movesState(name), c.replacesTotal(name), c.rereads(name), c.recuts(name), c.spoilsOutput(name), c.renumbers(name))
		if note := c.note(name); note != "" {
			v.Notes = append(v.Notes, note)
		}
		if c.beginsFile(name) {
			v.BeginFiles = append(v.BeginFiles, name)
		}
	}
	if v.Refusal != "" {
		return CompareResult{Refusal: v.Refusal + ", or start over with --from-start"}
	}
	v.Basis.Roles = c.rolesAfter()
	v.Basis.Retired = c.retired()
	v.Basis.LeftFiles = c.leftFiles()
	return v
}

// A revision is the step from one Basis to the next. Its methods are the rules of Compare.
// Each returns a refusal without the last remedy, or "".
type revision struct {
	was, now Fingerprint
	progress Progress
	names    []string            // They are those of now, sorted.
	to       map[string][]string // It has the roles directly downstream of each role of now.
}

func newRevision(was Fingerprint, progress Progress, now Fingerprint) *revision {
	c := &revision{was: was, now: now, progress: progress, names: slices.Sorted(maps.Keys(now.Roles)), to: make(map[string][]string)}
	for _, name := range c.names {
		for _, from := range now.Roles[name].From {
			c.to[from] = append(c.to[from], name)
		}
	}
	return c
}

// stays reports whether a role of was is in now too. A pipeline with another name shares nothing with the old one.
func (c *revision) stays(name string) bool {
	_, before := c.was.Roles[name]
	_, after := c.now.Roles[name]
	return before && after && c.was.Pipeline == c.now.Pipeline
}

func (c *revision) used(name string) bool { return slices.Contains(c.progress.Used, name) }

// continues reports whether a role of now has progress of its own.
func (c *revision) continues(name string) bool { return c.stays(name) && c.used(name) }

// changed returns the path of the first key of a role that has changed and has one of these meanings; "": there is none.
func (c *revision) changed(name string, meanings ...configkey.EditEffect) string {
	was, now := c.was.Roles[name].Keys, c.now.Roles[name].Keys
	for _, path := range slices.Sorted(slices.Values(slices.Concat(slices.Collect(maps.Keys(was)), slices.Collect(maps.Keys(now))))) {
		if was[path] != now[path] && slices.Contains(meanings, pipefile.RoleEditEffects()[path]) {
			return path
		}
	}
	return ""
}

// walk returns the roles to which next leads from a role in one step or more, sorted. It does not go on from those that stop names.
func walk(from string, next func(string) []string, stop func(string) bool) []string {
	found := make(map[string]bool)
	for open := []string{from}; len(open) > 0; open = open[1:] {
		for _, name := range next(open[0]) {
			if !found[name] && !stop(name) {
				open = append(open, name)
			}
			found[name] = true
		}
	}
	return slices.Sorted(maps.Keys(found))
}

func (c *revision) next(name string) []string { return c.to[name] }

func (c *revision) upstream(name string, stop func(string) bool) []string {
	return walk(name, func(role string) []string { return c.now.Roles[role].From }, stop)
}

// resumingTap returns a tap upstream of a role that will not read its earlier input again; "": there is none.
func (c *revision) resumingTap(name string) string {
	for _, tap := range c.upstream(name, never) {
		if c.continues(tap) && len(c.now.Roles[tap].Inputs) > 0 {
			return tap
		}
	}
	return ""
}

// addedTap returns a tap that continues, and whose lines did not reach a role before; "": there is none.
func (c *revision) addedTap(name string) string {
	before := walk(name, func(role string) []string { return c.was.Roles[role].From }, never)
	for _, tap := range c.upstream(name, never) {
		if c.continues(tap) && len(c.now.Roles[tap].Inputs) > 0 && !slices.Contains(before, tap) {
			return tap
		}
	}
	return ""
}

// readsAll reports whether each tap upstream of a role reads its input from the start.
func (c *revision) readsAll(name string) bool {
	return !slices.ContainsFunc(c.upstream(name, never), func(role string) bool {
		r := c.now.Roles[role]
		return r.Kind == KindTap && (c.continues(role) || len(r.Inputs) == 0)
	})
}

func never(string) bool { return false }

// written returns the name that the file has for a role.
func (b Fingerprint) written(name string) string {
	if b.Roles[name].Kind == KindTotal {
		return strings.TrimSuffix(name, pipefile.TotalSuffix)
	}
	return name
}

// note says what a user may not expect of a role after the edit; "": nothing.
func (c *revision) note(name string) string {
	const again = "--from-start processes all input again"
	now, written, tap := c.now.Roles[name], c.now.written(name), c.resumingTap(name)
	isNew := !c.stays(name) || c.was.Roles[name].Keeps == "" && now.Keeps != ""
	switch {
	case c.continues(name) && c.changed(name, configkey.ChangesStartPosition) != "":
		return fmt.Sprintf("warning: role %s has a position, so its new %s has no effect; %s", name, c.changed(name, configkey.ChangesStartPosition), again)
	case tap == "":
		return ""
	case c.mayRepeat(name):
		return fmt.Sprintf("warning: role %s has changed while records are in flight, so lines repeat where a result was half stored; %s", name, again)
	case isNew && now.Keeps != "", c.hasOtherWindows(name):
		return fmt.Sprintf("warning: role %s begins empty, while role %s continues after what it has read; %s", written, tap, again)
	case now.Keeps != "" && c.addedTap(name) != "":
		return fmt.Sprintf("warning: role %s lacks the lines that role %s has read so far; %s", written, c.addedTap(name), again)
	case now.Kind == KindTotal:
		return "" // The first half of its aggregate has the same keys.
	case now.Kind == KindSink && (isNew || now.Output != c.was.Roles[name].Output):
		return fmt.Sprintf("role %s gets only the results of new input; %s", name, again)
	case !isNew && c.changed(name, configkey.ChangesResults, configkey.InvalidatesState) != "":
		return fmt.Sprintf("the new %s of role %s applies only to new input; %s", c.changed(name, configkey.ChangesResults, configkey.InvalidatesState), name, again)
	}
	return ""
}

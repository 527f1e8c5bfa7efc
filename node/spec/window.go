package spec

// A window over input that does not end is live: a stateful step that emits each row when its window closes. Pure.

import (
	"fmt"
	"maps"
	"slices"

	"weir/internal/step/window"
	"weir/topology"
)

// window returns the window of the role's aggregate, or nil.
func (r Role) window() *AggregateWindow {
	if !r.aggregates() {
		return nil
	}
	return r.Step.Aggregate.Window
}

// live reports whether the role is a live window.
func (r Role) live() bool { return r.window() != nil && r.Stateful() }

// mayStream reports whether the role is a tap of which only the user knows whether it ends, as with tail -f.
func (r Role) mayStream() bool { return r.tap().Stdin || r.tap().Program.IsSet() }

// markLive makes the live windows stateful. A window with late or idle says that stdin and programs do not end.
func (f *File) markLive() {
	var endless, streams []string
	for name, r := range f.Roles {
		if r.tap().Endless {
			endless = append(endless, name)
		} else if r.mayStream() {
			streams = append(streams, name)
		}
	}
	x := f.Pipeline.Index()
	for name := range x.Downstream(nil, streams...) {
		if w := f.Roles[name].window(); w != nil && (w.HasLate || w.Late+w.Idle > 0) {
			endless = append(endless, name)
		}
	}
	for _, name := range slices.AppendSeq(endless, maps.Keys(x.Downstream(nil, endless...))) {
		if r := f.Roles[name]; r.window() != nil && !r.IsTotal() && f.Total(name) == "" {
			r.makeStateful()
			f.Roles[name] = r
			if written, ok := f.written[name]; ok {
				written.makeStateful()
				f.written[name] = written
			}
		}
	}
}

// streamsToWindow reports whether a role is between stdin or a program, and a window that takes these for endless.
func (f *flow) streamsToWindow(role string) bool {
	return f.index.Upstream(nil, f.windows...)[role] && f.tap(role, "streams", func(tap string) bool { return f.Roles[tap].mayStream() }) != ""
}

// setFeeds fills in Role.Feeds, since a node to which a role is shipped does not know the taps.
func (f *flow) setFeeds() {
	for name, r := range f.Roles {
		if !r.Stateful() {
			continue
		}
		r.Feeds = make(map[string]window.Feed)
		for from := range f.index.Upstream(f.makesLines, name) {
			if f.reads(from) {
				r.Feeds[from] = f.feed(from, name)
			}
		}
		f.Roles[name] = r
	}
}

// feed says how time advances in the records that a role gets from a tap or a whole role.
func (f *flow) feed(from, to string) window.Feed {
	r := f.Roles[from]
	switch t := r.tap(); {
	case r.Dedupes():
		return window.Feed{Dedupes: true}
	case r.live() && f.sendsOnlyRows(from, to):
		return window.Feed{Kind: window.Rows}
	case r.live(), r.Every > 0:
		return window.Feed{Kind: window.Stream}
	case r.Tap != nil && !t.Resumes:
		return window.Feed{Kind: window.Stream, Unclaimed: true}
	case !t.Endless:
		return window.Feed{Kind: window.Bounded}
	case r.Tap.Watch:
		return window.Feed{Kind: window.Watched}
	case len(t.Globs) > 0:
		return window.Feed{Kind: window.Followed}
	}
	return window.Feed{Kind: window.Stream}
}

// sendsOnlyRows reports whether a role gets no late or failed lines of a window.
func (f *flow) sendsOnlyRows(from, to string) bool {
	between := f.index.Upstream(f.reads, to)
	return !slices.ContainsFunc(f.index.Out(from), func(e topology.Edge) bool {
		return e.Port != "" && (e.To == to || between[e.To] && !f.reads(e.To))
	})
}

// forkedWindow returns a live window that the lines of a role reach by several ways, and for which their order matters; "" = none.
// The branches of a block would come one after the other, so that the first would make the lines of the second late.
func (f *flow) forkedWindow(from string) string {
	if !f.makesLines(from) {
		return ""
	}
	for _, name := range f.windows {
		above := f.index.Upstream(f.makesLines, name)
		if !above[from] {
			continue
		}
		if kind := f.feed(from, name).Kind; kind == window.Rows || kind == window.Bounded {
			continue
		}
		below := f.index.Downstream(f.makesLines, from)
		edges, roles := 0, 0 // on the ways; a single way has as many edges as it has roles after the first
		for role := range below {
			if role != name && (!above[role] || f.makesLines(role)) {
				continue
			}
			roles++
			for _, e := range f.index.In(role) {
				if e.From == from || below[e.From] && !f.makesLines(e.From) {
					edges++
				}
			}
		}
		if edges > roles {
			return name
		}
	}
	return ""
}

// lintWindow returns what would make a live window wrong, or keep it from closing.
func (f *flow) lintWindow(name string) (texts []string) {
	r := f.Roles[name]
	if to := f.forkedWindow(name); to != "" && r.Records != "line" {
		texts = append(texts, fmt.Sprintf("has records: %s, whose lines would reach the window of role %s by several ways and out of order: "+
			"set records: line", r.Records, to))
	}
	if !r.live() {
		return texts
	}
	if r.Rate > 0 {
		texts = append(texts, "has rate, which does not go with a window over endless input: give the rate to the role downstream that needs it")
	}
	for _, from := range slices.Sorted(maps.Keys(r.Feeds)) {
		if r.Feeds[from].Kind == window.Watched && f.Divides(from) && r.window().Idle == 0 {
			texts = append(texts, fmt.Sprintf("has a window that waits for all partitions of role %s, and some get no file: "+
				"take shared away there, or give the window idle", from))
		}
	}
	return texts
}

// lintIdle warns of a window that one finished file would hold for ever.
func (r Role) lintIdle() (texts []string) {
	for _, from := range slices.Sorted(maps.Keys(r.Feeds)) {
		if r.live() && r.window().Idle == 0 && r.Feeds[from].Kind == window.Followed {
			texts = append(texts, fmt.Sprintf("has a window that waits for each file of role %s, so one that is rotated or finished, "+
				"and still matches, stops all rows: give the window idle, as in idle: 1m", from))
		}
	}
	return texts
}

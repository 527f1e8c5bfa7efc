package plan

// A window over input that does not end is live: a stateful step that emits each row when its window closes.

import (
	"fmt"
	"maps"
	"slices"

	"weir/internal/step/window"
	"weir/topology"
)

// live reports whether the role is a live window.
func (r *role) live() bool { return r.kind == KindOperator && r.step.Window != nil }

// continues reports whether the role is a tap whose input has no end, though a run may stop reading it.
func (r *role) continues() bool { return r.tap.Endless || r.tap.Suspends }

// SuspendsAtEnd reports whether a role is a tap with until: end, or downstream of one.
func (p *Plan) SuspendsAtEnd(name string) bool {
	return p.of(name).tap.Suspends || p.tapAbove(name, "suspends", func(tap string) bool { return p.of(tap).tap.Suspends }) != ""
}

// mayStream reports whether the role is a tap of which only the user knows whether it ends, as with tail -f.
func (r *role) mayStream() bool { return r.tap.Stdin || r.tap.Program.IsSet() }

// liveWindows returns the windows whose input does not end. One with late or idle says that stdin and programs do not end.
func (p *Plan) liveWindows() []string {
	var endless, streams []string
	for name, r := range p.roles {
		if r.continues() {
			endless = append(endless, name)
		} else if r.mayStream() {
			streams = append(streams, name)
		}
	}
	for name := range p.Downstream(streams...) {
		if w := p.of(name).step.Window; w != nil && w.Live {
			endless = append(endless, name)
		}
	}
	return slices.DeleteFunc(slices.AppendSeq(endless, maps.Keys(p.Downstream(endless...))), func(name string) bool {
		return p.of(name).step.Window == nil || p.Kind(name) == KindTotal || p.file.TotalOf(name) != ""
	})
}

// expires reports whether a role is a step such as dedupe whose keys may expire while lines come. Its input never ends, or a window
// downstream takes stdin or a program for endless.
func (p *Plan) expires(name string) bool {
	if !p.of(name).step.Stateful {
		return false
	}
	streams := func(tap string) bool { return p.of(tap).mayStream() }
	return p.endlessAbove(name) != "" || p.SuspendsAtEnd(name) || p.index.Upstream(nil, p.windows...)[name] && p.tapAbove(name, "streams", streams) != ""
}

// PersistsOpenWindows reports whether a window leaves its open rows to the next run, if a tap upstream has until: end. Otherwise there is no next
// run, as in a test.
func (p *Plan) PersistsOpenWindows() bool { return p.way.DataDir && !p.way.Trial }

// MaySplitWindows reports whether a total has windows over local files, and gives a second row to one that a later run continues.
func (p *Plan) MaySplitWindows(name string) bool {
	local := func(tap string) bool { return p.of(tap).tap.File != "" || len(p.of(tap).tap.Globs) > 0 }
	return p.of(name).step.Window != nil && p.IsTotaling(name) && p.LateInputPolicy(name) == RerunSeparateResult && p.tapAbove(name, "local", local) != ""
}

// CheckStatePersists refuses a role with state on a node that could not keep it for the next run of a tap with until: end.
func (p *Plan) CheckStatePersists(name string) error {
	if !p.way.DataDir && p.Kind(p.StateOwner(name)).HasState() && p.SuspendsAtEnd(name) {
		return fmt.Errorf("role %s keeps its state for the next run, since a tap has until: end, so its node needs --data-dir", name)
	}
	return nil
}

// EndsWithStdin reports whether the pipeline is sure to end if its stdin is a regular file, and all its nodes have that stdin.
func (p *Plan) EndsWithStdin() bool {
	runsProgram := func(name string) bool { return p.of(name).tap.Program.IsSet() }
	return p.way.Memory != 0 && !p.Endless() && !slices.ContainsFunc(p.names, runsProgram)
}

// feeds returns the Feeds of a step with state. The file keeps them, since a node to which a role is shipped does not know the taps.
func (p *Plan) feeds(name string) map[string]window.Feed {
	feeds := make(map[string]window.Feed)
	for from := range p.index.Upstream(p.makesLines, name) {
		if p.reads(from) {
			feed := p.feed(from, name)
			feed.Suspends = p.SuspendsAtEnd(from)
			feeds[from] = feed
		}
	}
	return feeds
}

// feed says how time advances in the records that a role gets from a tap or a whole role.
func (p *Plan) feed(from, to string) window.Feed {
	r := p.of(from)
	switch {
	case r.Tap != nil:
		return p.TapFeed(from)
	case r.step.Stateful:
		return window.Feed{Dedupes: true}
	case r.live() && sendsOnlyRows(p.index, p.reads, from, to):
		return window.Feed{Kind: window.KindWindowRows}
	case r.kind == KindOperator, r.Every > 0:
		return window.Feed{Kind: window.KindStream}
	}
	return window.Feed{Kind: window.KindBounded}
}

// TapFeed says how time advances in the records of a tap.
func (p *Plan) TapFeed(name string) window.Feed {
	r := p.of(name)
	feed := window.Feed{Kind: window.KindStream, Suspends: r.tap.Suspends}
	switch {
	case !r.tap.Resumes:
		feed.Unclaimed = true
	case !r.continues():
		feed.Kind = window.KindBounded
	case r.Tap.Watch:
		feed.Kind = window.KindWatched
	case len(r.tap.Globs) > 0:
		feed.Kind = window.KindFollowed
	}
	return feed
}

// sendsOnlyRows reports whether a role gets no late or failed lines of a window.
func sendsOnlyRows(x *topology.Index, reads func(role string) bool, from, to string) bool {
	between := x.Upstream(reads, to)
	return !slices.ContainsFunc(x.Out(from), func(e topology.Edge) bool {
		return e.Port != "" && (e.To == to || between[e.To] && !reads(e.To))
	})
}

// forkedWindow returns a live window that the lines of a role reach by several ways, and for which their order matters; "" = none.
// The branches of a block would come one after the other, so that the first would make the lines of the second late.
func (p *Plan) forkedWindow(from string) string {
	if !p.makesLines(from) {
		return ""
	}
	for _, name := range p.windows {
		above := p.index.Upstream(p.makesLines, name)
		if !above[from] {
			continue
		}
		if kind := p.feed(from, name).Kind; kind == window.KindWindowRows || kind == window.KindBounded {
			continue
		}
		below := p.index.Downstream(p.makesLines, from)
		edges, roles := 0, 0 // on the ways; a single way has as many edges as it has roles after the first
		for role := range below {
			if role != name && (!above[role] || p.makesLines(role)) {
				continue
			}
			roles++
			for _, e := range p.index.In(role) {
				if e.From == from || below[e.From] && !p.makesLines(e.From) {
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
func (p *Plan) lintWindow(name string) (texts []string) {
	r := p.of(name)
	if to := p.forkedWindow(name); to != "" && r.Records != Lines {
		texts = append(texts, fmt.Sprintf("has records: %s, whose lines would reach the window of role %s by several ways and out of order: "+
			"set records: line", r.Records, to))
	}
	if r.tap.Suspends && p.Endless() {
		texts = append(texts, fmt.Sprintf("has until: end, but role %s never ends, so there would be no next run: leave until out", p.endlessTap()))
	}
	if !r.live() {
		return texts
	}
	if r.Rate > 0 {
		texts = append(texts, "has rate, which does not go with a window over endless input: give the rate to the role downstream that needs it")
	}
	for _, from := range slices.Sorted(maps.Keys(r.Feeds)) {
		if r.Feeds[from].Kind == window.KindWatched && p.file.PartitionsInput(from) && r.step.Window.Idle == 0 {
			texts = append(texts, fmt.Sprintf("has a window that waits for all partitions of role %s, and some get no file: "+
				"take shared away there, or give the window idle", from))
		}
	}
	return texts
}

// endlessTap returns the first tap that never ends; "" = none.
func (p *Plan) endlessTap() string {
	if i := slices.IndexFunc(p.names, func(name string) bool { return p.of(name).tap.Endless }); i >= 0 {
		return p.names[i]
	}
	return ""
}

// lintIdle warns of a window that one finished file would hold for ever.
func (r *role) lintIdle() (texts []string) {
	for _, from := range slices.Sorted(maps.Keys(r.Feeds)) {
		if r.live() && r.step.Window.Idle == 0 && r.Feeds[from].Kind == window.KindFollowed {
			texts = append(texts, fmt.Sprintf("has a window that waits for each file of role %s, so one that is rotated or finished, "+
				"and still matches, stops all rows: give the window idle, as in idle: 1m", from))
		}
	}
	return texts
}

// ExpectsGrowingInput reports whether the input of a tap of the pipeline is meant to change, since it never ends or has until: end.
func (p *Plan) ExpectsGrowingInput() bool {
	return slices.ContainsFunc(p.names, func(name string) bool { return p.of(name).continues() })
}

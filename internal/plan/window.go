package plan

// A windowed aggregate over unbounded input is a live window: a stateful step that emits each row when its window
// closes. To advance its watermark, it needs to know how event time advances in each of its inputs. A window.Feed, or
// feed, describes that for one input. This file finds the live windows, computes their feeds, and lints them.
//
// An aggregate over bounded input runs as two roles instead. The first computes partial sums, and the second, of
// KindTotal, adds them up when the input has ended.

import (
	"fmt"
	"maps"
	"slices"

	"weir/internal/pipefile"
	"weir/internal/step/window"
	"weir/topology"
)

// isLiveWindow reports whether the role is a stateful step that groups lines into windows.
func (r *roleInfo) isLiveWindow() bool { return r.kind == KindOperator && r.stepTraits.Window != nil }

// hasUnboundedInput reports whether the role is a tap whose input has no end. An endless tap runs forever. A tap with
// the setting `until: end` suspends instead: it stops at the current end of its input, until the next run.
func (r *roleInfo) hasUnboundedInput() bool { return r.tapTraits.Endless || r.tapTraits.Suspends }

// SuspendsAtEnd reports whether a role is a tap with `until: end`, or downstream of one.
func (p *Plan) SuspendsAtEnd(name string) bool {
	// The string argument of findUpstreamTap, here and below, is only a key under which it caches its results.
	return p.role(name).tapTraits.Suspends || p.findUpstreamTap(name, "suspends", func(tap string) bool { return p.role(tap).tapTraits.Suspends }) != ""
}

// mayBeUnbounded reports whether the role reads stdin or a program's output. Only the user knows whether that input
// ends, because the source could be tail -f.
func (r *roleInfo) mayBeUnbounded() bool { return r.tapTraits.Stdin || r.tapTraits.Program.IsSet() }

// findLiveWindows returns the windowed aggregates whose input is unbounded. Input from stdin or a program counts as
// unbounded if the window has the setting `late`, the allowed lateness of lines, or `idle`, the timeout for a silent
// input. Either sets Window.Live.
func (p *Plan) findLiveWindows() []string {
	var unbounded, maybeUnbounded []string
	for name, r := range p.roles {
		if r.hasUnboundedInput() {
			unbounded = append(unbounded, name)
		} else if r.mayBeUnbounded() {
			maybeUnbounded = append(maybeUnbounded, name)
		}
	}
	for name := range p.Downstream(maybeUnbounded...) {
		if w := p.role(name).stepTraits.Window; w != nil && w.Live {
			unbounded = append(unbounded, name)
		}
	}
	return slices.DeleteFunc(slices.AppendSeq(unbounded, maps.Keys(p.Downstream(unbounded...))), func(name string) bool {
		// Keep only the windowed aggregates that have not been split into partial sums and a total.
		return p.role(name).stepTraits.Window == nil || p.Kind(name) == KindTotal || p.file.TotalOf(name) != ""
	})
}

// defaultKeptWindows leaves the windows after a Kafka tap with `until: end` open, since a later run would give them a second row.
// The default does not apply if all windows go to upsert tables, where a later run replaces the row, or if one cannot be live.
func (p *Plan) defaultKeptWindows(name string) []pipefile.Default {
	const key = "tap.kafka.windows"
	if len(p.role(name).tapTraits.Brokers) == 0 || p.Endless() || p.file.HasKey(name, key) {
		return nil
	}
	maySplit := false
	for downstream := range p.Downstream(name) {
		r := p.role(downstream)
		if r.stepTraits.Window == nil {
			continue
		}
		if r.Rate > 0 || r.Nodes > 1 || r.Every > 0 {
			return nil
		}
		addsRows := func(r *roleInfo) bool { return r.kind == KindSink && !r.sinkTraits.Upserts }
		maySplit = maySplit || r.stepTraits.Window.Sessions || p.anyRole(p.ReachableVia(downstream, IsResultEdge), addsRows)
	}
	if !maySplit {
		return nil
	}
	return []pipefile.Default{{Role: name, Key: key, Value: "keep", Reason: "the next run may read more lines of an open window"}}
}

// ReadsTopicsOnce reports whether all input is certain to end, and no later run continues the windows of its Kafka taps. No
// window then closes before the end, so no line is late.
func (p *Plan) ReadsTopicsOnce() bool {
	suspendsTopic := func(r *roleInfo) bool { return r.tapTraits.Suspends && len(r.tapTraits.Brokers) > 0 }
	mayRunOn := func(name string) bool {
		r := p.role(name)
		return r.mayBeUnbounded() || r.hasUnboundedInput() && !suspendsTopic(r)
	}
	hasTopic := slices.ContainsFunc(p.names, func(name string) bool { return suspendsTopic(p.role(name)) })
	return hasTopic && !p.PersistsOpenWindows() && !slices.ContainsFunc(p.names, mayRunOn)
}

// keysExpire reports whether a role is a step such as dedupe whose stored record keys may expire while lines arrive.
// That is the case if its input is unbounded, or if a live window downstream treats stdin or a program as unbounded.
func (p *Plan) keysExpire(name string) bool {
	if !p.role(name).stepTraits.Stateful {
		return false
	}
	mayBeUnbounded := func(tap string) bool { return p.role(tap).mayBeUnbounded() }
	return p.unboundedTapOf(name) != "" || p.SuspendsAtEnd(name) ||
		p.index.Upstream(nil, p.liveWindows...)[name] && p.findUpstreamTap(name, "streams", mayBeUnbounded) != ""
}

// PersistsOpenWindows reports whether open windows are left for the next run when a tap with `until: end` stops. It is
// false if there will be no next run: without a data directory, or in a trial run such as --dry, whose taps deliver only
// sample input.
func (p *Plan) PersistsOpenWindows() bool { return p.runMode.DataDir && !p.runMode.Trial }

// MaySplitWindows reports whether a window may get two rows, one from each of two runs. That happens if the role adds up
// a windowed aggregate over local files, and a later run emits a separate result for the lines that are new.
func (p *Plan) MaySplitWindows(name string) bool {
	readsLocalFiles := func(tap string) bool { return p.role(tap).tapTraits.File != "" || len(p.role(tap).tapTraits.Globs) > 0 }
	return p.role(name).stepTraits.Window != nil && p.IsTotaling(name) && p.LateInputPolicy(name) == RerunSeparateResult &&
		p.findUpstreamTap(name, "local", readsLocalFiles) != ""
}

// CheckStatePersists returns an error if a role must retain its state for the next run of a tap with `until: end`, but
// its node has no data directory.
func (p *Plan) CheckStatePersists(name string) error {
	if !p.runMode.DataDir && p.Kind(p.StateOwner(name)).HasState() && p.SuspendsAtEnd(name) {
		return fmt.Errorf("role %s keeps its state for the next run, since a tap has until: end, so its node needs --data-dir", name)
	}
	return nil
}

// EndsWithStdin reports whether the pipeline is certain to end if stdin is a regular file. That also requires all nodes
// to be in this process, so that they share that stdin.
func (p *Plan) EndsWithStdin() bool {
	runsProgram := func(name string) bool { return p.role(name).tapTraits.Program.IsSet() }
	return p.runMode.Memory != 0 && !p.Endless() && !slices.ContainsFunc(p.names, runsProgram) // Memory is set only if all nodes are in this process.
}

// upstreamFeeds returns the feeds of a stateful step, keyed by upstream role. The feeds are stored with the step's
// settings, because a node to which the step is shipped does not get the settings of the taps.
func (p *Plan) upstreamFeeds(name string) map[string]window.Feed {
	feeds := make(map[string]window.Feed)
	// The search stops at taps and at roles that compute new lines from their state. It continues through a dedupe step,
	// which only forwards lines.
	for from := range p.index.Upstream(p.createsNewLines, name) {
		if p.isRecordSource(from) {
			feed := p.feedBetween(from, name)
			feed.Suspends = p.SuspendsAtEnd(from)
			feeds[from] = feed
		}
	}
	return feeds
}

// feedBetween describes how event time advances in the records that one role (from) sends to another (to). The sender
// is a tap or a role with state.
func (p *Plan) feedBetween(from, to string) window.Feed {
	r := p.role(from)
	switch {
	case r.Tap != nil:
		return p.TapFeed(from)
	case r.stepTraits.Stateful: // a dedupe step, whose lines keep the event time of their upstream partition
		return window.Feed{Dedupes: true}
	case r.isLiveWindow() && sendsOnlyRows(p.index, p.isRecordSource, from, to):
		return window.Feed{Kind: window.KindWindowRows}
	case r.kind == KindOperator, r.Every > 0: // another stateful step, or a role that emits a result every period
		return window.Feed{Kind: window.KindStream}
	}
	return window.Feed{Kind: window.KindBounded}
}

// TapFeed describes how event time advances in the records of a tap.
func (p *Plan) TapFeed(name string) window.Feed {
	r := p.role(name)
	feed := window.Feed{Kind: window.KindStream, Suspends: r.tapTraits.Suspends}
	switch {
	case !r.tapTraits.Resumes:
		feed.Unclaimed = true // Without a stored position the tap takes no claims, so its partitions never appear in the Raft log.
	case !r.hasUnboundedInput():
		feed.Kind = window.KindBounded
	case r.Tap.Watch:
		feed.Kind = window.KindWatched // files that arrive complete
	case len(r.tapTraits.Globs) > 0:
		feed.Kind = window.KindFollowed // several files that grow concurrently
	}
	return feed
}

// sendsOnlyRows reports whether a window (from) sends only its result rows to a role (to), and none of its late or
// failed lines, which leave through named ports.
func sendsOnlyRows(index *topology.Index, isRecordSource func(role string) bool, from, to string) bool {
	upstream := index.Upstream(isRecordSource, to)
	return !slices.ContainsFunc(index.Out(from), func(e topology.Edge) bool {
		return e.Port != "" && (e.To == to || upstream[e.To] && !isRecordSource(e.To))
	})
}

// windowWithSeveralPaths returns a live window that the lines of a role reach over several paths, and for which their
// order matters. It returns "" if there is none.
//
// Such lines must not be sent in blocks. Some lines of a block would arrive over one path and advance the watermark to
// the end of the block. The lines that arrive afterwards, over another path, would then be late.
func (p *Plan) windowWithSeveralPaths(from string) string {
	if !p.createsNewLines(from) {
		return ""
	}
	for _, name := range p.liveWindows {
		upstream := p.index.Upstream(p.createsNewLines, name)
		if !upstream[from] {
			continue
		}
		if kind := p.feedBetween(from, name).Kind; kind == window.KindWindowRows || kind == window.KindBounded {
			continue
		}
		downstream := p.index.Downstream(p.createsNewLines, from)
		// Count the edges on all paths between the two roles, and the roles that these edges lead to. If there is only one path,
		// the counts are equal.
		edges, roles := 0, 0
		for role := range downstream {
			if role != name && (!upstream[role] || p.createsNewLines(role)) {
				continue
			}
			roles++
			for _, e := range p.index.In(role) {
				if e.From == from || downstream[e.From] && !p.createsNewLines(e.From) {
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

// lintWindow returns the errors that would make a live window wrong, or prevent it from closing.
func (p *Plan) lintWindow(name string) (messages []string) {
	r := p.role(name)
	if to := p.windowWithSeveralPaths(name); to != "" && r.Records != Lines {
		messages = append(messages, fmt.Sprintf("has records: %s, whose lines would reach the window of role %s by several paths and out of order: "+
			"set records: line", r.Records, to))
	}
	if r.tapTraits.Suspends && p.Endless() {
		messages = append(messages, fmt.Sprintf("has until: end, but role %s never ends, so there would be no next run: remove until",
			p.firstEndlessTap()))
	}
	if !r.isLiveWindow() {
		return messages
	}
	if r.Rate > 0 {
		messages = append(messages, "has rate, which cannot be combined with a window over unbounded input: give the rate to the role downstream that needs it")
	}
	for _, from := range slices.Sorted(maps.Keys(r.Feeds)) {
		// If several nodes divide a watched directory among themselves, a partition may never get a file, and so never advance.
		if r.Feeds[from].Kind == window.KindWatched && p.file.PartitionsInput(from) && r.stepTraits.Window.Idle == 0 {
			messages = append(messages, fmt.Sprintf("has a window that waits for all partitions of role %s, and some get no file: "+
				"remove shared there, or give the window idle", from))
		}
	}
	return messages
}

// firstEndlessTap returns the first tap that never ends, or "" if there is none.
func (p *Plan) firstEndlessTap() string {
	if i := slices.IndexFunc(p.names, func(name string) bool { return p.role(name).tapTraits.Endless }); i >= 0 {
		return p.names[i]
	}
	return ""
}

// lintIdleTimeout warns about a live window that follows several files and lacks the `idle` setting, the time after
// which it stops waiting for a silent input. One file that stops growing would hold back its watermark forever.
func (r *roleInfo) lintIdleTimeout() (messages []string) {
	for _, from := range slices.Sorted(maps.Keys(r.Feeds)) {
		if r.isLiveWindow() && r.stepTraits.Window.Idle == 0 && r.Feeds[from].Kind == window.KindFollowed {
			messages = append(messages, fmt.Sprintf("has a window that waits for each file of role %s, so one that is rotated or finished, "+
				"and still matches, stops all rows: give the window idle, as in idle: 1m", from))
		}
	}
	return messages
}

// ExpectsGrowingInput reports whether the input of any tap is expected to change, because the tap never ends or has
// until: end.
func (p *Plan) ExpectsGrowingInput() bool {
	return slices.ContainsFunc(p.names, func(name string) bool { return p.role(name).hasUnboundedInput() })
}

package plan

// weir apply can change a pipeline's graph while nodes are running. The pipeline in the cluster's Raft log, called the
// logged pipeline here, then differs from the file that a node read at startup. The methods in this file derive
// decisions from the logged graph. They take the details of taps from the node's file, or from the fingerprint in the
// log, which summarizes the plan of the file that was applied.
//
// A feed (window.Feed) describes how event time advances in one input of a stateful step. Its Kind is one of:
//
//   - KindStream: one unbounded sequence of lines.
//   - KindBounded: finite input, which holds all windows open until it ends.
//   - KindFollowed: several files that grow concurrently.
//   - KindWatched: files that are complete when they arrive.
//   - KindWindowRows: the result rows of an upstream window.
//
// A stateful step is a dedupe, or a window over unbounded input. The log has no kind of role for it, and stores it as a
// whole-input role (topology.KindWhole) with ordered input (topology.AssemblyOrder). Only its settings distinguish it from
// a program in mode: whole.

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"weir/internal/pipefile"
	"weir/internal/step"
	"weir/internal/step/window"
	"weir/topology"
)

// storedFeeds is the part of a rerun.Fingerprint that has the feed of each tap.
type storedFeeds struct {
	Roles map[string]struct{ Feed *window.Feed }
}

func parseStoredFeeds(basis string) (f storedFeeds) {
	_ = json.Unmarshal([]byte(basis), &f) // A pipeline may have no fingerprint.
	return f
}

// LoggedFeeds returns the feeds of a stateful step in the logged pipeline, keyed by role. There is one for each tap,
// whole-input role or other stateful step whose lines reach the step, directly or through a dedupe.
func (p *Plan) LoggedFeeds(logged topology.Pipeline, name string) map[string]window.Feed {
	index := logged.Index()
	fingerprint := parseStoredFeeds(logged.PlanFingerprint) // Without a fingerprint, only the node's file describes the taps.
	isRecordSource := func(role string) bool { return loggedRole(logged, role).Kind.IsSource() }
	// Of those, a dedupe only forwards the lines that it receives, so the search for feeds continues upstream of it. The
	// trait Stateful identifies a dedupe here. A window does not have it, because it is a kind of aggregate.
	createsNewLines := func(role string) bool {
		return isRecordSource(role) && !step.KindOfRole(loggedRole(logged, role)).Stateful
	}
	feeds := make(map[string]window.Feed)
	maps.Copy(feeds, p.role(name).Feeds)
	for from := range index.Upstream(createsNewLines, name) {
		var feed window.Feed
		switch r := loggedRole(logged, from); {
		// If the log does not record a role's settings, keep the feed from the node's file, which was copied above. The
		// exception is a tap whose records clients push with the command `weir put` (r.Put).
		case !isRecordSource(from), r.Settings == nil && !r.Put:
			continue
		case r.Kind == topology.KindTap:
			feed = p.loggedTapFeed(fingerprint, r, name)
		case !createsNewLines(from):
			feed.Dedupes = true // The input is a dedupe step.
		case isLoggedStatefulStep(r) && sendsOnlyRows(index, isRecordSource, from, name): // an upstream window that sends none of its late or failed lines
			feed.Kind = window.KindWindowRows
		case !isLoggedStatefulStep(r) && r.Settings["every"] == "": // without the key "every", a whole-input role emits only once
			feed.Kind = window.KindBounded
		}
		localFeed, inLocalFile := p.role(name).Feeds[from]
		loggedSuspends, inFingerprint := fingerprint.suspendsAtEnd(index, from)
		// Suspends means that the input stops at its current end, and that the next run continues from there. If the file
		// and the log disagree about that, the input might not stop at all, and MayRunOn is set.
		feed.Suspends = localFeed.Suspends || loggedSuspends || feed.Suspends
		feed.MayRunOn = inLocalFile && inFingerprint && localFeed.Suspends != loggedSuspends
		feeds[from] = feed
	}
	return feeds
}

// loggedRole returns the named role of the logged pipeline, or the zero Role.
func loggedRole(logged topology.Pipeline, name string) topology.Role {
	r, _ := logged.Role(name)
	return r
}

// isLoggedStatefulStep reports whether a logged role is a stateful step. The log represents that as an ordered role in
// mode: whole that has step settings.
func isLoggedStatefulStep(r topology.Role) bool {
	return r.Kind == topology.KindWhole && r.Assembly == topology.AssemblyOrder && step.KindOfRole(r).Name != ""
}

// suspendsAtEnd reports whether a role is a tap with "until: end", or downstream of one. Such a tap stops at the current
// end of its input, and a later run continues there. known is false if the fingerprint has none of the role's taps.
func (f storedFeeds) suspendsAtEnd(index *topology.Index, name string) (suspends, known bool) {
	roles := index.Upstream(nil, name)
	roles[name] = true
	for role := range roles {
		if feed := f.Roles[role].Feed; feed != nil {
			suspends = suspends || feed.Suspends
			known = true
		}
	}
	return suspends, known
}

// loggedTapFeed returns the feed of a tap for the downstream role to. The node's file and the fingerprint may disagree,
// and either may be newer. In that case it prefers the feed that cannot stall a window. For example, if an unbounded tap
// were treated as bounded, the windows would wait forever for its end.
func (p *Plan) loggedTapFeed(fingerprint storedFeeds, tap topology.Role, to string) window.Feed {
	localFeed, known := p.role(to).Feeds[tap.Name]
	// The node's file may define the tap without connecting it to that role, because the edge was added later. Use that
	// definition if the tap resumes from a checkpoint, or is or may be unbounded.
	if t := p.role(tap.Name); !known && (t.tapTraits.Resumes || t.tapTraits.Endless || t.mayBeUnbounded()) {
		localFeed = p.TapFeed(tap.Name)
		known = true
	}
	switch storedFeed := fingerprint.Roles[tap.Name].Feed; {
	case known && (storedFeed == nil || storedFeed.Kind == window.KindBounded || localFeed.Kind == window.KindFollowed):
		return localFeed
	case storedFeed != nil:
		return *storedFeed
	}
	// Unclaimed means that no node claims the tap's partitions, so they never appear in the Raft log. That is so if its
	// records come from `weir put`.
	return window.Feed{Kind: window.KindStream, Unclaimed: tap.Put}
}

// LoggedKeysExpire reports whether the keys of a dedupe expire while input arrives. They do if the node's file implies it
// (Role.Expires), or if the logged pipeline has gained an unbounded tap upstream of the dedupe.
func (p *Plan) LoggedKeysExpire(logged topology.Pipeline, name string) bool {
	fingerprint := parseStoredFeeds(logged.PlanFingerprint)
	for from := range logged.Index().Upstream(nil, name) {
		r := loggedRole(logged, from)
		isNewTap := r.Kind == topology.KindTap && r.Settings != nil && !p.Upstream(name)[from]
		if isNewTap && p.role(name).stepTraits.Stateful && p.loggedTapFeed(fingerprint, r, name).Kind != window.KindBounded {
			return true
		}
	}
	return p.role(name).Expires
}

// LoggedHoldsAcks reports whether a stateful step of the logged pipeline must delay each ack until the roles downstream
// have acked. It must if there is no data directory, because the step could not recover its output after a crash.
//
// It also must if an ack signals completion: of a job, or of a file. A window infers from a tap's acks that it has
// received a complete file, so a dedupe between the two must not ack before the window does.
func (p *Plan) LoggedHoldsAcks(logged topology.Pipeline, name string) bool {
	downstream := logged.Index().Downstream(nil, name)
	feedsWindow := slices.ContainsFunc(logged.Roles, func(r topology.Role) bool {
		return downstream[r.Name] && r.Kind == topology.KindWhole && r.Assembly == topology.AssemblyOrder
	})
	return p.HoldsAcks(name, ReceivesJobsIn(logged, name) || feedsWindow && hasAckTerminatedFeed(p.LoggedFeeds(logged, name)))
}

// WithLoggedStatefulSteps returns a plan in which a tap of several files provides the record headers that the stateful
// steps of the logged pipeline need: the name of each record's file, and the list of all files. It returns p itself if
// the tap already provides them.
func (p *Plan) WithLoggedStatefulSteps(logged topology.Pipeline, tap string) *Plan {
	if kind := p.TapFeed(tap).Kind; p.Kind(tap) != KindTap || kind != window.KindFollowed && kind != window.KindWatched {
		return p
	}
	extended := p
	for _, stepRole := range logged.Roles {
		if !isLoggedStatefulStep(stepRole) {
			continue
		}
		r, err := pipefile.StatefulStepFromLog(stepRole)
		r.Feeds = p.LoggedFeeds(logged, stepRole.Name)
		if err == nil && r.Feeds[tap] != (window.Feed{}) {
			extended = extended.WithRole(stepRole.Name, r)
		}
	}
	if extended.fileHeaderFlags(tap) == p.fileHeaderFlags(tap) {
		return p
	}
	return extended
}

// fileHeaderFlags returns, in a comparable form, whether the records of a tap carry the name of their file, and whether
// the tap also lists all its files.
func (p *Plan) fileHeaderFlags(tap string) [2]bool {
	t := p.TapConfig(tap, p.role(tap).Records)
	return [2]bool{t.NamesFiles, t.ListsFiles}
}

// StartupDependencies encodes everything that a stateful step or a tap reads from the logged pipeline only at startup.
// The runner restarts the role when this string changes.
func (p *Plan) StartupDependencies(logged topology.Pipeline, name string) string {
	switch p.Kind(name) {
	case KindOperator: // a stateful step
		return fmt.Sprint(loggedRole(logged, name).Settings, p.LoggedKeysExpire(logged, name), p.LoggedHoldsAcks(logged, name), ReceivesJobsIn(logged, name))
	case KindTap:
		return fmt.Sprint(p.WithLoggedStatefulSteps(logged, name).fileHeaderFlags(name))
	}
	return ""
}

// hasAckTerminatedFeed reports whether one of the feeds consists of parts that end, such as files. A window downstream
// detects the end of such a part from the acks of its records.
func hasAckTerminatedFeed(feeds map[string]window.Feed) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(feeds)), func(f window.Feed) bool { return !f.Dedupes && f.Kind != window.KindStream })
}

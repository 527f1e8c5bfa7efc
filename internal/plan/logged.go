package plan

// What a role concludes from the pipeline in the cluster's log. After weir apply, that has another graph than the file of the node.

import (
	"fmt"
	"maps"
	"slices"

	"weir/internal/pipefile"
	"weir/internal/step"
	"weir/internal/step/window"
	"weir/topology"
)

// LoggedFeeds returns a Feed for each role of a logged pipeline whose lines reach a step with state, directly or through a dedupe.
func (p *Plan) LoggedFeeds(logged topology.Pipeline, name string) map[string]window.Feed {
	x := logged.Index()
	basis, _ := ParseFingerprint(logged.Basis) // Without one, only the node's file tells of the taps.
	reads := func(role string) bool { return roleIn(logged, role).Kind.Reads() }
	makesLines := func(role string) bool { return reads(role) && !step.KindOfRole(roleIn(logged, role)).Stateful }
	feeds := make(map[string]window.Feed)
	maps.Copy(feeds, p.of(name).Feeds)
	for from := range x.Upstream(makesLines, name) {
		var feed window.Feed
		switch r := roleIn(logged, from); {
		case !reads(from), r.Settings == nil && !r.Put: // Without settings in the log, the file of each node decides.
			continue
		case r.Kind == topology.KindTap:
			feed = p.tapFeedIn(basis, r, name)
		case !makesLines(from):
			feed.Dedupes = true
		case isOperator(r) && sendsOnlyRows(x, reads, from, name):
			feed.Kind = window.KindWindowRows
		case !isOperator(r) && r.Settings["every"] == "":
			feed.Kind = window.KindBounded
		}
		own, known := p.of(name).Feeds[from]
		theirs, logs := basis.suspends(x, from)
		feed.Suspends = own.Suspends || theirs || feed.Suspends
		feed.MayRunOn = known && logs && own.Suspends != theirs
		feeds[from] = feed
	}
	return feeds
}

func roleIn(logged topology.Pipeline, name string) topology.Role {
	r, _ := logged.Role(name)
	return r
}

func isOperator(r topology.Role) bool {
	return r.Kind == topology.KindWhole && r.Gather == topology.GatherOrder && step.KindOfRole(r).Name != ""
}

// suspends reports whether a role is a tap with until: end, or downstream of one, and whether the basis knows any of its taps.
func (b Fingerprint) suspends(x *topology.Index, name string) (suspends, known bool) {
	roles := x.Upstream(nil, name)
	roles[name] = true
	for role := range roles {
		if feed := b.Roles[role].Feed; feed != nil {
			suspends = suspends || feed.Suspends
			known = true
		}
	}
	return suspends, known
}

// tapFeedIn returns the Feed of a tap for a role downstream. The node's file and the basis may differ, and either may be the newer one.
// Then it returns the one that cannot stall a window.
func (p *Plan) tapFeedIn(basis Fingerprint, tap topology.Role, to string) window.Feed {
	own, known := p.of(to).Feeds[tap.Name]
	if t := p.of(tap.Name); !known && (t.tap.Resumes || t.tap.Endless || t.mayStream()) {
		own = p.TapFeed(tap.Name)
		known = true
	}
	switch theirs := basis.Roles[tap.Name].Feed; {
	case known && (theirs == nil || theirs.Kind == window.KindBounded || own.Kind == window.KindFollowed):
		return own
	case theirs != nil:
		return *theirs
	}
	return window.Feed{Kind: window.KindStream, Unclaimed: tap.Put}
}

// LoggedKeysExpire is Role.Expires in a logged pipeline.
func (p *Plan) LoggedKeysExpire(logged topology.Pipeline, name string) bool {
	basis, _ := ParseFingerprint(logged.Basis)
	for from := range logged.Index().Upstream(nil, name) {
		r := roleIn(logged, from)
		isNew := r.Kind == topology.KindTap && r.Settings != nil && !p.Upstream(name)[from]
		if isNew && p.of(name).step.Stateful && p.tapFeedIn(basis, r, name).Kind != window.KindBounded {
			return true
		}
	}
	return p.of(name).Expires
}

// LoggedHoldsAcks is HoldsAcks in a logged pipeline. A window concludes from a tap's acks that it has got a whole file. So a dedupe in between
// must ack no earlier than that window.
func (p *Plan) LoggedHoldsAcks(logged topology.Pipeline, name string) bool {
	below := logged.Index().Downstream(nil, name)
	feedsWindow := slices.ContainsFunc(logged.Roles, func(r topology.Role) bool {
		return below[r.Name] && r.Kind == topology.KindWhole && r.Gather == topology.GatherOrder
	})
	return p.HoldsAcks(name, ReceivesJobsIn(logged, name) || feedsWindow && ofFiles(p.LoggedFeeds(logged, name)))
}

// WithLoggedOperators returns the plan in which a tap of several files serves the steps with state that a logged pipeline has for it. It returns p
// itself if the tap already gives them what they need.
func (p *Plan) WithLoggedOperators(logged topology.Pipeline, tap string) *Plan {
	if kind := p.TapFeed(tap).Kind; p.Kind(tap) != KindTap || kind != window.KindFollowed && kind != window.KindWatched {
		return p
	}
	with := p
	for _, theirs := range logged.Roles {
		if !isOperator(theirs) {
			continue
		}
		r, err := pipefile.OperatorFromLog(theirs)
		r.Feeds = p.LoggedFeeds(logged, theirs.Name)
		if err == nil && r.Feeds[tap] != (window.Feed{}) {
			with = with.WithRole(theirs.Name, r)
		}
	}
	if with.fileHeaders(tap) == p.fileHeaders(tap) {
		return p
	}
	return with
}

func (p *Plan) fileHeaders(tap string) [2]bool {
	t := p.TapConfig(tap, p.of(tap).Records)
	return [2]bool{t.NamesFiles, t.ListsFiles}
}

// StartupDependencies returns all that a step with state or a tap takes from a logged pipeline only when it starts, as a text to compare.
func (p *Plan) StartupDependencies(logged topology.Pipeline, name string) string {
	switch p.Kind(name) {
	case KindOperator:
		return fmt.Sprint(roleIn(logged, name).Settings, p.LoggedKeysExpire(logged, name), p.LoggedHoldsAcks(logged, name), ReceivesJobsIn(logged, name))
	case KindTap:
		return fmt.Sprint(p.WithLoggedOperators(logged, name).fileHeaders(name))
	}
	return ""
}

// ofFiles reports whether a window downstream learns from acks that some of this input has ended.
func ofFiles(feeds map[string]window.Feed) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(feeds)), func(f window.Feed) bool { return !f.Dedupes && f.Kind != window.KindStream })
}

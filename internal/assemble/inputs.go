package assemble

import (
	"bytes"
	"maps"
	"path"
	"slices"
	"strings"

	"weir/consensus"
	"weir/internal/connector/file/read"
	"weir/internal/plan"
	"weir/internal/state/operator"
	"weir/internal/state/shardhost"
	"weir/internal/step/window"
	"weir/stream"
	"weir/topology"
)

// windowInputs reads from the cluster's log which partitions lead to a step with state. One goroutine at a time may use it.
type windowInputs struct {
	shard shardhost.Shard
	plan  *plan.Plan
	ends  bool

	state  *consensus.State // from which inputs was made
	inputs *window.Inputs
	feeds  map[string]window.Feed
	graph  loggedGraph             // from which feeds was made
	lists  map[uint64]followedList // by source
}

// loggedGraph tells the graphs of a pipeline apart.
type loggedGraph struct {
	version uint64
	basis   string
	edges   int // These include the edges that are leaving.
}

// followedList saves inflating a glob's ledger at each change of the log.
type followedList struct {
	ledger  []byte
	version uint64
	files   []string
}

func newWindowInputs(shard shardhost.Shard, p *plan.Plan, ends bool) *windowInputs {
	return &windowInputs{shard: shard, plan: p, ends: ends, lists: make(map[uint64]followedList)}
}

func (w *windowInputs) get() *window.Inputs {
	s := w.shard.State()
	if s == w.state {
		return w.inputs
	}
	p, _ := s.Pipeline(w.shard.Pipeline)
	whole := p.Whole()
	x := whole.Index()
	above := x.Upstream(nil, w.shard.Role)
	if graph := (loggedGraph{p.Version, p.Basis, len(whole.Graph.Edges)}); graph != w.graph {
		w.graph = graph
		w.feeds = w.plan.LoggedFeeds(whole, w.shard.Role)
	}
	w.state = s
	w.inputs = &window.Inputs{
		Ends:        w.ends,
		Paused:      p.Paused || slices.ContainsFunc(p.PausedRoles, func(role string) bool { return above[role] || role == w.shard.Role }),
		FeedsWindow: shardhost.HasStatefulStepDownstream(whole, w.shard.Role),
	}
	w.inputs.Partitions = w.partitions(p, x, w.shard.Role)
	live := func(part window.Partition) bool { return !part.Done && !part.Retired }
	if len(w.inputs.Unclaimed) > 0 || slices.ContainsFunc(w.inputs.Partitions, live) { // Otherwise all windows would close for good.
		w.inputs.Partitions = slices.DeleteFunc(w.inputs.Partitions, func(part window.Partition) bool { return part.Retired })
	}
	return w.inputs
}

// partitions returns those whose lines reach a role. It adds the taps without claims to the inputs.
func (w *windowInputs) partitions(p consensus.Pipeline, x *topology.Index, to string) (all []window.Partition) {
	whole := p.Whole()
	reads := func(name string) bool {
		r, _ := whole.Role(name)
		return r.Kind.Reads()
	}
	for _, name := range slices.Sorted(maps.Keys(x.Upstream(reads, to))) {
		role, _ := whole.Role(name)
		switch feed := w.feeds[name]; {
		case !role.Kind.Reads():
		case feed.Dedupes:
			dedupe := w.claimed(p, role)[0]
			leg := window.Leg{From: name, To: to}
			unclaimed := len(w.inputs.Unclaimed)
			for _, part := range w.partitions(p, x, name) {
				part.Legs = append(part.Legs, leg)
				part.Source = window.SourceViaDedupe(dedupe.Source, part.Source)
				for i, former := range part.Formers {
					part.Formers[i] = window.SourceViaDedupe(dedupe.Source, former)
				}
				part.Awaited = part.Awaited || dedupe.Awaited
				if part.Kind == window.KindStream { // Its acks are not held, so its last lines may still be in the dedupe.
					part.Done = part.Done && dedupe.Done
				}
				if part.Kind == window.KindWindowRows { // Promises end at a dedupe.
					part.Kind = window.KindStream
				}
				all = append(all, part)
			}
			if len(w.inputs.Unclaimed) > unclaimed {
				w.inputs.UnclaimedLegs = append(w.inputs.UnclaimedLegs, leg)
			}
		case feed.Unclaimed || role.Put:
			w.inputs.Unclaimed = append(w.inputs.Unclaimed, "role "+name)
			w.inputs.UnclaimedLegs = append(w.inputs.UnclaimedLegs, window.Leg{From: name, To: to})
		default:
			for _, part := range w.claimed(p, role) {
				part.Legs = []window.Leg{{From: name, To: to, Source: part.Source}}
				if part.Awaited {
					part.Legs[0].Source = 0
				}
				all = append(all, part)
			}
		}
	}
	return all
}

// claimed returns the partitions of a role. There is at least one, which may be awaited.
func (w *windowInputs) claimed(p consensus.Pipeline, role topology.Role) (all []window.Partition) {
	kind, name := w.feeds[role.Name].Kind, "role "+role.Name
	suspends := w.plan.PersistsOpenWindows() && w.feeds[role.Name].Suspends
	w.inputs.Suspends = w.inputs.Suspends || suspends
	w.inputs.MayRunOn = w.inputs.MayRunOn || w.feeds[role.Name].MayRunOn
	for _, c := range p.Claims {
		if c.Role != role.Name || role.Kind == topology.KindTap && abandoned(w.state, p, c) {
			continue
		}
		if c.Done && slices.ContainsFunc(p.Claims, func(later consensus.Claim) bool { return succeeds(kind, later, c) }) {
			continue
		}
		part := window.Partition{Source: stream.SourceID(p.Name, c.Role, c.Partition), Name: name, Kind: kind, Gen: c.Gen, Done: c.Done && !suspends}
		if kind == window.KindWindowRows && suspends {
			part.Stamp = operator.StampOf(c.Position)
		}
		if role.Kind == topology.KindTap {
			part.Name = "partition " + c.Partition + " of " + name
		}
		for _, former := range p.Claims {
			if succeeds(kind, c, former) && (kind == window.KindFollowed || path.Base(c.Partition) == path.Base(former.Partition)) {
				part.Formers = append(part.Formers, stream.SourceID(p.Name, c.Role, former.Partition))
			}
		}
		if kind == window.KindFollowed {
			list := w.listOf(part.Source, c.Ledger)
			part.FileVersion = list.version
			part.Files = list.files
		}
		all = append(all, part)
	}
	if len(all) < max(role.Nodes, 1) {
		awaited := window.Partition{Source: stream.SourceID(p.Name, role.Name, ""), Name: name, Kind: kind, Awaited: true}
		for _, c := range p.Retired.Claims {
			if c.Role == role.Name {
				awaited.Retired = true
				awaited.Done = c.Done && !suspends // The newest says whether the input has ended.
			}
		}
		all = append(all, awaited)
	}
	return all
}

// abandoned reports whether the only node that sees a partition was evicted, or has started again with another path. A node claims all
// that it reads at once.
func abandoned(s *consensus.State, p consensus.Pipeline, c consensus.Claim) bool {
	if c.Shared {
		return false
	}
	return s.GaveUp(c.Holder) && c.Heir == "" || slices.ContainsFunc(p.Claims, func(other consensus.Claim) bool {
		return other.Role == c.Role && other.Holder == c.Holder && other.Boot != c.Boot && other.Number > c.Number
	})
}

// succeeds reports whether a claim has taken the place of another, after a move or an edit of a tap that has all its files in one partition.
func succeeds(kind window.Kind, c, former consensus.Claim) bool {
	single := kind == window.KindStream || kind == window.KindFollowed || kind == window.KindWatched && !c.Shared
	owner, _, _ := strings.Cut(c.Partition, "/")
	isPath := strings.Contains(c.Partition, "/") && (c.Shared && owner == "" || !c.Shared && strings.HasSuffix(owner, ":") && strings.Count(owner, ":") == 1)
	return single && isPath && c.Role == former.Role && c.Number > former.Number && strings.HasPrefix(former.Partition, owner+"/")
}

func (w *windowInputs) listOf(source uint64, ledger []byte) followedList {
	if !bytes.Equal(w.lists[source].ledger, ledger) {
		version, files := read.FollowedFiles(ledger)
		w.lists[source] = followedList{ledger, version, files}
	}
	return w.lists[source]
}

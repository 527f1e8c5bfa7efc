package assemble

import (
	"bytes"
	"maps"
	"path"
	"slices"
	"strings"

	"weir/consensus/state"
	"weir/internal/connector/file/read/follow"
	"weir/internal/plan"
	"weir/internal/state/operator"
	"weir/internal/state/shardhost"
	"weir/internal/step/window"
	"weir/stream"
	"weir/topology"
)

// A windowInputTracker determines which partitions feed a stateful step. A window needs this to advance its watermark,
// which may move only when all of its input partitions have progressed or ended.
//
// The tracker derives the partitions from the claims in the cluster's replicated state; a claim assigns one partition
// to a node, and records its position. Besides taps, upstream roles with state have partitions too, from which they
// emit their output. The tracker caches the result until the replicated state changes. It is not safe for concurrent
// use.
type windowInputTracker struct {
	shard       shardhost.Shard
	plan        *plan.Plan
	stdinIsFile bool // All input is bounded, because stdin is a regular file.

	cachedState *state.State // the state from which inputs was computed
	inputs      *window.Inputs
	feeds       map[string]window.Feed    // by upstream role: the kind of its input, which determines how its event time advances
	cachedGraph graphVersion              // the graph from which feeds was computed
	fileLists   map[uint64]cachedFileList // keyed by source ID
}

// A graphVersion distinguishes the successive graphs of a pipeline in the Raft log.
type graphVersion struct {
	version     uint64
	fingerprint string
	edgeCount   int // includes removed edges that are still draining
}

// A cachedFileList holds the list of files decoded from the read history of a glob tap. It avoids decompressing that
// history at every change of the Raft log.
type cachedFileList struct {
	readHistory []byte
	version     uint64
	files       []string
}

func newWindowInputTracker(shard shardhost.Shard, p *plan.Plan, stdinIsFile bool) *windowInputTracker {
	return &windowInputTracker{shard: shard, plan: p, stdinIsFile: stdinIsFile, fileLists: make(map[uint64]cachedFileList)}
}

// currentInputs returns the step's inputs according to the latest cluster state.
func (w *windowInputTracker) currentInputs() *window.Inputs {
	s := w.shard.State()
	if s == w.cachedState {
		return w.inputs
	}
	p, _ := s.Pipeline(w.shard.Pipeline)
	pipeline := p.WithDraining() // includes the roles and edges that are still draining
	index := pipeline.Index()
	upstream := index.Upstream(nil, w.shard.Role)
	if graph := (graphVersion{p.Version, p.PlanFingerprint, len(pipeline.Graph.Edges)}); graph != w.cachedGraph {
		w.cachedGraph = graph
		w.feeds = w.plan.LoggedFeeds(pipeline, w.shard.Role) // derived from the graph that is in the Raft log
	}
	w.cachedState = s
	w.inputs = &window.Inputs{
		Ends:        w.stdinIsFile || w.plan.ReadsTopicsOnce(), // All input is bounded.
		Paused:      p.Paused || slices.ContainsFunc(p.PausedRoles, func(role string) bool { return upstream[role] || role == w.shard.Role }),
		FeedsWindow: shardhost.HasStatefulStepDownstream(pipeline, w.shard.Role), // This step's output goes to another stateful step.
	}
	w.inputs.Partitions = w.upstreamPartitions(p, index, w.shard.Role)
	isActive := func(part window.Partition) bool { return !part.Done && !part.Retired }
	// A partition is retired if its input no longer exists, and should not hold back the watermark. However, if only
	// ended partitions remained, the input would count as complete, and all windows would close permanently. The retired
	// partitions are therefore dropped only while another input is active. A tap without claims (Unclaimed) always is.
	if len(w.inputs.Unclaimed) > 0 || slices.ContainsFunc(w.inputs.Partitions, isActive) {
		w.inputs.Partitions = slices.DeleteFunc(w.inputs.Partitions, func(part window.Partition) bool { return part.Retired })
	}
	return w.inputs
}

// upstreamPartitions returns the partitions whose lines reach the role named by to. For an upstream dedupe step, it
// returns the partitions that feed that step. Taps that never have claims, such as stdin, are added to
// w.inputs.Unclaimed instead.
//
// Each partition lists the legs of the path that its lines take. A leg leads from a role that originates records to the
// next stateful role, so each dedupe step on the path adds one.
func (w *windowInputTracker) upstreamPartitions(p state.Pipeline, index *topology.Index, to string) (partitions []window.Partition) {
	pipeline := p.WithDraining()
	isRecordSource := func(name string) bool {
		r, _ := pipeline.Role(name)
		return r.Kind.IsSource() // true for a tap, a role in mode: whole, and a stateful step
	}
	for _, name := range slices.Sorted(maps.Keys(index.Upstream(isRecordSource, to))) {
		role, _ := pipeline.Role(name)
		switch feed := w.feeds[name]; {
		case !role.Kind.IsSource():
		case feed.Dedupes:
			dedupeOutput := w.claimedPartitions(p, role)[0] // the partition from which the dedupe step emits its output
			leg := window.Leg{From: name, To: to}           // one hop of the lines' path, from a record source to the next stateful role
			unclaimedBefore := len(w.inputs.Unclaimed)
			for _, part := range w.upstreamPartitions(p, index, name) {
				part.Legs = append(part.Legs, leg)
				// A line that has passed through the dedupe step is attributed to a source ID that combines the IDs of
				// both partitions. The same applies to Formers, the IDs under which the same files were read before the
				// tap was moved or edited.
				part.Source = window.SourceViaDedupe(dedupeOutput.Source, part.Source)
				for i, previous := range part.Formers {
					part.Formers[i] = window.SourceViaDedupe(dedupeOutput.Source, previous)
				}
				part.Awaited = part.Awaited || dedupeOutput.Awaited // Awaited marks a placeholder for partitions that have no claim yet.
				// KindStream is one unbounded sequence of lines. The dedupe step acks such lines before it has forwarded them, so the
				// partition is done only when the step is done too.
				if part.Kind == window.KindStream {
					part.Done = part.Done && dedupeOutput.Done
				}
				// KindWindowRows is the output of an upstream window, which carries that window's watermark. A dedupe step
				// does not forward the watermark, so after it the rows are an ordinary stream.
				if part.Kind == window.KindWindowRows {
					part.Kind = window.KindStream
				}
				partitions = append(partitions, part)
			}
			if len(w.inputs.Unclaimed) > unclaimedBefore {
				w.inputs.UnclaimedLegs = append(w.inputs.UnclaimedLegs, leg)
			}
		case feed.Unclaimed || role.Put: // Put: the tap's records come from weir put.
			w.inputs.Unclaimed = append(w.inputs.Unclaimed, "role "+name)
			w.inputs.UnclaimedLegs = append(w.inputs.UnclaimedLegs, window.Leg{From: name, To: to})
		default:
			for _, part := range w.claimedPartitions(p, role) {
				part.Legs = []window.Leg{{From: name, To: to, Source: part.Source}}
				if part.Awaited {
					part.Legs[0].Source = 0 // 0 means all sources of the role.
				}
				partitions = append(partitions, part)
			}
		}
	}
	return partitions
}

// claimedPartitions returns the partitions of a role according to its claims. If there are fewer than the role needs,
// it adds a placeholder for those that are still awaited, so the result is never empty.
func (w *windowInputTracker) claimedPartitions(p state.Pipeline, role topology.Role) (partitions []window.Partition) {
	kind, name := w.feeds[role.Name].Kind, "role "+role.Name
	// A tap with `until: end` suspends: the end of its input is only a pause until the next run. If this node's pipeline
	// file and the Raft log disagree about that setting, the tap might not stop at all, and MayRunOn is set.
	suspends := w.plan.PersistsOpenWindows() && w.feeds[role.Name].Suspends
	w.inputs.Suspends = w.inputs.Suspends || suspends
	w.inputs.MayRunOn = w.inputs.MayRunOn || w.feeds[role.Name].MayRunOn
	for _, c := range p.Claims {
		if c.Role != role.Name || role.Kind == topology.KindTap && isAbandoned(w.cachedState, p, c) {
			continue
		}
		if c.Done && slices.ContainsFunc(p.Claims, func(later state.Claim) bool { return supersedes(kind, later, c) }) {
			continue
		}
		// Gen is the partition's generation.
		part := window.Partition{Source: stream.SourceID(p.Name, c.Role, c.Partition), Name: name, Kind: kind, Gen: c.Gen, Done: c.Done && !suspends}
		if kind == window.KindWindowRows && suspends {
			// The upstream window stores its watermark as part of its position. Stamp is that watermark, still encoded.
			part.Stamp = operator.AnnotationOf(c.Position)
		}
		if role.Kind == topology.KindTap {
			part.Name = "partition " + c.Partition + " of " + name
		}
		// Formers lists the source IDs under which the same files were read before the tap was moved or edited. KindFollowed
		// is a glob of growing files, all in one partition.
		for _, previous := range p.Claims {
			if supersedes(kind, c, previous) && (kind == window.KindFollowed || path.Base(c.Partition) == path.Base(previous.Partition)) {
				part.Formers = append(part.Formers, stream.SourceID(p.Name, c.Role, previous.Partition))
			}
		}
		if kind == window.KindFollowed {
			list := w.fileListOf(part.Source, c.ReadHistory)
			part.FileVersion = list.version
			part.Files = list.files
		}
		partitions = append(partitions, part)
	}
	if len(partitions) < max(role.Nodes, 1) {
		placeholder := window.Partition{Source: stream.SourceID(p.Name, role.Name, ""), Name: name, Kind: kind, Awaited: true}
		for _, c := range p.Retired.Claims { // the claims of partitions whose input no longer exists
			if c.Role == role.Name {
				placeholder.Retired = true
				placeholder.Done = c.Done && !suspends // The newest retired claim determines whether the input has ended.
			}
		}
		partitions = append(partitions, placeholder)
	}
	return partitions
}

// isAbandoned reports whether the only node that can see a partition was evicted, or has restarted with a different
// path. A node claims all of its partitions together, so a newer claim from another incarnation means that it has
// dropped this one.
func isAbandoned(s *state.State, p state.Pipeline, c state.Claim) bool {
	if c.Shared { // Every node of the role can read the partition.
		return false
	}
	// Holder is the claim's node, and Boot its incarnation. GaveUp reports whether that node was declared lost. Successor is
	// set if the cluster was restored from a backup, and another node is to continue the partition. Number is the index of
	// the log entry that made the claim.
	return s.GaveUp(c.Holder) && c.Successor == "" || slices.ContainsFunc(p.Claims, func(other state.Claim) bool {
		return other.Role == c.Role && other.Holder == c.Holder && other.Boot != c.Boot && other.Number > c.Number
	})
}

// supersedes reports whether the claim c has replaced previous. That happens when a tap that has all its files in a
// single partition is moved or edited, because the partition is named after the path.
func supersedes(kind window.Kind, c, previous state.Claim) bool {
	// KindWatched is a tap that waits for new, complete files. If it is Shared, several nodes divide those files.
	hasSinglePartition := kind == window.KindStream || kind == window.KindFollowed || kind == window.KindWatched && !c.Shared
	// A partition that is named after a path looks like "/path" if all nodes can see it, and like "NODE:/path" if only
	// one can. nodePrefix is then "" or "NODE:".
	nodePrefix, _, _ := strings.Cut(c.Partition, "/")
	isPath := strings.Contains(c.Partition, "/") && (c.Shared && nodePrefix == "" || !c.Shared && strings.HasSuffix(nodePrefix, ":") && strings.Count(nodePrefix, ":") == 1)
	return hasSinglePartition && isPath && c.Role == previous.Role && c.Number > previous.Number && strings.HasPrefix(previous.Partition, nodePrefix+"/")
}

// fileListOf returns the files in the read history of a source, decoding it only if it has changed.
func (w *windowInputTracker) fileListOf(source uint64, readHistory []byte) cachedFileList {
	if !bytes.Equal(w.fileLists[source].readHistory, readHistory) {
		version, files := follow.FollowedFiles(readHistory)
		w.fileLists[source] = cachedFileList{readHistory, version, files}
	}
	return w.fileLists[source]
}

package runner

import (
	"cmp"
	"errors"
	"slices"

	"weir/consensus"
	"weir/internal/idlereason"
	"weir/internal/state/shardhost"
	"weir/topology"
)

// This file is pure: it decides whether a role starts again, and where it keeps its state.

// standing is what a new State means for a role that runs.
type standing struct {
	moved      bool  // The node has other shards of the role now.
	nextRun    bool  // A schedule has begun another run.
	refused    error // It says why the node may not serve the role: other nodes have claimed it first.
	stranded   bool  // The role has records that the new version cannot deliver.
	superseded error // It says why the role cannot change to the program that is shipped now.
	outdated   bool  // The role must start again to get the pipeline's settings.
}

// fate is what becomes of a role that runs.
type fate string

const (
	continues fate = "continues"
	yields    fate = "yields"   // It ends.
	renews    fate = "renews"   // It ends and starts again, which is routine.
	restarts  fate = "restarts" // It ends and starts again, and the user is warned.
)

// decideFate returns what becomes of a role, and why it ends.
func decideFate(st standing) (fate, error) {
	switch {
	case st.moved:
		return renews, shardhost.ErrMoved
	case st.nextRun:
		return renews, errNextRun
	case st.stranded:
		return restarts, errStranded
	case st.refused != nil:
		return yields, st.refused
	case st.superseded != nil, st.outdated:
		return restarts, cmp.Or(st.superseded, errSettings)
	}
	return continues, nil
}

// errStranded says why records can never be delivered. Only the nodes that the roster has for a pipeline have a say in when an edge ends.
var errStranded = errors.New("records are on an edge that was removed or changed, and the cluster did not know of them")

// stranded reports whether one of these edges, which are closed and have records, has ended.
func stranded(closing []topology.Edge, p consensus.Pipeline) bool {
	return slices.ContainsFunc(closing, func(e topology.Edge) bool { return !slices.Contains(p.Leaving.Edges, e) })
}

// placement is what a node knows of the state of a role that it has made.
type placement struct {
	canShard bool // The role has a Shard.
	canSpool bool // It has a Tap.
	sharded  bool // The log has shards of it.
	spooled  bool // The log says that it has begun with spool files.
	older    bool // The cluster has a node that may not know shards.
}

// storage is where a role keeps its state.
type storage string

const (
	noChoice storage = "no choice" // The role has no Shard, or not what the log asks for.
	inSpool  storage = "spool"
	inShards storage = "shards" // The node offers itself for these.
)

// Why a role with shards does not run.
var (
	errUnplaced = errors.New(idlereason.AwaitingPlacement)
	errOlder    = errors.New(idlereason.NeedsUpgrade)
	errStorage  = errors.New("it has begun with another kind of state: start this node with the earlier file, or start over with --from-start")
)

// decideStorage returns where a role keeps its state, and why it cannot run now.
func decideStorage(at placement) (storage, error) {
	switch {
	case !at.canShard && !at.sharded:
		return noChoice, nil
	case !at.canShard, at.spooled && !at.canSpool:
		return noChoice, errStorage
	case at.spooled, at.older && at.canSpool:
		return inSpool, nil
	case at.older:
		return inShards, errOlder
	case !at.sharded:
		return inShards, errUnplaced
	}
	return inShards, nil
}

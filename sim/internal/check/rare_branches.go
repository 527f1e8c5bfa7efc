package check

import (
	"maps"
	"slices"
)

// rareBranches lists the rarely taken code paths in weir. When a node takes one, it reports a label to the simulator by
// calling the function datapath.Hooks.Sometimes. The list measures coverage: a set of runs that never reached a branch has
// not tested it.
//
// Each entry is the exact label that one such call passes, so a search for it finds the code. A test compares the list
// with the calls in the source code.
var rareBranches = []string{
	"a backup has the snapshot of a shard",
	"a batch comes on a link that was replaced",
	"a broken link leaves the layout",
	"a finished partition has more input",
	"a handler misses its deadline",
	"a heartbeat finds a peer dead",
	"a heartbeat finds that a peer has started anew",
	"a last attempt on a sick node is refunded", // the attempt is not counted, because the node is unhealthy
	"a later start of a peer connects",
	"a link ends before its suspect is cleared",
	"a link has no credit",
	"a link is drained",
	"a link is refused because our state is behind",
	"a link waits for our state to catch up",
	"a merge hears that a fork is done with", // a tombstone says that the record's other parts are already acked
	"a nacked record goes back to the only node",
	"a newer generation replaces a link",
	"a node is taken out of its role", // it is ejected
	"a part comes to a merge twice",
	"a partition begins again",
	"a partition is read on without a leader", // reading resumes at a stored position, here and in the next entry
	"a partition is read on",
	"a peer dies before its first heartbeat",
	"a proposal waits for a leader",
	"a record goes to another link",
	"a record is condemned", // it is declared a poison record
	"a record is nacked",
	"a record is to be tried later",
	"a record of a keyed edge is tried again here",
	"a record of an older claim is refused",
	"a record waits for another one of its slot",
	"a record waits until its slot has moved",
	"a record without a link waits for one",
	"a recovered log names outdated state",
	"a sender drops an orphan",
	"a sender says that a group is done with",         // a tombstone says that the related records are already acked
	"a shared partition is not read without a leader", // "shared": any node of the tap could read it
	"a sink drops what it had",                        // it drops a duplicate
	"a sink looks for the record that it refuses",
	"a sink waits for its store",
	"a suspect goes through quarantine",
	"a vote is given up",
	"a watched node has not heard of a leader", // "watched": an observer follows that node's log
	"a watched node is behind",
	"a watcher is sent a whole state",
	"a window has no room for another chunk", // "chunk": a buffer of unacked records
	"an older generation of a link is refused",
	"an output comes again with another body",
	"chunks are packed", // those buffers are compacted
	"credit doubles",
	"heartbeats go on over another stream",
	"records spill to disk",
	"the log has forgotten a generation",
	"the output of a shard begins a generation after a recovery",
	"the parts of a fork wait no longer",
	"two nodes dial each other at once",
	"what waits at a role that gathers moves to another node", // "gathers": it is an assembling role
}

// Reach counts that a simulated node has reached the rare branch with the given label.
func (h *History) Reach(branch string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.rarePathCounts == nil {
		h.rarePathCounts = make(map[string]uint64)
	}
	h.rarePathCounts[branch]++
}

// Reached returns how many times each rare branch has been taken so far.
func (h *History) Reached() map[string]uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return maps.Clone(h.rarePathCounts)
}

// Unreached returns the rare branches that none of the runs reached. Each argument is a result of History.Reached.
func Unreached(runs ...map[string]uint64) (unreached []string) {
	for _, b := range rareBranches {
		if !slices.ContainsFunc(runs, func(r map[string]uint64) bool { return r[b] > 0 }) {
			unreached = append(unreached, b)
		}
	}
	return unreached
}

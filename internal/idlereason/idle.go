// Package idlereason judges why a role does not run on a node that serves it. Nodes report that as a sentence, and those of earlier releases
// report nothing else. So the words below must stay, and any other sentence is a fault.
package idlereason

import "strings"

// The reasons that are no fault of the node.
const (
	// AwaitingFiles and Unplaced pass by themselves.
	AwaitingFiles     = "its files are on their way"
	AwaitingPlacement = "it waits for the leader to place its state"
	// NeedsUpgrade passes when the other nodes are upgraded.
	NeedsUpgrade = "it keeps state, which needs all nodes to run release 0.4.0 or later: upgrade the others"

	// These end the errors of state.Pipeline.MayServe. Only the last one is for good.
	noShard   = ", and stands by"
	noKeeper  = ": this node takes over when that one is gone"
	latecomer = " nodes that it began with"
)

// IsPermanent reports whether no wait can make the role run on that node. It is false for "", which means that the role runs.
func IsPermanent(why string) bool {
	standsBy := strings.HasSuffix(why, noShard) || strings.HasSuffix(why, noKeeper)
	return why != "" && why != AwaitingFiles && why != AwaitingPlacement && !standsBy
}

// IsNodeFault reports whether the node itself is why the role does not run, so that somebody must mend it.
func IsNodeFault(why string) bool {
	return IsPermanent(why) && why != NeedsUpgrade && !strings.HasSuffix(why, latecomer)
}

// Package idlereason classifies the reasons why a role is not running on a node that serves it.
//
// A node reports the reason as an English sentence. Nodes of earlier releases send no code with it, so the reason can be
// recognized only by its text. The texts below are therefore part of the protocol and must not change. A sentence that
// matches none of them means that the node has a problem.
package idlereason

import "strings"

// These reasons do not indicate a problem with the reporting node.
const (
	// AwaitingFiles means that the pipeline's bundle has not reached the node yet. AwaitingPlacement means that the leader
	// has not yet chosen the nodes that hold the role's state. Both resolve without intervention.
	AwaitingFiles     = "its files are on their way"
	AwaitingPlacement = "it waits for the leader to place its state"
	// NeedsUpgrade lasts until somebody upgrades the other nodes. Waiting alone does not help, so it counts as permanent.
	NeedsUpgrade = "it keeps state, which needs all nodes to run release 0.4.0 or later: upgrade the others"

	// Some roles run on a limited number of nodes. A node that serves such a role but is not among those nodes reports a
	// reason that ends with one of these suffixes. The sentences are built by Pipeline.MayServe in consensus/state.
	//
	// standbySuffix and takeoverSuffix mean that the node is a standby, which may take the role over later.
	standbySuffix  = ", and stands by"
	takeoverSuffix = ": this node takes over when that one is gone"
	// fixedNodeSetSuffix is permanent: the role keeps the set of nodes that it started with.
	fixedNodeSetSuffix = " nodes that it began with"
)

// IsPermanent reports whether waiting cannot make the role run on that node. It returns false for the empty reason,
// which means that the role is running.
func IsPermanent(reason string) bool {
	isStandby := strings.HasSuffix(reason, standbySuffix) || strings.HasSuffix(reason, takeoverSuffix)
	return reason != "" && reason != AwaitingFiles && reason != AwaitingPlacement && !isStandby
}

// IsNodeFault reports whether the cause lies with the node itself, so that somebody has to fix that node.
func IsNodeFault(reason string) bool {
	return IsPermanent(reason) && reason != NeedsUpgrade && !strings.HasSuffix(reason, fixedNodeSetSuffix)
}

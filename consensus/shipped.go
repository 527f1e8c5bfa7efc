package consensus

import (
	"weir/consensus/state"
	"weir/topology"
)

// Unfit says that a node cannot start a role with a Spec, or that it can again.
func Unfit(pipeline, role string, id topology.NodeID, unfit bool) Command {
	return state.Unfit(pipeline, role, id, unfit)
}

package api

import "time"

// SickNode is a node that does, or did, much worse in a role than the role's other nodes.
type SickNode struct {
	Role     string    `json:"role"`
	Node     string    `json:"node"`
	Cause    string    `json:"cause" doc:"failing, hung or slow"`
	State    SickState `json:"state" doc:"moving: its keys wait for another node; out: it gets only probes; slow; back; gone: it left the cluster"`
	Evidence string    `json:"evidence" doc:"one line, which may quote a program's stderr"`
	Since    time.Time `json:"since,omitzero" doc:"when it was last found sick"`
	Times    int       `json:"times" doc:"how often it was taken out of the role"`
	Text     string    `json:"text" doc:"the node, what weir did, and the evidence"`
}

// SickState is what weir does about a SickNode.
type SickState string

// The states, from the worst on.
const (
	SickMoving SickState = "moving"
	SickOut    SickState = "out"
	SickSlow   SickState = "slow"
	SickBack   SickState = "back"
	SickGone   SickState = "gone"
)

// Over reports whether the node has returned to its role, or has left the cluster.
func (n SickNode) Over() bool { return n.State == SickBack || n.State == SickGone }

// SickDisk is a node whose disk takes no state of roles, and no remembered answers.
type SickDisk struct {
	Node  string `json:"node"`
	Cause string `json:"cause" doc:"full, hung, or failed: only the last needs a restart of the node"`
	Text  string `json:"text" doc:"the node and the cause"`
}

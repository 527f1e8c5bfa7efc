package api

import "time"

// SickNode describes an unhealthy node: one that performs, or performed, much worse in a role than the role's other
// nodes. Senders detect such a node and route records around it.
type SickNode struct {
	Role     string    `json:"role"`
	Node     string    `json:"node"`
	Cause    string    `json:"cause" doc:"failing, hung or slow"`
	State    SickState `json:"state" doc:"moving: its keys wait for another node; out: it gets only probes; slow; back; gone: it left the cluster"`
	Evidence string    `json:"evidence" doc:"one line, which may quote a program's stderr"`
	// Since is when the node was last classified as unhealthy.
	Since time.Time `json:"since,omitzero" doc:"when it was last found unhealthy"`
	// Times counts how often the node has been ejected from the role.
	Times int    `json:"times" doc:"how often it was ejected from the role"`
	Text  string `json:"text" doc:"the node, what weir did, and the evidence"`
}

// SickState is how weir currently treats an unhealthy node.
type SickState string

// The states of an unhealthy node, worst first.
const (
	SickMoving SickState = "moving" // ejected, but the record keys that are routed to it have yet to move to another node
	SickOut    SickState = "out"    // ejected, and receives only probes
	SickSlow   SickState = "slow"   // receives less work
	SickBack   SickState = "back"   // recovered
	SickGone   SickState = "gone"   // has left the cluster
)

// Over reports whether the problem is resolved, because the node has recovered or has left the cluster.
func (n SickNode) Over() bool { return n.State == SickBack || n.State == SickGone }

// SickDisk describes a node whose disk is unhealthy. Such a node can store neither the state of roles nor entries of the
// response cache.
type SickDisk struct {
	Node  string `json:"node"`
	Cause string `json:"cause" doc:"full, hung, or failed: only the last needs a restart of the node"`
	Text  string `json:"text" doc:"the node and the cause"`
}

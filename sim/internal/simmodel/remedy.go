package simmodel

import (
	"weir/internal/connector/kinds"
)

// When a simulation shows that losing a node stops a pipeline or loses data, its report suggests a remedy. This file
// chooses the remedy, so that following it never leads to a pipeline file that lint rejects. All functions are pure.

// durableDiskRemedy is the remedy for a role that only one node can serve.
const durableDiskRemedy = "only one node can serve it, so keep its --data-dir on a disk that outlives the machine"

// acceptsTwoNodes reports whether the role would be valid with "nodes: 2". If shared is set, the role also gets
// "shared: true", which makes the nodes of a tap divide input that all of them can see.
func (p *Pipeline) acceptsTwoNodes(name string, shared bool) bool {
	r := p.File.Roles[name]
	r.Nodes = max(r.Nodes, 2)
	r.Shared = r.Shared || shared
	return p.plan.AcceptsRole(name, r)
}

// redundancyRemedy returns advice on how a role can survive the loss of its only node.
func (p *Pipeline) redundancyRemedy(name string) string {
	r := p.File.Roles[name]
	switch sink := kinds.SinkTraits(r.Sink); {
	case p.acceptsTwoNodes(name, false):
		return "serve it on two nodes (nodes: 2)"
	case kinds.TapTraits(r.Tap).Sharable: // several nodes could divide the tap's input
		return p.sharedInputRemedy(name)
	// A role with "order" is active on one node at a time. A second node can take over from it, unless the role writes its
	// output to the first node's disk.
	case r.Order && !p.WritesLocally(name):
		return "start a second node with this role, which stands by"
	// Clash is set if several nodes would write to the same destination, such as one file. The placeholder {node} in the
	// destination's name gives each node its own.
	case sink.Clash != "" && !r.Order:
		return "serve it on two nodes (nodes: 2), with {node} in its name"
	}
	return durableDiskRemedy
}

// sharedInputRemedy returns advice on how the input of a file tap can stay readable after the loss of a node.
func (p *Pipeline) sharedInputRemedy(name string) string {
	if p.acceptsTwoNodes(name, true) {
		return "serve it on two nodes, with shared: true"
	}
	return durableDiskRemedy
}

// replicationRemedy returns advice on how the state of a role can get a second replica.
func (p *Pipeline) replicationRemedy(name string) string {
	if p.acceptsTwoNodes(name, false) {
		return "serve it on two nodes with copies: 2"
	}
	return "give it copies: 2, and start a second node with this role"
}

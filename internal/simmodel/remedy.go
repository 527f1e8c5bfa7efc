package simmodel

import (
	"weir/internal/connector/kinds"
)

// This file chooses among remedies, so that none leads to a file that lint refuses. It is pure.

// restartRemedy is for a role that only one node can serve.
const restartRemedy = "only one node can serve it, so keep its --data-dir on a disk that outlives the machine"

// acceptsTwoNodes reports whether a role may have nodes: 2, and with shared also shared: true.
func (p *Pipeline) acceptsTwoNodes(name string, shared bool) bool {
	r := p.File.Roles[name]
	r.Nodes = max(r.Nodes, 2)
	r.Shared = r.Shared || shared
	return p.plan.AcceptsRole(name, r)
}

// spareRemedy says how a role can outlive its last node.
func (p *Pipeline) spareRemedy(name string) string {
	r := p.File.Roles[name]
	switch sink := kinds.SinkTraits(r.Sink); {
	case p.acceptsTwoNodes(name, false):
		return "serve it on two nodes (nodes: 2)"
	case kinds.TapTraits(r.Tap).Sharable:
		return p.sharingRemedy(name)
	case r.Order && !p.WritesLocally(name):
		return "start a second node with this role, which stands by"
	case sink.Clash != "" && !r.Order:
		return "serve it on two nodes (nodes: 2), with {node} in its name"
	}
	return restartRemedy
}

// sharingRemedy says how the input of a tap of files can outlive a node.
func (p *Pipeline) sharingRemedy(name string) string {
	if p.acceptsTwoNodes(name, true) {
		return "serve it on two nodes, with shared: true"
	}
	return restartRemedy
}

// copyRemedy says how the state of a role can get a second copy.
func (p *Pipeline) copyRemedy(name string) string {
	if p.acceptsTwoNodes(name, false) {
		return "serve it on two nodes with copies: 2"
	}
	return "give it copies: 2, and start a second node with this role"
}

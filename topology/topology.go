// Package topology defines nodes, roles, graphs and links, and computes the links of a cluster from its pipelines and nodes.
//
// It does no I/O, starts no goroutine and keeps no state. Every node computes the same links from the same input, so nodes
// never send each other links.
//
//	Graph + roster ── ComputeFor ──> Layout ── Diff ──> links to open, links to drain
package topology

import (
	"maps"
	"slices"
	"time"
)

// NodeID names a node. A node without a data dir has a new one after each start.
type NodeID string

// Node is a node of the roster.
type Node struct {
	ID   NodeID `json:"id"`
	Boot uint64 `json:"boot"` // counts the node's starts, from 1
	Addr string `json:"addr"` // host:port of its one UDP port

	// Roles are the roles that the node serves: "role" in every pipeline, "pipeline/role" in one.
	Roles []string `json:"roles,omitempty"`
	Tags  []string `json:"tags,omitempty"`
	Disk  bool     `json:"disk,omitempty"` // it has a data dir, so it keeps its vote over a restart
}

// Equal compares all fields.
func (n Node) Equal(o Node) bool {
	return n.ID == o.ID && n.Boot == o.Boot && n.Addr == o.Addr && n.Disk == o.Disk &&
		slices.Equal(n.Roles, o.Roles) && slices.Equal(n.Tags, o.Tags)
}

// Ephemeral reports whether the node may vanish for good. It never votes, and holds nothing that another node could hold.
func (n Node) Ephemeral() bool { return slices.Contains(n.Tags, TagEphemeral) }

// Serves reports whether Roles has a role of a pipeline. Pipeline.ServedBy also checks the tags.
func (n Node) Serves(pipeline, role string) bool {
	return slices.Contains(n.Roles, role) || slices.Contains(n.Roles, FirstPass(pipeline)+"/"+role)
}

// Place says where a node runs. The nodes of one machine or one zone may fail together.
type Place struct {
	Zone    string // "" = none was given
	Machine string
}

// Kind is what a role does.
type Kind string

// The kinds of role.
const (
	KindTap   Kind = "tap"
	KindSink  Kind = "sink"
	KindEach  Kind = "each"  // a program that runs once per record
	KindLine  Kind = "line"  // a program that stays: it reads a line and writes a line
	KindFrame Kind = "frame" // a program that stays: it reads and writes envelopes
	KindHTTP  Kind = "http"
	KindGo    Kind = "go"
	KindMerge Kind = "merge"
	KindWhole Kind = "whole" // a program that runs once, when all of its input is there
)

// Reads reports whether a role of that kind begins records: a tap, and a whole role with what its program printed.
func (k Kind) Reads() bool { return k == KindTap || k == KindWhole }

// Ends reports whether records end at a role of that kind: at a sink, and at a whole role, which keeps them for its program.
func (k Kind) Ends() bool { return k == KindSink || k == KindWhole }

// Send says which of the roles after a role get its records. The zero value means SendCopy.
type Send string

// The ways to send.
const (
	SendCopy  Send = "copy"  // every role
	SendSplit Send = "split" // one of them
)

// Role is what all nodes know of a role. Its program, tap or sink is in the pipeline file of each node.
type Role struct {
	Name    string   `json:"name"`
	Kind    Kind     `json:"kind"`
	Records string   `json:"records,omitempty"` // line, block or file; "" = the roles after it decide
	Send    Send     `json:"send,omitempty"`
	Needs   []string `json:"needs,omitempty"` // tags that a node must have to serve the role

	// AnyRecords says that lines and blocks would both do. A role that has begun with the other of the two keeps that.
	AnyRecords bool `json:"any_records,omitempty"`

	// Sh is a command for sh -c. Each node with TagExec serves the role by it. "" = only nodes that name the role serve it.
	Sh string `json:"sh,omitempty"`

	// Spec is the role as its file has it. Each node with TagExec serves the role by it. "" = only nodes that name the role serve it.
	// It may hold a credential that the file has as text, so nothing shows it.
	Spec string `json:"spec,omitempty"`

	// Bundle is the Pipeline.Bundle that a role with a Spec had when a new version left the role out. "" = that of the pipeline.
	Bundle string `json:"bundle,omitempty"`

	// Processor names the registered processors that do the work of the role. "" = nodes do it.
	Processor string `json:"processor,omitempty"`

	// Nodes is how many nodes a whole role has: the first ones that claim it. Each gets a part of the keys.
	Nodes int `json:"nodes,omitempty"`

	// Gather says which records the role waits for; "" = none.
	Gather Gather `json:"gather,omitempty"`

	// Settings are the other keys that say how the role behaves, such as output and attempts, each with its value as a line of YAML.
	// nil = they are not known, and the file of each node decides.
	Settings map[string]string `json:"settings,omitzero"`

	// The other fields are only for taps.

	// Shared says that all nodes of the role see the same partitions. Otherwise each node has its own.
	Shared bool `json:"shared,omitempty"`

	// Takeover is how long a shared partition waits for the node that reads it, before another node reads on. 0 = 10 s
	Takeover time.Duration `json:"takeover,omitempty"`

	// Put says that the records come from `weir put`. No node serves the role.
	Put bool `json:"put,omitempty"`

	// Jobs says that the records are jobs, which the log has.
	Jobs *Jobs `json:"jobs,omitempty"`

	// Origin says that the records of a Put tap have headers with their origin.
	Origin bool `json:"origin,omitempty"`

	// CSV says that the lines of a Put tap are rows of CSV.
	CSV bool `json:"csv,omitempty"`
}

// Jobs limits the jobs of a pipeline.
type Jobs struct {
	Max     int `json:"max"`     // that are accepted and have not ended
	History int `json:"history"` // that have ended and are kept

	Bytes   int           `json:"bytes,omitempty"`   // of those that have not ended; 0 = as many as the cluster holds
	Timeout time.Duration `json:"timeout,omitempty"` // of each, where its submitter says none; 0 = for ever
	Partial bool          `json:"partial,omitempty"` // a job that has a result is done, though a part of it failed
}

// TakeoverNever is a Takeover: the partition waits for ever.
const TakeoverNever time.Duration = -1

// SameSettings reports whether two roles have the same Kind, Gather and Settings. Settings that are not known count as none.
func (r Role) SameSettings(other Role) bool {
	return r.Kind == other.Kind && r.Gather == other.Gather && maps.Equal(r.Settings, other.Settings)
}

// Lacks returns the first tag that the role needs and n does not have, or "".
func (r Role) Lacks(n Node) string {
	for _, tag := range r.Needs {
		if !slices.Contains(n.Tags, tag) {
			return tag
		}
	}
	return ""
}

// Edge leads from a port of one role to another role.
type Edge struct {
	From string `json:"from"`
	Port string `json:"port,omitempty"` // "" = ordinary output
	To   string `json:"to"`
}

// Graph is a list of edges, in the order of the text that it was read from.
type Graph struct {
	Edges []Edge `json:"edges"`
}

// Pipeline is a graph with a name and its roles.
type Pipeline struct {
	Name      string      `json:"name"`
	Version   uint64      `json:"version"` // rises with each apply, from 1
	Graph     Graph       `json:"graph"`
	Keys      []EdgeKey   `json:"keys,omitempty"`       // of keyed edges, sorted by Edge.String
	Lossy     []EdgeLossy `json:"lossy,omitempty"`      // sorted by Edge.String
	Roles     []Role      `json:"roles"`                // sorted by name
	RecordMax int         `json:"record_max,omitempty"` // bytes of a record's body; 0 = 1 MiB

	Compress []EdgeCompress `json:"compress,omitempty"` // sorted by Edge.String

	Schedule Schedule `json:"schedule,omitzero"`

	// Home is the node that serves all roles of a pipeline whose roles have Processors. "" = each node serves the roles that it names.
	Home NodeID `json:"home,omitempty"`

	// Bundle is the hash of the files that roles with a Spec run among. "" = they need none.
	Bundle string `json:"bundle,omitempty"`

	// Owner is the node of the command that runs the pipeline. The cluster removes the pipeline when that node is gone. "" = it stays.
	Owner NodeID `json:"owner,omitempty"`

	// Basis is what the positions, the state and the output of a standing pipeline depend on, in a format of its own; "" = unknown.
	// Releases before 0.5.0 drop it. So it is no part of a version, and no entry of the log may have another effect because of it.
	Basis string `json:"basis,omitempty"`

	// Unfit lists the nodes that cannot start a role with a Spec. They do not serve it. Only the cluster sets it.
	Unfit []Unfit `json:"unfit,omitempty"`
}

// BasisBytesMax is the most that Pipeline.Basis may hold: enough for some 130 roles. The State of all pipelines must fit into a frame.
const BasisBytesMax = 32 << 10

// Unfit is a node that cannot start a role.
type Unfit struct {
	Role string `json:"role"`
	Node NodeID `json:"node"`
}

// Link is a pair of nodes that an edge connects.
type Link struct {
	Pipeline string
	Edge     Edge
	From, To NodeID
}

// Layout is a list of links, sorted by Link.Compare.
type Layout struct {
	Links []Link
}

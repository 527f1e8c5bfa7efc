// Package topology defines the data model of a cluster: nodes, roles, graphs and links. A pipeline is a directed
// acyclic graph of roles (processing stages), and each role runs on one or more nodes. A link is the stream between
// two nodes that carries the records of one edge. The package computes the links from the pipelines and the roster,
// the list of the cluster's nodes.
//
// The package does no I/O, starts no goroutines and keeps no state. Every node computes the same links from the
// same input, so nodes never need to exchange them.
//
//	Graph + roster ── ComputeFor ──> Layout ── Diff ──> links to open, links to drain
package topology

import (
	"maps"
	"slices"
	"time"
)

// NodeID identifies a node. A node without a data directory gets a new ID on every start.
type NodeID string

// Node describes one member of the cluster's roster.
type Node struct {
	ID   NodeID `json:"id"`
	Boot uint64 `json:"boot"` // incarnation number: increases with each start, from 1
	Addr string `json:"addr"` // host:port of the node's single UDP port

	// Roles lists the roles that the node offers to run: "role" in every pipeline, or "pipeline/role" in a specific
	// one.
	Roles []string `json:"roles,omitempty"`
	Tags  []string `json:"tags,omitempty"`
	Disk  bool     `json:"disk,omitempty"` // the node has a data directory, so its Raft vote survives a restart
}

// Equal reports whether all fields of the two nodes are equal.
func (n Node) Equal(o Node) bool {
	return n.ID == o.ID && n.Boot == o.Boot && n.Addr == o.Addr && n.Disk == o.Disk &&
		slices.Equal(n.Roles, o.Roles) && slices.Equal(n.Tags, o.Tags)
}

// Ephemeral reports whether the node may disappear permanently. Such a node never votes, and stores nothing that
// another node could store instead.
func (n Node) Ephemeral() bool { return slices.Contains(n.Tags, TagEphemeral) }

// Serves reports whether n.Roles lists the given role of a pipeline. Pipeline.ServedBy also checks the node's tags.
func (n Node) Serves(pipeline, role string) bool {
	// When a CLI command runs a pipeline again, the new run gets a name such as "etl~2". FirstPass strips that suffix.
	return slices.Contains(n.Roles, role) || slices.Contains(n.Roles, FirstPass(pipeline)+"/"+role)
}

// Place is the location of a node, in terms of failure domains. Nodes on one machine or in one zone may fail
// together.
type Place struct {
	Zone    string // empty if no zone was configured
	Machine string
}

// Kind is the type of a role, which determines how it processes records.
type Kind string

// The kinds of role.
const (
	KindTap   Kind = "tap"   // a source, which reads records into the pipeline
	KindSink  Kind = "sink"  // a destination, which writes records out
	KindEach  Kind = "each"  // a program that runs once per record
	KindLine  Kind = "line"  // a long-running program that reads a line and writes a line
	KindFrame Kind = "frame" // a long-running program that exchanges records with their metadata
	KindHTTP  Kind = "http"  // a call to an HTTP endpoint
	KindGo    Kind = "go"    // a handler written in Go
	KindMerge Kind = "merge" // joins the parts of a fork
	KindWhole Kind = "whole" // a program that runs once, after its entire input has arrived
)

// IsSource reports whether a role of this kind is a source of new records. That is true of a tap, and of a whole-input
// role (KindWhole), whose program's output starts new records.
func (k Kind) IsSource() bool { return k == KindTap || k == KindWhole }

// IsDestination reports whether records terminate at a role of this kind. That is true of a sink, and of a whole-input role
// (KindWhole), which stores them as the input of its program.
func (k Kind) IsDestination() bool { return k == KindSink || k == KindWhole }

// Send selects how a role distributes its output among its downstream roles. The zero value means SendCopy.
type Send string

// The distribution modes.
const (
	SendCopy  Send = "copy"  // every downstream role gets each record
	SendSplit Send = "split" // exactly one downstream role gets each record
)

// Role is the cluster-wide description of one stage of a pipeline. The configuration of its program, tap or sink is
// in each node's pipeline file.
type Role struct {
	Name    string   `json:"name"`
	Kind    Kind     `json:"kind"`
	Records string   `json:"records,omitempty"` // framing of the output: line, block or file; empty means whichever suits the downstream roles
	Send    Send     `json:"send,omitempty"`
	Needs   []string `json:"needs,omitempty"` // tags that a node must have to serve the role

	// FlexibleFraming is set if the role works equally well with lines and with blocks. If such a role is already running with
	// one of the two and Records names the other, the role keeps its current framing.
	FlexibleFraming bool `json:"any_records,omitempty"`

	// Sh is a command for sh -c. A node with the tag TagExec has agreed to run whatever the cluster sends it, and serves the
	// role by running this command. If Sh is empty, only nodes that list the role in Node.Roles serve it.
	Sh string `json:"sh,omitempty"`

	// Spec is the role's definition from the pipeline file, which every node with TagExec uses to serve the role. If it
	// is empty, only nodes that list the role serve it. Spec may contain a credential in plain text, so it is never
	// displayed.
	Spec string `json:"spec,omitempty"`

	// Bundle is set for a role with a Spec that a newer pipeline version has removed, and that is still draining. It is the
	// value that Pipeline.Bundle had before, so that the role keeps its shipped files. If it is empty, the role uses the
	// pipeline's current bundle.
	Bundle string `json:"bundle,omitempty"`

	// Processor names the processors that execute the role: external HTTP workers that register themselves with the
	// cluster. If it is empty, nodes execute the role.
	Processor string `json:"processor,omitempty"`

	// Nodes is the number of nodes that run a whole-input role. Each handles a subset of the keys. If more nodes could run
	// the role, those that ask for it first get it.
	Nodes int `json:"nodes,omitempty"`

	// Assembly says whether the role waits for related records in order to merge or order them. It is empty for a role that
	// does neither.
	Assembly Assembly `json:"gather,omitempty"`

	// Settings holds the remaining keys of the pipeline file that affect the role's behavior, such as "output" and
	// "attempts". Each value is one line of YAML. If Settings is nil, the settings are unknown, and each node uses those of
	// its own file.
	Settings map[string]string `json:"settings,omitzero"`

	// The remaining fields apply only to taps.

	// Shared is set if all nodes of the role see the same partitions. Otherwise each node has its own partitions.
	Shared bool `json:"shared,omitempty"`

	// Takeover is the failover timeout: how long a shared partition waits for its unresponsive reader before another node
	// resumes it. Zero means 10 s.
	Takeover time.Duration `json:"takeover,omitempty"`

	// Put is set if clients push the records with the command `weir put`. No node serves such a role.
	Put bool `json:"put,omitempty"`

	// Jobs is set if the tap's records are jobs, which are stored in the Raft log.
	Jobs *Jobs `json:"jobs,omitempty"`

	// Origin is set if the records of a Put tap carry provenance headers, which say where in the input they came from.
	Origin bool `json:"origin,omitempty"`

	// CSV is set if the lines of a Put tap are CSV rows.
	CSV bool `json:"csv,omitempty"`
}

// Jobs holds the limits of a pipeline's job queue.
type Jobs struct {
	Max     int `json:"max"`     // maximum number of accepted, unfinished jobs
	History int `json:"history"` // number of finished jobs to retain

	Bytes   int           `json:"bytes,omitempty"`   // total size of unfinished jobs; 0 leaves only the cluster's limit
	Timeout time.Duration `json:"timeout,omitempty"` // per job, unless its submitter sets one; 0 means no timeout
	Partial bool          `json:"partial,omitempty"` // a job that has a result succeeds even if some of its records failed
}

// TakeoverNever is a value for Role.Takeover that makes a partition wait for its reader indefinitely.
const TakeoverNever time.Duration = -1

// SameSettings reports whether two roles have the same Kind, Assembly and Settings. Unknown (nil) settings count as
// empty.
func (r Role) SameSettings(other Role) bool {
	return r.Kind == other.Kind && r.Assembly == other.Assembly && maps.Equal(r.Settings, other.Settings)
}

// MissingTag returns the first tag that the role requires and n is missing, or "" if n has them all.
func (r Role) MissingTag(n Node) string {
	for _, tag := range r.Needs {
		if !slices.Contains(n.Tags, tag) {
			return tag
		}
	}
	return ""
}

// Edge connects an output port of one role to another role.
type Edge struct {
	From string `json:"from"`
	Port string `json:"port,omitempty"` // empty for the role's default output
	To   string `json:"to"`
}

// Graph is a list of edges, in the order in which they appear in the graph's text.
type Graph struct {
	Edges []Edge `json:"edges"`
}

// Pipeline is a named graph together with the descriptions of its roles and the settings of its edges.
type Pipeline struct {
	Name      string      `json:"name"`
	Version   uint64      `json:"version"` // starts at 1 and increases with each apply
	Graph     Graph       `json:"graph"`
	Keys      []EdgeKey   `json:"keys,omitempty"`       // routing keys of the keyed edges, sorted by Edge.String
	Lossy     []EdgeLossy `json:"lossy,omitempty"`      // the edges that drop records, sorted by Edge.String
	Roles     []Role      `json:"roles"`                // sorted by name
	RecordMax int         `json:"record_max,omitempty"` // maximum size of a record's body, in bytes; 0 means 1 MiB

	Compress []EdgeCompress `json:"compress,omitempty"` // the edges with an explicit compression mode, sorted by Edge.String

	Schedule Schedule `json:"schedule,omitzero"` // when to start a run or to submit a job, as in cron; zero means never

	// PinnedNode is the only node that serves the pipeline's roles. It is set if the pipeline uses processors
	// (Role.Processor). Those do the work outside the cluster, so more nodes would only add network hops. If PinnedNode is
	// empty, each node serves the roles that it lists.
	PinnedNode NodeID `json:"home,omitempty"`

	// Bundle is the hash of the shipped files, which form the working directory of the roles that have a Spec. It is empty if
	// they need no files.
	Bundle string `json:"bundle,omitempty"`

	// Owner is the node of the CLI command that runs the pipeline. The cluster removes the pipeline when that node
	// departs. Owner is empty for a long-running pipeline.
	Owner NodeID `json:"owner,omitempty"`

	// PlanFingerprint is the stored plan of a long-running pipeline: an opaque description of the settings that its positions, state
	// and output depend on. It is empty if unknown.
	//
	// Nodes of releases before 0.5.0 discard this field, so the replicas of the cluster state may disagree on it. To keep
	// them identical in all else, a change to PlanFingerprint alone does not increase Version, and the effect of a Raft log entry must
	// never depend on PlanFingerprint.
	PlanFingerprint string `json:"basis,omitempty"`

	// CannotStart lists the nodes that failed to start a role with a Spec, and that therefore do not serve that role. Only
	// the cluster sets this field.
	CannotStart []CannotStart `json:"unfit,omitempty"`
}

// PlanFingerprintBytesMax is the maximum size of Pipeline.PlanFingerprint, which is enough for about 130 roles. The limit exists
// because the cluster state, with all pipelines, must fit into one network frame.
const PlanFingerprintBytesMax = 32 << 10

// CannotStart records that a node is unable to start a role.
type CannotStart struct {
	Role string `json:"role"`
	Node NodeID `json:"node"`
}

// Link identifies the stream that carries the records of one edge from one node to another.
type Link struct {
	Pipeline string
	Edge     Edge
	From, To NodeID
}

// Layout is a list of links, sorted by Link.Compare.
type Layout struct {
	Links []Link
}

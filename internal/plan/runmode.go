package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"weir/internal/base/resources"
	"weir/internal/pipefile"
	"weir/internal/record/fieldprune"
	"weir/topology"
)

// An ExecutionTarget identifies where the roles of a pipeline run.
type ExecutionTarget int

const (
	// LongRunning means that each node serves the roles that it was started with, as under weir start, apply and sim.
	// The file is used unmodified.
	LongRunning ExecutionTarget = iota
	// SingleNode means that one node in this process serves all roles, as under weir run, weir test and --dry.
	SingleNode
	// LocalProcesses means that processes on this machine each serve one role, as under weir up.
	LocalProcesses
	// RemoteCluster means that a cluster serves the roles that can be shipped to it, and a node in this process serves
	// the others, as under --join and --on.
	RemoteCluster
)

// A RunMode describes how a pipeline is run. The same file yields different plans in different run modes: for example,
// a single node needs no replicas. The zero value means long-running nodes without data directories.
type RunMode struct {
	// Place says where the roles run.
	Place ExecutionTarget
	Machine
	// ServedRoles, if not nil, lists the only roles among which this node divides its GPUs.
	ServedRoles []string
	// NodeIndex is the number of this node among those that LocalProcesses starts for its role, from 0.
	NodeIndex int
	// RunName, if set, replaces the pipeline's name, because a cluster may host several runs of one file.
	RunName string
	// DataDir is true if the nodes have data directories.
	DataDir bool
	// Trial is true for a run on sample input, as under --dry and `weir sim`. No later run resumes it.
	Trial bool
	// Keep is true if a sink keeps the output file of an earlier run under another name, instead of replacing it.
	Keep bool
	// Memory is the memory of each node in bytes if all nodes are in this process, and 0 otherwise. If it is set, taps
	// size their blocks (records of many lines) for this machine.
	Memory int64
	// Spread is true if the taps in this process send their records to programs on the nodes of a cluster. They then make their
	// blocks small enough to keep all of those busy. Such a run is never resumed.
	Spread bool
	// Prune allows roles to omit the fields that no later step reads. It requires that a single node runs all roles, and
	// that the caller does not alter them after package assemble has built them.
	Prune bool
	// Columns is how the run's data directory prunes CSV or Parquet, or nil. Plan.ChooseColumns chooses it.
	Columns *fieldprune.StoredColumns
	// Together is true if output is contiguous: the caller supplies sinks that store the records of each source one
	// after another, without interleaving, as the sink of weir mapreduce does.
	Together bool
}

// Machine describes the size of the machine on which roles are assembled.
type Machine struct {
	// CPUs is the number of processes that the machine can keep busy.
	CPUs int
	// Threads is the number of goroutines that should compute concurrently.
	Threads int
	// TotalMemory is how many bytes all processes may use, or 0 if that is unknown.
	TotalMemory int64
	// ListGPUs returns the machine's GPUs. If it is nil, there are none.
	ListGPUs func() resources.GPUList
}

// adaptFile modifies f so that it can run in this mode.
func (m RunMode) adaptFile(f *pipefile.File) {
	f.Pipeline.Name = cmp.Or(m.RunName, f.Pipeline.Name)
	// Only long-running nodes follow a schedule. The other targets run the pipeline once, immediately, so remove a schedule
	// that starts runs (Reads), as opposed to one that submits jobs.
	if m.Place != LongRunning && f.Pipeline.Schedule.Reads() {
		f.Pipeline.Schedule = topology.Schedule{}
	}
	switch m.Place {
	case SingleNode:
		AdaptToSingleNode(f, m.CPUs)
	case RemoteCluster:
		adaptToRemoteCluster(f)
	}
}

// AdaptToSingleNode modifies f so that one node with the given number of CPUs can serve all roles.
//
// A program or an endpoint may spend its time waiting, so one machine can do the work of several nodes. Its role therefore
// gets as many processes (Procs) and records in flight (Capacity) as all the nodes that the file requests would have had
// together.
//
// Two kinds of program get no more processes. One with keyed input may rely on receiving all records of a key, unless it is
// restarted for each record anyway (KindEach). One in `mode: whole` runs once, over all keys.
func AdaptToSingleNode(f *pipefile.File, cpus int) {
	for name, r := range f.Roles {
		keyed := slices.ContainsFunc(f.Pipeline.Keys, func(k topology.EdgeKey) bool { return k.To == name })
		switch kind := kindOf(r); {
		case r.Nodes < 2:
		case kind == KindEndpoint:
			r.Capacity = min(r.Nodes*r.Requests(), pipefile.MaxCapacity) // Requests is the number of concurrent requests of one node.
		case kind == KindProgram && (r.Mode == topology.KindEach || !keyed):
			r.Procs = min(r.Nodes*processLimit(r, cpus), pipefile.MaxProcs)
			r.Capacity = min(r.Nodes*r.Capacity, pipefile.MaxCapacity)
		}
		r.Nodes, r.Needs = 1, nil // Needs lists the tags that a node must have to serve the role.
		r.Local = true            // All nodes are in one process, so the role needs no replica.
		f.Roles[name] = r
	}
	// An aggregate has a generated second role, the total (KindTotal), which combines its partial sums. With several nodes, the
	// sums are routed to them by key. A single node gets them all, so remove that key.
	f.Pipeline.Keys = slices.DeleteFunc(f.Pipeline.Keys, func(k topology.EdgeKey) bool { return kindOf(f.Roles[k.To]) == KindTotal })
	// f.Pipeline, the graph that goes into the Raft log, has its own copy of each role.
	for i := range f.Pipeline.Roles {
		r := &f.Pipeline.Roles[i]
		r.Nodes, r.Needs = min(r.Nodes, 1), nil
	}
}

// adaptToRemoteCluster makes the node in this process the only node of each role that cannot be shipped. The other
// roles learn whether the input ends.
func adaptToRemoteCluster(f *pipefile.File) {
	isEndless := buildPlan(f, RunMode{}).Endless()
	for i, graphRole := range f.Pipeline.Roles {
		r := f.Roles[graphRole.Name]
		if r.Endless = isEndless; !f.IsShippable(graphRole.Name) {
			r.Nodes, r.Needs = 1, nil
			f.Pipeline.Roles[i].Needs = nil
		}
		f.Roles[graphRole.Name] = r
	}
}

// CapNodeCounts limits the node count of each whole-input role (`mode: whole`) to the number of nodes that a cluster has for
// that role, which available returns. In a topology.Role, only such roles have a node count.
func CapNodeCounts(p *topology.Pipeline, available func(topology.Role) int) {
	for i, r := range p.Roles {
		p.Roles[i].Nodes = min(r.Nodes, max(available(r), 1))
	}
}

// A LocalNode is one of the processes that weir up starts.
type LocalNode struct {
	ID   string
	Role string // "" for a node that serves no role and exists only as a potential voter
}

// LocalNodeIndex returns the RunMode.NodeIndex of the LocalNode with the given ID.
func LocalNodeIndex(id string) int {
	number, _ := strconv.Atoi(id[strings.LastIndexByte(id, '-')+1:])
	return max(number-1, 0)
}

// LocalNodes lists the processes that `weir up` starts: the requested number for each role, with taps first. It then adds
// nodes without a role until minSafeVoters nodes are safe as Raft voters. A node is safe if its failure stops no role: either
// it serves none, or its role has another node and is neither a tap nor a sink.
func (p *Plan) LocalNodes(minSafeVoters int) []LocalNode {
	var taps, rest []LocalNode
	safeVoters := 0
	usedIDs := make(map[string]bool)
	for _, name := range p.Roles() {
		r := p.role(name)
		// Two kinds of role need no node of their own. One is a tap whose records clients send to any node with `weir put`
		// (Unserved). The other is the total of an aggregate, or a converter of slices, which the nodes of the role before it serve.
		if r.tapTraits.Unserved || r.kind == KindTotal || p.ConvertsSlices(name) {
			continue
		}
		n := max(r.Nodes, 1)
		for i := range n {
			node := LocalNode{ID: fmt.Sprintf("%s-%d", name, i+1), Role: name}
			usedIDs[node.ID] = true
			if r.kind == KindTap {
				taps = append(taps, node)
			} else {
				rest = append(rest, node)
			}
		}
		if r.kind != KindTap && r.kind != KindSink && n > 1 {
			safeVoters += n
		}
	}
	nodes := append(taps, rest...)
	for i := 1; safeVoters < minSafeVoters; i++ {
		if id := fmt.Sprintf("voter-%d", i); !usedIDs[id] {
			nodes = append(nodes, LocalNode{ID: id})
			safeVoters++
		}
	}
	return nodes
}

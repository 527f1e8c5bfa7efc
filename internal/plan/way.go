package plan

import (
	"cmp"
	"fmt"
	"slices"

	"weir/internal/pipefile"
	"weir/topology"
)

// ExecutionTarget is where the roles of a pipeline run.
type ExecutionTarget int

const (
	// LongRunning nodes each serve the roles that they were started with, as under weir start, apply and sim. The file holds as it is.
	LongRunning ExecutionTarget = iota
	// SingleNode serves all roles in this process, as under weir run, test and --dry.
	SingleNode
	// LocalProcesses on this machine each serve one role, as under weir up.
	LocalProcesses
	// RemoteCluster serves the roles that travel, and a node in this process serves the others, as under --join and --on.
	RemoteCluster
)

// RunMode says how a pipeline runs. The zero value is standing nodes without data directories.
type RunMode struct {
	Place ExecutionTarget
	Machine
	// RunName replaces the name of the pipeline, since a cluster may have several runs of one file; "": it stays.
	RunName string
	// DataDir says that the nodes have data directories.
	DataDir bool
	// Trial says that the taps give samples, whose end is final, as under --dry and weir sim.
	Trial bool
	// Keep says that a sink renames the file of an earlier run. Otherwise it replaces that file.
	Keep bool
	// Memory is that of each node, in bytes, if all nodes are in this process; else 0. Taps then fit their blocks to the machine.
	Memory int64
	// Spread says that taps fit their blocks to the workers of a cluster, in a run that is never resumed.
	Spread bool
	// Prune lets roles leave out the fields that no later step reads. It needs one node that runs all roles as they were assembled.
	Prune bool
	// Together says that the caller's sinks keep the records of each source together, as that of weir mapreduce does.
	Together bool
}

// Machine is the size of the machine on which roles are assembled.
type Machine struct {
	// CPUs is how many processes it can keep busy.
	CPUs int
	// Threads is how many goroutines should compute at once.
	Threads int
}

// fit changes a file so that it can run in this way.
func (w RunMode) fit(f *pipefile.File) {
	f.Pipeline.Name = cmp.Or(w.RunName, f.Pipeline.Name)
	if w.Place != LongRunning && f.Pipeline.Schedule.Reads() { // It runs once, now.
		f.Pipeline.Schedule = topology.Schedule{}
	}
	switch w.Place {
	case SingleNode:
		AdaptToSingleNode(f, w.CPUs)
	case RemoteCluster:
		fitCaller(f)
	}
}

// AdaptToSingleNode changes a file so that one node with so many CPUs can serve it all. A program or an endpoint may spend its time waiting, so
// its role gets the processes and the capacity of all its nodes together. The exception is a program that stays and has keys: it may
// rely on getting all records of a key. The program of a whole role runs once, over all keys.
func AdaptToSingleNode(f *pipefile.File, cpus int) {
	for name, r := range f.Roles {
		keyed := slices.ContainsFunc(f.Pipeline.Keys, func(k topology.EdgeKey) bool { return k.To == name })
		switch kind := kindOf(r); {
		case r.Nodes < 2:
		case kind == KindEndpoint:
			r.Capacity = min(r.Nodes*r.Requests(), pipefile.MaxCapacity)
		case kind == KindProgram && (r.Mode == topology.KindEach || !keyed):
			r.Procs = min(r.Nodes*cmp.Or(r.Procs, cpus), pipefile.MaxProcs)
			r.Capacity = min(r.Nodes*r.Capacity, pipefile.MaxCapacity)
		}
		r.Nodes, r.Needs = 1, nil
		r.Local = true
		f.Roles[name] = r
	}
	// One node has all groups of an aggregate, so its partial sums need not be parted by key.
	f.Pipeline.Keys = slices.DeleteFunc(f.Pipeline.Keys, func(k topology.EdgeKey) bool { return kindOf(f.Roles[k.To]) == KindTotal })
	for i := range f.Pipeline.Roles {
		r := &f.Pipeline.Roles[i]
		r.Nodes, r.Needs = min(r.Nodes, 1), nil
	}
}

// fitCaller makes the node in this process the only one of each role that does not travel.
func fitCaller(f *pipefile.File) {
	for i, logged := range f.Pipeline.Roles {
		if r := f.Roles[logged.Name]; !f.IsShippable(logged.Name) {
			r.Nodes, r.Needs = 1, nil
			f.Roles[logged.Name] = r
			f.Pipeline.Roles[i].Needs = nil
		}
	}
}

// CapNodeCounts gives each whole role no more nodes than a cluster has for it. servers counts these.
func CapNodeCounts(p *topology.Pipeline, servers func(topology.Role) int) {
	for i, r := range p.Roles {
		p.Roles[i].Nodes = min(r.Nodes, max(servers(r), 1))
	}
}

// LocalNode is one process that weir up runs.
type LocalNode struct {
	ID   string
	Role string // "" = none: a member that may vote
}

// LocalNodes lists the processes of the pipeline: `nodes` of each role, taps first. Then it adds nodes without a role until there are
// enough good voters. A good voter serves no role, or a program's role that has another node, so its death stops no role.
func (p *Plan) LocalNodes(voters int) []LocalNode {
	var taps, rest []LocalNode
	good := 0
	taken := make(map[string]bool)
	for _, name := range p.Roles() {
		r := p.of(name)
		if r.tap.Unserved || r.kind == KindTotal {
			continue // Any node is asked, or the nodes of the aggregate serve it.
		}
		n := max(r.Nodes, 1)
		for i := range n {
			node := LocalNode{ID: fmt.Sprintf("%s-%d", name, i+1), Role: name}
			taken[node.ID] = true
			if r.kind == KindTap {
				taps = append(taps, node)
			} else {
				rest = append(rest, node)
			}
		}
		if r.kind != KindTap && r.kind != KindSink && n > 1 {
			good += n
		}
	}
	nodes := append(taps, rest...)
	for i := 1; good < voters; i++ {
		if id := fmt.Sprintf("voter-%d", i); !taken[id] {
			nodes = append(nodes, LocalNode{ID: id})
			good++
		}
	}
	return nodes
}

// Package load provides the synthetic workload of simulated nodes: taps that generate numbered records, handlers that
// take time and fail, and sinks that write to simulated disks. It reports what the nodes do with the records to a
// check.History.
//
// What happens to a record depends only on the seed, the record and its path through the graph, never on the order of
// calls. The checks therefore know it in advance (Workload.Expect). The package starts no goroutines.
//
// Programs that use weir do not need this package.
package load

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"weir/internal/fault"
	"weir/node"
	"weir/sim/internal/check"
	"weir/stream"
	"weir/stream/datapath"
	"weir/topology"
)

// pipelineName is the name of the simulated pipeline.
const pipelineName = "sim"

const (
	// A tap reads records in bursts, because the cost of a simulation grows with the number of packets, and single
	// records cost ten times as much. The time between bursts is at least minBurstInterval. In a large cluster it grows,
	// up to maxBurstInterval, so that a burst has burstRecordsPerNode records for each node of the largest role.
	minBurstInterval    = 200 * time.Millisecond
	maxBurstInterval    = time.Second
	burstRecordsPerNode = 10
	// The service time is how long a role takes for one record. It is 0.5 to 1.5 times the role's average, rounded to a
	// multiple of the average divided by serviceTimeSteps. That leaves only three distinct times, so many records finish
	// together and are acked in one packet.
	serviceTimeSteps = 2
	// Usually all records of a burst have the same service time. In one of every mixedBurstPeriod bursts, each record has
	// its own, so that records finish out of order.
	mixedBurstPeriod = 4
)

// Workload creates the taps, handlers and sinks for the nodes of one simulated run, and holds the inputs, which outlive
// the nodes.
//
// The body of a record is "NUMBER PATH SUM", padded with dots. NUMBER is that of the source record, PATH lists the roles
// that the record has passed, and SUM is a checksum of both and the seed, which reveals corruption. Each record of a
// partition becomes available ("due") at a fixed time.
type Workload struct {
	seed              uint64
	pipeline          topology.Pipeline
	minimalPipeline   topology.Pipeline // the pipeline without the roles that a scenario may remove for a while
	roles             map[string]Role
	bodySize          int               // minimum size of a body, in bytes
	numKeys           uint64            // number of distinct record keys; 0 if records have none
	forkOf            map[string]string // maps each merge to the fork whose branches it joins
	mayReorderOutputs bool              // roles that emit two outputs for an input vary their order between attempts
	memoryLimit       uint64            // bytes of records that a node's send windows may hold
	reruns            bool              // the pipeline runs more than once, so taps keep a read history
	history           *check.History
	rate              int           // records per second, of all taps together
	recordInterval    time.Duration // average time between records of one partition
	burstInterval     time.Duration // time between a tap's bursts of reads
	stopped           chan struct{} // closed by Stop
	crashes           chan Crash

	// mu protects the fields below, and all partitions.
	mu            sync.Mutex
	partitions    map[string]*partition // the current partition of each name
	numPartitions uint64                // partitions created so far, including replaced ones
	stoppedAt     time.Time             // set by Stop; taps read no records that are due later
	inputEndAt    time.Time             // set by EndInput; records due later belong to the next run
	lastReadAt    time.Time             // when a tap last read a record

	failedWrites map[topology.NodeID][]check.Event // by sink node: the records of its last failed write

	dataDirs           string          // the parent of the nodes' data directories, once a scan for dead letters has run
	scannedDeadLetters map[uint64]bool // the IDs of the dead letters that the last scan found
}

// Config describes a workload.
type Config struct {
	Graph   topology.Graph
	Roles   []Role               // one for each role of the graph
	Rate    int                  // records per second, of all taps together
	Size    int                  // minimum size of a record, in bytes
	Keys    int                  // number of distinct record keys; 0 if the edges are not keyed
	Lossy   []topology.EdgeLossy // the lossy edges, with their drop policies
	Memory  int                  // bytes that a node's send windows may hold; 0 selects weir's default
	Reruns  bool                 // the pipeline runs more than once, so taps keep a read history
	Seed    uint64
	History *check.History

	Schedule string // a cron expression; if empty, the taps read all the time
}

// New returns the workload that cfg describes.
func New(cfg Config) *Workload {
	w := &Workload{
		seed: cfg.Seed, history: cfg.History, stopped: make(chan struct{}), crashes: make(chan Crash),
		// Runs on a cron schedule are reruns too.
		reruns: cfg.Reruns || cfg.Schedule != "", bodySize: cfg.Size, numKeys: uint64(cfg.Keys),
		memoryLimit: uint64(cmp.Or(cfg.Memory, datapath.MemoryDefault)),
		pipeline:    topology.Pipeline{Name: pipelineName, Graph: cfg.Graph, Lossy: cfg.Lossy, Schedule: topology.Schedule{Cron: cfg.Schedule}},
		roles:       make(map[string]Role), forkOf: make(map[string]string), mayReorderOutputs: true, partitions: make(map[string]*partition),
		failedWrites: make(map[topology.NodeID][]check.Event),
	}
	partitions, maxNodes, optional := 0, 0, make(map[string]bool)
	for _, r := range cfg.Roles {
		maxNodes = max(maxNodes, r.Nodes)
		w.roles[r.Name], optional[r.Name] = r, r.Optional
		// Shared marks a tap whose nodes all see the same partitions, and Takeover is how long one of those waits for a
		// failed reader.
		w.pipeline.Roles = append(w.pipeline.Roles, topology.Role{
			Name: r.Name, Kind: r.Kind, Nodes: r.wholeInputNodes(), Send: r.Send, Needs: r.requiredTags(), Shared: r.Shared, Takeover: r.Takeover,
			Assembly: r.Assembly,
		})
		w.mayReorderOutputs = w.mayReorderOutputs && r.Assembly == "" // not if the graph has a merge or an ordered role
		partitions += r.partitionCount()
	}
	slices.SortFunc(w.pipeline.Roles, func(a, b topology.Role) int { return cmp.Compare(a.Name, b.Name) })
	for _, r := range cfg.Roles {
		if r.Assembly == topology.AssemblyParts { // the role is a merge
			w.forkOf[r.Name] = w.pipeline.ForkOf(r.Name)
		}
	}
	w.pipeline.Keys = w.edgeKeys(cfg.Graph)
	w.minimalPipeline = w.Without(optional)
	w.rate = max(cfg.Rate, 1)
	w.recordInterval = w.intervalFor(max(partitions, 1))
	w.burstInterval = time.Second * time.Duration(maxNodes*burstRecordsPerNode) / time.Duration(max(cfg.Rate, 1))
	w.burstInterval = min(max(w.burstInterval.Truncate(minBurstInterval), minBurstInterval), maxBurstInterval)
	return w
}

// edgeKeys returns the key configuration for the edges of g, if records have keys. Edges into a merge or an ordered
// role are left out, because weir keys those itself.
func (w *Workload) edgeKeys(g topology.Graph) (keys []topology.EdgeKey) {
	for _, e := range g.Edges {
		if w.numKeys > 0 && w.roles[e.To].Assembly == "" {
			keys = append(keys, topology.EdgeKey{Edge: e, Key: topology.Key{Kind: topology.KeyHeader, Name: keyHeader}})
		}
	}
	return keys
}

// intervalFor returns the time between records of one partition, if this many partitions share the workload's rate.
func (w *Workload) intervalFor(partitions int) time.Duration {
	return time.Second * time.Duration(partitions) / time.Duration(w.rate)
}

// Pipeline returns the pipeline that the nodes run.
func (w *Workload) Pipeline() topology.Pipeline { return w.pipeline }

// Memory returns how many bytes a node's send windows may hold.
func (w *Workload) Memory() int64 { return int64(w.memoryLimit) }

// Crashes delivers a request whenever a record is planned to crash its node. The receiver must kill the node.
func (w *Workload) Crashes() <-chan Crash { return w.crashes }

// Tags returns the tags of the node called name, which serves role. A role can require a tag, so that only nodes with
// that tag run it. Nodes are numbered from 1 in their names, and those up to the number Role.Tagged get the tag.
func (w *Workload) Tags(role, name string) []string {
	if r := w.roles[role]; check.NumberOf(name) <= r.Tagged {
		return r.requiredTags()
	}
	return nil
}

// Role creates the named role for a node. faults, whose type is called Pace, is the node's fault injector, which can
// stall, slow down or fail its work. A sink writes to the simulated disk of mount, and a whole-input role to files in
// dir. A tap's partitions are named after the node, unless all nodes of the tap share the same partitions.
func (w *Workload) Role(name string, id topology.NodeID, mount *fault.Mount, dir string, faults *Pace) (node.Role, error) {
	r := w.roles[name]
	role := node.Role{Name: name, Capacity: r.Capacity, Attempts: maxAttempts, Deadline: r.Deadline, Assembly: r.assemblyConfig()}
	role.Backoff = stream.Backoff{Min: minBackoff, Max: maxBackoff}
	switch r.Kind {
	case topology.KindTap:
		t := &generatorTap{w, id, r, faults, w.recordInterval}
		// If the pipeline runs more than once, a tap keeps a read history and reads only new input. The exception is a tap marked
		// Live, whose input cannot be read a second time anyway.
		if role.Tap = t; w.reruns && !r.Live {
			role.Tap = incrementalTap{generatorTap: t}
		}
	case topology.KindWhole:
		var err error
		role.Tap, role.Sink, err = w.newWholeInputRole(r, id, mount, dir, faults)
		return role, err
	case topology.KindSink:
		file, err := openFileSink(StoreOf(name, id), mount) // StoreOf returns the path of the sink's file
		if err != nil {
			return role, err
		}
		role.Sink = &checkedSink{fileSink: file, w: w, id: id, role: r, faults: faults, disk: mount}
	default:
		role.Handler = &roleHandler{w: w, id: id, role: r, faults: faults, hasOutputs: len(w.pipeline.Graph.Out(name)) > 0}
		if r.Procs > 0 {
			role.Handler = w.newProcessPool(id, r, role.Handler)
		}
		if r.Batch == 0 {
			role.Procs = r.Procs
		}
	}
	return role, nil
}

// Stop ends the input for good: the taps read only the records that are already due.
func (w *Workload) Stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.stoppedAt.IsZero() {
		w.stoppedAt = time.Now()
		close(w.stopped)
	}
}

// Acked returns the number of distinct records that have been acked to their taps.
func (w *Workload) Acked() uint64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	n := uint64(0)
	for _, p := range w.partitions {
		n += p.acked.count
	}
	return n
}

// LastRead returns when a tap last read a record.
func (w *Workload) LastRead() time.Time {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.lastReadAt
}

// Settled reports whether the run is complete: all taps have read all their records and received all acks. The same
// must hold for the output of every node of a whole-input role.
func (w *Workload) Settled() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	finishedPartitions := make(map[string]int)
	for _, p := range w.partitions {
		if !p.isFinished() {
			return false
		}
		finishedPartitions[check.TapOf(p.name)]++
	}
	for _, r := range w.roles {
		// Each node of a whole-input role emits its output as one partition.
		if finishedPartitions[r.Name] < r.wholeInputNodes() {
			return false
		}
	}
	return w.areAllOpenedLocked()
}

const (
	// maxAttempts is the number of times that a record may be tried.
	maxAttempts = 3
	// minBackoff and maxBackoff bound the pause between two attempts. It is short, since a failing record blocks its key.
	minBackoff, maxBackoff = 2 * time.Millisecond, 5 * time.Millisecond
	// baseSettleTimeout is the time after the last fault and the last read within which all records must be acked.
	// Workload.Settle extends it, depending on the roles.
	baseSettleTimeout = 10 * time.Second
	// defaultTakeoverDelay is how long a partition waits for its failed node by default, before another node takes it over.
	// Package node has the same default.
	defaultTakeoverDelay = 10 * time.Second
	// maxEvictionDelay is how long the cluster may take to evict a dead node.
	maxEvictionDelay = 10 * time.Second
	// maxEndOfInputDelay is how long a whole-input role may take to learn that its input is complete.
	maxEndOfInputDelay = 5 * time.Second
	// edgeOvershootBytes is how far each edge may exceed the node's memory limit. It allows for a few batches that are being
	// written, or that cannot be sent yet because their keys' slots are not ready.
	edgeOvershootBytes = 512 << 10
	// sinkCapacity is the number of records that a sink works on concurrently. A sink grants the maximum credit.
	sinkCapacity = check.CreditMax
)

// Settle returns the timeout for acks: the time after the last fault and the last read within which all records must be
// acked. Quarantine, handler deadlines, eviction, whole-input roles and the takeover of partitions each extend it.
func (w *Workload) Settle() time.Duration {
	total := baseSettleTimeout
	for _, r := range w.roles {
		if r.Hangs > 0 { // some records block until the deadline of each attempt
			total += maxAttempts * r.Deadline
		}
		// A role of the kind KindGo has a handler. In quarantine, it handles the records of a dead node one at a time.
		if r.Kind == topology.KindGo {
			total += time.Duration(cmp.Or(r.Capacity, stream.CapacityDefault)) * 3 * r.Takes / 2 // r.Takes is the average service time
		}
		if w.numKeys > 0 || r.Assembly != "" { // the slots of a dead node wait until it is evicted
			total += maxEvictionDelay
		}
		if r.Kind == topology.KindWhole {
			total += maxEndOfInputDelay + 3*r.Takes/2
		}
		if r.Shared { // another node takes over the partitions of a failed one after this delay
			total += cmp.Or(r.Takeover, defaultTakeoverDelay)
		}
	}
	return total
}

// Expect returns the expectations against which a run of this workload is checked.
func (w *Workload) Expect() check.Expect {
	// Fate returns the planned behavior of a record at a role, such as to fail or hang. Once forbids duplicates in the sinks'
	// files, and Ledgers says that taps keep a read history. The maps have an entry for each role, and are filled in below.
	x := check.Expect{
		Outcomes: w.expectedOutcomes(),
		Fate:     func(role string, n uint64, path string) check.Fate { return w.planFate(w.roles[role], n, path) },
		Capacity: make(map[string]int), Tagged: make(map[string]int), Live: make(map[string]bool), Whole: make(map[string]bool),
		Ordered:  make(map[string]map[uint64]int),
		Attempts: maxAttempts, Once: true, Ledgers: w.reruns, Settle: w.Settle(),
		Memory: w.memoryLimit + edgeOvershootBytes*uint64(len(w.pipeline.Graph.Edges)),
		Late:   make(map[string]bool), Merges: make(map[string]bool), Keys: w.numKeys, Stall: w.Stall(),
		AfterMerge: make(map[string]bool), Downstream: make(map[string]map[string]bool),
	}
	for _, l := range w.pipeline.Lossy {
		if w.roles[l.From].Kind == topology.KindTap && w.roles[l.To].Kind == topology.KindSink {
			x.Lossy = append(x.Lossy, l.Edge)
		}
	}
	for merge := range w.forkOf { // The records of one key may be merged on different nodes.
		x.AfterMerge[merge] = true
		w.markDownstream(merge, x.AfterMerge)
	}
	for name, r := range w.roles {
		if r.Assembly == topology.AssemblyOrder {
			x.Ordered[name] = make(map[uint64]int)
			for _, o := range x.Outcomes {
				o.Rank(name, x.Ordered[name]) // number the outputs in their required order
			}
		}
		x.Fails += r.Fails        // the planned failure rate
		x.Tagged[name] = r.Tagged // how many of the role's nodes have the tag that it requires
		_, x.Merges[name] = w.forkOf[name]
		x.Whole[name] = r.Kind == topology.KindWhole
		x.Late[name] = w.pipeline.AfterLossy(name) // downstream of a lossy edge, records may arrive late
		switch r.Kind {
		case topology.KindTap:
			x.Live[name] = r.Live // the tap cannot read a record twice
			x.Downstream[name] = make(map[string]bool)
			w.markDownstream(name, x.Downstream[name])
			maps.DeleteFunc(x.Downstream[name], func(role string, _ bool) bool { return w.pipeline.AfterLossy(role) })
		case topology.KindSink, topology.KindWhole:
			x.Capacity[name] = sinkCapacity
		default:
			x.Capacity[name] = cmp.Or(r.Procs*max(r.Batch, 1), r.Capacity, stream.CapacityDefault)
		}
	}
	return x
}

// markDownstream marks all roles that the outputs of role can reach.
func (w *Workload) markDownstream(role string, marked map[string]bool) {
	for _, e := range w.pipeline.Graph.Out(role) {
		if !marked[e.To] {
			marked[e.To] = true
			w.markDownstream(e.To, marked)
		}
	}
}

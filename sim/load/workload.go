// Package load, which programs that use weir do not need, is the work of simulated nodes: taps that read numbered records, handlers that
// take time and fail, sinks that write to simulated disks. It tells the history what the nodes do with the records.
//
// What happens to a record follows from the seed, the record and its path, never from the order of calls. So the
// checks know it in advance (Workload.Expect). The package starts no goroutines.
package load

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"weir/node"
	"weir/sim/check"
	"weir/sim/fault"
	"weir/stream"
	"weir/topology"
)

// pipelineName is the name of a simulated pipeline.
const pipelineName = "sim"

const (
	// readEvery is the shortest time between two reads of a tap. A tap reads records in blocks, because the cost of
	// virtual time is the number of packets: single records cost ten times as much. In a large cluster the time
	// is longer, up to readEveryMax, so that a block has readFor records for each node of the largest role.
	readEvery    = 200 * time.Millisecond
	readEveryMax = time.Second
	readFor      = 10
	// takesGrains is how many different service times there are, from 0.5 to 1.5 times the average. Records that end
	// together are acked in one packet.
	takesGrains = 2
	// takesMixed: in one of so many blocks each record has its own service time, so that records end out of order.
	// In the other blocks all records take the same time.
	takesMixed = 4
)

// Workload makes the roles of the nodes in one run. The body of a record is "NUMBER PATH SUM": the root's number, the
// roles that it passed, and a checksum of these and the seed, which shows a wrong body. Points fill it up to
// its size.
type Workload struct {
	seed     uint64
	pipeline topology.Pipeline
	least    topology.Pipeline // without the optional roles
	roles    map[string]Role
	size     int               // of a body, at least
	keys     uint64            // how many keys records have; 0 = none
	forks    map[string]string // by merge: the role whose copies it merges
	mixes    bool              // roles that make two records of one do so in an order that changes
	memory   uint64            // that a node's windows may hold
	reruns   bool
	history  *check.History
	rate     int           // records a second, of all taps together
	gap      time.Duration // between records of one partition
	every    time.Duration // between reads of a tap
	stopped  chan struct{}
	crashes  chan Crash

	mu         sync.Mutex
	partitions map[string]*partition // by name, as they are now
	inputs     uint64                // number of partitions so far, with replaced ones
	end        time.Time             // taps read no records that are due later; zero = not stopped
	cut        time.Time             // nor do those of this run; zero = it is the last one
	last       time.Time             // when the last record was read

	unsynced map[topology.NodeID][]check.Event // by sink: the records of its last failed write

	dataDirs       string          // the argument of the last ScanLetters; "" = there was none
	scannedLetters map[uint64]bool // the IDs of the dead letters that it found
}

// Config describes a workload.
type Config struct {
	Graph   topology.Graph
	Roles   []Role // those of the graph
	Rate    int    // records a second, of all taps together
	Size    int    // bytes of a record, at least
	Keys    int    // how many keys records have; 0 = the edges have none
	Lossy   []topology.EdgeLossy
	Memory  int  // bytes that a node's windows may hold; 0 = the product's default
	Reruns  bool // there are several runs, so taps keep a ledger
	Seed    uint64
	History *check.History

	Schedule string // a cron line; "" = the taps read all the time
}

// New makes a workload.
func New(s Config) *Workload {
	w := &Workload{
		seed: s.Seed, history: s.History, stopped: make(chan struct{}), crashes: make(chan Crash),
		reruns: s.Reruns || s.Schedule != "", size: s.Size, keys: uint64(s.Keys), memory: uint64(cmp.Or(s.Memory, stream.MemoryDefault)),
		pipeline: topology.Pipeline{Name: pipelineName, Graph: s.Graph, Lossy: s.Lossy, Schedule: topology.Schedule{Cron: s.Schedule}},
		roles:    make(map[string]Role), forks: make(map[string]string), mixes: true, partitions: make(map[string]*partition),
		unsynced: make(map[topology.NodeID][]check.Event),
	}
	parts, most, optional := 0, 0, make(map[string]bool)
	for _, r := range s.Roles {
		most = max(most, r.Nodes)
		w.roles[r.Name], optional[r.Name] = r, r.Optional
		w.pipeline.Roles = append(w.pipeline.Roles, topology.Role{
			Name: r.Name, Kind: r.Kind, Nodes: r.wholeNodes(), Send: r.Send, Needs: r.needs(), Shared: r.Shared, Takeover: r.Takeover,
			Gather: r.Gather,
		})
		w.mixes = w.mixes && r.Gather == ""
		parts += r.inputs()
	}
	slices.SortFunc(w.pipeline.Roles, func(a, b topology.Role) int { return cmp.Compare(a.Name, b.Name) })
	for _, r := range s.Roles {
		if r.Gather == topology.GatherParts {
			w.forks[r.Name] = w.pipeline.ForkOf(r.Name)
		}
	}
	w.pipeline.Keys = w.keysOf(s.Graph)
	w.least = w.Without(optional)
	w.rate = max(s.Rate, 1)
	w.gap = w.gapOf(max(parts, 1))
	w.every = time.Second * time.Duration(most*readFor) / time.Duration(max(s.Rate, 1))
	w.every = min(max(w.every.Truncate(readEvery), readEvery), readEveryMax)
	return w
}

// keysOf returns the keys of the edges, if records have keys. The product has its own for edges to a role that gathers.
func (w *Workload) keysOf(g topology.Graph) (keys []topology.EdgeKey) {
	for _, e := range g.Edges {
		if w.keys > 0 && w.roles[e.To].Gather == "" {
			keys = append(keys, topology.EdgeKey{Edge: e, Key: topology.Key{Kind: topology.KeyHeader, Name: keyHeader}})
		}
	}
	return keys
}

// gapOf returns the time between records of one partition, where so many are read at the workload's rate.
func (w *Workload) gapOf(parts int) time.Duration {
	return time.Second * time.Duration(parts) / time.Duration(w.rate)
}

// Pipeline returns the pipeline that the nodes run.
func (w *Workload) Pipeline() topology.Pipeline { return w.pipeline }

// Memory returns how many bytes a node's windows may hold.
func (w *Workload) Memory() int64 { return int64(w.memory) }

// Crashes delivers records that crash their nodes. The receiver must end the node.
func (w *Workload) Crashes() <-chan Crash { return w.crashes }

// Tags returns the tags of a role's node. The node's name decides whether it has them.
func (w *Workload) Tags(role, name string) []string {
	if r := w.roles[role]; check.NumberOf(name) <= r.Tagged {
		return r.needs()
	}
	return nil
}

// Role makes a role for a node, which works at the given pace. Its sink writes to the disk m, a whole role to files in dir. Its tap reads
// partitions that are named after the node.
func (w *Workload) Role(name string, id topology.NodeID, m *fault.Mount, dir string, pace *Pace) (node.Role, error) {
	r := w.roles[name]
	made := node.Role{Name: name, Capacity: r.Capacity, Attempts: attemptsMax, Deadline: r.Deadline, Gather: r.gather()}
	made.Backoff = stream.Backoff{Min: backoffMin, Max: backoffMax}
	switch r.Kind {
	case topology.KindTap:
		t := &tap{w, id, r, pace, w.gap}
		if made.Tap = t; w.reruns && !r.Live {
			made.Tap = rereadTap{tap: t}
		}
	case topology.KindWhole:
		var err error
		made.Tap, made.Sink, err = w.whole(r, id, m, dir, pace)
		return made, err
	case topology.KindSink:
		file, err := openStore(StoreOf(name, id), m)
		if err != nil {
			return made, err
		}
		made.Sink = &checkedSink{fileSink: file, w: w, id: id, role: r, pace: pace, disk: m}
	default:
		made.Handler = &handler{w: w, id: id, role: r, pace: pace, emits: len(w.pipeline.Graph.Out(name)) > 0}
	}
	return made, nil
}

// Stop makes the taps end: they read only records that are due already.
func (w *Workload) Stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.end.IsZero() {
		w.end = time.Now()
		close(w.stopped)
	}
}

// Acked returns how many different records were acked to their taps.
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
	return w.last
}

// Settled reports whether all taps have read all their records, and got all acks. So must have the whole roles for what they print.
func (w *Workload) Settled() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	begun := make(map[string]int)
	for _, p := range w.partitions {
		if !p.ended || p.again.count+p.first < p.read {
			return false
		}
		begun[check.TapOf(p.name)]++
	}
	for _, r := range w.roles {
		if begun[r.Name] < r.wholeNodes() {
			return false
		}
	}
	return true
}

const (
	// attemptsMax is how often a record may be tried.
	attemptsMax = 3
	// backoffMin and backoffMax bound the pause between two attempts: short, since a record that fails holds up its key.
	backoffMin, backoffMax = 2 * time.Millisecond, 5 * time.Millisecond
	// settleMax is how long after the last fault and the last read all must be acked, if no role takes longer.
	settleMax = 10 * time.Second
	// takeoverMax is how long a shared partition waits for its node by default (as in package node).
	takeoverMax = 10 * time.Second
	// evictMax is how long it takes until the cluster has given up a dead node.
	evictMax = 10 * time.Second
	// wholeMax is how long it takes until a whole role knows that all of its input is there.
	wholeMax = 5 * time.Second
	// edgeSlack is how far an edge may exceed the node's memory, in bytes: a few batches, which are being written or wait for their slots.
	edgeSlack = 512 << 10
	// sinkCapacity is how many records a sink works on at once. It gets the largest credit.
	sinkCapacity = check.CreditMax
)

// Settle returns the time after the last fault and the last read within which all records must be acked. Quarantine,
// deadlines and the takeover of partitions make it longer.
func (w *Workload) Settle() time.Duration {
	all := settleMax
	for _, r := range w.roles {
		if r.Hangs > 0 {
			all += attemptsMax * r.Deadline
		}
		if r.Kind == topology.KindGo { // quarantine: the records of a dead node are handled one by one
			all += time.Duration(cmp.Or(r.Capacity, stream.CapacityDefault)) * 3 * r.Takes / 2
		}
		if w.keys > 0 || r.Gather != "" { // the slots of a dead node wait until it is evicted
			all += evictMax
		}
		if r.Kind == topology.KindWhole {
			all += wholeMax + 3*r.Takes/2
		}
		if r.Shared {
			all += cmp.Or(r.Takeover, takeoverMax)
		}
	}
	return all
}

// Expect returns what must be true of a run.
func (w *Workload) Expect() check.Expect {
	x := check.Expect{
		Outcomes: w.outcomes(),
		Fate:     func(role string, n uint64, path string) check.Fate { return w.fate(w.roles[role], n, path) },
		Capacity: make(map[string]int), Tagged: make(map[string]int), Live: make(map[string]bool), Whole: make(map[string]bool),
		Ordered:  make(map[string]map[uint64]int),
		Attempts: attemptsMax, Once: true, Ledgers: w.reruns, Settle: w.Settle(),
		Memory: w.memory + edgeSlack*uint64(len(w.pipeline.Graph.Edges)),
		Late:   make(map[string]bool), Merges: make(map[string]bool),
	}
	for _, l := range w.pipeline.Lossy {
		if w.roles[l.From].Kind == topology.KindTap && w.roles[l.To].Kind == topology.KindSink {
			x.Lossy = append(x.Lossy, l.Edge)
		}
	}
	if len(w.forks) == 0 { // several nodes of a merge share a key
		x.Keys = w.keys
	}
	for name, r := range w.roles {
		if r.Gather == topology.GatherOrder {
			x.Ordered[name] = make(map[uint64]int)
			for _, o := range x.Outcomes {
				o.Rank(name, x.Ordered[name])
			}
		}
		x.Fails += r.Fails
		x.Tagged[name] = r.Tagged
		_, x.Merges[name] = w.forks[name]
		x.Whole[name] = r.Kind == topology.KindWhole
		x.Late[name] = w.pipeline.BehindLossy(name)
		switch r.Kind {
		case topology.KindTap:
			x.Live[name] = r.Live
		case topology.KindSink, topology.KindWhole:
			x.Capacity[name] = sinkCapacity
		default:
			x.Capacity[name] = cmp.Or(r.Capacity, stream.CapacityDefault)
		}
	}
	return x
}

package simmodel

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"time"

	"weir/internal/assemble"
	"weir/internal/connector/kinds"
	"weir/internal/fault"
	"weir/internal/plan"
	"weir/node"
	"weir/node/api"
	"weir/sim/internal/check"
	"weir/sim/internal/load"
	"weir/stream"
	"weir/stream/datapath"
	"weir/topology"
)

// minStuckTimeout is the minimum time without progress, after the last fault, before a run counts as stuck. It allows
// for an eviction, a partition takeover and an election, one after the other.
const minStuckTimeout = 30 * time.Second

// Load describes how much input the taps read.
type Load struct {
	Rate   int                 // lines per second, of all taps together
	Length time.Duration       // for how long the input keeps arriving, in virtual time
	Nodes  map[string][]string // by role: the names of its nodes at the start of the run
}

// Config configures a Run.
type Config struct {
	Load
	Roles     []load.Role // for each role: how many records a node handles concurrently, and how long one takes
	History   *check.History
	RealTime  *RealTime // runs real programs outside virtual time
	Reference *Run      // the run without faults to compare with; nil if this is that run
}

// A Run models everything outside the nodes during one simulation: the inputs that the taps read, and the stores that
// the sinks write. These outlive the nodes, which the simulator kills and restarts.
//
// The simulator calls Equip to set up a node before each start, End when a node stops, and finally
// Judge, which compares the result with that of the reference run. In between, the Run records which lines each source
// record has produced at each destination: a sink, a stateful role, or a role's dead letters. A Run is safe for
// concurrent use.
type Run struct {
	pipeline  *Pipeline
	cfg       Config
	startedAt time.Time

	// mu protects the fields below.
	mu               sync.Mutex
	inputs           []*inputPartition
	incarnations     []*incarnation                 // of all nodes, in the order of their starts
	readers          map[sourceGen]*partitionReader // the reader that has produced each generation of a source
	stores           map[string]*sinkStore          // by name: the state that a modelled sink keeps across restarts, such as its dedup set
	linesAt          map[destination]*storedLines   // the lines that have arrived at each destination
	interned         map[string]string              // lets equal lines share their memory
	storedLineCount  int                            // total number of lines in linesAt
	outputs          map[deliveryKey]string         // the first output of each role for each record; a deliveryKey identifies a record at a role
	wholeResults     map[string]map[string]string   // by whole-input role, then node or shard: the last result
	nondeterministic map[string]string              // by role: an example of two outputs for the same input
	highestSeq       map[orderedSource]uint64       // the highest sequence number that has arrived at an ordered role from each source
	attempts         map[deliveryKey][]*attempt     // the attempts of each role at each record, oldest first
	linksClosedAt    map[roleOnNode][]time.Time     // when a sender saw a link to that receiver close
	// splitDeliveries holds the records that each role has received, for the roles downstream of a "send: split". Such a
	// split sends each record along only one of its edges.
	splitDeliveries map[string]map[deliveryKey]bool
	// callIsCached has an entry for each record for which a role has started an expensive call: to an endpoint, or to a
	// program that is slow, rate-limited or cached. The entry becomes true once the call's response is cached.
	callIsCached       map[deliveryKey]bool
	calls              map[string]api.RoleCalls // for each of those roles: how many calls it has made and repeated
	sawMultipleOutputs bool                     // some role has emitted several outputs for one record
	ackedLines         uint64
	lastProgressAt     time.Time
	stuckTimeout       time.Duration
	endState           FinalState // the state of the cluster at the end of the run
}

// A sourceGen identifies one generation of a source, which reads one partition of a tap. Each generation numbers its
// records from 0.
type sourceGen struct{ id, gen uint64 }

// An orderedSource identifies the records of one source at one ordered role.
type orderedSource struct {
	role string
	sourceGen
}

// A sourceRecord identifies a record that a tap has read, by its inputPartition.number and its index in that partition.
// Unlike a stream.ID, it is the same in all runs. The zero value stands for all output of whole-input roles, which
// derives from no single record.
type sourceRecord struct{ input, record int }

// An incarnation is one run of a node process, from start to exit. Run.mu protects the fields below the blank line.
type incarnation struct {
	id      topology.NodeID
	name    string
	roles   []string
	disk    *fault.Mount
	durable bool // the node has a data directory

	stopped    bool
	readers    map[string]*partitionReader // by partition: the newest reader
	spoolTaps  map[string]stream.SpoolTap  // by whole-input role: the internal tap that reads its program's output
	heldInput  map[string]bool             // by whole-input role: it still held input when the node stopped
	ownedShard map[string]bool             // by role: the node has run one of its shards
}

// NewRun returns a Run whose input starts to become available now.
func (p *Pipeline) NewRun(cfg Config) *Run {
	r := &Run{
		pipeline: p, cfg: cfg, startedAt: time.Now(), lastProgressAt: time.Now(), stuckTimeout: minStuckTimeout,
		readers: make(map[sourceGen]*partitionReader), stores: make(map[string]*sinkStore), linesAt: make(map[destination]*storedLines),
		interned: make(map[string]string), outputs: make(map[deliveryKey]string), nondeterministic: make(map[string]string),
		wholeResults: make(map[string]map[string]string), highestSeq: make(map[orderedSource]uint64), splitDeliveries: make(map[string]map[deliveryKey]bool),
		callIsCached: make(map[deliveryKey]bool), calls: make(map[string]api.RoleCalls),
		attempts: make(map[deliveryKey][]*attempt), linksClosedAt: make(map[roleOnNode][]time.Time),
	}
	r.inputs = p.createInputs(cfg.Load)
	for name, role := range p.File.Roles {
		for _, e := range p.plan.OutEdges(name) {
			if role.Send == topology.SendSplit {
				r.splitDeliveries[e.To] = make(map[deliveryKey]bool)
			}
		}
		// Allow for the waits that the pipeline file asks for. Takeover is how long a tap waits for an unresponsive node before
		// another one continues its partition.
		r.stuckTimeout += max(role.Takeover, 0)
		if role.Backoff.Max > 0 || role.Attempts > 0 {
			r.stuckTimeout += stream.Backoff(role.Backoff).OrDefault().Max
		}
		if role.Rate > 0 {
			r.stuckTimeout += time.Duration(float64(time.Second) / role.Rate)
		}
	}
	return r
}

// Pipeline returns the user's pipeline, adapted for the simulated nodes. All its taps become ordinary ones, because the
// modelled taps also supply the records that would come from "weir put" or the job queue.
func (r *Run) Pipeline() topology.Pipeline {
	p := r.pipeline.File.Pipeline
	p.Schedule = topology.Schedule{} // Only a single run is simulated.
	p.Roles = slices.Clone(p.Roles)
	for i := range p.Roles {
		role := &p.Roles[i]
		// Clear the settings of taps that "weir put" or the job queue feeds.
		role.Put = false
		role.Origin = false
		role.CSV = false
		role.Jobs = nil
		role.Needs = nil // Needs lists required node tags. They do not apply, since the scenario assigns the roles to nodes.
	}
	// Without sample input, the taps emit lines that hold only a number. Those lack the fields by which the user's keyed edges
	// route, so use the first field instead.
	if len(r.pipeline.opt.Samples) == 0 {
		p.Keys = slices.Clone(p.Keys)
		for i, k := range p.Keys {
			if !k.Key.IsForAssembly() {
				p.Keys[i].Key = topology.Key{Kind: topology.KeyField, Field: 1, Sep: "\t", Whole: k.Key.Whole}
			}
		}
	}
	return p
}

// Equip prepares a node that is about to start. faults has an entry for each role that the node serves: a
// load.Pace, through which the scenario stalls, slows or breaks the role's work. Equip adds those roles to cfg,
// and installs the hooks by which the Run observes the node.
func (r *Run) Equip(cfg *node.Config, faults map[string]*load.Pace, disk *fault.Mount) error {
	inc := &incarnation{
		id: cfg.ID, name: check.NameOf(cfg.ID), disk: disk, durable: cfg.DataDir != "",
		readers: make(map[string]*partitionReader), spoolTaps: make(map[string]stream.SpoolTap),
		heldInput: make(map[string]bool), ownedShard: make(map[string]bool),
	}
	cfg.Machine = inc.name
	for _, role := range r.cfg.Roles {
		roleFaults := faults[role.Name]
		// No node is assigned to a tap that "weir put" feeds (Unserved), because every node accepts its records.
		if roleFaults == nil && kinds.TapTraits(r.pipeline.File.Roles[role.Name].Tap).Unserved {
			roleFaults = load.NewPace()
		}
		if roleFaults == nil {
			continue
		}
		built, err := (&roleInstance{run: r, node: inc, role: role.Name, faults: roleFaults, serviceTime: role.Takes}).build(cfg)
		if err != nil {
			return err
		}
		built.Capacity = cmp.Or(role.Capacity, built.Capacity)
		cfg.Roles = append(cfg.Roles, built)
		inc.roles = append(inc.roles, role.Name)
	}
	prevWatch := cfg.Hooks.Watch
	// The Watch hook receives the node's trace events. EventSource announces that a source has started a generation.
	cfg.Hooks.Watch = func(e datapath.Event) {
		switch e.Kind {
		case datapath.EventSource:
			r.registerSource(inc, e)
		case datapath.EventClose:
			r.recordLinkClose(e.Link)
		}
		prevWatch(e)
	}
	cfg.Hooks.Letter = func(deadLetter stream.Letter) { r.storeDeadLetter(inc, &deadLetter) }
	r.mu.Lock()
	defer r.mu.Unlock()
	r.incarnations = append(r.incarnations, inc)
	return nil
}

// A roleInstance is one role in one incarnation of a node. The modelled taps, sinks and handlers embed it.
type roleInstance struct {
	run         *Run
	node        *incarnation
	role        string
	faults      *load.Pace    // the faults that the scenario injects into the role's work
	serviceTime time.Duration // per batch
}

// build builds the role for the node that cfg describes, and wraps it for the simulation.
func (ri *roleInstance) build(cfg *node.Config) (built node.Role, err error) {
	p := ri.run.pipeline
	// By being env.Whole, ri gets to adapt the configuration of a whole-input role, for example to use the simulated disk.
	env := assemble.Env{Node: cfg.ID, DataDir: cfg.DataDir, Log: cfg.Log, Whole: ri}
	build := func() { built, err = p.buildRole(ri.role, env) }
	if p.implOf(ri.role) == implRealProgram && p.File.Roles[ri.role].Mode != topology.KindWhole {
		ri.run.cfg.RealTime.execute(build) // Run build outside virtual time, since channels that are created inside it cannot be used with a real process.
	} else {
		build()
	}
	if err == nil {
		ri.wrap(&built)
	}
	return built, err
}

// wrap replaces the tap or sink of a built role with its model, and wraps any other role so that the Run observes it.
// It does the same for the companion roles in built.With, which run on the same node.
func (ri roleInstance) wrap(built *node.Role) {
	ri.role = built.Name
	built.BuildForFraming = nil // BuildForFraming would rebuild the role for another framing, but a modelled tap always emits the same records.
	switch impl := ri.run.pipeline.implOf(ri.role); {
	case impl == implModelTap:
		built.Tap = &modelTap{ri}
	case impl == implModelSink:
		// WrapStub adds the real sink's checks to the model, so that the same lines become dead letters.
		built.Sink = ri.run.pipeline.rejectFunc(ri.role).WrapStub(&modelSink{ri})
	case built.Handler != nil:
		kind := ri.run.pipeline.plan.Kind(ri.role)
		built.Handler = &instrumentedHandler{
			roleInstance: ri, inner: built.Handler, isProgram: impl == implRealProgram, callsService: kind == plan.KindProgram || kind == plan.KindEndpoint,
		}
	default:
		ri.observeStatefulRole(built)
	}
	for i := range built.With {
		ri.wrap(&built.With[i])
	}
}

// registerSource records which reader produces the records of the source that e announces.
func (r *Run) registerSource(inc *incarnation, e datapath.Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	partition := e.Text[strings.LastIndexByte(e.Text, ':')+1:]        // Text is the partition's name, which may have the prefix "NODE:".
	r.readers[sourceGen{e.Lo, e.Generation}] = inc.readers[partition] // Lo holds the source's ID
}

// sourceRecordLocked returns the source record from which the record with this ID derives. The caller must hold r.mu.
func (r *Run) sourceRecordLocked(id stream.ID) sourceRecord {
	switch reader := r.readers[sourceGen{id.Source, id.Gen}]; {
	case reader == nil:
		return sourceRecord{}
	case reader.in.recovery == recoverByResume: // the tap skips no records, so the sequence number is the record's index
		return sourceRecord{reader.in.number, int(id.Seq)}
	default:
		return sourceRecord{reader.in.number, reader.returnedIndexes[id.Seq]}
	}
}

// addEventLocked adds an event about a record to the history, which identifies source records by their first line. It
// also tracks the deliveries that follow a "send: split". The caller must hold r.mu.
func (r *Run) addEventLocked(kind check.EventKind, inc *incarnation, role string, src sourceRecord, record *stream.Record) {
	if deliveries := r.splitDeliveries[role]; deliveries != nil {
		deliveries[deliveryKey{role, src, record.ID.Path, hashRecord(record)}] = true
	}
	if src.input > 0 {
		line := r.inputs[src.input-1].firstLine(src.record)
		// In this event, N is the attempt and M is the generation.
		r.cfg.History.Add(check.Event{Kind: kind, Node: inc.id, Record: line, N: uint64(record.Attempt), M: record.ID.Gen, Text: role})
	}
}

// End tells the Run that the node with this disk was killed or has shut down. From now on, the node reads and
// stores nothing. r may be nil.
func (r *Run) End(disk *fault.Mount, killed bool) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, inc := range r.incarnations {
		if inc.disk != disk || inc.stopped {
			continue
		}
		inc.stopped = true
		for role, spool := range inc.spoolTaps {
			hasOpenInput, hasUnreadOutput := spool.Holds()
			inc.heldInput[role] = hasOpenInput || hasUnreadOutput
		}
		for _, reader := range inc.readers {
			if in := reader.in; killed && in.recovery == noRecovery { // The input that the node has read ahead is lost too.
				in.next = min(in.next+max(in.burstLines/in.blockLines, 1), len(in.acked))
			}
		}
	}
}

// Acked returns the number of distinct lines that have been acked to their taps.
func (r *Run) Acked() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.ackedLines
}

// Drained reports whether all input has been read and acked, except for records that their tap cannot read again.
func (r *Run) Drained() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !slices.ContainsFunc(r.inputs, func(in *inputPartition) bool {
		return in.next < len(in.acked) || in.recovery != noRecovery && slices.Contains(in.acked, false)
	})
}

// Stuck reports whether the pipeline has made no progress for too long. Only the time since the end of the last fault
// counts.
func (r *Run) Stuck(sinceLastFault time.Duration) bool {
	return r.StuckUnder(sinceLastFault, check.Conditions{})
}

// StuckUnder is like Stuck, but allows for slow disks and long paths.
func (r *Run) StuckUnder(sinceLastFault time.Duration, conditions check.Conditions) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return min(sinceLastFault, time.Since(r.lastProgressAt)) > conditions.Extend(r.stuckTimeout, check.FormationExchanges)
}

package simmodel

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"time"

	"weir/internal/assemble"
	"weir/internal/connector/kinds"
	"weir/node"
	"weir/node/api"
	"weir/sim/check"
	"weir/sim/fault"
	"weir/sim/load"
	"weir/stream"
	"weir/topology"
)

// patienceMin is how long a run may make no progress after its last fault: an eviction, a takeover and an election, one after the other.
const patienceMin = 30 * time.Second

// Load says how much the taps read.
type Load struct {
	Rate   int // lines a second, of all taps together
	Length time.Duration
	Nodes  map[string][]string // by role: the names of its nodes at the start
}

// Config says what a run is.
type Config struct {
	Load
	Roles     []load.Role // They have the capacities and service times.
	History   *check.History
	RealTime  *RealTime
	Reference *Run // nil: this is the undisturbed run
}

// A Run is the world outside the nodes of one simulation: the inputs and the stores. It is safe for concurrent use.
type Run struct {
	p     *Pipeline
	cfg   Config
	began time.Time

	mu       sync.Mutex
	inputs   []*input
	lives    []*life
	readers  map[source]*reader
	stores   map[string]*store
	stored   map[place]*holding
	texts    map[string]string // Equal lines share their bytes.
	kept     int               // lines in stored
	outputs  map[delivery]string
	printed  map[string]map[string]string // by whole role, and node or shard: the last result of its program
	unsteady map[string]string            // by role: how two of its outputs have differed
	newest   map[sequence]uint64          // the highest Seq that has arrived
	dealt    map[string]map[delivery]bool // by role after a split: the records that it got
	called   map[delivery]bool            // of costly roles: its call has begun; true: its answer is stored
	calls    map[string]api.RoleCalls     // by costly role
	divided  bool                         // A role has given several outputs for one record.
	acked    uint64                       // lines
	progress time.Time
	patience time.Duration
	end      Ending
}

// A source is one numbering of records.
type source struct{ id, gen uint64 }

// A sequence is the records of one source at a role with order.
type sequence struct {
	role string
	source
}

// A root is a record of a tap, and is the same in all runs. The zero value stands for all that whole roles emit.
type root struct{ input, record int }

// A life is one run of a node. The Run's mu guards the fields below the blank line.
type life struct {
	id      topology.NodeID
	name    string
	roles   []string
	disk    *fault.Mount
	durable bool // It has a data directory.

	ended   bool
	readers map[string]*reader         // the newest of each partition
	spools  map[string]stream.SpoolTap // by whole role
	held    map[string]bool            // by whole role: it had input when the node ended
	owned   map[string]bool            // by role: it has run a shard
}

// NewRun begins a run now.
func (p *Pipeline) NewRun(cfg Config) *Run {
	r := &Run{
		p: p, cfg: cfg, began: time.Now(), progress: time.Now(), patience: patienceMin,
		readers: make(map[source]*reader), stores: make(map[string]*store), stored: make(map[place]*holding),
		texts: make(map[string]string), outputs: make(map[delivery]string), unsteady: make(map[string]string),
		printed: make(map[string]map[string]string), newest: make(map[sequence]uint64), dealt: make(map[string]map[delivery]bool),
		called: make(map[delivery]bool), calls: make(map[string]api.RoleCalls),
	}
	r.inputs = p.inputs(cfg.Load)
	for name, role := range p.File.Roles {
		for _, e := range p.plan.OutEdges(name) {
			if role.Send == topology.SendSplit {
				r.dealt[e.To] = make(map[delivery]bool)
			}
		}
		r.patience += max(role.Takeover, 0)
		if role.Backoff.Max > 0 || role.Attempts > 0 {
			r.patience += stream.Backoff(role.Backoff).OrDefault().Max
		}
		if role.Rate > 0 {
			r.patience += time.Duration(float64(time.Second) / role.Rate)
		}
	}
	return r
}

// Pipeline returns the pipeline that the nodes run. The modelled taps stand for weir put and the queue of jobs too.
func (r *Run) Pipeline() topology.Pipeline {
	p := r.p.File.Pipeline
	p.Schedule = topology.Schedule{} // One run is simulated.
	p.Roles = slices.Clone(p.Roles)
	for i := range p.Roles {
		role := &p.Roles[i]
		role.Put = false
		role.Origin = false
		role.CSV = false
		role.Jobs = nil
		role.Needs = nil // The scenario places the roles.
	}
	if len(r.p.opt.Samples) == 0 { // Numbers lack the fields of the user's keys.
		p.Keys = slices.Clone(p.Keys)
		for i, k := range p.Keys {
			if !k.Key.Gathers() {
				p.Keys[i].Key = topology.Key{Kind: topology.KeyField, Field: 1, Sep: "\t", Whole: k.Key.Whole}
			}
		}
	}
	return p
}

// Equip gives a node that is about to start its roles, each with its pace, and watches it by the hooks that cfg has.
func (r *Run) Equip(cfg *node.Config, paces map[string]*load.Pace, disk *fault.Mount) error {
	l := &life{
		id: cfg.ID, name: check.NameOf(cfg.ID), disk: disk, durable: cfg.DataDir != "",
		readers: make(map[string]*reader), spools: make(map[string]stream.SpoolTap), held: make(map[string]bool), owned: make(map[string]bool),
	}
	cfg.Machine = l.name
	for _, role := range r.cfg.Roles {
		pace := paces[role.Name]
		if pace == nil && kinds.TapTraits(r.p.File.Roles[role.Name].Tap).Unserved { // Any node takes its records.
			pace = load.NewPace()
		}
		if pace == nil {
			continue
		}
		made, err := (&seat{run: r, life: l, role: role.Name, pace: pace, takes: role.Takes}).assemble(cfg)
		if err != nil {
			return err
		}
		made.Capacity = cmp.Or(role.Capacity, made.Capacity)
		cfg.Roles = append(cfg.Roles, made)
		l.roles = append(l.roles, role.Name)
	}
	watch := cfg.Hooks.Watch
	cfg.Hooks.Watch = func(e stream.Event) {
		if e.Kind == stream.EventSource {
			r.noteSource(l, e)
		}
		watch(e)
	}
	cfg.Hooks.Letter = func(letter stream.Letter) { r.noteLetter(l, &letter) }
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lives = append(r.lives, l)
	return nil
}

// A seat is one role in one life of a node.
type seat struct {
	run   *Run
	life  *life
	role  string
	pace  *load.Pace
	takes time.Duration // for a batch
}

func (s *seat) assemble(cfg *node.Config) (made node.Role, err error) {
	p := s.run.p
	env := assemble.Env{Node: cfg.ID, DataDir: cfg.DataDir, Log: cfg.Log, Whole: s}
	build := func() { made, err = p.assemble(s.role, env) }
	if p.castOf(s.role) == castProgram && p.File.Roles[s.role].Mode != topology.KindWhole {
		s.run.cfg.RealTime.do(build) // Its channels must not belong to virtual time.
	} else {
		build()
	}
	if err == nil {
		s.wrap(&made)
	}
	return made, err
}

// wrap puts the models in place, and has the run watch all else.
func (s seat) wrap(made *node.Role) {
	s.role = made.Name
	made.Cut = nil
	switch cast := s.run.p.castOf(s.role); {
	case cast == castTap:
		made.Tap = &tap{s}
	case cast == castSink:
		made.Sink = s.run.p.refusals(s.role).WrapStub(&sink{s})
	case made.Handler != nil:
		made.Handler = &handler{seat: s, inner: made.Handler, program: cast == castProgram}
	default:
		s.watchWhole(made)
	}
	for i := range made.With {
		s.wrap(&made.With[i])
	}
}

// noteSource learns which reader numbers the records of a source.
func (r *Run) noteSource(l *life, e stream.Event) {
	r.mu.Lock()
	defer r.mu.Unlock()
	partition := e.Text[strings.LastIndexByte(e.Text, ':')+1:] // The node may have put its own name in front.
	r.readers[source{e.Lo, e.Generation}] = l.readers[partition]
}

// rootLocked returns the record of a tap from which a record was made.
func (r *Run) rootLocked(id stream.ID) root {
	switch from := r.readers[source{id.Source, id.Gen}]; {
	case from == nil:
		return root{}
	case from.in.recovery == resumes:
		return root{from.in.number, int(id.Seq)}
	default:
		return root{from.in.number, from.given[id.Seq]}
	}
}

// note adds an event about a record to the history, which knows it by its first line. The caller has mu.
func (r *Run) note(kind check.EventKind, l *life, role string, of root, record *stream.Record) {
	if dealt := r.dealt[role]; dealt != nil {
		dealt[delivery{role, of, record.ID.Path, sumOf(record)}] = true
	}
	if of.input > 0 {
		line := r.inputs[of.input-1].firstLine(of.record)
		r.cfg.History.Add(check.Event{Kind: kind, Node: l.id, Record: line, N: uint64(record.Attempt), M: record.ID.Gen, Text: role})
	}
}

// End says that the node with this disk was killed, or has left. From now on it reads and stores nothing. r may be nil.
func (r *Run) End(disk *fault.Mount, killed bool) {
	if r == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, l := range r.lives {
		if l.disk != disk || l.ended {
			continue
		}
		l.ended = true
		for role, spool := range l.spools {
			open, cut := spool.Holds()
			l.held[role] = open || cut
		}
		for _, from := range l.readers {
			if in := from.in; killed && in.recovery == forgets { // What it has read ahead dies too.
				in.next = min(in.next+max(in.burst/in.block, 1), len(in.acked))
			}
		}
	}
}

// Acked returns how many different lines were acked to their taps.
func (r *Run) Acked() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.acked
}

// Drained reports whether all records are acked, but those that a tap cannot read again.
func (r *Run) Drained() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return !slices.ContainsFunc(r.inputs, func(in *input) bool {
		return in.next < len(in.acked) || in.recovery != forgets && slices.Contains(in.acked, false)
	})
}

// Stuck reports whether no record has moved for too long, where the last fault has ended so long ago.
func (r *Run) Stuck(quiet time.Duration) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return min(quiet, time.Since(r.progress)) > r.patience
}

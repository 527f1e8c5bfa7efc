package sim

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"weir/internal/base/cron"
	"weir/internal/base/draw"
	"weir/sim/internal/load"
	"weir/sim/internal/simmodel"
	"weir/topology"
)

// This file defines the scenario language and the top level of its parser. All functions are pure.

// Scenario describes a simulated run: a cluster, its workload, and the steps that inject faults into it. A step here is
// a timed action, and is unrelated to the built-in steps of a pipeline.
//
// A scenario's text has one statement per line, and # starts a comment. These statements set up the cluster and the
// workload. Those that are said to need "disks" or "keys" are valid only together with that statement:
//
//	about a leader dies while the network is bad      what the scenario shows, in one sentence
//	graph source -> work -> sink                      as in a pipeline file; this is the default
//	role  work nodes 4 capacity 8 takes 5ms fails 1%  every option may be left out; capacity is the concurrency of a
//	                                                  node, and takes is the service time
//	role  check tagged 2                              the role runs only on nodes with a tag, which its first two have
//	role  work poisons 0.1% hangs 0.1% kills 0.01%    records that always fail, hang, or crash the node; needs "disks"
//	role  work poisons 2% runs 200                    the bad records come in streaks of 200
//	role  work varies 100                             one record in 100 takes 100 times as long
//	role  work procs 2 batch 32                       records wait in the handler for one of 2 processes, each of which
//	                                                  takes up to 32 at a time; needs a capacity for all of them
//	role  work deadline 2s                            an attempt fails after 2 s without progress
//	role  work pairs 5%                               5% of the records yield two outputs, in any order
//	role  work drops 5%                               5% of the records yield no output
//	role  join merges all                             merges the copies of a record; "any" tolerates missing branches
//	role  sink keeps order                            receives the records in the order in which their tap read them
//	role  source nodes 2 partitions 3                 each node reads three partitions
//	role  source nodes 2 shared 3                     both nodes share three partitions
//	role  source nodes 2 live 3                       each node reads three partitions, whose records cannot be reread
//	role  count mode whole nodes 2                    as in a pipeline file; implies "disks"; several nodes need "keys"
//	role  count mode whole every 10s                  emits a result for the input of every 10 s
//	nodes 12                                          the total, including nodes without a role; if that is too few for
//	                                                  one role per node, the nodes share the roles, and "disks" is implied
//	node  a roles source work                         a node and its roles; with such lines there are no other nodes
//	machines 3                                        each role's nodes are spread over three machines; nodes without a
//	                                                  role are all on the first machine
//	ephemeral work                                    these nodes have --ephemeral, except one that creates the cluster
//	relay off                                         all nodes have --relay=false, so that nothing bypasses a cut
//	rate 1000                                         records per second, of all taps together
//	length 60s                                        then the taps stop, and all records must be acked; with mode whole
//	                                                  they stop at half time, and the program runs in the second half
//	size 16KiB                                        of a record; the default is about twenty bytes
//	keys 30                                           all edges have a key, and each record has one of 30 keys
//	lossy newest source -> sink                       the edge drops the newest (or oldest) records instead of waiting
//	disks                                             a restarted node keeps its data and ID; "disks off" forbids that
//	schedule * * * * *                                the taps read new input at the times of this cron expression; the
//	                                                  simulated clock starts at midnight; needs "disks"
//	memory 2MiB                                       the limit for the unacked records that a node retains
//
// All other statements are steps:
//
//	at 30s kill leader for 10s                        the step is undone after 10 s
//	every 5s from 20s until 50s restart random worker
//	at 40s partition work-1 sink-1 | rest for 20s     rest means all nodes that no other group names
//	at 50s pause sink for 3s                          like weir pause; without a role, pauses the whole pipeline
//	at 50s omit extra for 5s                          removes this role from its branch of the graph
//	at 30s recover random follower behind 5s for 15s  the node is partitioned for 5 s; then the other voters are lost,
//	                                                  and it starts a new Raft log
//	at 20s rerun                                      the pipeline finishes, and runs again over a longer input
//	at 20s rotate kill leader for 5s                  the cluster's secret is replaced, and the leader is killed at a
//	                                                  random moment of that rotation
//	at 50s replay                                     all dead letters return to their roles, which now accept them
//	at 55s crash random sink for 3s                   a power cut: the disk loses what was not synced
//	at 50s replace source                             the tap finds a different input at its next start
//	at 55s full sink-1 for 3s                         the node's disk is full
//	at 55s busy work for 3s                           the nodes ask for each record to be retried later
//	at 10s break work-1 for 30s                       the node fails every record
//	at 10s lag leader 700ms for 30s                   each sync of the node's disk takes 700 ms
//	at 10s lag sink-1 1m except log                   its sinks and state hang, but its Raft log works
//	at 10s starve work-1 2s for 30s                   the node hardly gets the CPU, and stalls for up to 2 s at a time
//	at 10s lose leader for 30s                        a power cut for all nodes on the leader's machine
//	at 10s wipe random owner for 2s                   node and disk are lost for good; a fresh node joins after 2 s
//	at 10s reinstall random voter for 2s              the same, but the fresh node has the old name; needs "disks"
//	at 10s firewall sink-1 for 30s                    the node receives only replies to its own packets
//	at 10s nat random worker for 30s                  the same, and its peers see translated addresses, which expire
//	at 10s add 2 work behind nat                      two more nodes join, each behind a NAT that stays for good
//	at 25s expect 95% within 2s for 15s               in these 15 s, 95% of the rate must be read, and acked within 2 s
//	loss 5%                                           5% packet loss; a step without a time lasts from start to end
//
// Nodes are named after their role: work-1, work-2, and so on. Nodes without a role are "bare": bare-1, bare-2. A step
// can target a node, a role, or a class of nodes: all, leader, follower, voter, worker (neither tap nor sink), tap,
// sink, bare, and owner or backup. The last two are the nodes that hold the replicas of a shard, and exist only if a
// user's pipeline runs its real stateful roles. The prefix "random" selects one of the targeted nodes.
type Scenario struct {
	Name  string
	About string

	Graph  topology.Graph
	Roles  []load.Role // the simulated behavior of each role, in the order of the graph
	Bare   int         // number of nodes without a role
	Rate   int         // records per second, of all taps together
	Length time.Duration
	Size   int                  // minimum size of a record, in bytes
	Keys   int                  // number of distinct record keys; 0 if the edges are not keyed
	Lossy  []topology.EdgeLossy // the edges that drop records instead of applying backpressure
	Disks  bool                 // every node keeps its data and ID when it restarts
	Memory int                  // bytes of unacked records that a node may hold; 0 selects weir's default

	Schedule string // a cron expression; empty if the pipeline has no schedule

	DedupSinks []string // see Shape.DedupSinks
	Machines   int      // number of machines that the nodes share; 0 if each has its own

	// Real is set if the simulator runs the real handlers of a user's pipeline on sample input. If it is nil, the work is
	// synthetic: the simulator generates the records, and models the roles.
	Real *simmodel.Pipeline

	text         string         // what was parsed
	steps        []scenarioStep // sorted by start time
	placement    []nodeSpec     // the roles of each node; nil if each node has at most one role, and is named after that role
	replacements []nodeSpec     // the fresh nodes that "wipe" steps have started in place of destroyed ones; grows during a run

	ephemeral []string // the nodes, roles and classes that "ephemeral" statements bar from becoming voters
	noRelay   bool     // all nodes have --relay=false
}

// scenarioStep is an action that starts at a given time of the run.
type scenarioStep struct {
	at       time.Duration
	duration time.Duration // 0 means until the end of the scenario
	text     string        // how the step appears in the report of a run
	line     int
	action   stepAction
}

// randomBits returns the source of the step's random choices. It depends on the step's time and text, and not on its
// position, so that removing one step does not change the choices of the others.
func (st *scenarioStep) randomBits(seed uint64) uint64 {
	return draw.Mix(draw.Mix(seed, uint64(st.at)), draw.Hash(st.text))
}

// Defaults of a scenario.
const (
	defaultGraph = "source -> work -> sink"
	defaultNodes = 12
	// defaultRate is in records per second. Each fault then hits a few hundred records in flight.
	defaultRate = 1000
	// defaultLength leaves 15 s to form a cluster, and time for two faults of 20 s.
	defaultLength = 60 * time.Second
	// defaultWorkerTime is the service time of a worker, which is that of a typical network call. Most faults then hit
	// records that are being handled.
	defaultWorkerTime = 100 * time.Millisecond
	// defaultWholeInputTime is how long the program of a whole-input role runs: long enough for faults to hit it.
	defaultWholeInputTime = 2 * time.Second
	// defaultKeys is the number of distinct keys for a pipeline file with keyed edges. Each node gets several.
	defaultKeys = 50
	// defaultBareNodes is the number of nodes without a role. Having no other work, they serve as the cluster's voters.
	defaultBareNodes = 3
)

// Limits of a scenario.
const (
	maxScenarioBytes = 64 << 10 // 1000 lines of 64 bytes
	maxNodes         = 1000     // that many nodes need 1.3 GB (measured)
	maxLength        = 24 * time.Hour
	maxRate          = 100_000
	maxSteps         = 10_000 // each repetition of an "every" step counts
	maxKeys          = 1_000_000
	maxRecordSize    = 512 << 10 // bytes: half of the largest record that the data path accepts
	minMemory        = 1 << 20   // bytes: the smallest memory limit that package node accepts
)

// ScenarioError describes an error in the text of a scenario.
type ScenarioError struct {
	Name string
	Line int // 0 if the error concerns the text as a whole
	Text string
}

func (e *ScenarioError) Error() string {
	if e.Line == 0 {
		return fmt.Sprintf("scenario %s: %s", e.Name, e.Text)
	}
	return fmt.Sprintf("scenario %s, line %d: %s", e.Name, e.Line, e.Text)
}

// Shape overrides the cluster that a scenario's text describes, usually with that of a user's pipeline file. Zero
// values override nothing.
type Shape struct {
	Nodes int            // the total number of nodes
	Graph topology.Graph // the graph of a pipeline file; used only together with Roles
	Roles []load.Role    // the roles of Graph; the text may set further options for them
	Keys  int            // number of distinct record keys, unless the text sets it; 0 if the edges are not keyed
	Lossy []topology.EdgeLossy

	Real  *simmodel.Pipeline // the pipeline whose real roles run on sample input; nil if the work is synthetic
	About []string           // lines for the report of a run, which say which roles are real and which are synthetic

	// DedupSinks names the sinks of a pipeline file that store a resent record once on any node, unlike synthetic sinks.
	DedupSinks []string

	generatedYAML string // the text of the pipeline file, if the simulator has generated it instead of reading the user's
}

// ParseScenario parses and validates the text of a scenario. name appears in errors, which are of type *ScenarioError.
func ParseScenario(name, text string, shape Shape) (Scenario, error) {
	return parseScenario(name, text, shape, false)
}

// parseScenario implements ParseScenario. With shareRoles, the nodes share the roles even if there are enough of them
// for each to have a single role.
func parseScenario(name, text string, shape Shape, shareRoles bool) (Scenario, error) {
	p := scenarioParser{shareRoles: shareRoles, s: Scenario{Name: name, text: text, Rate: defaultRate, Length: defaultLength}, bare: -1, nodes: shape.Nodes}
	p.s.DedupSinks = shape.DedupSinks
	if shape.Real != nil {
		p.s.Real = shape.Real
		p.s.Rate = shape.Real.Rate()
	}
	err := p.parse(text, shape)
	if _, hasLine := errors.AsType[*ScenarioError](err); err != nil && !hasLine {
		err = &ScenarioError{name, p.line, err.Error()}
	}
	return p.s, err
}

// scenarioParser holds the state for parsing one scenario. Steps refer to nodes by name, so it works in three phases:
//
//  1. Parse the setup statements, and defer all others.
//  2. Decide which roles and nodes exist.
//  3. Parse the deferred statements, and check the steps for conflicts.
type scenarioParser struct {
	s             Scenario
	line          int // number of the line being parsed; 0 between phases
	nodes         int // the requested total; 0 if unspecified
	bare          int // the requested number of nodes without a role; -1 if unspecified
	shareRoles    bool
	diskless      bool                 // the text contains "disks off"
	declaredRoles map[string]load.Role // by name: the roles that have a "role" statement
	deferred      []deferredStatement  // parsed once all node names are known
}

type deferredStatement struct {
	line  int
	words []string
}

func (p *scenarioParser) parse(text string, shape Shape) error {
	if len(text) > maxScenarioBytes {
		return fmt.Errorf("the text has %d bytes, at most %d", len(text), maxScenarioBytes)
	}
	p.declaredRoles = make(map[string]load.Role)
	for line := range strings.Lines(text) {
		p.line++
		line, _, _ = strings.Cut(line, "#")
		words := strings.Fields(line)
		if len(words) == 0 {
			continue
		}
		if err := p.parseStatement(words, shape); err != nil {
			return err
		}
	}
	p.line = 0
	if err := p.buildCluster(shape); err != nil {
		return err
	}
	for _, st := range p.deferred {
		p.line = st.line
		if err := p.parseDeferred(st.words); err != nil {
			return err
		}
	}
	p.line = 0
	slices.SortStableFunc(p.s.steps, func(a, b scenarioStep) int { return cmp.Compare(a.at, b.at) })
	if err := p.s.checkLossyEdges(); err != nil {
		return err
	}
	if err := p.s.checkSchedule(); err != nil {
		return err
	}
	names := slices.Sorted(slices.Values(p.knownNodeNames()))
	for i := 1; i < len(names); i++ {
		if names[i] == names[i-1] {
			return fmt.Errorf("two nodes would be called %s: choose another name", names[i])
		}
	}
	// The argument says whether the steps may permanently take down all nodes of a role. That is normally a mistake in the
	// scenario. It is allowed if the user has described the cluster, in a pipeline file or with "node" statements, because
	// the run then shows the user what losing the role would cost.
	return p.s.checkConflicts(len(shape.Roles) > 0 || p.s.placement != nil)
}

// setupKeywords are the first words of the statements that are not steps.
var setupKeywords = []string{
	"about", "graph", "role", "node", "nodes", "machines", "bare", "rate", "length", "size", "keys", "lossy", "memory", "disks", keywordSchedule,
	keywordEphemeral, "relay",
}

// parseStatement parses a statement about the cluster or its load. It defers the statements that name nodes.
func (p *scenarioParser) parseStatement(words []string, shape Shape) (err error) {
	// Some statements, such as size and keys, only apply to work that the simulator generates.
	if word := findSyntheticWord(words); word != "" && shape.Real != nil {
		return fmt.Errorf("%s is for synthetic work, and this pipeline runs its own roles on its own input: leave it out", word)
	}
	rest := strings.Join(words[1:], " ")
	switch words[0] {
	case "about":
		p.s.About = rest
	case "graph":
		if len(shape.Roles) == 0 {
			p.s.Graph, err = topology.Parse(rest)
		}
	case "role":
		err = p.parseRole(words[1:], shape)
	case "node":
		err = p.parseNode(words[1:])
	case "nodes":
		if shape.Nodes == 0 {
			p.nodes, err = parseInt(rest, 1, maxNodes)
		}
	case "relay":
		if rest != "off" {
			return errors.New("expected: relay off")
		}
		p.s.noRelay = true
	case "machines":
		p.s.Machines, err = parseInt(rest, 1, maxNodes)
	case keywordSchedule:
		p.s.Schedule = rest
		_, err = cron.Parse(rest, "")
	case "bare":
		p.bare, err = parseInt(rest, 0, maxNodes)
	case "rate":
		p.s.Rate, err = parseInt(rest, 1, maxRate)
	case "length":
		p.s.Length, err = parseDuration(rest)
		if err == nil && p.s.Length > maxLength {
			err = fmt.Errorf("length %s: at most %v", rest, maxLength)
		}
	case "disks":
		p.s.Disks = rest == ""
		p.diskless = rest == "off"
		if !p.s.Disks && !p.diskless {
			err = fmt.Errorf("disks: %q has no meaning here", rest)
		}
	case "size":
		p.s.Size, err = parseBytes(rest)
		if err == nil && p.s.Size > maxRecordSize {
			err = fmt.Errorf("size %s: at most %dKiB", rest, maxRecordSize>>10)
		}
	case "keys":
		p.s.Keys, err = parseInt(rest, 1, maxKeys)
	case "lossy":
		err = p.parseLossy(words[1:], shape)
	case "memory":
		p.s.Memory, err = parseBytes(rest)
		if err == nil && p.s.Memory < minMemory {
			err = fmt.Errorf("memory %s: at least %dMiB", rest, minMemory>>20)
		}
	default:
		p.deferred = append(p.deferred, deferredStatement{p.line, words})
	}
	return err
}

// parseDeferred parses a statement that names nodes: a step, or "ephemeral".
func (p *scenarioParser) parseDeferred(words []string) error {
	if words[0] == keywordEphemeral {
		return p.parseEphemeral(words[1:])
	}
	return p.parseStep(words)
}

// buildCluster decides which roles and nodes exist and whether the nodes have disks, and validates the roles.
func (p *scenarioParser) buildCluster(shape Shape) error {
	p.s.Keys = cmp.Or(p.s.Keys, shape.Keys)
	p.s.Lossy = append(p.s.Lossy, shape.Lossy...)
	if err := p.buildRoles(shape); err != nil {
		return err
	}
	if slices.ContainsFunc(p.s.Roles, func(r load.Role) bool { return r.Name == noRoleName }) {
		return fmt.Errorf("a role may not be called %s: nodes without a role have that name", noRoleName)
	}
	if p.s.placement == nil {
		p.assignNodeCounts()
		// Nodes that share roles have disks by default, and so do those of a scenario with a synthetic whole-input role.
		needsDisks := p.s.placement != nil || p.s.wholeInputRoles() != nil && shape.Real == nil
		p.s.Disks = p.s.Disks || needsDisks && !p.diskless
	} else if err := p.validateAndAddBareNodes(); err != nil {
		return err
	}
	if p.s.placement != nil {
		if err := p.s.placeTotalsAndCountNodes(); err != nil {
			return err
		}
	}
	if whole := p.s.wholeInputRoles(); whole != nil && !p.s.Disks && len(shape.Roles) == 0 {
		return fmt.Errorf("role %s: mode whole needs disks: add a line \"disks\"", whole[0])
	}
	for i := range p.s.Roles {
		if err := checkRole(&p.s.Roles[i], &p.s); err != nil {
			return err
		}
	}
	return p.s.checkMergesAndOrderedRoles()
}

// assignNodeCounts decides how many nodes each role has, and how many have no role. Roles with an explicit count get
// it, and the remaining nodes are divided among the other roles. If there are too few nodes, they share the roles
// instead.
func (p *scenarioParser) assignNodeCounts() {
	if p.shareRoles {
		// spreadRoles creates the nodes, and records several roles for each in p.s.placement. The default size is the one that
		// scenarios with a single failure use: the smallest cluster that survives the loss of a voter.
		p.s.spreadRoles(cmp.Or(p.nodes, defaultFailureNodes))
		return
	}
	explicitNodes, unsizedRoles := 0, 0
	for _, r := range p.s.Roles {
		explicitNodes += r.Nodes
		if r.Nodes == 0 {
			unsizedRoles++
		}
	}
	nodes := p.nodes
	switch {
	case nodes > 0:
	case unsizedRoles > 0:
		nodes = max(defaultNodes, explicitNodes+unsizedRoles+max(p.bare, 0))
	case p.bare >= 0:
		nodes = explicitNodes + p.bare
	default:
		nodes = explicitNodes + defaultBareNodes
	}
	unassigned := nodes - explicitNodes - unsizedRoles
	if unassigned < max(p.bare, 0) {
		p.s.spreadRoles(nodes)
		return
	}
	p.s.Bare = p.bare
	if p.bare < 0 {
		p.s.Bare = min(defaultBareNodes, unassigned)
	}
	unassigned -= p.s.Bare
	if unsizedRoles == 0 && p.bare == 0 {
		// Every node must have a role, so the surplus goes to the first worker, or else to the last role.
		i := slices.IndexFunc(p.s.Roles, func(r load.Role) bool { return r.Kind == topology.KindGo })
		if i < 0 {
			i = len(p.s.Roles) - 1
		}
		p.s.Roles[i].Nodes += unassigned
	} else if unsizedRoles == 0 {
		p.s.Bare += unassigned
	}
	for i := range p.s.Roles {
		if r := &p.s.Roles[i]; r.Nodes == 0 { // an equal share; the first roles get the remainder
			r.Nodes = 1 + (unassigned+unsizedRoles-1)/unsizedRoles
			unassigned -= r.Nodes - 1
			unsizedRoles--
		}
	}
}

// validationWorkload returns a workload for the scenario's graph that serves only to validate it, and is never run.
func (s *Scenario) validationWorkload() *load.Workload {
	return load.New(load.Config{Graph: s.Graph, Roles: s.Roles, Keys: s.Keys, Lossy: s.Lossy})
}

// checkMergesAndOrderedRoles checks that the graph is valid for the roles that merge or keep order, which are those with
// Assembly set. For example, a merge needs a fork upstream.
func (s *Scenario) checkMergesAndOrderedRoles() error {
	if !slices.ContainsFunc(s.Roles, func(r load.Role) bool { return r.Assembly != "" }) {
		return nil
	}
	if ps, ok := errors.AsType[topology.Problems](s.validationWorkload().Pipeline().Validate()); ok {
		return errors.New(ps[0].Text)
	}
	return nil
}

// buildRoles fills in the scenario's graph and roles. By default, a tap has one node and a sink has two.
func (p *scenarioParser) buildRoles(shape Shape) error {
	if len(shape.Roles) > 0 {
		p.s.Graph = shape.Graph
	} else if len(p.s.Graph.Edges) == 0 {
		p.s.Graph, _ = topology.Parse(defaultGraph) // never fails
	}
	for _, name := range p.s.Graph.Roles() {
		r, ok := p.declaredRoles[name]
		if !ok {
			r = findRole(shape.Roles, name)
		}
		delete(p.declaredRoles, name)
		if len(shape.Roles) == 0 {
			kind := inferKind(p.s.Graph, name)
			// inferKind returns KindGo for a role that is neither a tap nor a sink.
			if r.Kind == topology.KindWhole && kind != topology.KindGo {
				return fmt.Errorf("role %s is a %s: mode whole is for a role between others", name, kind)
			}
			r.Kind = cmp.Or(r.Kind, kind)
			r.Nodes = cmp.Or(r.Nodes, map[topology.Kind]int{topology.KindTap: 1, topology.KindSink: 2}[r.Kind])
			// Without keys, the input of a whole-input role cannot be divided among several nodes.
			if r.Kind == topology.KindWhole && p.s.Keys == 0 {
				r.Nodes = cmp.Or(r.Nodes, 1)
			}
		}
		// Takes is the service time, and is negative if the text has not set it.
		if r.Takes < 0 {
			r.Takes = defaultServiceTime(r.Kind)
		}
		p.s.Roles = append(p.s.Roles, r)
	}
	for name := range p.declaredRoles {
		return fmt.Errorf("role %s is not in the graph: it has %s", name, strings.Join(p.s.Graph.Roles(), ", "))
	}
	return nil
}

// findRole returns the role with the given name. If there is none, it returns a new role with that name, whose Takes is
// -1 to mark it as unset.
func findRole(roles []load.Role, name string) load.Role {
	for _, r := range roles {
		if r.Name == name {
			return r
		}
	}
	return load.Role{Name: name, Takes: -1}
}

// inferKind returns the kind of a role from its place in the graph. A role between others is a Go handler (KindGo).
func inferKind(g topology.Graph, name string) topology.Kind {
	switch {
	case len(g.In(name)) == 0:
		return topology.KindTap
	case len(g.Out(name)) == 0:
		return topology.KindSink
	}
	return topology.KindGo
}

// defaultServiceTime returns the default for load.Role.Takes.
func defaultServiceTime(kind topology.Kind) time.Duration {
	switch kind {
	case topology.KindTap, topology.KindSink:
		return 0
	case topology.KindWhole:
		return defaultWholeInputTime
	}
	return defaultWorkerTime
}

// wholeInputRoles returns the names of the roles in mode whole, which need all their input before they emit.
func (s *Scenario) wholeInputRoles() (names []string) {
	for _, r := range s.Roles {
		if r.Kind == topology.KindWhole {
			names = append(names, r.Name)
		}
	}
	return names
}

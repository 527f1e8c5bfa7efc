package sim

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"weir/internal/base/cron"
	"weir/internal/simmodel"
	"weir/sim/load"
	"weir/topology"
)

// This file is pure.

// Scenario is a cluster, its load, and the steps that disturb it. Its text has one statement on a line. A # begins a
// comment.
//
//	about a leader dies while the network is bad      what the scenario shows, in a sentence
//	graph source -> work -> sink                      as in a pipeline file; this is the default
//	role  work nodes 4 capacity 8 takes 5ms fails 1%  all words are optional
//	role  check tagged 2                              the role needs a tag, and its first two nodes have it
//	role  work poisons 0.1% hangs 0.1% kills 0.01%    records that fail at every attempt; these words need disks
//	role  work poisons 2% runs 200                    they come in runs of 200 records
//	role  work varies 100                             one record in 100 takes 100 times as long
//	role  work deadline 2s                            an attempt ends when it makes no progress for so long
//	role  work pairs 5%                               of so many records it makes two, in any order
//	role  work drops 5%                               of so many records it makes none
//	role  join merges all                             it merges the copies of a record; any = also where a branch gives none
//	role  sink keeps order                            it gets the records in the order in which their tap read them
//	role  source nodes 2 partitions 3                 each node reads three partitions
//	role  source nodes 2 shared 3                     both nodes share three partitions
//	role  source nodes 2 live 3                       each node reads three, and can read no record again
//	role  count mode whole nodes 2                    as in a pipeline file: it needs keys and brings disks
//	role  count mode whole every 10s                  it prints after every 10 s what it got in them
//	nodes 12                                          in all; those without a role may vote; too few share the roles, and have disks
//	node  a roles source work                         a node and its roles; with such lines there are no other nodes
//	machines 3                                        each role is spread over them; nodes without a role share the first
//	ephemeral work                                    these nodes have --ephemeral, except for the one that begins the cluster
//	rate 1000                                         records a second of all taps
//	length 60s                                        then the taps stop, and all records must be acked; with a whole role
//	                                                  the taps stop at half of it, and its program runs in the other half
//	size 16KiB                                        of a record; default: some twenty bytes
//	keys 30                                           all edges have a key; a record has one of 30
//	lossy newest source -> sink                       the edge drops the newest records, or the oldest, instead of waiting
//	disks                                             a node that starts again has its data and its ID; "disks off" = it never has
//	schedule * * * * *                                the taps read what is new at these times, from midnight on; needs disks
//	memory 2MiB                                       the most that a node's windows may hold
//
//	at 30s kill leader for 10s                        a step that is undone after 10 s
//	every 5s from 20s until 50s restart random worker
//	at 40s partition work-1 sink-1 | rest for 20s     rest = all nodes that no other group names
//	at 50s pause sink for 3s                          as weir pause does; without a role: the whole pipeline
//	at 50s omit extra for 5s                          the graph changes, and is without this role of a branch
//	at 30s recover random follower behind 5s for 15s  it is cut off for 5 s; then the other voters are lost, and it begins a new log
//	at 20s rerun                                      the input ends, the pipeline finishes, and runs again over a longer input
//	at 20s rotate kill leader for 5s                  the secret changes; the leader dies at a moment of it that the seed draws
//	at 50s replay                                     all dead letters go to their roles again, which can handle them now
//	at 55s crash random sink for 3s                   a power cut: its disk loses what was not synced
//	at 50s replace source                             its next start finds another input
//	at 55s full sink-1 for 3s                         its disk has no room
//	at 55s busy work for 3s                           its nodes ask to try each record later
//	at 10s break work-1 for 30s                       it fails every record
//	at 10s lag leader 700ms for 30s                   each sync of its disk takes so long
//	at 10s lose leader for 30s                        a power cut of all nodes on its machine
//	at 10s wipe random owner for 2s                   it is lost for good with its disk; after 2 s a fresh node joins
//	at 10s reinstall random voter for 2s              the same, but the fresh node has its name; needs disks
//	at 25s expect 95% within 2s for 15s               in these 15 s, 95% of the rate is read, and acked within 2 s
//	loss 5%                                           without a time: from start to end
//
// Nodes are called role-1, role-2, and so on; those without a role are bare-1, bare-2. A step takes these names, roles,
// all, leader, follower, voter, worker (neither tap nor sink), tap, sink, bare, and owner or backup (of a real role's state).
// After random it takes one node of them.
type Scenario struct {
	Name  string
	About string

	Graph  topology.Graph
	Roles  []load.Role // in the order of the graph
	Bare   int         // nodes without a role
	Rate   int         // records a second, of all taps together
	Length time.Duration
	Size   int // bytes of a record, at least
	Keys   int // how many keys records have; 0 = the edges have none
	Lossy  []topology.EdgeLossy
	Disks  bool
	Memory int // bytes that a node's windows may hold; 0 = the product's default

	Schedule string // a cron line; "" = none
	Machines int    // that the nodes share; 0 = each node fails by itself

	Real *simmodel.Pipeline // as Shape has it

	steps  []step   // by time
	placed []placed // nil = each node has one role at most, and is named after it
	fresh  []placed // A run adds those that replace wiped nodes.

	ephemeral []string // nodes, roles and classes
}

// step is an action and its time.
type step struct {
	at    time.Duration
	lasts time.Duration // 0 = to the end
	text  string        // for the timeline
	line  int
	act   action
}

// Defaults of a scenario.
const (
	graphDefault = "source -> work -> sink"
	nodesDefault = 12
	// rateDefault is in records a second. Each fault meets some hundred records in flight.
	rateDefault = 1000
	// lengthDefault leaves 15 s to form a cluster, and the time for two faults of 20 s.
	lengthDefault = 60 * time.Second
	// takesDefault is the service time of a worker, that of a call over a network. Most faults then meet records that
	// are being handled.
	takesDefault = 100 * time.Millisecond
	// wholeTakesDefault is how long the program of a whole role runs: long enough for faults to meet it.
	wholeTakesDefault = 2 * time.Second
	// keysDefault is how many keys the records of a pipeline file with keys have: some for each node.
	keysDefault = 50
	// bareDefault is the number of nodes without a role: the voters.
	bareDefault = 3
)

// Limits of a scenario.
const (
	scenarioBytesMax = 64 << 10 // 1000 lines of 64 bytes
	nodesMax         = 1000     // they need 1.3 GB (measured)
	lengthMax        = 24 * time.Hour
	rateMax          = 100_000
	stepsMax         = 10_000 // each repetition of "every" counts
	keysMax          = 1_000_000
	sizeMax          = 512 << 10 // bytes: half of what a record may have (recordBytesMax in stream)
	memoryLeast      = 1 << 20   // bytes: the least that a node accepts (memoryMin in node)
)

// ScenarioError is a mistake in the text of a scenario.
type ScenarioError struct {
	Name string
	Line int // 0 = the whole text
	Text string
}

func (e *ScenarioError) Error() string {
	if e.Line == 0 {
		return fmt.Sprintf("scenario %s: %s", e.Name, e.Text)
	}
	return fmt.Sprintf("scenario %s, line %d: %s", e.Name, e.Line, e.Text)
}

// Shape replaces parts of a scenario's text. Zero values replace nothing.
type Shape struct {
	Nodes int            // in all
	Graph topology.Graph // that of a pipeline file, with Roles
	Roles []load.Role    // the text may add to them
	Keys  int            // how many keys records have, if the text does not say; 0 = the edges have none
	Lossy []topology.EdgeLossy

	Real  *simmodel.Pipeline // Its roles run on its input; nil = the work is synthetic.
	About []string           // says which roles of a pipeline file are real, and which are modelled

	drawn string // the pipeline file that StatefulShape has drawn
}

// ParseScenario reads a scenario's text.
func ParseScenario(name, text string, shape Shape) (Scenario, error) {
	return parseScenario(name, text, shape, false)
}

// parseScenario is ParseScenario. With shares, the nodes share the roles however many they are.
func parseScenario(name, text string, shape Shape, shares bool) (Scenario, error) {
	p := parser{shares: shares, s: Scenario{Name: name, Rate: rateDefault, Length: lengthDefault}, bare: -1, nodes: shape.Nodes}
	if shape.Real != nil {
		p.s.Real = shape.Real
		p.s.Rate = shape.Real.Rate()
	}
	err := p.parse(text, shape)
	if _, placed := errors.AsType[*ScenarioError](err); err != nil && !placed {
		err = &ScenarioError{name, p.line, err.Error()}
	}
	return p.s, err
}

// parser reads one text.
type parser struct {
	s        Scenario
	line     int // of the statement that is read; 0 = none
	nodes    int
	bare     int // nodes without a role; -1 = the text does not say
	shares   bool
	diskless bool // the text says "disks off"
	given    map[string]load.Role
	steps    []statement // read when all names are known
}

type statement struct {
	line  int
	words []string
}

func (p *parser) parse(text string, shape Shape) error {
	if len(text) > scenarioBytesMax {
		return fmt.Errorf("the text has %d bytes, at most %d", len(text), scenarioBytesMax)
	}
	p.given = make(map[string]load.Role)
	for line := range strings.Lines(text) {
		p.line++
		line, _, _ = strings.Cut(line, "#")
		words := strings.Fields(line)
		if len(words) == 0 {
			continue
		}
		if err := p.statement(words, shape); err != nil {
			return err
		}
	}
	p.line = 0
	if err := p.cluster(shape); err != nil {
		return err
	}
	for _, st := range p.steps {
		p.line = st.line
		if err := p.namingStatement(st.words); err != nil {
			return err
		}
	}
	p.line = 0
	slices.SortStableFunc(p.s.steps, func(a, b step) int { return cmp.Compare(a.at, b.at) })
	if err := cmp.Or(p.s.checkLossy(), p.s.checkSchedule()); err != nil {
		return err
	}
	names := slices.Sorted(slices.Values(p.names()))
	for i := 1; i < len(names); i++ {
		if names[i] == names[i-1] {
			return fmt.Errorf("two nodes would be called %s: choose another name", names[i])
		}
	}
	return p.s.contradiction(len(shape.Roles) > 0 || p.s.placed != nil)
}

// headerWords begin the statements that are no steps.
var headerWords = []string{
	"about", "graph", "role", "node", "nodes", "machines", "bare", "rate", "length", "size", "keys", "lossy", "memory", "disks", wordSchedule,
	wordEphemeral,
}

// statement reads a statement about the cluster or its load, and keeps steps for later.
func (p *parser) statement(words []string, shape Shape) (err error) {
	if word := syntheticWord(words); word != "" && shape.Real != nil {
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
		err = p.role(words[1:], shape)
	case "node":
		err = p.node(words[1:])
	case "nodes":
		if shape.Nodes == 0 {
			p.nodes, err = number(rest, 1, nodesMax)
		}
	case "machines":
		p.s.Machines, err = number(rest, 1, nodesMax)
	case wordSchedule:
		p.s.Schedule = rest
		_, err = cron.Parse(rest, "")
	case "bare":
		p.bare, err = number(rest, 0, nodesMax)
	case "rate":
		p.s.Rate, err = number(rest, 1, rateMax)
	case "length":
		p.s.Length, err = duration(rest)
		if err == nil && p.s.Length > lengthMax {
			err = fmt.Errorf("length %s: at most %v", rest, lengthMax)
		}
	case "disks":
		p.s.Disks = rest == ""
		p.diskless = rest == "off"
		if !p.s.Disks && !p.diskless {
			err = fmt.Errorf("disks: %q has no meaning here", rest)
		}
	case "size":
		p.s.Size, err = bytesOf(rest)
		if err == nil && p.s.Size > sizeMax {
			err = fmt.Errorf("size %s: at most %dKiB", rest, sizeMax>>10)
		}
	case "keys":
		p.s.Keys, err = number(rest, 1, keysMax)
	case "lossy":
		err = p.lossy(words[1:], shape)
	case "memory":
		p.s.Memory, err = bytesOf(rest)
		if err == nil && p.s.Memory < memoryLeast {
			err = fmt.Errorf("memory %s: at least %dMiB", rest, memoryLeast>>20)
		}
	default:
		p.steps = append(p.steps, statement{p.line, words})
	}
	return err
}

// namingStatement reads a statement that names nodes.
func (p *parser) namingStatement(words []string) error {
	if words[0] == wordEphemeral {
		return p.ephemeral(words[1:])
	}
	return p.step(words)
}

// cluster decides which nodes there are, and whether they have disks.
func (p *parser) cluster(shape Shape) error {
	p.s.Keys = cmp.Or(p.s.Keys, shape.Keys)
	p.s.Lossy = append(p.s.Lossy, shape.Lossy...)
	if err := p.roles(shape); err != nil {
		return err
	}
	if slices.ContainsFunc(p.s.Roles, func(r load.Role) bool { return r.Name == bareName }) {
		return fmt.Errorf("a role may not be called %s: nodes without a role have that name", bareName)
	}
	if p.s.placed == nil {
		p.count()
		needsDisks := p.s.placed != nil || p.s.whole() != nil && shape.Real == nil
		p.s.Disks = p.s.Disks || needsDisks && !p.diskless
	} else if err := p.checkPlaced(); err != nil {
		return err
	}
	if p.s.placed != nil {
		if err := p.s.countPlaced(); err != nil {
			return err
		}
	}
	if whole := p.s.whole(); whole != nil && !p.s.Disks && len(shape.Roles) == 0 {
		return fmt.Errorf("role %s: mode whole needs disks: add a line \"disks\"", whole[0])
	}
	for i := range p.s.Roles {
		if err := checkRole(&p.s.Roles[i], &p.s); err != nil {
			return err
		}
	}
	return p.s.checkGather()
}

// count decides how many nodes each role has. If there are too few for that, they share the roles.
func (p *parser) count() {
	if p.shares {
		p.s.share(cmp.Or(p.nodes, failureNodesDefault))
		return
	}
	fixed, open := 0, 0
	for _, r := range p.s.Roles {
		fixed += r.Nodes
		if r.Nodes == 0 {
			open++
		}
	}
	nodes := p.nodes
	switch {
	case nodes > 0:
	case open > 0:
		nodes = max(nodesDefault, fixed+open+max(p.bare, 0))
	case p.bare >= 0:
		nodes = fixed + p.bare
	default:
		nodes = fixed + bareDefault
	}
	left := nodes - fixed - open
	if left < max(p.bare, 0) {
		p.s.share(nodes)
		return
	}
	p.s.Bare = p.bare
	if p.bare < 0 {
		p.s.Bare = min(bareDefault, left)
	}
	left -= p.s.Bare
	if open == 0 {
		p.s.Bare += left
	}
	for i := range p.s.Roles {
		if r := &p.s.Roles[i]; r.Nodes == 0 { // an equal share; the first roles get the remainder
			r.Nodes = 1 + (left+open-1)/open
			left -= r.Nodes - 1
			open--
		}
	}
}

// workload returns a workload that serves to check the scenario.
func (s *Scenario) workload() *load.Workload {
	return load.New(load.Config{Graph: s.Graph, Roles: s.Roles, Keys: s.Keys, Lossy: s.Lossy})
}

// checkGather checks that the graph leads to each role that merges or keeps an order as it must.
func (s *Scenario) checkGather() error {
	if !slices.ContainsFunc(s.Roles, func(r load.Role) bool { return r.Gather != "" }) {
		return nil
	}
	if ps, ok := errors.AsType[topology.Problems](s.workload().Pipeline().Validate()); ok {
		return errors.New(ps[0].Text)
	}
	return nil
}

// roles makes the roles of the graph. The default is one node for a tap and two for a sink.
func (p *parser) roles(shape Shape) error {
	if len(shape.Roles) > 0 {
		p.s.Graph = shape.Graph
	} else if len(p.s.Graph.Edges) == 0 {
		p.s.Graph, _ = topology.Parse(graphDefault) // it never fails
	}
	for _, name := range p.s.Graph.Roles() {
		r, ok := p.given[name]
		if !ok {
			r = roleIn(shape.Roles, name)
		}
		delete(p.given, name)
		if len(shape.Roles) == 0 {
			kind := kindIn(p.s.Graph, name)
			if r.Kind == topology.KindWhole && kind != topology.KindGo {
				return fmt.Errorf("role %s is a %s: mode whole is for a role between others", name, kind)
			}
			r.Kind = cmp.Or(r.Kind, kind)
			r.Nodes = cmp.Or(r.Nodes, map[topology.Kind]int{topology.KindTap: 1, topology.KindSink: 2}[r.Kind])
			if r.Kind == topology.KindWhole && p.s.Keys == 0 {
				r.Nodes = cmp.Or(r.Nodes, 1)
			}
		}
		if r.Takes < 0 {
			r.Takes = takesOf(r.Kind)
		}
		p.s.Roles = append(p.s.Roles, r)
	}
	for name := range p.given {
		return fmt.Errorf("role %s is not in the graph: it has %s", name, strings.Join(p.s.Graph.Roles(), ", "))
	}
	return nil
}

// roleIn returns the role of that name. If there is none, only its name is set.
func roleIn(roles []load.Role, name string) load.Role {
	for _, r := range roles {
		if r.Name == name {
			return r
		}
	}
	return load.Role{Name: name, Takes: -1}
}

// kindIn returns the kind of a role, which follows from its place in the graph.
func kindIn(g topology.Graph, name string) topology.Kind {
	switch {
	case len(g.In(name)) == 0:
		return topology.KindTap
	case len(g.Out(name)) == 0:
		return topology.KindSink
	}
	return topology.KindGo
}

// takesOf returns how long a role of that kind works by default.
func takesOf(kind topology.Kind) time.Duration {
	switch kind {
	case topology.KindTap, topology.KindSink:
		return 0
	case topology.KindWhole:
		return wholeTakesDefault
	}
	return takesDefault
}

// whole lists the roles that need their whole input.
func (s *Scenario) whole() (names []string) {
	for _, r := range s.Roles {
		if r.Kind == topology.KindWhole {
			names = append(names, r.Name)
		}
	}
	return names
}

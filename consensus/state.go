package consensus

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"weir/topology"
)

// Pure: what the log holds, and how an entry changes it.

const (
	// stateVersionFirst is the Version of a State whose Rules are 0, stateVersion the highest that this program reads.
	stateVersionFirst = 1
	stateVersion      = stateVersionFirst + RulesNow
	commandVersion    = 1

	// rosterMax is how many nodes a cluster may have.
	rosterMax = 4096
	// pipelinesMax is how many pipelines a cluster may have. With entryBytesMax it limits the size of a State.
	pipelinesMax = 64
	// departedKept is how many nodes that left are remembered: more than can leave before the orchestrator looks again.
	departedKept = 256
	// electionsKept is how many elections a node remembers to show.
	electionsKept = 64
)

// State is what all entries of the log up to Index have led to. It is immutable once published.
type State struct {
	Version int    `json:"version"`
	Index   uint64 `json:"index"`           // of the last entry that was applied
	Epoch   uint64 `json:"epoch"`           // rises when the roster or a graph changes
	LogID   uint64 `json:"log_id"`          // 0 = there is no log yet
	Began   uint64 `json:"began,omitempty"` // the first index after the last Recover; 0 = there was none

	// Rules is the version of the rules by which entries are applied. It rises to RulesNow when all nodes know these.
	Rules int `json:"rules,omitempty"`

	Leader    topology.NodeID `json:"leader"` // of Term; it may be dead
	Term      uint64          `json:"term"`
	Elections uint64          `json:"elections"` // the number of leaders so far

	Pipelines []Pipeline        `json:"pipelines"` // sorted by name
	Roster    []topology.Node   `json:"roster"`    // sorted by id
	Voters    []topology.NodeID `json:"voters"`    // sorted

	// Processors are those that have registered, sorted by name and ID.
	Processors []Processor `json:"processors,omitempty"`

	// Tokens open the HTTP API over TCP. The oldest is first.
	Tokens []Token `json:"tokens,omitempty"`

	// Fences are the last jobs that were refused, oldest first.
	Fences []JobFence `json:"fences,omitempty"`

	// Departed are the last nodes that left, oldest first. Gossip may still show them, but they are not admitted again in the
	// same boot.
	Departed []Departure `json:"departed,omitempty"`

	Servers     []Server `json:"servers"`      // the raft servers of Voters
	ConfigIndex uint64   `json:"config_index"` // the entry that listed them

	// Recent are the last elections, oldest first. They are not in the log.
	Recent []Election `json:"-"`
}

// Departure is a node that left.
type Departure struct {
	ID     topology.NodeID `json:"id"`
	Boot   uint64          `json:"boot"`
	GaveUp bool            `json:"gave_up,omitempty"` // it was removed by GiveUp
}

// Server is raft's name for a node with a vote: the node's ID, a slash and a random text. A node that loses its store gets a
// new one, so it never votes twice under the same name.
type Server string

// Node returns the node that has the vote.
func (s Server) Node() topology.NodeID {
	id, _, _ := strings.Cut(string(s), "/")
	return topology.NodeID(id)
}

// Election is a change of leader.
type Election struct {
	Term        uint64          `json:"term"`
	Leader      topology.NodeID `json:"leader"`
	CommittedMS int64           `json:"committed_ms"` // when a voter applied the leader's first entry, in Unix milliseconds
}

// Node returns a node of the roster.
func (s *State) Node(id topology.NodeID) (topology.Node, bool) {
	i, ok := slices.BinarySearchFunc(s.Roster, id, compareNode)
	if !ok {
		return topology.Node{}, false
	}
	return s.Roster[i], true
}

// Server returns the raft server of a voter.
func (s *State) Server(id topology.NodeID) (Server, bool) {
	i := slices.IndexFunc(s.Servers, func(x Server) bool { return x.Node() == id })
	if i < 0 {
		return "", false
	}
	return s.Servers[i], true
}

// Votes reports whether the node is a voter.
func (s *State) Votes(id topology.NodeID) bool { return slices.Contains(s.Voters, id) }

// HasLeft reports whether the node left in that boot or a later one.
func (s *State) HasLeft(id topology.NodeID, boot uint64) bool {
	return slices.ContainsFunc(s.Departed, func(d Departure) bool { return d.ID == id && d.Boot >= boot })
}

// Command is a change of the State. Admit, Evict, GiveUp, Create, Apply, Remove, Settle, Pause, Fail, Open, Claims, Begin,
// Checkpoints and Reset return one. State has a method for each that carries it out.
type Command struct {
	Version     int                `json:"version"`
	Kind        commandKind        `json:"kind"`
	Nodes       []topology.Node    `json:"nodes,omitempty"`    // admit, give up
	IDs         []topology.NodeID  `json:"ids,omitempty"`      // evict; leader: one
	Left        bool               `json:"left,omitempty"`     // evict
	Pipeline    *topology.Pipeline `json:"pipeline,omitempty"` // create, apply
	At          uint64             `json:"at,omitempty"`       // apply, remove, settle: pipeline version; pause, submit: State index
	Name        string             `json:"name,omitempty"`     // fail, remove, settle, pause, open, claim, begin, reset
	Role        string             `json:"role,omitempty"`     // pause; "" = the whole pipeline
	Paused      bool               `json:"paused,omitempty"`   // pause; false = resume
	Failure     *Failure           `json:"failure,omitempty"`  // fail
	Opening     *Opening           `json:"opening,omitempty"`  // open
	Claims      []Claim            `json:"claims,omitempty"`   // claim; begin, reset: one
	Checkpoints []Checkpoint       `json:"marks,omitempty"`
	Gen         uint64             `json:"gen,omitempty"`  // reset
	Jobs        []Job              `json:"jobs,omitempty"` // submit; retry: one
	News        []News             `json:"news,omitempty"` // tell
	Processor   *Processor         `json:"processor,omitempty"`
	Token       *Token             `json:"token,omitempty"`  // grant, revoke
	LogID       uint64             `json:"log_id,omitempty"` // leader: the LogID of a new log
	Rules       int                `json:"rules,omitempty"`  // rules; leader: those of a new log
}

type commandKind string

const (
	kindLeader      commandKind = "leader"
	kindAdmit       commandKind = "admit"
	kindEvict       commandKind = "evict"
	kindCreate      commandKind = "create"
	kindApply       commandKind = "apply"
	kindRemove      commandKind = "remove"
	kindSettle      commandKind = "settle"
	kindPause       commandKind = "pause"
	kindFail        commandKind = "fail"
	kindOpen        commandKind = "open"
	kindClaim       commandKind = "claim"
	kindBegin       commandKind = "begin"
	kindCheckpoints commandKind = "marks"
	kindReset       commandKind = "reset"
	kindGiveUp      commandKind = "give_up"
	kindSubmit      commandKind = "submit"
	kindRetry       commandKind = "retry"
	kindTell        commandKind = "tell"
	kindRegister    commandKind = "register"
	kindGrant       commandKind = "grant"
	kindRevoke      commandKind = "revoke"
	kindRules       commandKind = "rules"
)

// Admit adds nodes to the roster, or updates them. It ignores a node in an older boot, or in one that left.
func Admit(nodes ...topology.Node) Command {
	return Command{Version: commandVersion, Kind: kindAdmit, Nodes: nodes}
}

// Evict removes nodes from the roster. left says that they asked to leave.
func Evict(left bool, ids ...topology.NodeID) Command {
	return Command{Version: commandVersion, Kind: kindEvict, IDs: ids, Left: left}
}

// Create creates a pipeline. If the cluster has one of that name, it changes nothing.
func Create(p topology.Pipeline) Command {
	return Command{Version: commandVersion, Kind: kindCreate, Pipeline: &p}
}

// Apply creates or changes a pipeline. The change is refused if the version of the present pipeline is not at. 0 = there is none
func Apply(p topology.Pipeline, at uint64) Command {
	return Command{Version: commandVersion, Kind: kindApply, Pipeline: &p, At: at}
}

// Remove ends a pipeline if its version is at. Its taps stop reading. The cluster forgets it when none of its records is in
// flight.
func Remove(name string, at uint64) Command {
	return Command{Version: commandVersion, Kind: kindRemove, Name: name, At: at}
}

// Settle says that no record is in flight in the part of a pipeline that is leaving. The cluster forgets this part.
func Settle(name string, at uint64) Command {
	return Command{Version: commandVersion, Kind: kindSettle, Name: name, At: at}
}

// Pause pauses or resumes a role, or all taps of a pipeline if role is "". at is the State's index when the user asked for it.
// If the user asked for the opposite later, an old command that arrives late is refused.
func Pause(name, role string, paused bool, at uint64) Command {
	return Command{Version: commandVersion, Kind: kindPause, Name: name, Role: role, Paused: paused, At: at}
}

// Fail stops a pipeline for good. If it has failed before, the first reason stays.
func Fail(name, reason string, exitCode int) Command {
	return Command{Version: commandVersion, Kind: kindFail, Name: name, Failure: &Failure{reason, exitCode}}
}

// leader is the first entry of every new leader.
func leader(id topology.NodeID, logID uint64) Command {
	return Command{Version: commandVersion, Kind: kindLeader, IDs: []topology.NodeID{id}, LogID: logID}
}

// entry is an entry of the log that changes the State: a command, or a new list of voters.
type entry struct {
	Index   uint64          `json:"index"`
	Term    uint64          `json:"term"`
	Command json.RawMessage `json:"command,omitempty"`
	Servers []Server        `json:"servers,omitempty"`

	// Checkpoints are those of the claimed partitions. A voter adds them to a claim for its watchers, which do not get entries
	// that have only checkpoints.
	Checkpoints []Checkpoint `json:"marks,omitempty"`

	checkpointsOnly bool // set by apply: nobody is notified, and watchers do not get the entry
	jobsOnly        bool // set by apply: only those are notified who ask for Moved

	ended jobEnds // set by apply, taken by publish
}

// errCannotApply stops the node, because its State would differ from that of the others.
var errCannotApply = errors.New("this node cannot apply an entry of the log, run a newer program")

// apply returns the State after e, and sets in e what watchers need. A refused command changes only the index and Fences.
// After err the node must stop.
func (s *State) apply(e *entry) (next *State, refused, err error) {
	n := *s
	n.Version, n.Index = stateVersionFirst+s.Rules, e.Index
	if e.Command == nil {
		n.setServers(e)
		return &n, nil, nil
	}
	var c Command
	if err := json.Unmarshal(e.Command, &c); err != nil {
		return nil, nil, fmt.Errorf("entry %d: %w: %v", e.Index, errCannotApply, err)
	}
	if c.Version != commandVersion {
		return nil, nil, fmt.Errorf("entry %d: %w: its version is %d", e.Index, errCannotApply, c.Version)
	}
	if refused, err = n.carryOut(e, c); err != nil {
		return nil, nil, err
	}
	e.jobsOnly = c.Kind == kindSubmit || c.Kind == kindRetry || c.Kind == kindTell
	if refused != nil {
		n = *s
		n.Version, n.Index = stateVersionFirst+s.Rules, e.Index
		n.fence(c, refused)
	}
	if n.Epoch != s.Epoch {
		n.setHomes()
		n.setKeepers()
	}
	return &n, refused, nil
}

// carryOut changes a copy of the State by the command of an entry.
func (s *State) carryOut(e *entry, c Command) (refused, err error) {
	switch c.Kind {
	case kindLeader:
		if s.LogID == 0 {
			err = s.raise(c.Rules)
		}
		s.setLeader(e.Term, c)
	case kindRules:
		err = s.raise(c.Rules)
	case kindAdmit:
		refused = s.admit(c.Nodes)
	case kindEvict:
		s.evict(c.IDs, c.Left)
	case kindGiveUp:
		s.giveUp(c.Nodes)
	case kindCreate:
		refused = s.create(c.Pipeline)
	case kindApply:
		refused = s.applyRevision(c.Pipeline, c.At)
	case kindRemove:
		refused = s.remove(c.Name, c.At)
	case kindSettle:
		s.settle(c.Name, c.At)
	case kindPause:
		refused = s.pause(c.Name, c.Role, c.Paused, c.At)
	case kindFail:
		refused = s.fail(c.Name, c.Failure)
	case kindOpen:
		refused = s.open(c.Name, c.Opening)
	case kindClaim:
		if refused = s.claim(c.Name, c.Claims); refused == nil {
			s.checkpoint(e.Checkpoints)
			e.Checkpoints = s.checkpointsOf(c.Name, c.Claims)
		}
	case kindBegin:
		refused = s.begin(c.Name, c.Claims)
	case kindCheckpoints:
		e.checkpointsOnly = !s.checkpoint(c.Checkpoints)
	case kindReset:
		refused = s.reset(c.Name, c.Claims, c.Gen)
	case kindSubmit:
		refused = s.submitFenced(c)
	case kindRetry:
		refused = s.retry(c.Name, c.Jobs)
	case kindTell:
		e.ended, refused = s.tell(c.Name, c.News)
	case kindRegister:
		refused = s.register(c.Processor)
	case kindGrant:
		refused = s.grant(c.Token)
	case kindRevoke:
		s.revoke(c.Token)
	default:
		return nil, fmt.Errorf("entry %d: %w: its kind is %q", e.Index, errCannotApply, c.Kind)
	}
	return refused, err
}

func (s *State) setServers(e *entry) {
	s.Servers, s.ConfigIndex, s.Voters = e.Servers, e.Index, nil
	for _, server := range e.Servers {
		s.Voters = append(s.Voters, server.Node())
	}
	slices.Sort(s.Voters)
}

func (s *State) setLeader(term uint64, c Command) {
	if s.LogID == 0 {
		s.LogID = c.LogID
	}
	if len(c.IDs) != 1 || term <= s.Term {
		return // the leader proposed its first entry twice
	}
	s.Leader, s.Term = c.IDs[0], term
	s.Elections++
}

func (s *State) admit(nodes []topology.Node) error {
	roster := slices.Clone(s.Roster)
	changed := false
	for _, n := range nodes {
		i, known := slices.BinarySearchFunc(roster, n.ID, compareNode)
		switch {
		case s.HasLeft(n.ID, n.Boot):
			continue
		case !known && len(roster) >= rosterMax:
			return fmt.Errorf("admit %s: the cluster has %d nodes, the most it holds", n.ID, rosterMax)
		case !known:
			roster = slices.Insert(roster, i, n)
		case n.Boot < roster[i].Boot || n.Equal(roster[i]):
			continue
		default:
			roster[i] = n
		}
		changed = true
	}
	if changed {
		s.Roster = roster
		s.Epoch++
	}
	return nil
}

func (s *State) evict(ids []topology.NodeID, left bool) {
	var roster []topology.Node
	departed := slices.Clone(s.Departed)
	for _, n := range s.Roster {
		if !slices.Contains(ids, n.ID) {
			roster = append(roster, n)
		} else if left {
			departed = append(departed, Departure{ID: n.ID, Boot: n.Boot})
		}
	}
	if len(roster) == len(s.Roster) {
		return
	}
	s.Roster, s.Departed = roster, departed[max(0, len(departed)-departedKept):]
	s.Epoch++
}

func compareNode(n topology.Node, id topology.NodeID) int {
	return strings.Compare(string(n.ID), string(id))
}

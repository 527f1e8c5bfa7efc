// Package state, which programs that use weir do not need, is the state machine of the cluster's log: what the log holds, and how an entry
// changes it. It has no goroutines, clocks or network, so every node that applies the same entries has the same State. Package consensus
// replicates the entries.
package state

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"weir/topology"
)

const (
	// VersionFirst is the Version of a State whose Rules are 0, and VersionNow that of a new one.
	VersionFirst = 1
	VersionNow   = VersionFirst + RulesNow
	// VersionKnown is the highest Version that 0.4.0 reads.
	//
	// Deprecated: Use NewestVersion.
	VersionKnown = VersionFirst + rulesQueue

	commandVersion = 1

	// EntryBytesMax is the greatest size of a command.
	EntryBytesMax = 1 << 20
	// rosterMax is how many nodes a cluster may have.
	rosterMax = 4096
	// pipelinesMax is how many pipelines a cluster may have. With EntryBytesMax it limits the size of a State.
	pipelinesMax = 64
	// departedKept is how many nodes that left are remembered: more than can leave before the orchestrator looks again.
	departedKept = 256
)

// State is what all entries of the log up to Index have led to. It is immutable once published.
type State struct {
	Version int    `json:"version"`
	Index   uint64 `json:"index"`           // of the last entry that was applied
	Epoch   uint64 `json:"epoch"`           // rises when the roster or a graph changes
	LogID   uint64 `json:"log_id"`          // 0 = there is no log yet
	Began   uint64 `json:"began,omitempty"` // the first index after the last Recover; 0 = there was none

	// Gaps are the entries that recoveries may have lost, oldest first. No entry reads them, so older releases may drop them.
	Gaps []Gap `json:"gaps,omitempty"`

	// Rules is the version of the rules by which entries are applied. It rises to RulesNow when all nodes know these.
	Rules int `json:"rules,omitempty"`

	Leader    topology.NodeID `json:"leader"` // of Term; it may be dead
	Term      uint64          `json:"term"`
	Elections uint64          `json:"elections"` // the number of leaders so far

	Pipelines []Pipeline        `json:"pipelines"` // sorted by name
	Roster    []topology.Node   `json:"roster"`    // sorted by id
	Voters    []topology.NodeID `json:"voters"`    // sorted

	// Answers has the shard of the remembered answers. It is nil until a role needs it.
	Answers *Pipeline `json:"answers,omitempty"`

	// Processors are those that have registered, sorted by name and ID.
	Processors []Processor `json:"processors,omitempty"`

	// Tokens open the HTTP API over TCP. The oldest is first.
	Tokens []Token `json:"tokens,omitempty"`

	// Rotation is the last change of the secret.
	Rotation Rotation `json:"rotation,omitzero"`

	// Fences are the last jobs that were refused, oldest first.
	Fences []JobFence `json:"fences,omitempty"`

	// Departed are the last nodes that left, oldest first. Gossip may still show them, but they are not admitted again in the
	// same boot.
	Departed []Departure `json:"departed,omitempty"`

	// Vanished are the last ephemeral nodes that have left the roster and are not given up yet, oldest first. Only the leader reads
	// them, so older releases may drop them.
	Vanished []Departure `json:"vanished,omitempty"`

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

	Reason string `json:"reason,omitempty"` // why the last leader handed over, if it worked badly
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

// Entry is an entry of the log that changes the State: a command, or a new list of voters.
type Entry struct {
	Index   uint64          `json:"index"`
	Term    uint64          `json:"term"`
	Command json.RawMessage `json:"command,omitempty"`
	Servers []Server        `json:"servers,omitempty"`

	// Checkpoints are those of the claimed partitions. A voter adds them to a claim for its watchers, which do not get entries
	// that have only checkpoints.
	Checkpoints []Checkpoint `json:"marks,omitempty"`

	// Next sets the rest.
	CheckpointsOnly bool `json:"-"` // nobody is notified, and watchers do not get the entry
	Frequent        bool `json:"-"` // see IsFrequent: only those are notified who ask for every change
	ended           jobEnds
}

// ErrCannotApply stops the node, because its State would differ from that of the others.
var ErrCannotApply = errors.New("this node cannot apply an entry of the log, run a newer program")

// Next returns the State after e, and sets in e what watchers need. A refused command changes only the index, Rules and Fences.
// After err the node must stop.
func Next(s *State, e *Entry) (next *State, refused, err error) {
	n := *s
	n.Version, n.Index = VersionFirst+s.Rules, e.Index
	if e.Command == nil {
		n.setServers(e)
		return &n, nil, nil
	}
	var c Command
	if err := json.Unmarshal(e.Command, &c); err != nil {
		return nil, nil, fmt.Errorf("entry %d: %w: %v", e.Index, ErrCannotApply, err)
	}
	if c.Version != commandVersion {
		return nil, nil, fmt.Errorf("entry %d: %w: its version is %d", e.Index, ErrCannotApply, c.Version)
	}
	if refused, err = n.carryOut(e, c); err != nil {
		return nil, nil, err
	}
	e.Frequent = IsFrequent(c) && n.Rules == s.Rules
	if n.endJobRun(e.ended) {
		e.Frequent = false
	}
	if refused != nil {
		rules := n.Rules // An older program could not apply the entry, though it has no effect.
		n = *s
		n.Index, n.Rules = e.Index, rules
		n.Version = VersionFirst + rules
		n.fence(c, refused)
	} else if !e.CheckpointsOnly {
		n.fillWindows()
	}
	if n.Epoch != s.Epoch {
		n.setHomes()
		n.pruneEjections()
		n.pruneShards()
		n.hostAnswers()
		n.setKeepers()
		n.reviewRetired()
	}
	return &n, refused, nil
}

// carryOut changes a copy of the State by the command of an entry.
func (s *State) carryOut(e *Entry, c Command) (refused, err error) {
	if c.Schedules() {
		err = s.raise(rulesQueue)
	}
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
	case kindUnfit:
		s.setUnfit(c)
	case kindEject:
		err = s.eject(c)
	case kindReinstate:
		s.reinstate(c)
	case kindOffer:
		err = s.offer(c)
	case kindKeepAnswers:
		err = s.keepAnswers()
	case kindRegroup:
		s.regroup(c)
		s.checkpoint(e.Checkpoints)
		e.Checkpoints = s.checkpointsOf(c.Name, shardClaims(c))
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
		e.CheckpointsOnly = !s.checkpoint(c.Checkpoints)
	case kindReset:
		refused = s.reset(c.Name, c.Claims, c.Gen)
	case kindRetire:
		err = s.retire(e, c)
	case kindSubmit:
		refused = s.submitFenced(c)
	case kindRetry:
		refused = s.retry(c.Name, c.Jobs)
	case kindTell:
		e.ended, refused = s.tell(c.Name, c.News)
	case kindEnqueue, kindRequeue, kindCancel, kindRelease:
		e.ended, refused = s.changeQueue(c)
		err = s.raise(rulesQueue)
	case kindRememberIDs:
		err = s.raise(rulesIDs)
	case kindReplace:
		err = s.raise(rulesIDs)
		e.ended, refused = s.changeQueue(c)
	case kindArm, kindStartDue, kindStartNow, kindFlawRun, kindEndRun:
		refused = s.changeRuns(c)
	case kindRegister:
		refused = s.register(c.Processor)
	case kindGrant:
		refused = s.grant(c.Token)
	case kindRotate:
		refused = s.rotate(c.Rotation)
	case kindRevoke:
		s.revoke(c.Token)
	default:
		return nil, fmt.Errorf("entry %d: %w: its kind is %q", e.Index, ErrCannotApply, c.Kind)
	}
	return refused, err
}

func (s *State) setServers(e *Entry) {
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
		s.Vanished = slices.DeleteFunc(slices.Clone(s.Vanished), func(d Departure) bool {
			_, back := s.Node(d.ID)
			return back
		})
		s.Epoch++
	}
	return nil
}

func (s *State) evict(ids []topology.NodeID, left bool) {
	var roster []topology.Node
	departed := slices.Clone(s.Departed)
	vanished := slices.Clone(s.Vanished)
	for _, n := range s.Roster {
		if !slices.Contains(ids, n.ID) {
			roster = append(roster, n)
			continue
		}
		if left {
			departed = append(departed, Departure{ID: n.ID, Boot: n.Boot})
		}
		if n.Ephemeral() {
			vanished = append(vanished, Departure{ID: n.ID, Boot: n.Boot})
		}
	}
	if len(roster) == len(s.Roster) {
		return
	}
	s.Roster, s.Departed = roster, departed[max(0, len(departed)-departedKept):]
	s.Vanished = vanished[max(0, len(vanished)-departedKept):]
	s.Epoch++
}

func compareNode(n topology.Node, id topology.NodeID) int {
	return strings.Compare(string(n.ID), string(id))
}

// Size returns the approximate size of an entry, in bytes.
func (e *Entry) Size() int {
	n := len(e.Command)
	for _, m := range e.Checkpoints {
		n += len(m.Partition) + len(m.Position)
	}
	return n
}

// Nodes that died and that the cluster no longer waits for.

// GiveUp removes a dead node from the cluster for good. Nobody waits for its vote or for the partitions that it read, and it
// is not admitted again in that boot.
func GiveUp(id topology.NodeID, boot uint64) Command {
	return Command{Version: commandVersion, Kind: kindGiveUp, Nodes: []topology.Node{{ID: id, Boot: boot}}}
}

// GaveUp reports whether a node was removed by GiveUp and has not joined again.
func (s *State) GaveUp(id topology.NodeID) bool {
	_, back := s.Node(id)
	return !back && slices.ContainsFunc(s.Departed, func(d Departure) bool { return d.ID == id && d.GaveUp })
}

func (s *State) giveUp(nodes []topology.Node) {
	for _, n := range nodes {
		known, _ := s.Node(n.ID)
		boot := max(n.Boot, known.Boot)
		for _, p := range s.Pipelines {
			for _, c := range p.Claims {
				if c.Holder == n.ID {
					boot = max(boot, c.Boot)
				}
			}
		}
		s.evict([]topology.NodeID{n.ID}, false)
		s.Vanished = slices.DeleteFunc(slices.Clone(s.Vanished), func(d Departure) bool { return d.ID == n.ID })
		departed := append(slices.Clone(s.Departed), Departure{ID: n.ID, Boot: boot, GaveUp: true})
		s.Departed = departed[max(0, len(departed)-departedKept):]
	}
}

package consensus

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"weir/consensus/state"
	"weir/topology"
)

// A recovery starts a new log at one node after a majority of the voters is gone for good. The new log begins with the newest State
// that is left. DESIGN.md says why the voters of the old log cannot undo this.

const (
	// otherLogEvery is how often a voter with a leader asks another node for a newer log. The cluster may have been recovered
	// while the voter was away.
	otherLogEvery = time.Second
	// otherLogWait is how long the answer may take.
	otherLogWait = time.Second
)

// ErrQuorum says that there is a quorum, so there is nothing to recover.
var ErrQuorum = errors.New("a leader was heard of a moment ago")

// recovery asks Run to start a new log with state.
type recovery struct {
	state *State
	made  chan<- error
}

// Newest returns the newest State that this node can give to a recovery. A voter applies all entries of its log, also those that it
// does not know to be committed: the dead leader may have told a proposer that they are.
func (c *Consensus) Newest() (*State, error) {
	v, s := c.vote(), c.State()
	if v == nil {
		return s, nil
	}
	last, err := v.logs.LastIndex()
	for i := s.Index + 1; err == nil && i <= last; i++ {
		var l raft.Log
		if err = v.logs.GetLog(i, &l); errors.Is(err, raft.ErrLogNotFound) {
			return s, nil // the log of a new voter begins later
		} else if err != nil {
			break
		}
		if l.Term < s.Term {
			return s, nil // a later leader has overwritten the rest of this log
		}
		e := &state.Entry{Index: l.Index, Term: l.Term, Command: l.Data}
		switch l.Type {
		case raft.LogCommand:
		case raft.LogConfiguration:
			e = entryOf(l.Index, raft.DecodeConfiguration(l.Data))
		default:
			continue
		}
		s, _, err = state.Next(s, e)
	}
	if err != nil {
		return nil, fmt.Errorf("read the log beyond the state: %w", err)
	}
	return s, nil
}

// NewestOf returns Newest of another node, of any size. That node must run release 0.4.0 or a later one.
func (c *Consensus) NewestOf(ctx context.Context, id topology.NodeID) (*State, error) {
	s := c.State()
	r := requestAfter(s)
	r.Ask = askNewest
	f, err := c.answerTo(ctx, peer{id: id}, r, snapshotWait+StoreTime(s))
	if err == nil && f.State == nil {
		err = errors.New(cmp.Or(f.Err, "it has none"))
	}
	return f.State, err
}

func (c *Consensus) newestFrame() watchFrame {
	s, err := c.Newest()
	if err != nil {
		return watchFrame{Err: err.Error()}
	}
	return watchFrame{State: s}
}

// Recover starts a new log with this node as its only voter. The log begins with the newest of states and the highest checkpoints of
// all. Recover returns when the log has a leader. The other nodes follow the new log as soon as they see it.
func (c *Consensus) Recover(ctx context.Context, states ...*State) error {
	if c.Quorum() {
		return ErrQuorum
	}
	return c.beginLog(ctx, states...)
}

// beginLog is Recover, whether there is a quorum or not.
func (c *Consensus) beginLog(ctx context.Context, states ...*State) error {
	var random [4]byte
	rand.Read(random[:])
	first := state.Recovered(states, newServer(c.id), binary.BigEndian.Uint32(random[:]))
	made := make(chan error, 1)
	select {
	case c.recoveries <- recovery{first, made}:
		if err := <-made; err != nil { // Run answers at once
			return err
		}
	case <-ctx.Done():
		return ctx.Err()
	}
	_, err := c.waitUntil(ctx, func(s *State) bool { return s.Index > first.Index && s.Term > first.Term })
	return err
}

// recoverHere is the part of Recover that runs in Run's goroutine.
func (c *Consensus) recoverHere(ctx context.Context, s *State) error {
	c.saved.writer.Wait() // It would overwrite s.
	if err := c.stopRaft(); err != nil {
		return err
	}
	id := raft.ServerID(s.Servers[0])
	first := &savedSnapshot{state: s, meta: raft.SnapshotMeta{
		Version: raft.SnapshotVersionMax, ID: fmt.Sprintf("%d-%d", s.Term, s.Index), Index: s.Index, Term: s.Term,
		Configuration:      raft.Configuration{Servers: []raft.Server{{ID: id, Address: raft.ServerAddress(id)}}},
		ConfigurationIndex: s.Index,
	}}
	var k storage
	var err error
	if c.store == nil {
		k = inMemory(id, first)
		err = k.stable.SetUint64(keyTerm, s.Term)
	} else if err = c.store.replaceVote(id, first); err == nil {
		k = c.store.storage(id, first)
	}
	if err != nil {
		return err
	}
	return c.startVoterWith(ctx, k, false)
}

// replaced reports whether s belongs to a newer log than this vote.
func (v *voter) replaced(s *State) bool {
	last := v.raft.LastIndex()
	return last > 0 && last < s.Began // 0 = a new vote that has no entries yet
}

// checkOtherLog takes the State of p if it belongs to a newer log.
func (c *Consensus) checkOtherLog(ctx context.Context, p peer) {
	asking, cancel := context.WithTimeout(ctx, otherLogWait)
	defer cancel()
	f, err := c.firstFrame(asking, p)
	if s := c.State(); err == nil && f.Began > s.Began {
		f, err = c.answerTo(ctx, p, requestAfter(s), healWait)
	}
	if err == nil && f.State != nil && f.State.Began > c.State().Began {
		err = c.applyFrame(&f, time.Now())
	}
	if err != nil {
		c.log.Debug("check for a newer log failed", "peer", p.id, "addr", p.addr, "err", err)
	}
}

// newServer returns a new server ID for a node.
func newServer(id topology.NodeID) Server {
	return Server(string(id) + "/" + strings.ToLower(rand.Text()[:8]))
}

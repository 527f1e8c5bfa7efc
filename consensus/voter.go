package consensus

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"weir/consensus/state"
)

const (
	// electionTimeout is how long a voter waits for its leader, and a leader for its voters. After a leader's death
	// the next one commits within 0.64 s on average, 0.70 s at most. With half of this time leaders change too often on a
	// busy machine; with raft's default of 1 s it takes 2.3 s.
	electionTimeout = 300 * time.Millisecond
	// slackStep is the smallest change of raft's timeouts.
	slackStep = 100 * time.Millisecond
	// cachedEntries are kept in memory, since raft reads each new entry several times.
	cachedEntries = 2 * appendMax
	// appendMax is how many entries one call carries: a frame holds that many of the longest.
	appendMax = 8
	// snapshotEvery is how many entries a voter keeps before it makes a snapshot, and
	// snapshotTrail how many it keeps after one, for voters that are a little behind.
	snapshotEvery = 1024
	snapshotTrail = 256
)

// voter is this node's vote: raft with its stores. It belongs to Run's goroutine.
type voter struct {
	id    raft.ServerID
	raft  *raft.Raft
	fsm   *fsm
	logs  raft.LogStore
	snaps *snapshots
	trans *transport
	turn  turn // held while a call changes the log
	since time.Time

	compaction compaction // without backlogs
	catchUp    catchUp

	writes  *meter        // of its own log
	stopped chan struct{} // It is closed when raft has ended.
	stop    sync.Once

	timeout      time.Duration // raft's heartbeat and election timeout now
	listed       bool          // it was in the list of voters before
	proposed     time.Time     // when it last proposed the first entry of a leader
	proposedTerm uint64        // the term of that entry
}

// newVoter starts raft. It goes on with the log of the store, or begins a log, or waits for a leader's entries. With bootstrap the log
// has one voter, unless this node is one of the first voters that Form has chosen.
func (c *Consensus) newVoter(ctx context.Context, k storage, bootstrap bool) (*voter, error) {
	first := c.firstVoters()
	if !slices.Contains(first, Server(k.id)) {
		first = nil
	}
	if first == nil && bootstrap {
		first = []Server{Server(k.id)}
	}
	if first != nil {
		if err := c.store.undoHalfBootstrap(); err != nil {
			return nil, err
		}
	}
	old, err := raft.HasExistingState(k.logs, k.stable, k.snaps)
	if err != nil {
		return nil, fmt.Errorf("start raft as %s: %w", k.id, err)
	}
	bootstrap = first != nil && !old
	conf, trans := raftConfig(k.id, c.log), newTransport(ctx, c.net, k.id, c.slack)
	if bootstrap {
		var servers raft.Configuration
		for _, s := range first {
			servers.Servers = append(servers.Servers, raft.Server{ID: raft.ServerID(s), Address: raft.ServerAddress(s)})
		}
		if err := raft.BootstrapCluster(conf, k.logs, k.stable, k.snaps, trans, servers); err != nil {
			return nil, fmt.Errorf("begin a log: %w", err)
		}
	}
	f := &fsm{applying: c.applying, state: &State{Version: state.VersionFirst}, publish: c.publish, broken: c.stop}
	logs := meteredLog{k.logs, new(meter), c.hooks}
	r, err := raft.NewRaft(conf, c.hooks.compact(conf, f), compactedLog{logs, k.snaps}, c.hooks.stable(k.stable), k.snaps, trans)
	if err != nil {
		return nil, fmt.Errorf("start raft as %s: %w", k.id, err)
	}
	trans.raft.Store(r)
	v := &voter{
		stopped: make(chan struct{}),
		id:      k.id, raft: r, fsm: f, logs: k.logs, snaps: k.snaps, trans: trans, turn: make(turn, 1),
		since: time.Now(), timeout: electionTimeout, writes: logs.meter,
		compaction: compaction{conf.SnapshotThreshold, conf.TrailingLogs},
	}
	v.listed = old && v.votes()
	if (bootstrap || v.listed) && len(r.GetConfiguration().Configuration().Servers) == 1 { // there is no other voter to wait for
		v.standNow()
	}
	return v, nil
}

// lead proposes the first entry of a new leader. checkVote calls it again if the entry is lost.
func (c *Consensus) lead(v *voter) error {
	var logID [8]byte
	rand.Read(logID[:])
	first := state.Lead(c.id, max(1, binary.BigEndian.Uint64(logID[:])))
	first.Rules = RulesNow
	b, err := json.Marshal(first)
	if err != nil {
		return fmt.Errorf("encode leader entry: %w", err)
	}
	v.raft.Apply(b, electionTimeout)
	return nil
}

// standNow makes raft start an election without waiting for its timeout. It uses the call that hands leadership over.
func (v *voter) standNow() {
	select {
	case v.trans.calls <- raft.RPC{Command: v.trans.timeoutNow(), RespChan: make(chan raft.RPCResponse, 1)}: // nobody reads the answer
	case <-v.trans.done:
	}
}

// setTimeouts makes raft's timeouts longer by slack. On a leader they only say how often it sends heartbeats, so there they are longer
// only at rest.
func (v *voter) setTimeouts(slack time.Duration, resting bool) error {
	timeout := electionTimeout
	if !v.elected() {
		timeout += slack.Truncate(slackStep)
	} else if resting {
		timeout = restTimeout
	}
	if timeout == v.timeout {
		return nil
	}
	conf := v.raft.ReloadableConfig()
	conf.HeartbeatTimeout, conf.ElectionTimeout = timeout, timeout
	if err := v.raft.ReloadConfig(conf); err != nil {
		return fmt.Errorf("set raft's timeouts to %v: %w", timeout, err)
	}
	if v.timeout == restTimeout && v.elected() {
		v.raft.VerifyLeader() // it ends the long pauses between heartbeats; nobody needs its result
	}
	v.timeout = timeout
	return nil
}

// standAgain makes a leader stand for election again at once after raft has deposed it because this process stood still. Raft
// deposes a leader without contact to a majority for electionTimeout, and this time cannot be changed while raft runs. If
// another node was elected meanwhile, the term is over and standAgain does nothing.
func (v *voter) standAgain() {
	if v.raft.CurrentTerm() == v.proposedTerm && !v.elected() && v.votes() {
		v.standNow()
	}
}

// storage is where raft keeps a vote, and the server ID that belongs to it.
type storage struct {
	id     raft.ServerID
	logs   raft.LogStore
	stable raft.StableStore
	snaps  *snapshots
}

// inMemory returns the storage of a node without a store. first may be nil.
func inMemory(id raft.ServerID, first *savedSnapshot) storage {
	memory := memoryLog{raft.NewInmemStore()}
	return storage{id, memory, memory, newSnapshots(nil, memory, first)}
}

type memoryLog struct{ *raft.InmemStore }

// DeleteRange cuts the range to the log. InmemStore visits every index of a range, and its last index overflows if the range begins with 0.
func (m memoryLog) DeleteRange(from, to uint64) error {
	first, _ := m.FirstIndex() // InmemStore has no errors
	last, _ := m.LastIndex()
	if from, to = max(from, first), min(to, last); first == 0 || from > to {
		return nil
	}
	return m.InmemStore.DeleteRange(from, to)
}

// voteStorage returns the vote in the store, or a new one in the store or in memory.
func (c *Consensus) voteStorage() (storage, error) {
	id, err := c.store.server()
	if err != nil {
		return storage{}, err
	}
	known := id != ""
	if !known {
		id = raft.ServerID(c.freshServer())
	}
	if c.store == nil {
		return inMemory(id, nil), nil
	}
	if !known {
		if err := c.store.setServer(id); err != nil {
			return storage{}, err
		}
	}
	latest, err := c.store.snapshot(c.State())
	if err != nil {
		return storage{}, err
	}
	k := c.store.storage(id, latest)
	if err := k.snaps.dropReplaced(); err != nil { // the process may have died right after it wrote the snapshot
		return storage{}, err
	}
	return k, c.store.checkLogAfter(k.snaps.index())
}

// storage returns the stored vote of a server. latest may be nil.
func (s *Store) storage(id raft.ServerID, latest *savedSnapshot) storage {
	logs, _ := raft.NewLogCache(cachedEntries, s) // It fails only for a wrong size.
	return storage{id, logs, s, newSnapshots(s, logs, latest)}
}

// abdicate hands leadership over if this voter leads and another can take it.
func (v *voter) abdicate() {
	if v.raft.State() == raft.Leader {
		_ = v.setTimeouts(0, false)         // raft waits this long for the other voter's election
		v.raft.LeadershipTransfer().Error() // after an error the others elect a leader
	}
}

// close waits for raft to end. It closes the transport first, because raft waits for its calls to dead peers.
func (v *voter) close() error {
	v.trans.Close()
	defer v.stop.Do(func() { close(v.stopped) })
	if err := v.raft.Shutdown().Error(); err != nil {
		return fmt.Errorf("stop raft as %s: %w", v.id, err)
	}
	return nil
}

// elected reports whether raft elected this voter.
func (v *voter) elected() bool { return v.raft.State() == raft.Leader }

// serve answers a call of another voter. Calls that change the log go to raft one at a time, since what raft is given depends on
// the log. Heartbeats and votes do not wait.
func (v *voter) serve(in request) response {
	if in.Snapshot == nil && (in.Append == nil || isHeartbeat(in.Append)) {
		return v.trans.serve(v.relaxLogCheck(v.stripCandidate(in)))
	}
	defer v.turn.take()() // the call that has the turn ends when the transport closes
	if in.Snapshot != nil {
		return v.serveSnapshot(in)
	}
	all := in.Append.PrevLogEntry+uint64(len(in.Append.Entries)) >= in.Append.LeaderCommitIndex
	out := v.serveAppend(in)
	if out.Append != nil && out.Append.Success {
		v.catchUp.appended(all)
	}
	return out
}

// serveSnapshot installs a leader's snapshot, unless this voter has all of its entries. Raft would install it nevertheless, and go
// back to its State and its list of voters. So raft first gets a call without entries, which also checks the leader's term.
func (v *voter) serveSnapshot(in request) response {
	s := in.Snapshot
	probe := v.serveAppend(request{To: in.To, Append: &raft.AppendEntriesRequest{
		RPCHeader: s.RPCHeader, Term: s.Term, PrevLogEntry: s.LastLogIndex, PrevLogTerm: s.LastLogTerm,
	}})
	if probe.Append != nil && probe.Append.Success {
		return response{Snapshot: &raft.InstallSnapshotResponse{Term: s.Term, Success: true}}
	}
	v.snaps.arrived.Store(in.state)
	defer v.snaps.arrived.Store(nil)
	return v.trans.serve(in)
}

// serveAppend stores a leader's entries. It does not ack the entry that takes this node's vote: the leader writes that entry
// before it uses the new list of voters (raft.go, appendConfigurationEntry). It might count this ack and commit the entry
// with one voter too few, and relaxLogCheck would not be safe.
func (v *voter) serveAppend(in request) response {
	a := in.Append
	// Raft would also commit entries of its log that the call does not reach. They may be those of a deposed leader.
	a.LeaderCommitIndex = min(a.LeaderCommitIndex, a.PrevLogEntry+uint64(len(a.Entries)))
	skipCompacted(a, v.snaps.index())
	had := len(a.Entries) > 0 && v.votes()
	out := v.trans.serve(in)
	if had && !v.votes() {
		return response{Err: errLosingVote.Error()}
	}
	return out
}

// skipCompacted removes the entries up to the index of this voter's snapshot from a call, and the check of the entry before them.
// They are committed, so every later leader has the same. Raft would look for them in its log, refuse the call, and get the same
// snapshot again and again.
func skipCompacted(a *raft.AppendEntriesRequest, snapshot uint64) {
	if a.PrevLogEntry <= snapshot {
		a.Entries = slices.DeleteFunc(a.Entries, func(l *raft.Log) bool { return l.Index <= snapshot })
		a.PrevLogEntry, a.PrevLogTerm = 0, 0
	}
}

// stripCandidate removes the candidate's name from a call for votes.
//
// Raft refuses its vote to a candidate that is not in its own last list of voters (raft.go, requestVote). After a leader's death
// the others may have different lists, and could then never elect a new leader. The candidate's list decides which votes
// count, so a voter need not check its own (Ongaro, Consensus: bridging theory and practice, 2014, section 4.1). Pre-vote
// prevents that a removed server disturbs a leader (section 4.2.3).
func (v *voter) stripCandidate(in request) request {
	switch {
	case in.Vote != nil:
		in.Vote.ID = nil // raft then does not check it
	case in.PreVote != nil:
		in.PreVote.ID = nil // raft checks it nevertheless: name any voter
		if f := v.raft.GetConfiguration(); f.Error() == nil {
			for _, s := range f.Configuration().Servers {
				if s.Suffrage == raft.Voter {
					in.PreVote.ID = []byte(s.ID)
				}
			}
		}
	}
	return in
}

// relaxLogCheck makes a candidate's log look as long as this node's if it lacks only the entry that took this node's vote, and
// later ones.
//
// A leader sends that entry also to the node that loses its vote. If the leader dies before another node has the entry, the
// others may need this node's vote, but their logs are shorter. This node does not stand for election, because it is no voter
// by its own log. So there would never be a leader. DESIGN.md says why the vote is safe.
func (v *voter) relaxLogCheck(in request) request {
	switch {
	case in.Vote != nil:
		in.Vote.LastLogIndex = v.relaxedIndex(in.Vote.LastLogTerm, in.Vote.LastLogIndex)
	case in.PreVote != nil:
		in.PreVote.LastLogIndex = v.relaxedIndex(in.PreVote.LastLogTerm, in.PreVote.LastLogIndex)
	}
	return in
}

// relaxedIndex returns the index of this node's last entry if the entries after index took its vote and are all of that term.
// Otherwise it returns index.
func (v *voter) relaxedIndex(term, index uint64) uint64 {
	last, err := v.logs.LastIndex()
	if err != nil {
		return index
	}
	for i := index; i <= last; i++ {
		var l raft.Log
		if err := v.logs.GetLog(i, &l); err != nil || l.Term != term {
			return index
		}
		switch {
		case i == index:
		case l.Type == raft.LogConfiguration:
			if isVoter(raft.DecodeConfiguration(l.Data), v.id) {
				return index
			}
		case i == index+1:
			return index
		}
	}
	return max(index, last)
}

// votes reports whether this server is in raft's last list of voters, committed or not.
func (v *voter) votes() bool {
	f := v.raft.GetConfiguration()
	return f.Error() == nil && isVoter(f.Configuration(), v.id)
}

func isVoter(c raft.Configuration, id raft.ServerID) bool {
	return slices.ContainsFunc(c.Servers, func(s raft.Server) bool { return s.ID == id && s.Suffrage == raft.Voter })
}

// idle returns the time since a leader last called this server, or since raft started.
func (v *voter) idle(now time.Time) time.Duration {
	if last := v.raft.LastContact(); last.After(v.since) {
		return now.Sub(last)
	}
	return now.Sub(v.since)
}

func raftConfig(id raft.ServerID, log *slog.Logger) *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = id
	c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLeaseTimeout = electionTimeout, electionTimeout, electionTimeout
	c.CommitTimeout = commitEvery
	c.MaxAppendEntries = appendMax
	c.SnapshotThreshold, c.TrailingLogs = snapshotEvery, snapshotTrail
	c.SnapshotInterval = 2 * time.Second // how often raft counts the entries: jobs add hundreds a second
	c.ShutdownOnRemove = false           // Run stops raft
	c.NoLegacyTelemetry = true
	c.LogOutput, c.LogLevel = raftLog{log}, "DEBUG"
	return c
}

// raftLog writes raft's log at level Debug. This package logs the important events itself.
type raftLog struct{ log *slog.Logger }

func (l raftLog) Write(p []byte) (int, error) {
	_, line, ok := strings.Cut(string(p), " raft: ") // a time and a level come before
	if !ok {
		line = string(p)
	}
	l.log.Debug("raft", "says", strings.TrimSpace(line))
	return len(p), nil
}

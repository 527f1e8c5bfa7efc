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
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"weir/consensus/state"
)

const (
	// electionTimeout is how long a follower waits for its leader, and a leader for a majority. With this value, a new
	// leader commits 0.64 s after the old one dies on average, and after 0.70 s at most. With half the value, leaders
	// change too often on a busy machine. With raft's default of 1 s, failover takes 2.3 s.
	electionTimeout = 300 * time.Millisecond
	// logCacheEntries is the number of entries cached in memory, since raft reads each new entry several times.
	logCacheEntries = 2 * maxAppendEntries
	// maxAppendEntries is the maximum number of entries in one AppendEntries RPC. That many entries of the maximum size
	// still fit in one message between nodes.
	maxAppendEntries = 8
	// defaultSnapshotThreshold is the number of new entries that triggers a snapshot. defaultTrailingEntries is the
	// number retained after a snapshot, for voters that lag slightly.
	defaultSnapshotThreshold = 1024
	defaultTrailingEntries   = 256
)

// voter is the raft server of this node: a hashicorp/raft instance with its stores and transport. It exists only while
// the node is a voter, or is receiving the log as a non-voting learner in order to become one. The main loop of
// Consensus creates and closes it.
//
// Incoming RPCs pass through voter.serve, which works around several cases in which the library could get stuck or
// mishandle a snapshot. DESIGN.md has the safety arguments.
type voter struct {
	id         raft.ServerID
	raft       *raft.Raft
	fsm        *raftFSM
	logs       raft.LogStore
	snaps      *snapshotStore
	transport  *raftTransport
	appendLock chanMutex // held while an incoming RPC modifies the log
	startedAt  time.Time

	missedHeartbeat atomic.Pointer[leaderContact] // the last one that was acked while raft was busy; never nil

	// compaction holds the initial settings for when raft takes a snapshot and how much of the log it then retains. The
	// settings in effect are derived from these, because a snapshot costs more when many jobs are waiting.
	compaction compactionPolicy
	catchUp    catchUpTracker // whether this server is catching up from a large snapshot

	writeLatency *latencyMeter // of the local log
	stopped      chan struct{} // closed when raft has shut down
	stopOnce     sync.Once

	internals *raftInternals // nil if the library lacks them, in which case the timeouts stay normal
	level     timeoutLevel

	isInitial       bool      // this server has just started the log of a new cluster, as one of its initial voters
	wasVoter        bool      // raft's configuration has listed this server as a voter, not only as a learner, at some point
	leaderEntryAt   time.Time // when proposeLeaderEntry was last called
	leaderEntryTerm uint64    // the term of that entry
}

// newVoter starts raft. The first of these cases that applies determines its log:
//
//  1. The storage has a log, which raft resumes.
//  2. Several nodes are forming a new cluster together (--expect), and have chosen this node as one of the initial
//     voters. A log is bootstrapped with all the initial voters.
//  3. bootstrap is set. A log is bootstrapped with this node alone.
//  4. Otherwise raft starts empty, and waits for a leader's entries.
func (c *Consensus) newVoter(ctx context.Context, st raftStorage, bootstrap bool) (*voter, error) {
	initial := c.initialVoters()
	if !slices.Contains(initial, Server(st.id)) {
		initial = nil
	}
	isInitial := initial != nil
	if initial == nil && bootstrap {
		initial = []Server{Server(st.id)}
	}
	if initial != nil {
		if err := c.store.undoPartialBootstrap(); err != nil {
			return nil, err
		}
	}
	hasState, err := raft.HasExistingState(st.logs, st.stable, st.snaps)
	if err != nil {
		return nil, fmt.Errorf("start raft as %s: %w", st.id, err)
	}
	bootstrap = initial != nil && !hasState
	conf, trans := raftConfig(st.id, c.log), newRaftTransport(ctx, c.net, st.id, c.raftSlack)
	if bootstrap {
		var servers raft.Configuration
		for _, s := range initial {
			servers.Servers = append(servers.Servers, raft.Server{ID: raft.ServerID(s), Address: raft.ServerAddress(s)})
		}
		if err := raft.BootstrapCluster(conf, st.logs, st.stable, st.snaps, trans, servers); err != nil {
			return nil, fmt.Errorf("begin a log: %w", err)
		}
	}
	f := &raftFSM{applyLock: c.applyLock, state: &State{Version: state.VersionFirst}, publish: c.publish, onFatal: c.abort}
	logs := meteredLogStore{st.logs, new(latencyMeter), c.hooks}
	r, err := raft.NewRaft(conf, c.hooks.wrapFSM(conf, f), compactingLogStore{logs, st.snaps}, c.hooks.wrapStableStore(st.stable), st.snaps, trans)
	if err != nil {
		return nil, fmt.Errorf("start raft as %s: %w", st.id, err)
	}
	trans.raft.Store(r)
	v := &voter{
		stopped: make(chan struct{}),
		id:      st.id, raft: r, fsm: f, logs: st.logs, snaps: st.snaps, transport: trans, appendLock: make(chanMutex, 1),
		startedAt: time.Now(), internals: findRaftInternals(r), level: normalTimeouts, writeLatency: logs.meter,
		compaction: compactionPolicy{conf.SnapshotThreshold, conf.TrailingLogs},
	}
	v.missedHeartbeat.Store(new(leaderContact))
	if v.internals == nil {
		c.warnFixedTimeouts.Do(func() {
			c.log.Warn("this version of hashicorp/raft does not let weir extend its timeouts, so an overload may change the leader")
		})
	}
	v.isInitial = isInitial && bootstrap
	v.wasVoter = hasState && v.inRaftConfig()
	if (bootstrap || v.wasVoter) && len(r.GetConfiguration().Configuration().Servers) == 1 { // There is no other voter to wait for.
		v.campaign()
	}
	return v, nil
}

// proposeLeaderEntry proposes the first entry of a new leader, which records the leader in the State. It includes a
// random log ID, which takes effect only if the log has none yet. The ID distinguishes this log from any that a recovery
// starts later. proposeLeaderEntry does not wait for the commit. The caller tries again if the entry does not appear in
// the State in time.
func (c *Consensus) proposeLeaderEntry(v *voter) error {
	var logID [8]byte
	rand.Read(logID[:])
	cmd := state.Lead(c.id, max(1, binary.BigEndian.Uint64(logID[:])))
	cmd.Rules = RulesNow // the feature version that a new log starts with
	b, err := json.Marshal(cmd)
	if err != nil {
		return fmt.Errorf("encode leader entry: %w", err)
	}
	v.raft.Apply(b, electionTimeout)
	return nil
}

// campaign makes raft start an election without waiting for its timeout, by sending it a TimeoutNow RPC.
func (v *voter) campaign() {
	select {
	case v.transport.incoming <- raft.RPC{Command: v.transport.timeoutNowRequest(), RespChan: make(chan raft.RPCResponse, 1)}: // the response is ignored
	case <-v.transport.done:
	}
}

// campaignForReelection starts an election immediately after this leader has stepped down because its process was
// stalled for longer than its lease, since its followers may wait much longer. If another node has been elected in the
// meantime, the term has changed and campaignForReelection does nothing.
func (v *voter) campaignForReelection() {
	if v.raft.CurrentTerm() == v.leaderEntryTerm && !v.isRaftLeader() && v.inRaftConfig() {
		v.campaign()
	}
}

// forgetSilentLeader makes a candidate forget a leader that it no longer hears from. After campaign, raft stays a candidate
// when a rival wins the same term, but records that leader. Only a follower ever clears that record, so if the leader
// died, this server would reject all other candidates forever. A TimeoutNow RPC clears it too.
func (v *voter) forgetSilentLeader(now time.Time) {
	if v.raft.State() == raft.Candidate && v.leaderID() != "" && v.sinceLeaderContact(now) > v.level.silence {
		v.campaign()
	}
}

// raftStorage bundles the stores of a raft server with the server ID that they belong to.
type raftStorage struct {
	id     raft.ServerID
	logs   raft.LogStore
	stable raft.StableStore
	snaps  *snapshotStore
}

// newMemoryStorage returns in-memory storage, for a node that does not store its Raft log on disk. snap may be nil.
func newMemoryStorage(id raft.ServerID, snap *savedSnapshot) raftStorage {
	memory := memoryLogStore{raft.NewInmemStore()}
	return raftStorage{id, memory, memory, newSnapshotStore(nil, memory, snap)}
}

type memoryLogStore struct{ *raft.InmemStore }

// DeleteRange clamps the range to the log. InmemStore visits every index in a range, and its last index underflows if
// the range starts at 0.
func (m memoryLogStore) DeleteRange(from, to uint64) error {
	first, _ := m.FirstIndex() // InmemStore never fails
	last, _ := m.LastIndex()
	if from, to = max(from, first), min(to, last); first == 0 || from > to {
		return nil
	}
	return m.InmemStore.DeleteRange(from, to)
}

// openRaftStorage returns the storage of this node's raft server, and assigns the server a new ID if none is stored. The
// storage is on disk, in c.store, or in memory if c.store is nil.
func (c *Consensus) openRaftStorage() (raftStorage, error) {
	id, err := c.store.serverID()
	if err != nil {
		return raftStorage{}, err
	}
	hasID := id != ""
	if !hasID {
		id = raft.ServerID(c.nextServerID())
	}
	if c.store == nil {
		return newMemoryStorage(id, nil), nil
	}
	if !hasID {
		if err := c.store.setServerID(id); err != nil {
			return raftStorage{}, err
		}
	}
	latest, err := c.store.loadSnapshot(c.State())
	if err != nil {
		return raftStorage{}, err
	}
	st := c.store.raftStorage(id, latest)
	if err := st.snaps.deleteSupersededEntries(); err != nil { // The process may have died right after it wrote the snapshot.
		return raftStorage{}, err
	}
	return st, c.store.checkNoGapAfter(st.snaps.latestIndex())
}

// raftStorage returns the storage for a raft server that is backed by s. latest may be nil.
func (s *Store) raftStorage(id raft.ServerID, latest *savedSnapshot) raftStorage {
	logs, _ := raft.NewLogCache(logCacheEntries, s) // fails only for an invalid size
	return raftStorage{id, logs, &atomicVoteStore{Store: s}, newSnapshotStore(s, logs, latest)}
}

// tryTransferLeadership hands leadership to another voter, if this one is the leader and another can take over.
func (v *voter) tryTransferLeadership() {
	if v.raft.State() == raft.Leader {
		// Reset the timeouts to normal (not overloaded, not idle), because raft waits one election timeout for the new leader.
		v.setTimeouts(false, false)
		v.raft.LeadershipTransfer().Error() // If this fails, the others hold a normal election.
	}
}

// close shuts raft down and waits for it. It closes the transport first, because raft waits for its RPCs to dead peers.
func (v *voter) close() error {
	v.transport.Close()
	defer v.stopOnce.Do(func() { close(v.stopped) })
	if err := v.raft.Shutdown().Error(); err != nil {
		return fmt.Errorf("stop raft as %s: %w", v.id, err)
	}
	return nil
}

// serve handles an RPC from another voter. RPCs that modify the log are serialized, because they are adjusted to the
// current log before raft sees them. Heartbeats and vote requests do not wait.
func (v *voter) serve(req raftRequest) raftResponse {
	if req.To != v.id {
		return raftResponse{Err: errUnknownServer.Error()}
	}
	if req.PreVote != nil && v.transport.winsPreVoteTie(req.PreVote) {
		return raftResponse{Err: errAlsoCandidate.Error()}
	}
	if req.Append != nil && isHeartbeat(req.Append) {
		return v.serveHeartbeat(req.Append)
	}
	if req.Snapshot == nil && req.Append == nil {
		return v.transport.serve(v.skipMembershipCheck(req))
	}
	defer v.appendLock.acquire()() // The RPC that holds the lock returns when the transport closes.
	if req.Snapshot != nil {
		return v.serveSnapshot(req)
	}
	caughtUp := req.Append.PrevLogEntry+uint64(len(req.Append.Entries)) >= req.Append.LeaderCommitIndex
	resp := v.serveAppend(req)
	if resp.Append != nil && resp.Append.Success {
		v.catchUp.recordAppend(caughtUp)
	}
	return resp
}

// serveSnapshot installs a leader's snapshot, unless this voter already has all entries that it covers. Raft would
// install it regardless, and so roll back its State and its configuration. To find out, serveSnapshot first sends raft
// an empty AppendEntries RPC for the snapshot's last entry, which also checks the leader's term.
func (v *voter) serveSnapshot(req raftRequest) raftResponse {
	s := req.Snapshot
	check := v.serveAppend(raftRequest{To: req.To, Append: &raft.AppendEntriesRequest{
		RPCHeader: s.RPCHeader, Term: s.Term, PrevLogEntry: s.LastLogIndex, PrevLogTerm: s.LastLogTerm,
	}})
	if check.Append != nil && check.Append.Success {
		return raftResponse{Snapshot: &raft.InstallSnapshotResponse{Term: s.Term, Success: true}}
	}
	// req.state is the snapshot's content. The snapshot store needs it while raft is installing the snapshot.
	v.snaps.incoming.Store(req.state)
	defer v.snaps.incoming.Store(nil)
	return v.transport.serve(req)
}

// serveAppend passes an AppendEntries RPC to raft, unless it would remove this server prematurely.
func (v *voter) serveAppend(req raftRequest) raftResponse {
	a := req.Append
	if hasUncommittedRemoval(a, v.id) {
		return raftResponse{Err: errBeingRemoved.Error()}
	}
	// Limit the commit index to the last entry of this RPC. Otherwise raft would also commit any later entries in the local
	// log, which may come from a deposed leader.
	a.LeaderCommitIndex = min(a.LeaderCommitIndex, a.PrevLogEntry+uint64(len(a.Entries)))
	skipCompacted(a, v.snaps.latestIndex())
	return v.transport.serve(req)
}

// hasUncommittedRemoval reports whether a request carries an uncommitted configuration that lacks the server id. A server
// that stored it could neither campaign nor vote for the others, whose logs may be shorter. See DESIGN.md.
func hasUncommittedRemoval(a *raft.AppendEntriesRequest, id raft.ServerID) bool {
	return slices.ContainsFunc(a.Entries, func(l *raft.Log) bool {
		return l.Type == raft.LogConfiguration && l.Index > a.LeaderCommitIndex &&
			!slices.ContainsFunc(raft.DecodeConfiguration(l.Data).Servers, func(s raft.Server) bool { return s.ID == id })
	})
}

// skipCompacted removes the entries that this voter's snapshot covers from a request, along with the consistency check
// on the previous entry. Those entries are committed, so every later leader has the same ones. Raft would look for them
// in its log, reject the request, and receive the same snapshot over and over.
func skipCompacted(a *raft.AppendEntriesRequest, snapIndex uint64) {
	if a.PrevLogEntry <= snapIndex {
		a.Entries = slices.DeleteFunc(a.Entries, func(l *raft.Log) bool { return l.Index <= snapIndex })
		a.PrevLogEntry, a.PrevLogTerm = 0, 0
	}
}

// skipMembershipCheck rewrites a vote request so that raft does not check whether the candidate is a member.
//
// hashicorp/raft denies its vote to a candidate that is not in its own latest configuration (see its requestVote).
// After a leader dies, the survivors may have different configurations, and could then never elect a new leader.
// DESIGN.md explains why the check is not needed.
func (v *voter) skipMembershipCheck(req raftRequest) raftRequest {
	switch {
	case req.Vote != nil:
		req.Vote.ID = nil // Raft skips the check if the ID is missing.
	case req.PreVote != nil:
		req.PreVote.ID = nil // For a pre-vote, raft checks even a missing ID, so substitute that of any voter.
		if f := v.raft.GetConfiguration(); f.Error() == nil {
			for _, s := range f.Configuration().Servers {
				if s.Suffrage == raft.Voter {
					req.PreVote.ID = []byte(s.ID)
				}
			}
		}
	}
	return req
}

// inRaftConfig reports whether this server is a voter in raft's latest configuration, committed or not.
func (v *voter) inRaftConfig() bool {
	f := v.raft.GetConfiguration()
	return f.Error() == nil && configHasVoter(f.Configuration(), v.id)
}

func configHasVoter(c raft.Configuration, id raft.ServerID) bool {
	return slices.ContainsFunc(c.Servers, func(s raft.Server) bool { return s.ID == id && s.Suffrage == raft.Voter })
}

// sinceLeaderContact returns the time since a leader last contacted this server, or else since raft started.
func (v *voter) sinceLeaderContact(now time.Time) time.Duration {
	if last := v.lastContact(); last.After(v.startedAt) {
		return now.Sub(last)
	}
	return now.Sub(v.startedAt)
}

func raftConfig(id raft.ServerID, log *slog.Logger) *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = id
	c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLeaseTimeout = electionTimeout, electionTimeout, electionTimeout
	c.CommitTimeout = commitInterval
	c.MaxAppendEntries = maxAppendEntries
	c.SnapshotThreshold, c.TrailingLogs = defaultSnapshotThreshold, defaultTrailingEntries
	c.SnapshotInterval = 2 * time.Second // how often raft checks the threshold; jobs add hundreds of entries per second
	c.ShutdownOnRemove = false           // the main loop of Consensus stops raft
	c.NoLegacyTelemetry = true
	c.LogOutput, c.LogLevel = raftLogWriter{log}, "DEBUG"
	return c
}

// raftLogWriter forwards raft's log output to slog at Debug level. This package logs the important events itself.
type raftLogWriter struct{ log *slog.Logger }

func (l raftLogWriter) Write(p []byte) (int, error) {
	_, line, ok := strings.Cut(string(p), " raft: ") // strip the timestamp and the level
	if !ok {
		line = string(p)
	}
	l.log.Debug("raft", "says", strings.TrimSpace(line))
	return len(p), nil
}

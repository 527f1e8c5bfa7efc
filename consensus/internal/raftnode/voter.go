package raftnode

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"weir/consensus/internal/logstore"
	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/topology"
)

const (
	// ElectionTimeout is how long a follower waits for its leader, and a leader for a majority. With this value, a new
	// leader commits 0.64 s after the old one dies on average, and after 0.70 s at most. With half the value, leaders
	// change too often on a busy machine. With raft's default of 1 s, failover takes 2.3 s.
	ElectionTimeout = 300 * time.Millisecond
	// logCacheEntries is the number of entries cached in memory, since raft reads each new entry several times.
	logCacheEntries = 2 * maxAppendEntries
	// maxAppendEntries is the most entries that raft puts into one AppendEntries RPC. That many entries of the maximum size
	// still fit in one message between nodes.
	maxAppendEntries = 8
	// defaultSnapshotThreshold is the number of new entries that triggers a snapshot. defaultTrailingEntries is the
	// number retained after a snapshot, for voters that lag slightly.
	defaultSnapshotThreshold = 1024
	defaultTrailingEntries   = 256
)

// DialFunc opens a stream for Raft RPCs to a node.
type DialFunc func(context.Context, topology.NodeID) (net.Conn, error)

// Config connects a Voter to the rest of its node.
type Config struct {
	Store     *logstore.Store // nil keeps the log and the vote in memory
	Dial      DialFunc
	Latencies *Latencies
	// Slack returns the extra time to add to the timeouts of RPCs while a voter is overloaded.
	Slack func() time.Duration
	// ApplyLock is held while an entry or a snapshot is applied.
	ApplyLock wait.Mutex
	// Publish receives each new State, and the entry that produced it, which is nil for a snapshot.
	Publish func(*state.State, *state.Entry)
	// OnFatal must stop the node. It is called if an entry cannot be applied.
	OnFatal func(error)
	Log     *slog.Logger
	Hooks   Hooks
}

// Origin determines the log that a Voter starts with. The first of these cases applies:
//
//  1. The store has a log, which raft resumes.
//  2. InitialVoters includes this server. A log is bootstrapped with all of them.
//  3. Bootstrap is set. A log is bootstrapped with this server alone.
//  4. Otherwise raft starts empty, and waits for a leader's entries.
type Origin struct {
	NewID         state.Server   // the server's ID, unless the store has one
	InitialVoters []state.Server // chosen by the nodes that are forming a new cluster together (--expect)
	Bootstrap     bool
	Current       *state.State // the node's State, with which a stored snapshot shares its waiting jobs; may be nil
}

// Voter is the raft server of this node: a hashicorp/raft instance with its stores and transport. It exists only while
// the node is a voter, or is receiving the log as a non-voting learner in order to become one.
//
// One goroutine owns a Voter, and alone calls Maintain, CheckMembership, ProposeLeaderEntry, CampaignForReelection,
// CompactBeforeExit, TryTransferLeadership and Close. The other methods are safe for concurrent use.
type Voter struct {
	id         raft.ServerID
	raft       *raft.Raft
	fsm        *raftFSM
	logs       raft.LogStore
	snaps      *snapshotStore
	transport  *raftTransport
	appendLock wait.Mutex // held while an incoming RPC modifies the log
	startedAt  time.Time

	missedHeartbeat atomic.Pointer[leaderContact] // the last one that was acked while raft was busy; never nil
	lastAccepted    atomic.Pointer[time.Time]     // when Serve last accepted an RPC of a leader; never nil

	// compaction holds the initial settings for when raft takes a snapshot and how much of the log it then retains. The
	// settings in effect are derived from these, because a snapshot costs more when many jobs are waiting.
	compaction compactionPolicy
	catchUp    catchUpTracker // whether this server is catching up from a large snapshot

	writeLatency *latencyMeter // of the local log
	stopped      chan struct{} // closed when raft has shut down
	stopOnce     sync.Once

	internals  *raftInternals // nil if the library lacks them, in which case the timeouts stay normal
	timeouts   timeouts       // in force
	leaderless leaderlessPeriod

	isInitial       bool           // this server has just started the log of a new cluster, as one of its initial voters
	wasVoter        bool           // raft's configuration has listed this server as a voter, not only as a learner, at some point
	leaderEntryTerm uint64         // the last term in which ProposeLeaderEntry has proposed
	leaderEntries   sync.WaitGroup // the goroutines that pass those entries to raft
}

// Start starts raft. The caller must call Close.
func Start(ctx context.Context, c Config, origin Origin) (*Voter, error) {
	st, err := openStorage(c.Store, origin)
	if err != nil {
		return nil, err
	}
	return startWithStorage(ctx, c, st, origin)
}

// StartRecovered is like Start, but replaces all stored raft state with a new log that starts from s. The only voter in s
// becomes this server.
func StartRecovered(ctx context.Context, c Config, s *state.State) (*Voter, error) {
	st, err := replaceStorage(c.Store, s)
	if err != nil {
		return nil, err
	}
	return startWithStorage(ctx, c, st, Origin{})
}

func startWithStorage(ctx context.Context, c Config, st raftStorage, origin Origin) (*Voter, error) {
	initial := origin.InitialVoters
	if !slices.Contains(initial, state.Server(st.id)) {
		initial = nil
	}
	isInitial := initial != nil
	if initial == nil && origin.Bootstrap {
		initial = []state.Server{state.Server(st.id)}
	}
	if initial != nil {
		if err := c.Store.UndoPartialBootstrap(); err != nil {
			return nil, err
		}
	}
	hasState, err := raft.HasExistingState(st.logs, st.stable, st.snaps)
	if err != nil {
		return nil, fmt.Errorf("start raft as %s: %w", st.id, err)
	}
	bootstrap := initial != nil && !hasState
	conf, trans := raftConfig(st.id, c.Log), newRaftTransport(ctx, c, st)
	if bootstrap {
		var servers raft.Configuration
		for _, s := range initial {
			servers.Servers = append(servers.Servers, raft.Server{ID: raft.ServerID(s), Address: raft.ServerAddress(s)})
		}
		if err := raft.BootstrapCluster(conf, st.logs, st.stable, st.snaps, trans, servers); err != nil {
			return nil, fmt.Errorf("begin a log: %w", err)
		}
	}
	f := &raftFSM{applyLock: c.ApplyLock, state: &state.State{Version: state.VersionFirst}, publish: c.Publish, onFatal: c.OnFatal}
	logs := meteredLogStore{st.logs, new(latencyMeter), c.Hooks}
	r, err := raft.NewRaft(conf, c.Hooks.wrapFSM(conf, f), compactingLogStore{logs, st.snaps}, c.Hooks.wrapStableStore(st.stable), st.snaps, trans)
	if err != nil {
		return nil, fmt.Errorf("start raft as %s: %w", st.id, err)
	}
	trans.raft.Store(r)
	v := &Voter{
		stopped: make(chan struct{}),
		id:      st.id, raft: r, fsm: f, logs: st.logs, snaps: st.snaps, transport: trans, appendLock: wait.NewMutex(),
		startedAt: time.Now(), internals: findRaftInternals(r), timeouts: conditions{}.timeouts(), writeLatency: logs.meter,
		compaction: compactionPolicy{conf.SnapshotThreshold, conf.TrailingLogs}, leaderless: leaderlessPeriod{term: r.CurrentTerm()},
	}
	v.missedHeartbeat.Store(new(leaderContact))
	v.lastAccepted.Store(new(time.Time))
	v.isInitial = isInitial && bootstrap
	v.wasVoter = hasState && v.inRaftConfig()
	if (bootstrap || v.wasVoter) && len(r.GetConfiguration().Configuration().Servers) == 1 { // There is no other voter to wait for.
		v.campaign()
	}
	return v, nil
}

// ID returns this server's ID.
func (v *Voter) ID() state.Server { return state.Server(v.id) }

// Term returns raft's current term, which need not have a leader.
func (v *Voter) Term() uint64 { return v.raft.CurrentTerm() }

// Maintain adapts raft's settings to the conditions and to s, the node's current State. The owner calls it several times a
// second, and after each signal of LeadershipChanged and NeedsMaintenance. idle means that the log is not changing.
func (v *Voter) Maintain(s *state.State, overloaded, idle bool, now time.Time) error {
	v.adaptTimeouts(overloaded, idle)
	v.forgetSilentLeader(now)
	return v.tuneCompaction(s)
}

// NeedsMaintenance returns a channel that is signaled when Maintain is due early: idle mode has ended, or an election has
// yielded new measurements.
func (v *Voter) NeedsMaintenance() <-chan struct{} { return v.transport.needsMaintenance }

// Close shuts raft down and waits for it. It closes the transport first, because raft waits for its RPCs to dead peers.
func (v *Voter) Close() error {
	v.transport.Close()
	defer v.leaderEntries.Wait()
	defer v.stopOnce.Do(func() { close(v.stopped) })
	if err := v.raft.Shutdown().Error(); err != nil {
		return fmt.Errorf("stop raft as %s: %w", v.id, err)
	}
	return nil
}

// sinceLeaderContact returns the time since a leader last contacted this server, or since the server started, voted or
// stopped leading, whichever is shortest.
func (v *Voter) sinceLeaderContact(now time.Time) time.Duration {
	return min(now.Sub(v.startedAt), now.Sub(v.LastContact()), now.Sub(v.raft.LastContact()))
}

func raftConfig(id raft.ServerID, log *slog.Logger) *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = id
	c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLeaseTimeout = ElectionTimeout, ElectionTimeout, ElectionTimeout
	c.CommitTimeout = commitInterval
	c.MaxAppendEntries = maxAppendEntries
	c.SnapshotThreshold, c.TrailingLogs = defaultSnapshotThreshold, defaultTrailingEntries
	c.SnapshotInterval = 2 * time.Second // how often raft checks the threshold; jobs add hundreds of entries per second
	c.ShutdownOnRemove = false           // the Voter's owner stops raft
	c.NoLegacyTelemetry = true
	c.LogOutput, c.LogLevel = raftLogWriter{log}, "DEBUG"
	return c
}

// raftLogWriter forwards raft's log output to slog at Debug level. Package consensus logs the important events itself.
type raftLogWriter struct{ log *slog.Logger }

func (l raftLogWriter) Write(p []byte) (int, error) {
	_, line, ok := strings.Cut(string(p), " raft: ") // strip the timestamp and the level
	if !ok {
		line = string(p)
	}
	l.log.Debug("raft", "says", strings.TrimSpace(line))
	return len(p), nil
}

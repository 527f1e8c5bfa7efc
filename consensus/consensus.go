// Package consensus replicates the cluster's metadata, the State of package state, with Raft, and tracks who the leader
// is. Programs that use weir do not need this package.
//
// Only a few nodes are voters and run raft. All others are observers. An observer opens a watch stream to a node with a
// newer State, receives that State, and then receives the committed entries one by one. If that node dies, the observer
// watches another. Voters and observers apply the same entries with the same pure function, so every node passes
// through the same States in the same order. A node with a Store restarts from its last saved State, and a voter also
// from its raft log and vote.
//
//	Propose ──> leader ──raft──> voters ──watch──> observers
//	               │                │                  │
//	               └────────── State, Wait ────────────┘
//
// Package internal/raftnode encloses the Raft library, and its comment traces a failover.
//
// The package does not use gossip, and does not change the voters on its own: the orchestrator calls AddVoters and
// RemoveVoter. To promote an observer to a voter, the leader first asks it to start a raft server. An observer accepts
// that request only from a voter.
//
// Run starts six goroutines:
//
//   - raftLoop starts and stops the local raft server. When this node wins an election, raftLoop proposes the first entry
//     of the term, which records the new leader in the State.
//   - watchLoop watches a peer while raft is not replicating to this node.
//   - commitBroadcastLoop notifies the other voters of commits.
//   - stateCheckLoop compares the local State with the leader's.
//   - stepDownLoop transfers leadership away if this node is an unhealthy leader.
//   - restoreStagedBackup restores a backup that was placed in the data directory before the start, and then exits.
//
// Raft's own goroutines are joined by its Shutdown. Stream handlers run on their caller's goroutine, and return when
// their ctx is done.
package consensus

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"weir/consensus/internal/logstore"
	"weir/consensus/internal/raftnode"
	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/topology"
)

// Stream identifies the purpose of a stream between two nodes, and thereby the handler that serves it.
type Stream byte

// The kinds of stream, with their handlers.
const (
	StreamRaft    Stream = iota + 1 // HandleRaft
	StreamWatch                     // HandleWatch
	StreamPropose                   // HandlePropose
)

// Net opens streams to other nodes. If it also has a method RoundTrip like that of mux.Mux, timeouts follow the distance.
type Net interface {
	// Open opens a stream to a node. With an empty id it is the node at addr.
	Open(ctx context.Context, id topology.NodeID, addr string, s Stream) (net.Conn, error)
}

// Errors of operations that need a leader.
var (
	// ErrNoLeader means that the cluster has no leader at the moment. The caller should retry later.
	ErrNoLeader = raftnode.ErrNoLeader
	// ErrNotLeader means that this node is not the leader. The caller should send the request to the leader.
	ErrNotLeader = raftnode.ErrNotLeader
)

const (
	// voterCheckInterval is how often raftLoop calls maintainVoter if nothing else wakes it.
	voterCheckInterval = 250 * time.Millisecond
	// quorumTimeout is how long after the last contact with a leader Quorum starts to report false. It is long enough
	// for several elections on quick machines.
	quorumTimeout = 3 * time.Second
)

// Config configures the local node.
type Config struct {
	ID        topology.NodeID
	Bootstrap bool // create a single-node cluster
	// AwaitsRestore suppresses Bootstrap, because a call of Restore is going to create the cluster.
	AwaitsRestore bool
	Seeds         []string // host:port of nodes to fetch the log from while no others are known
	Net           Net
	Store         *Store // persists the node's state across restarts; nil keeps everything in memory
	Log           *slog.Logger
	Hooks         *Hooks // set by the simulator; may be nil
	// Slack returns the extra time to add to timeouts while the machine is so overloaded that this process gets the CPU
	// late. Nil means zero.
	Slack func() time.Duration
	// PeerSlack returns the extra time that an overloaded peer needs for its responses. Nil means zero.
	PeerSlack func(topology.NodeID) time.Duration
	// Others returns the live peers that have a Raft log. The node may open watch streams to them even if they are missing
	// from its roster. May be nil.
	Others func() []topology.NodeID
	// AnnouncedVoters returns the live nodes of this cluster that claim to be voters. After a recovery, some of them may
	// vote in another log. May be nil.
	AnnouncedVoters func() []topology.NodeID
	// Progress returns a counter that advances while the leader's other work, the orchestrator, makes progress. If the
	// counter stalls, the leader steps down. Nil disables this check.
	Progress func() uint64
	// ClusterEnds reports whether all nodes are shutting down, in which case a leader needs no successor. May be nil.
	ClusterEnds func() bool
	// Leaving reports whether this node is about to shut down, and so must not become a voter. May be nil.
	Leaving func() bool
	// UntilTick returns the time until the next multiple of period, aligned with the other timers of the process so
	// that they share wake-ups. If nil, the ticks are counted from the call of New.
	UntilTick func(period time.Duration) time.Duration
}

// Consensus is a node's handle on the replicated log. It holds the latest State, forwards proposals to the leader, and
// runs a raft server while the node is a voter. Its methods are safe for concurrent use.
type Consensus struct {
	id            topology.NodeID
	bootstrap     bool
	seeds         []string
	net           Net
	store         *logstore.Store // may be nil
	stagedBackup  *state.State    // the backup file found next to the store, which Run restores; may be nil
	log           *slog.Logger
	hooks         *Hooks
	untilTick     func(time.Duration) time.Duration
	peerSlack     func(topology.NodeID) time.Duration // Config.PeerSlack
	slack         func() time.Duration                // Config.Slack: extra time for timeouts while this machine is overloaded
	livePeers     func() []topology.NodeID            // Config.Others, may be nil
	progressCount func() uint64                       // Config.Progress, may be nil
	clusterEnding func() bool                         // Config.ClusterEnds, may be nil
	isLeaving     func() bool                         // Config.Leaving, may be nil

	announcedVoters func() []topology.NodeID       // Config.AnnouncedVoters, may be nil
	newerLog        atomic.Pointer[newerLogSource] // where watchLoop can fetch a newer log; nil if none is known

	// electionWon wakes stepDownLoop, since an election changes the State only once its winner can commit.
	electionWon chan struct{}
	// applyLock is held while entries are applied or the State is replaced. It is acquired before mu.
	applyLock wait.Mutex

	startRequests    chan chan<- raftnode.Response // asks raftLoop to start raft and respond with the server ID
	initRequests     chan chan<- error             // asks raftLoop to create a single-node cluster
	recoverRequests  chan recoverRequest           // asks raftLoop to start a new log
	fatalErr         chan error                    // capacity 1; the reason why the node must stop
	commandCommitted chan struct{}                 // capacity 1; wakes commitBroadcastLoop
	saveFinished     chan struct{}                 // capacity 1; wakes raftLoop, since another save may be due
	// initNonce is nonzero while the method Init tries to create a cluster. If several nodes try that concurrently, these
	// random numbers decide which of them succeeds.
	initNonce      atomic.Uint64
	restoring      atomic.Bool  // true while Restore runs
	incomingStates atomic.Int32 // number of States that are being received

	latencies    *raftnode.Latencies
	watchedWrite atomic.Int64 // watchFrame.Write of the last frame from a watched node, as a time.Duration
	joinTimeouts int          // how often a seed has not sent its first frame in time; owned by watchLoop
	promotions   promotionTracker
	handingOver  atomic.Bool // this leader takes no proposals, so that its successor can catch up

	warnFixedTimeouts sync.Once // logs that raft's timeouts cannot be changed

	lastSave  saveTracker     // describes the State that was last written to the store
	formation *formationState // this node's part in the protocol by which new nodes agree on a cluster's first voters

	mu              sync.Mutex
	state           *state.State
	stateReplacedAt time.Time // when state was last replaced
	// Changes to the State are signaled on two channels, so that frequent ones wake fewer goroutines. The channel moved
	// signals every change except to checkpoints. The channel changed signals fewer: it also leaves out changes to jobs.
	// movedIndex and changedIndex are the State.Index at which each channel last signaled.
	movedIndex    uint64
	changedIndex  uint64
	repairUnsaved bool            // the local State had diverged, and the leader's copy that replaced it is not yet on disk
	history       entryHistory    // recent entries, for sending to observers
	awaitedJobs   state.Awaited   // the jobs whose results local clients are waiting for
	changed       chan struct{}   // closed and replaced whenever changedIndex advances
	moved         chan struct{}   // closed and replaced whenever movedIndex advances
	voter         *raftnode.Voter // the local raft server; nil unless raft is running
	lastStepDown  stepDownNotice  // the last leader that told this node that it steps down, and why
	// lastLeaderContact is zero if there has been no contact. A running raft server tracks its own contacts, so the method
	// Age uses the later of the two times.
	lastLeaderContact time.Time
}

// New validates the config and loads the saved State. Nothing else happens until Run is called.
func New(c Config) (*Consensus, error) {
	switch {
	case c.ID == "":
		return nil, errors.New("consensus config: ID is missing")
	case c.Net == nil:
		return nil, errors.New("consensus config: Net is missing")
	case c.Bootstrap == (len(c.Seeds) > 0):
		return nil, errors.New("consensus config: expected either Bootstrap or Seeds")
	}
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	if c.PeerSlack == nil {
		c.PeerSlack = func(topology.NodeID) time.Duration { return 0 }
	}
	if c.Slack == nil {
		c.Slack = func() time.Duration { return 0 }
	}
	if c.UntilTick == nil {
		startedAt := time.Now()
		c.UntilTick = func(period time.Duration) time.Duration { return period - time.Since(startedAt)%period }
	}
	var store *logstore.Store
	if c.Store != nil {
		store = c.Store.file
	}
	state, err := store.LoadState()
	if err != nil {
		return nil, err
	}
	staged, err := loadStagedBackup(store)
	if err != nil {
		return nil, err
	}
	formation, err := loadFormationState(c.ID, store)
	if err != nil {
		return nil, err
	}
	return &Consensus{
		id: c.ID, bootstrap: c.Bootstrap && !c.AwaitsRestore, seeds: c.Seeds, net: c.Net, store: store, stagedBackup: staged,
		log: c.Log, hooks: c.Hooks, slack: c.Slack, peerSlack: c.PeerSlack,
		livePeers: c.Others, announcedVoters: c.AnnouncedVoters, progressCount: c.Progress,
		clusterEnding:    c.ClusterEnds,
		isLeaving:        c.Leaving,
		latencies:        raftnode.NewLatencies(store, roundTripsOf(c.Net)),
		saveFinished:     make(chan struct{}, 1),
		formation:        formation,
		applyLock:        wait.NewMutex(),
		startRequests:    make(chan chan<- raftnode.Response),
		initRequests:     make(chan chan<- error),
		recoverRequests:  make(chan recoverRequest),
		fatalErr:         make(chan error, 1),
		commandCommitted: make(chan struct{}, 1),
		untilTick:        c.UntilTick,
		stateReplacedAt:  time.Now(),
		state:            state,
		history:          entryHistory{baseIndex: state.Index},
		movedIndex:       state.Index,
		changedIndex:     state.Index,
		lastSave:         saveTracker{index: state.Index, logID: state.LogID, hadLargeBacklog: logstore.HasLargeBacklog(state)},
		changed:          make(chan struct{}),
		moved:            make(chan struct{}),
		electionWon:      make(chan struct{}, 1),
	}, nil
}

// Run participates in the cluster until ctx is done. An error means that this node's State could diverge from that of
// the others, so the process must exit.
func (c *Consensus) Run(ctx context.Context) error {
	staged, willRestore := c.stagedBackup, c.stagedBackup != nil
	c.stagedBackup = nil
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { c.watchLoop(ctx); return nil })
	group.Go(func() error { c.commitBroadcastLoop(ctx); return nil })
	group.Go(func() error { c.stateCheckLoop(ctx); return nil })
	group.Go(func() error { c.stepDownLoop(ctx); return nil })
	group.Go(func() error { return c.raftLoop(ctx, willRestore) })
	group.Go(func() error { return c.restoreStagedBackup(ctx, staged) })
	return group.Wait()
}

// State returns this node's latest State. It is never nil, and must not be modified.
func (c *Consensus) State() *state.State {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.state
}

// Changed returns a channel that is closed when the State changes in more than checkpoints and jobs. Call it before
// State, so as not to miss a change.
func (c *Consensus) Changed() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.changed
}

// Moved returns a channel that is closed on any change to the State other than a checkpoint. Unlike Changed, it also
// signals changes to jobs.
func (c *Consensus) Moved() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.moved
}

// Wait blocks until this node has a State whose Index is greater than index, and returns that State.
func (c *Consensus) Wait(ctx context.Context, index uint64) (*state.State, error) {
	return c.waitUntil(ctx, func(s *state.State) bool { return s.Index > index })
}

// waitUntil blocks until this node has a State that satisfies ok, and returns that State.
func (c *Consensus) waitUntil(ctx context.Context, ok func(*state.State) bool) (*state.State, error) {
	var s *state.State
	reached := func() bool {
		s = c.State()
		return ok(s)
	}
	if wait.Until(ctx, c.Moved, reached) != nil {
		return nil, ctx.Err()
	}
	return s, nil
}

// IsLeader reports whether this node is the leader and has committed an entry in its term.
func (c *Consensus) IsLeader() bool {
	v, s := c.currentVoter(), c.State()
	return v != nil && v.IsLeader() && s.Leader == c.id && s.Term == v.Term()
}

// ConfirmedLeader reports whether IsLeader is true and a majority of the voters has responded within the lease. Use it
// to report leadership. Unlike IsLeader, it can become true again without a signal on Changed.
func (c *Consensus) ConfirmedLeader() bool {
	v := c.currentVoter()
	return v != nil && c.IsLeader() && !v.LeaseEnd(c.State(), time.Now()).Before(time.Now())
}

// HasVote reports whether raft is running on this node, which means that it is a voter or is about to become one.
func (c *Consensus) HasVote() bool { return c.currentVoter() != nil }

// Server returns this node's raft server ID, or "" if it has none. Raft need not be running yet.
func (c *Consensus) Server() state.Server {
	if v := c.currentVoter(); v != nil {
		return v.ID()
	}
	id, _ := c.store.ServerID() // An unreadable store stops the node anyway.
	return id
}

// Quorum reports whether the cluster is known to have had a leader within the last few seconds.
func (c *Consensus) Quorum() bool {
	age := c.Age()
	return age >= 0 && (age < quorumTimeout || age < c.electionWait(quorumTimeout))
}

// Age returns the time since the last contact with a leader, or -1 if there was none. For an observer, that is the last
// contact of the voter that it watches, directly or through other observers. A leader counts as in contact until
// its lease ends.
func (c *Consensus) Age() time.Duration {
	c.mu.Lock()
	v, s, contact := c.voter, c.state, c.lastLeaderContact
	c.mu.Unlock()
	if v != nil {
		last := v.LastContact()
		// Raft counts its own step-down as a contact, so rely on the lease until another leader has appeared.
		if leader := v.Leader(); s.Leader == c.id && (leader == v.ID() || leader == "" && len(s.Servers) > 1) {
			last = v.LeaseEnd(s, time.Now())
		}
		if last.After(contact) {
			contact = last
		}
	}
	if contact.IsZero() {
		return -1
	}
	return max(0, time.Since(contact))
}

// abort makes Run return err.
func (c *Consensus) abort(err error) {
	select {
	case c.fatalErr <- err:
	default: // Run is already stopping.
	}
}

// currentVoter returns the running raft server, or nil.
func (c *Consensus) currentVoter() *raftnode.Voter {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.voter
}

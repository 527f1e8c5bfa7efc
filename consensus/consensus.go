// Package consensus, which programs that use weir do not need, replicates the State of package state by raft, and knows the leader.
//
// A few nodes are voters and run raft. All others watch: they get the State from a node that has a newer one, then its
// entries one by one. When that node dies, they watch another. Voters and watchers apply the same entries with the same
// pure function, so every node has the same States in the same order. A node with a Store starts with its last State,
// a voter also with its vote and its log.
//
//	Propose ──> leader ──raft──> voters ──watch──> all others
//	                │              │                  │
//	                └───────── State, Wait ───────────┘
//
// It does not use gossip and does not choose the voters: the orchestrator calls AddVoters and RemoveVoter. Only a call from
// a voter can start raft on another node.
//
// Goroutines: Run has five. One owns the vote: it starts and stops raft, and proposes the first entry of a leader. One
// watches a peer while raft does not replicate to this node. One tells the other voters of commits. One compares the
// State with the leader's. One hands over when this node leads badly. A sixth ends when a staged backup is restored.
// Raft's goroutines are joined by its Shutdown. Handlers run in the goroutine of their caller and return when their ctx is done.
package consensus

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/topology"
)

// Stream says what a stream between nodes is for, and which handler takes it.
type Stream byte

// The streams.
const (
	StreamRaft    Stream = iota + 1 // HandleRaft
	StreamWatch                     // HandleWatch
	StreamPropose                   // HandlePropose
)

// Net opens streams to other nodes.
type Net interface {
	// Open opens a stream to a node. With an empty id it is the node at addr.
	Open(ctx context.Context, id topology.NodeID, addr string, s Stream) (net.Conn, error)
}

// Errors of proposing and leading.
var (
	// ErrNoLeader says that there is no leader at the moment: try again later.
	ErrNoLeader = errors.New("there is no leader, try again later")
	// ErrNotLeader says that this node does not lead: ask the leader.
	ErrNotLeader = errors.New("this node is not the leader")
)

const (
	// checkEvery is how often Run checks the vote when nothing else wakes it.
	checkEvery = 250 * time.Millisecond
	// idleMax is how long raft runs without being a voter and without a call from a leader. The orchestrator looks
	// several times in this time.
	idleMax = 10 * time.Second
	// leadAgain is how long a new leader waits for its first entry before it proposes another.
	leadAgain = time.Second
	// quorumAge is how old the last contact with a leader may be before Quorum reports that there is no quorum. Several
	// elections fit into it.
	quorumAge = 3 * time.Second
)

// Config describes this node.
type Config struct {
	ID        topology.NodeID
	Bootstrap bool     // make a cluster of one
	Seeds     []string // host:port of nodes to watch while no other is known
	Net       Net
	Store     *Store // what the node remembers after a restart; nil = nothing
	Log       *slog.Logger
	Hooks     *Hooks // of the simulator; nil = none
	// Slack returns how much longer to wait for other nodes because this process runs late. nil = 0
	Slack func() time.Duration
	// Others returns the living nodes that have a log. This node also watches those that its roster lacks. nil = none
	Others func() []topology.NodeID
	// FirstRelease returns the nodes of a State's roster that run release 0.1.0. nil = none
	FirstRelease func(context.Context, *State) []topology.NodeID
	// Progress counts the steps of what a leader does besides leading. If it stands still, the leader hands over. nil = not watched
	Progress func() uint64
	// ClusterEnds reports whether all nodes are ending, so that a leader needs no successor. nil = never
	ClusterEnds func() bool
	// Leaving reports whether this node is about to end, and so takes no new vote. nil = never
	Leaving func() bool
	// UntilTick returns the time until the next multiple of a period, in phase with other timers of the process. nil = a phase of its own
	UntilTick func(period time.Duration) time.Duration
}

// Consensus is this node's view of the log, and its vote. Its methods are safe for concurrent use.
type Consensus struct {
	id        topology.NodeID
	bootstrap bool
	seeds     []string
	net       Net
	store     *Store // nil: none
	staged    *State // a backup that waits beside the store, until Run takes it; nil: none
	log       *slog.Logger
	hooks     *Hooks
	untilTick func(time.Duration) time.Duration
	slack     func() time.Duration
	others    func() []topology.NodeID // Config.Others, may be nil
	progress  func() uint64            // Config.Progress, may be nil
	allEnd    func() bool              // Config.ClusterEnds, may be nil
	leaving   func() bool              // Config.Leaving, may be nil

	firstRelease func(context.Context, *State) []topology.NodeID // Config.FirstRelease, may be nil
	applying     turn                                            // held while entries are applied or the State is replaced; taken before mu

	starts     chan chan<- response // Run starts raft and answers with the vote
	inits      chan chan<- error    // Run makes a cluster of one
	recoveries chan recovery        // Run starts a new log
	fatal      chan error           // length 1: why the node must stop
	committed  chan struct{}        // a flag: spreadLoop has work
	making     atomic.Uint64        // the number that Init announces while it makes a cluster, else 0
	restoring  atomic.Bool          // Restore runs
	receiving  atomic.Int32         // how many States are arriving

	saved   lastSave
	forming *forming

	mu                sync.Mutex
	state             *State
	advanced          time.Time // when state was last replaced
	notified          uint64    // index of the last State that Moved told of
	told              uint64    // the same of Changed
	healed            bool      // the State was replaced by the leader's, and is not saved yet
	history           history
	awaited           state.Awaited
	changed           chan struct{} // closed and replaced when state changes in more than jobs
	moved             chan struct{} // the same for all changes that watchers get
	voter             *voter
	resignation       resignation
	lastLeaderContact time.Time // except contacts of the running voter; zero = none
}

// New checks the config. It does nothing before Run.
func New(c Config) (*Consensus, error) {
	switch {
	case c.ID == "":
		return nil, errors.New("consensus config: ID is missing")
	case c.Net == nil:
		return nil, errors.New("consensus config: Net is missing")
	case c.Bootstrap == (len(c.Seeds) > 0):
		return nil, errors.New("consensus config: want either Bootstrap or Seeds")
	}
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	if c.Slack == nil {
		c.Slack = func() time.Duration { return 0 }
	}
	if c.UntilTick == nil {
		began := time.Now()
		c.UntilTick = func(period time.Duration) time.Duration { return period - time.Since(began)%period }
	}
	state, err := c.Store.state()
	if err != nil {
		return nil, err
	}
	staged, err := c.Store.staged()
	if err != nil {
		return nil, err
	}
	forming, err := loadForming(c.ID, c.Store)
	if err != nil {
		return nil, err
	}
	return &Consensus{
		id: c.ID, bootstrap: c.Bootstrap, seeds: c.Seeds, net: c.Net, store: c.Store, staged: staged,
		log: c.Log, hooks: c.Hooks, slack: c.Slack, others: c.Others, firstRelease: c.FirstRelease, progress: c.Progress,
		allEnd:     c.ClusterEnds,
		leaving:    c.Leaving,
		forming:    forming,
		applying:   make(turn, 1),
		starts:     make(chan chan<- response),
		inits:      make(chan chan<- error),
		recoveries: make(chan recovery),
		fatal:      make(chan error, 1),
		committed:  make(chan struct{}, 1),
		untilTick:  c.UntilTick,
		advanced:   time.Now(),
		state:      state,
		history:    history{before: state.Index},
		notified:   state.Index,
		told:       state.Index,
		saved:      lastSave{index: state.Index, logID: state.LogID, large: isLarge(state)},
		changed:    make(chan struct{}),
		moved:      make(chan struct{}),
	}, nil
}

// Run takes part until ctx is done. An error means that this node's State would differ from the others': the process
// must end.
func (c *Consensus) Run(ctx context.Context) error {
	staged, restores := c.staged, c.staged != nil
	c.staged = nil
	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { c.watchLoop(ctx); return nil })
	group.Go(func() error { c.spreadLoop(ctx); return nil })
	group.Go(func() error { c.compareLoop(ctx); return nil })
	group.Go(func() error { c.resignLoop(ctx); return nil })
	group.Go(func() error { return c.voteLoop(ctx, restores) })
	group.Go(func() error { return c.restoreStaged(ctx, staged) })
	return group.Wait()
}

// voteLoop is the loop that owns the vote.
func (c *Consensus) voteLoop(ctx context.Context, restores bool) (err error) {
	defer c.saved.writer.Wait()
	defer func() { err = errors.Join(err, c.stopRaft()) }()
	id, err := c.store.server()
	bootstrap := c.bootstrap && c.State().LogID == 0 // A later vote of the first node may have an empty log too.
	if err == nil && (id != "" || bootstrap && !restores) {
		err = c.startVoter(ctx, bootstrap)
	}
	if err != nil {
		return err
	}
	for {
		v := c.vote()
		var elected <-chan bool
		var stirred <-chan struct{}
		if v != nil {
			elected, stirred = v.raft.LeaderCh(), v.trans.stirred
		}
		select {
		case <-ctx.Done():
			return nil
		case err := <-c.fatal:
			return err
		case <-c.store.failure():
			return c.store.Err()
		case reply := <-c.starts:
			reply <- c.answerStart(ctx) // length 1
		case made := <-c.inits:
			made <- c.initHere(ctx) // length 1
		case <-c.forming.chosen:
			if err := c.found(ctx); err != nil {
				return err
			}
		case r := <-c.recoveries:
			r.made <- c.recoverHere(ctx, r.state) // length 1
		case won := <-elected:
			if !won && c.slack() > 0 {
				v.standAgain()
			}
		case <-c.Changed():
		case <-stirred:
		case <-time.After(c.pause(checkEvery, c.resting())):
		}
		now := time.Now()
		if err := errors.Join(c.save(now), c.checkVote(now)); err != nil {
			return err
		}
	}
}

// startVoter starts raft if it does not run. With bootstrap it makes a cluster of one.
func (c *Consensus) startVoter(ctx context.Context, bootstrap bool) error {
	if c.vote() != nil {
		return nil
	}
	k, err := c.voteStorage()
	if err != nil {
		return err
	}
	return c.startVoterWith(ctx, k, bootstrap)
}

func (c *Consensus) startVoterWith(ctx context.Context, k storage, bootstrap bool) error {
	v, err := c.newVoter(ctx, k, bootstrap)
	if err != nil {
		return err
	}
	c.mu.Lock()
	c.voter = v
	c.mu.Unlock()
	c.log.Info("vote ready", "server", v.id)
	return nil
}

func (c *Consensus) answerStart(ctx context.Context) response {
	if err := errors.Join(c.checkVote(time.Now()), c.startVoter(ctx, false)); err != nil { // removes a vote that was replaced
		return response{Err: err.Error()}
	}
	// A node that leaves asks HasVote. This check follows the start of raft, so either the node sees its vote, or the leader is refused.
	if c.leaving != nil && c.leaving() && !c.State().Votes(c.id) {
		return response{Err: "it is leaving"}
	}
	v := c.vote()
	return response{Server: v.id, Applied: v.raft.AppliedIndex(), Behind: v.catchUp.underWay()}
}

// dropVote stops raft and deletes the vote. The node watches from then on.
func (c *Consensus) dropVote(why string) error {
	c.hooks.sometimes("a vote is given up")
	c.log.Info("vote given up", "server", c.vote().id, "why", why)
	if err := c.stopRaft(); err != nil {
		return err
	}
	return c.store.deleteVote()
}

// stopRaft stops raft. A vote in the store can be taken up again.
func (c *Consensus) stopRaft() error {
	c.mu.Lock()
	v := c.voter
	c.voter = nil
	c.mu.Unlock()
	if v == nil {
		return nil
	}
	contact := v.raft.LastContact()
	if v.elected() {
		contact = time.Now()
	}
	c.mu.Lock()
	if contact.After(c.lastLeaderContact) { // the node does not watch yet
		c.lastLeaderContact = contact
	}
	c.mu.Unlock()
	if c.allEnd == nil || !c.allEnd() {
		v.abdicate()
	}
	return v.close()
}

// checkVote drops a vote that no other node counts, and proposes the first entry of a new leader.
func (c *Consensus) checkVote(now time.Time) error {
	v, s := c.vote(), c.State()
	if v == nil {
		return nil
	}
	if err := errors.Join(v.setTimeouts(c.slack(), c.resting()), v.setCompaction(s)); err != nil {
		return err
	}
	switch {
	case v.replaced(s):
		c.log.Warn("the cluster was recovered without this node's vote: the node follows the new log", "server", v.id, "voters", s.Voters)
		return c.dropVote("the log began anew")
	case slices.Contains(s.Servers, Server(v.id)):
		v.listed = true
	case v.listed && (!v.votes() || s.Index > v.raft.LastIndex()): // a State that is older than raft's log proves nothing
		return c.dropVote("the others took it")
	case !c.Quorum(): // A candidate's log may count this vote, by an entry that this node lacks.
	case v.idle(now) > idleMax && (!v.votes() || s.Index > v.raft.LastIndex()):
		return c.dropVote("nobody asked for it again")
	}
	if term := v.raft.CurrentTerm(); v.elected() && s.Term < term && (term > v.proposedTerm || now.Sub(v.proposed) > leadAgain) {
		c.hooks.elected(v, term)
		if term == v.proposedTerm {
			c.hooks.sometimes("a leader proposes its first entry again")
		}
		v.proposed, v.proposedTerm = now, term
		return c.lead(v)
	}
	return nil
}

// State returns the newest State of this node. It is never nil, and nobody changes it.
func (c *Consensus) State() *State {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.state
}

// Changed returns a channel that is closed when the State changes by more than checkpoints and jobs. Call it before State.
func (c *Consensus) Changed() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.changed
}

// Moved returns a channel that is closed when the State changes by more than checkpoints. Call it before State.
func (c *Consensus) Moved() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.moved
}

// Wait returns the first State that it sees beyond index.
func (c *Consensus) Wait(ctx context.Context, index uint64) (*State, error) {
	return c.waitUntil(ctx, func(s *State) bool { return s.Index > index })
}

// waitUntil returns the first State that it sees for which ok is true.
func (c *Consensus) waitUntil(ctx context.Context, ok func(*State) bool) (*State, error) {
	var s *State
	reached := func() bool {
		s = c.State()
		return ok(s)
	}
	if wait.Until(ctx, c.Moved, reached) != nil {
		return nil, ctx.Err()
	}
	return s, nil
}

// IsLeader reports whether this node leads and has committed an entry as leader.
func (c *Consensus) IsLeader() bool {
	v, s := c.vote(), c.State()
	return v != nil && v.elected() && s.Leader == c.id && s.Term == v.raft.CurrentTerm()
}

// HasVote reports whether this node is a voter or will be one soon. Then raft runs here.
func (c *Consensus) HasVote() bool { return c.vote() != nil }

// Server returns the server ID of this node's vote, or "" if it has none. Raft need not run yet.
func (c *Consensus) Server() Server {
	if v := c.vote(); v != nil {
		return Server(v.id)
	}
	id, _ := c.store.server() // a store that cannot be read ends the node
	return Server(id)
}

// Quorum reports whether there was a leader within the last seconds.
func (c *Consensus) Quorum() bool {
	age := c.Age()
	return age >= 0 && age < quorumAge+c.slack()
}

// Age returns the time since the last contact with a leader, or -1 if there was none. For a watcher it is the last contact
// of the voter that it watches, directly or through others.
func (c *Consensus) Age() time.Duration {
	c.mu.Lock()
	v, contact := c.voter, c.lastLeaderContact
	c.mu.Unlock()
	if v != nil {
		if c.IsLeader() {
			return 0
		}
		if last := v.raft.LastContact(); last.After(contact) {
			contact = last
		}
	}
	if contact.IsZero() {
		return -1
	}
	return max(0, time.Since(contact))
}

// stop ends Run with err.
func (c *Consensus) stop(err error) {
	select {
	case c.fatal <- err:
	default: // Run is ending already
	}
}

func (c *Consensus) vote() *voter {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.voter
}

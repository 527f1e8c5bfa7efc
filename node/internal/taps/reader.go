package taps

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/internal/connector"
	"weir/node/internal/lag"
	"weir/node/internal/membership"
	"weir/stream"
	"weir/stream/send"
	"weir/topology"
)

const (
	// minRetryDelay and maxRetryDelay bound the backoff between two proposals to the Raft log.
	minRetryDelay = 100 * time.Millisecond
	maxRetryDelay = 5 * time.Second
	// maxPartitions limits the partitions of a tap on one node. It does not apply to a growing tap, which is one that can
	// gain partitions while it is being read.
	maxPartitions = 64
	// leaseTimeout applies to a shared partition, one that any node of the role could read. A node holds such a partition on a
	// lease, which expires this long after its last contact with a leader. The leader waits longer than this before it
	// reassigns the partition, by a margin that exceeds clock drift.
	leaseTimeout = 6 * time.Second
	// leaseCheckInterval is how often the node checks whether that lease has expired.
	leaseCheckInterval = 250 * time.Millisecond
	// leaderlessReadDelay is how long a tap waits for a leader before it resumes without one. It covers several elections.
	leaderlessReadDelay = 3 * time.Second
	// finalFlushTimeout is how long a tap that has failed waits for the Raft log to accept its last checkpoints.
	finalFlushTimeout = 2 * time.Second
)

// reasonNoLeader is the status text of a tap that cannot start reading without a leader.
const reasonNoLeader = "it cannot read until a leader assigns its partitions: a majority of the voters must be running"

// These errors end the reading of a partition early, without failing the pipeline.
var (
	errClaimLost   = errors.New("the partition belongs to another node")
	errRestartRead = errors.New("the partition begins again")
	// errPositionUnconfirmed ends a read that started without a leader, and found that its position does not match the
	// input, or the generation that a role has saved with its state. The input may have been replaced, or this node's copy of
	// the position may be out of date. Only a leader can tell.
	errPositionUnconfirmed = errors.New("the position waits for a leader")
)

// Reader reads the partitions of one tap role on this node. Its loop lists the partitions, proposes claims for them to
// the Raft log, and starts a goroutine for each one that this node may read. In this file, "the log" is the Raft log, and
// a "logged" partition is one that has a claim there. A partitionRun is one attempt to read a partition under one claim.
// Methods whose names end in Locked need mu.
//
// A partition is shared if all nodes of the role can read it, as with Kafka. The leader then assigns it to one node.
// Any other partition, such as a local file, is local to one node. t.caps holds the tap's capabilities: whether its
// partitions are shared, and optional interfaces that are nil if the tap lacks them.
//
// A tap that cannot reread its input has no position to resume from, and so makes no claims. A local partition is
// claimed once, and then needs no leader. A shared partition pauses when the node has had no contact with a leader for
// leaseTimeout, since another node may then have it.
//
// A node that restarts while there is no leader resumes under its old claim, unless another node may have the
// partition. A tap that reads a glob of files waits for a leader instead. The node's own copy of the position may be out
// of date, and refer to files that were deleted after they had been read. So does a tap whose generation may have ended
// (leaderless.go).
type Reader struct {
	*Env
	Config
	caps connector.TapCapabilities // the optional methods and properties of Role.Tap
	lag  *lag.Meter                // nil unless the tap can measure its lag

	owner                   string // the NODE in the names of the tap's local partitions; see owner.go
	adoptedLoggedPartitions bool   // the partitions in the log have replaced those that the tap listed

	// migrated is set once no partition from before an edit of the tap is left to finish. Such an edit, for example of the
	// tap's path, can give the partitions new names.
	migrated bool

	// lastDeletionCheck describes the last search for partitions whose input was deleted on the tap's server. It needs no
	// lock, because listPartitions has finished with it before relistLoop starts.
	lastDeletionCheck deletionCheck

	group        sync.WaitGroup
	runEnded     chan *partitionRun
	claimResult  chan error // receives the result of each proposal of claims
	claimPending bool       // such a proposal, or the backoff after it, is in progress
	startedAt    time.Time
	// totalsMarkMu lets one shard of the role at a time replace the file of markTotals.
	totalsMarkMu sync.Mutex

	// mu protects the fields below.
	mu           sync.Mutex
	partitions   []*partitionState
	hasListed    bool             // the tap has listed its partitions
	retiredStats send.SourceStats // totals of the partitions that have been removed from partitions
	paused       bool
	// prevRunFinished says whether the tap had read all its input in an earlier run. It is nil until the node has seen an
	// up-to-date cluster state.
	prevRunFinished *bool
	// leaseExpired is set when the node has not heard from a leader for so long that it cannot rely on its claims. Another
	// node may have taken over its partitions.
	leaseExpired   bool
	readFailed     bool   // a partition cannot be read
	claimRejection string // why the Raft log rejects this node's claims of partitions, or ""
	blockedReason  string // why the tap cannot send its first record yet, such as a missing leader, or ""
}

// NewReader returns a Reader that reads nothing until it is run. If the role has no tap, it has no partitions, and must
// not be run.
func NewReader(env *Env, cfg Config) *Reader {
	t := &Reader{
		Env: env, Config: cfg, caps: connector.TapCapabilitiesOf(cfg.Role.Tap),
		runEnded: make(chan *partitionRun), claimResult: make(chan error),
	}
	if t.caps.Lags != nil {
		t.lag = lag.NewMeter()
	}
	return t
}

// pipeline returns the role's pipeline in the newest cluster state, or the zero value if it has been removed.
func (t *Reader) pipeline() state.Pipeline {
	p, _ := t.Consensus.State().Pipeline(t.Key.Pipeline)
	return p
}

// hasMovableState reports whether the role has state that the leader may move to another node.
func (t *Reader) hasMovableState() bool { return t.RoleState != nil && t.RoleState.Movable() }

// Run reads the tap until ctx is done or a partition cannot be read.
func (t *Reader) Run(ctx context.Context) error {
	defer t.group.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// Wait for the nodes that were launched together with this one, so that keys do not move between nodes once records flow.
	t.awaitExpectedNodes()
	t.startedAt = time.Now()
	if err := t.chooseOwner(); err != nil {
		t.FailOnError(ctx, err)
		return err
	}
	if err := t.syncPartitionScheme(ctx); err != nil {
		return err
	}
	if err := t.listPartitions(ctx); err != nil {
		return err
	}
	t.group.Go(func() { t.lag.Run(ctx, t.measureLags) }) // runs until ctx is done
	relistErr := make(chan error, 1)
	if t.caps.Growing != nil && t.caps.Growing.Grows() {
		// The goroutine polls for new and deleted partitions until ctx is done. reconcile notices them at the next leaseTick.
		t.group.Go(func() { relistErr <- t.relistLoop(ctx) })
	}
	var leaseTick <-chan time.Time
	if t.caps.Shared {
		leaseTick = time.Tick(leaseCheckInterval)
	}
	// A role with state emits its results through a tap, so it has a Reader too. lateInput signals that such a role has
	// received records after its input ended, which gives that tap more to read.
	var lateInput <-chan struct{}
	if t.RoleState != nil {
		lateInput = t.RoleState.Late()
	}
	var retry <-chan time.Time                                                                        // ends the backoff after a proposal
	backoff, readingStopped := wait.Backoff{Min: minRetryDelay, Max: maxRetryDelay}, t.ReadCtx.Done() // readCtx ends when the node drains
	for {
		changed := t.Consensus.Changed()
		t.reconcile(ctx)
		select {
		case <-changed:
		case <-retry:
			t.claimPending = false
		case <-leaseTick:
		case <-lateInput:
		case <-readingStopped:
			readingStopped = nil
		case err := <-t.claimResult:
			if t.recordClaimResult(err); err == nil {
				backoff.Reset() // Still wait for the minimum delay, so that the claims appear in the cluster state before reconcile repeats them.
			}
			retry = time.After(backoff.Next())
		case err := <-relistErr:
			if err != nil {
				t.FailOnError(ctx, err)
				return err
			}
		case run := <-t.runEnded:
			if err := t.handleRunEnded(ctx, run); err != nil {
				return err
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// syncPartitionScheme makes the tap use the same partition scheme as the other nodes of its role, that is, the same
// division of its input into partitions. It waits for an up-to-date cluster state, because one loaded from disk may lack
// the claims that show that scheme.
func (t *Reader) syncPartitionScheme(ctx context.Context) error {
	// Conform makes a tap adopt the partitions in the log. It is nil unless the tap can divide its input in several ways.
	if t.caps.Conform == nil {
		return nil
	}
	defer t.setBlockedReason("")
	for !membership.IsCurrent(t.Consensus.State(), t.Self) && t.ReadCtx.Err() == nil {
		t.setBlockedReason(reasonNoLeader)
		if err := wait.Sleep(ctx, minRetryDelay); err != nil {
			return err
		}
	}
	p := t.pipeline()
	t.caps.Conform(p.Partitions(t.Key.Role))
	return nil
}

// listPartitions sets the role's partitions to those that the tap lists. If that fails, it fails the pipeline.
func (t *Reader) listPartitions(ctx context.Context) error {
	names, err := t.Role.Tap.Partitions(ctx)
	p := t.pipeline()
	// The listing may fail because input that an earlier run has read is gone. That is tolerated if the tap keeps a read
	// history (Rereads) and its set of partitions is fixed (not Growing). The partitions then come from the log.
	if err != nil && t.caps.Rereads != nil && t.caps.Growing == nil && len(p.Partitions(t.Key.Role)) > 0 {
		t.Log.Warn("input that an earlier run started reading is missing", "role", t.Key.Role, "err", err)
		names, err = append(names, t.otherLoggedPartitions(p, names)...), nil
	}
	if err == nil {
		err = t.checkPartitionCount(names)
	}
	if err != nil {
		t.FailOnError(ctx, err)
		return err
	}
	// To retire a partition is to record in the log that it will not be read again. Deleted is set if the tap can tell which
	// partitions were deleted on its server. If the tap watches for new partitions (Grows), relistLoop retires them in the
	// background instead, so that reading need not wait.
	if t.caps.Deleted != nil && !t.caps.Growing.Grows() {
		t.retireDeleted(ctx, names)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.setPartitionsLocked(names)
	t.hasListed = true
	return nil
}

// useLoggedPartitionsLocked takes partitions from the log, for two kinds of taps:
//
//   - A shared tap that reads a glob adds the logged partitions that its own listing lacks. Their files were deleted
//     before this node listed the glob, or were created afterwards and listed by another node.
//   - Some taps may divide their input differently at each start. Such a tap has caps.Keeper, whose method Keep selects
//     the logged partitions that are still valid. These replace the listed ones, and the tap reads nothing before that.
func (t *Reader) useLoggedPartitionsLocked(p state.Pipeline) {
	if t.caps.Shared && t.caps.Rereads != nil && t.caps.Keeper == nil {
		t.addPartitionsLocked(t.otherLoggedPartitions(p, nil))
	}
	if t.caps.Keeper == nil || t.adoptedLoggedPartitions {
		return
	}
	if names := t.caps.Keeper.Keep(p.Partitions(t.Key.Role)); len(names) > 0 {
		t.setPartitionsLocked(names)
		t.adoptedLoggedPartitions = true
	}
}

// otherLoggedPartitions returns the partitions of this tap that are in the log but not in names.
func (t *Reader) otherLoggedPartitions(p state.Pipeline, names []string) []string {
	return slices.DeleteFunc(p.Partitions(t.Key.Role), func(name string) bool {
		// Rereads.Input describes a partition's input. It is zero for a name that does not belong to this tap.
		return slices.Contains(names, name) || t.caps.Rereads.Input(name) == stream.Input{}
	})
}

// setPartitionsLocked replaces the role's partitions. In the log, the name of a partition that only this node can read
// gets a prefix that identifies the node.
func (t *Reader) setPartitionsLocked(names []string) {
	t.partitions = nil
	for _, localName := range names {
		p := &partitionState{name: localName, localName: localName}
		// t.owner identifies this node's local files. Another node that has the same owner may resume the partition.
		prefix := t.owner + ":"
		// A role with state reads the input that it has stored itself, which no later node will have.
		if t.StoresInput {
			prefix = string(t.Self.ID) + ":"
		}
		// The prefix is also omitted for a role whose state is in shards, because those can move to other nodes.
		if !t.caps.Shared && !t.hasMovableState() && !strings.HasPrefix(localName, prefix) {
			p.name = prefix + localName
		}
		t.partitions = append(t.partitions, p)
	}
}

// reconcile starts and stops reading partitions as the cluster state requires, and proposes the claims that are
// missing.
func (t *Reader) reconcile(ctx context.Context) {
	s := t.Consensus.State()
	p, _ := s.Pipeline(t.Key.Pipeline)
	expired := t.isLeaseExpired(s, p)
	leaderless := !expired && time.Since(t.startedAt) > leaderlessReadDelay && !t.Consensus.Quorum()
	var toPropose []state.Claim
	t.mu.Lock()
	t.useLoggedPartitionsLocked(p)
	t.dropRetiredLocked(p)
	t.takeOverRestoredLocked(p) // after a restore from backup, takes over the local partitions of nodes that no longer exist
	// An edit of the tap may have renamed its partitions. The previous ones must be finished before the current ones start.
	migrating := t.addPreviousLocked(s, p)
	for _, part := range t.partitions {
		if migrating && !part.isPrevious && part.run == nil {
			continue
		}
		c, inLog := t.claimFor(p, part)
		t.reconcilePartitionLocked(s, p, part, c, inLog)
		facts := partitionFacts{
			self: t.Self, state: s, caps: t.caps, partition: part, input: t.inputStats(part),
			claim: c, isStatefulRole: t.RoleState != nil, claimInLog: inLog, leaderless: leaderless, stopped: t.ReadCtx.Err() != nil,
			isStandby: t.isStandby(s, c),
		}
		if part.isPrevious {
			// A partition from before the edit is finished without the capabilities of the edited tap.
			facts.caps = connector.TapCapabilities{Shared: c.Shared}
		}
		if c, mustPropose := t.applyDecisionLocked(ctx, facts); mustPropose {
			toPropose = append(toPropose, c)
		}
	}
	changed := t.leaseExpired != expired
	t.leaseExpired = expired
	if len(toPropose) == 0 {
		t.claimRejection = ""
	}
	t.syncSourcePauseLocked() // pauses or resumes reading, now that leaseExpired may have changed
	t.mu.Unlock()
	if changed && expired {
		t.Hooks.Sometimes("a shared partition is not read without a leader")
		t.Log.Warn("no leader is reachable: pausing shared partitions, since another node may own them", "role", t.Key.Role)
	}
	if len(toPropose) == 0 || t.claimPending {
		return
	}
	t.claimPending = true
	t.group.Go(func() { // bounded by ctx and the timeout of Propose
		err := t.Consensus.Propose(ctx, state.Claims(t.Key.Pipeline, toPropose...))
		select {
		case t.claimResult <- err:
		case <-ctx.Done():
		}
	})
}

// applyDecisionLocked has the pure function decidePartition choose what to do with a partition, and does it. If
// mustPropose is true, the caller must propose the returned claim.
func (t *Reader) applyDecisionLocked(ctx context.Context, facts partitionFacts) (_ state.Claim, mustPropose bool) {
	c, part := facts.claim, facts.partition
	if c.Holder != "" && (c.Holder != facts.self.ID || c.Boot != facts.self.Boot) {
		part.previousClaim = c
	}
	switch decidePartition(facts) {
	case doStop:
		part.run.cancel(errClaimLost)
	case doMarkDone:
		part.done = true
		part.doneGen = c.Gen
		part.doneClaim = c.Number
	case doCheckForInput:
		part.run = t.startRun(ctx, &partitionRun{part: part, claim: c}, t.checkForNewInput)
	case doRestoreGeneration: // A cluster recovery has dropped the partition's generation from the log, so propose it again.
		last := part.lastClaim
		part.run = t.startRun(ctx, &partitionRun{part: part, claim: c}, func(run *partitionRun) error { return t.restoreGeneration(run, last) })
	case doRead:
		readerLost := mayHaveLostReader(facts.state, part.previousClaim, c)
		part.run = t.startRun(ctx, &partitionRun{part: part, claim: c, readerLost: readerLost}, func(run *partitionRun) error {
			t.warnIfPositionLost(run.claim)
			t.writeOpenMarker(run)
			return t.readPartition(run)
		})
		part.lastClaim = c
	case doReadLeaderless:
		t.Hooks.Sometimes("a partition is read on without a leader")
		// The position in the cluster state may be out of date. A reader that takes over from an earlier claim, whose number is
		// in PreviousNumber, first asks the downstream nodes for their low-water marks. Set it, so that this reader does so too.
		c.PreviousNumber = c.Number
		part.run = t.startRun(ctx, &partitionRun{part: part, claim: c, leaderless: true}, t.readLeaderless)
	// The partition is finished, but this node may have missed its last checkpoint. A new claim brings the newest position to
	// all nodes. firstDoneClaim remembers the claim whose position cannot be trusted.
	case doRefreshPosition:
		part.firstDoneClaim = c.Number
		fallthrough
	case doClaim:
		c.Holder = facts.self.ID
		c.Boot = facts.self.Boot
		// After a restore from backup, Successor names the node that takes over another node's local partition. That is now this
		// node.
		if c.Successor != "" {
			c.Successor = t.owner
		}
		return c, true
	case doAnnounce: // Propose a shared partition without a holder, so that the leader assigns it.
		return c, true
	}
	return c, false
}

// recordClaimResult records for status, and logs, why a proposal of claims failed. reconcile retries the proposal.
func (t *Reader) recordClaimResult(err error) {
	reason := ""
	rejection, rejected := errors.AsType[state.Rejection](err)
	switch {
	case rejected:
		reason = string(rejection)
	case errors.Is(err, consensus.ErrNoLeader):
		reason = reasonNoLeader
	}
	t.mu.Lock()
	previous := t.claimRejection
	t.claimRejection = reason
	t.mu.Unlock()
	switch {
	case reason != "" && reason != previous && rejected:
		t.Log.Warn("partition assignment rejected, retrying", "role", t.Key.Role, "err", err)
	case err != nil:
		t.Log.Debug("cannot request partition assignments, retrying", "role", t.Key.Role, "err", err)
	}
}

// claimFor returns the partition's claim from the log. If there is none, it returns a new one to propose.
func (t *Reader) claimFor(p state.Pipeline, part *partitionState) (c state.Claim, inLog bool) {
	if c, inLog = p.Claim(t.Key.Role, part.name); inLog {
		return c, true
	}
	gen := t.generationID(p)
	// The field All marks the claim as part of a complete listing. The log skips such a claim if the role already has other
	// partitions, so that only one node's listing is adopted. Partitions from before an edit of the tap would always cause
	// that, so All stays unset if there are any.
	listsAll := t.caps.Keeper != nil && len(t.previousClaims(p)) == 0
	return state.Claim{Role: t.Key.Role, Partition: part.name, Shared: t.caps.Shared, Gen: gen, All: listsAll}, false
}

// isLeaseExpired reports whether the leader may have given this node's shared partitions to another node.
func (t *Reader) isLeaseExpired(s *state.State, p state.Pipeline) bool {
	r, _ := p.WithDraining().Role(t.Key.Role)
	// With "takeover: never" in the pipeline file, the leader does not reassign the partitions of an unresponsive node.
	if !t.caps.Shared || r.Takeover == topology.TakeoverNever {
		return false
	}
	age := t.Consensus.Age() // time since the last contact with a leader; negative if there was none
	return (age < 0 || age > leaseTimeout) && slices.ContainsFunc(s.Roster, func(n topology.Node) bool {
		return n.ID != t.Self.ID && p.WithDraining().ServedBy(n, r.Name)
	})
}

package runner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"weir/consensus"
	"weir/internal/base/wait"
	"weir/internal/connector"
	"weir/stream"
	"weir/topology"
)

const (
	// minRetryDelay and maxRetryDelay bound the backoff between two proposals to the Raft log.
	minRetryDelay = 100 * time.Millisecond
	maxRetryDelay = 5 * time.Second
	// maxPartitions limits the partitions of a tap on one node, unless it is a stream.GrowingTap.
	maxPartitions = 64
	// leaseTimeout is how long a node keeps reading a shared partition, one that any node of the role could read, after its
	// last contact with a leader. The leader waits longer than this before it reassigns the partition, by a margin that
	// exceeds clock drift.
	leaseTimeout = 6 * time.Second
	// leaseCheckInterval is how often the node checks whether that lease has expired.
	leaseCheckInterval = 250 * time.Millisecond
	// leaderlessReadDelay is how long a tap waits for a leader before it resumes without one. It covers several elections.
	leaderlessReadDelay = 3 * time.Second
)

// reasonNoLeader is the status text of a tap that cannot start reading without a leader.
const reasonNoLeader = "it reads nothing before a leader has noted who reads: a majority of the voters must be there"

// These errors end the reading of a partition early, without failing the pipeline.
var (
	errClaimLost   = errors.New("the partition is another node's")
	errRestartRead = errors.New("the partition begins again")
	// errPositionUnconfirmed ends a read that started without a leader. The input seems to have been replaced, but that
	// may be only because the position is old.
	errPositionUnconfirmed = errors.New("the position waits for a leader")
)

// tapRunner reads the partitions of one tap role on this node. Its loop lists the partitions, proposes claims for them
// to the Raft log, and starts a goroutine for each one that this node may read. A partitionRun, or run, is one attempt
// to read a partition under one claim.
//
// A partition is shared if all nodes of the role can read it, as with Kafka. The leader then assigns it to one node.
// Any other partition, such as a local file, is local to one node. role.caps holds the tap's capabilities: Shared, and
// optional interfaces that are nil if the tap lacks them. Methods whose names end in Locked need role.mu.
//
// A tap that cannot reread its input makes no claims, and starts afresh whenever its node starts. A local partition is
// claimed once, and then needs no leader. A shared partition pauses when the node has had no contact with a leader for
// leaseTimeout, since another node may then have it.
//
// A node that restarts while there is no leader resumes under its old claim, unless another node may have the
// partition. A tap that reads a glob of files waits for a leader instead: the node may have saved an old position, and
// files read since then may have been deleted.
type tapRunner struct {
	role                 *roleRunner
	usesLoggedPartitions bool // the partitions were taken from the log

	migrated bool // the partitions from before an edit of the tap's path are all finished

	lastDeletionCheck deletionCheck // the last search for partitions that the server has deleted; used only by listPartitions, then relistLoop

	group        sync.WaitGroup
	runEnded     chan *partitionRun
	claimResult  chan error // receives the result of each proposal of claims
	claimPending bool       // such a proposal, or the backoff after it, is in progress
	startedAt    time.Time
}

func newTapRunner(rr *roleRunner) *tapRunner {
	return &tapRunner{role: rr, runEnded: make(chan *partitionRun), claimResult: make(chan error)}
}

// run reads the tap until ctx is done or a partition cannot be read.
func (t *tapRunner) run(ctx context.Context) error {
	defer t.group.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	t.awaitExpectedNodes()
	t.startedAt = time.Now()
	if err := t.syncPartitionScheme(ctx); err != nil {
		return err
	}
	if err := t.listPartitions(ctx); err != nil {
		return err
	}
	t.group.Go(func() { t.role.lag.run(ctx, t.measureLags) }) // runs until ctx is done
	relistErr := make(chan error, 1)
	if t.role.caps.Growing != nil && t.role.caps.Growing.Grows() {
		// The goroutine polls for new and deleted partitions until ctx is done. reconcile notices them at the next leaseTick.
		t.group.Go(func() { relistErr <- t.relistLoop(ctx) })
	}
	var leaseTick <-chan time.Time
	if t.role.caps.Shared {
		leaseTick = time.Tick(leaseCheckInterval)
	}
	var lateInput <-chan struct{} // signals that a role with state has received records after its input ended
	if t.role.state != nil {
		lateInput = t.role.state.Late()
	}
	var retry <-chan time.Time // ends the backoff after a proposal
	backoff, stopped := wait.Backoff{Min: minRetryDelay, Max: maxRetryDelay}, t.role.readCtx.Done()
	for {
		changed := t.role.Consensus.Changed()
		if err := t.checkPartitionScheme(t.role.Consensus.State()); err != nil {
			t.role.failOnError(ctx, err)
			return err
		}
		t.reconcile(ctx)
		select {
		case <-changed:
		case <-retry:
			t.claimPending = false
		case <-leaseTick:
		case <-lateInput:
		case <-stopped:
			stopped = nil
		case err := <-t.claimResult:
			if t.recordClaimResult(err); err == nil {
				backoff.Reset() // The minimum delay is enough for the cluster state to show the claims.
			}
			retry = time.After(backoff.Next())
		case err := <-relistErr:
			if err != nil {
				t.role.failOnError(ctx, err)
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

// syncPartitionScheme tells the tap which partitions the log has for its role, so that the tap splits its input in the
// same way. It waits for an up-to-date cluster state, because one loaded from disk may lack the claims.
func (t *tapRunner) syncPartitionScheme(ctx context.Context) error {
	rr := t.role
	// Conform makes a tap adopt the partitions in the log. Only a tap that can split its input in several ways has it.
	if rr.caps.Conform == nil {
		return nil
	}
	defer t.setBlockedReason("")
	for !isStateCurrent(rr.Consensus.State(), rr.Self) && rr.readCtx.Err() == nil {
		t.setBlockedReason(reasonNoLeader)
		if err := wait.Sleep(ctx, minRetryDelay); err != nil {
			return err
		}
	}
	s := rr.Consensus.State()
	p, _ := s.Pipeline(rr.key.Pipeline)
	rr.caps.Conform(p.Partitions(rr.key.Role), t.findOldReleaseNode(s, p) != "")
	return nil
}

// findOldReleaseNode returns a node of the role that runs a release before 0.4.0, or "" if there is none.
func (t *tapRunner) findOldReleaseNode(s *consensus.State, p consensus.Pipeline) topology.NodeID {
	for _, n := range s.Roster {
		// Older reports whether a node runs such a release.
		if t.role.Older != nil && p.ServedBy(n, t.role.key.Role) && t.role.Older(n.ID) {
			return n.ID
		}
	}
	return ""
}

// checkPartitionScheme returns an error if a node with an old release has split the input that this node reads as one
// partition. The old node cannot adapt, so the input would be read twice.
func (t *tapRunner) checkPartitionScheme(s *consensus.State) error {
	rr := t.role
	if rr.caps.Conform == nil {
		return nil
	}
	p, _ := s.Pipeline(rr.key.Pipeline)
	rr.mu.Lock()
	// A partition that is split into parts appears in the log as NAME#PART.
	isSplit := len(rr.partitions) == 1 && slices.ContainsFunc(p.Partitions(rr.key.Role), func(name string) bool {
		return strings.HasPrefix(name, rr.partitions[0].name+"#")
	})
	rr.mu.Unlock()
	if !isSplit {
		return nil
	}
	if id := t.findOldReleaseNode(s, p); id != "" {
		return &stream.ConfigError{Err: fmt.Errorf("node %s runs a release before 0.4.0, and reads the input a second time: "+
			"upgrade it, and start over with weir apply --from-start", id)}
	}
	return nil
}

// listPartitions sets the role's partitions to those that the tap lists. If that fails, it fails the pipeline.
func (t *tapRunner) listPartitions(ctx context.Context) error {
	names, err := t.role.cfg.Tap.Partitions(ctx)
	p, _ := t.role.Consensus.State().Pipeline(t.role.key.Pipeline)
	// Rereads is set for a tap whose finished partitions may get more input, and Growing if its partitions can change.
	if err != nil && t.role.caps.Rereads != nil && t.role.caps.Growing == nil && len(p.Partitions(t.role.key.Role)) > 0 {
		t.role.Log.Warn("input that an earlier run has begun is not there", "role", t.role.key.Role, "err", err)
		names, err = append(names, t.otherLoggedPartitions(p, names)...), nil
	}
	if err = cmp.Or(err, t.checkPartitionCount(names)); err != nil {
		t.role.failOnError(ctx, err)
		return err
	}
	// To retire a partition is to record in the log that it will not be read again. Deleted is set if the tap can tell
	// which partitions its server has deleted. A growing tap leaves this to relistLoop, so that reading need not wait.
	if t.role.caps.Deleted != nil && !t.role.caps.Growing.Grows() {
		t.retireDeleted(ctx, names)
	}
	t.role.mu.Lock()
	defer t.role.mu.Unlock()
	t.setPartitionsLocked(names)
	t.role.hasListed = true
	return nil
}

// useLoggedPartitionsLocked takes partitions from the log, for two kinds of taps:
//
//   - A shared tap that reads a glob adds the logged partitions that its own listing lacks, because their files were
//     deleted, or appeared later.
//   - A tap whose listing may differ at each start has a caps.Keeper, which selects the logged partitions that are still
//     valid. These replace the listed ones, and the tap reads nothing before that.
func (t *tapRunner) useLoggedPartitionsLocked(p consensus.Pipeline) {
	if t.role.caps.Shared && t.role.caps.Rereads != nil && t.role.caps.Keeper == nil {
		t.addPartitionsLocked(t.otherLoggedPartitions(p, nil))
	}
	if t.role.caps.Keeper == nil || t.usesLoggedPartitions {
		return
	}
	if names := t.role.caps.Keeper.Keep(p.Partitions(t.role.key.Role)); len(names) > 0 {
		t.setPartitionsLocked(names)
		t.usesLoggedPartitions = true
	}
}

// otherLoggedPartitions returns the partitions of this tap that are in the log but not in names.
func (t *tapRunner) otherLoggedPartitions(p consensus.Pipeline, names []string) []string {
	return slices.DeleteFunc(p.Partitions(t.role.key.Role), func(name string) bool {
		// Rereads.Input describes a partition's input. It is zero for a name that does not belong to this tap.
		return slices.Contains(names, name) || t.role.caps.Rereads.Input(name) == stream.Input{}
	})
}

// setPartitionsLocked replaces the role's partitions. In the log, the name of a partition that only this node can read
// gets a prefix that identifies the node.
func (t *tapRunner) setPartitionsLocked(names []string) {
	t.role.partitions = nil
	for _, localName := range names {
		p := &tapPartition{name: localName, localName: localName}
		prefix := t.role.Owner + ":" // role.Owner identifies this node, or a later one that sees the same files.
		if t.role.input != nil {     // The role has state, and reads the input that it has stored itself. No other node has that input.
			prefix = string(t.role.Self.ID) + ":"
		}
		if !t.role.caps.Shared && !t.role.hasMovableState() && !strings.HasPrefix(localName, prefix) {
			p.name = prefix + localName
		}
		t.role.partitions = append(t.role.partitions, p)
	}
}

// reconcile starts and stops reading partitions as the cluster state requires, and proposes the claims that are
// missing.
func (t *tapRunner) reconcile(ctx context.Context) {
	rr := t.role
	s := rr.Consensus.State()
	p, _ := s.Pipeline(rr.key.Pipeline)
	expired := t.isLeaseExpired(s, p)
	leaderless := !expired && time.Since(t.startedAt) > leaderlessReadDelay && !rr.Consensus.Quorum()
	var want []consensus.Claim
	rr.mu.Lock()
	t.useLoggedPartitionsLocked(p)
	t.dropRetiredLocked(p)
	t.takeOverRestoredLocked(p) // adopts the local partitions of former nodes, after a restore from backup
	// An edit of the tap may have renamed its partitions. The previous ones must be finished before the current ones start.
	migrating := t.addPreviousLocked(s, p)
	for _, part := range rr.partitions {
		if migrating && !part.isPrevious && part.run == nil {
			continue
		}
		c, inLog := t.claimFor(p, part)
		t.syncPartitionLocked(s, p, part, c, inLog)
		facts := partitionFacts{
			self: rr.Self, state: s, caps: rr.caps, partition: part, input: t.inputStats(part),
			claim: c, hasState: rr.state != nil, claimInLog: inLog, leaderless: leaderless, stopped: rr.readCtx.Err() != nil,
		}
		if part.isPrevious {
			facts.caps = connector.TapCapabilities{Shared: c.Shared}
		}
		if c, wanted := t.applyDecisionLocked(ctx, facts); wanted {
			want = append(want, c)
		}
	}
	changed := rr.leaseExpired != expired
	rr.leaseExpired = expired
	if len(want) == 0 {
		rr.claimRejection = ""
	}
	rr.syncSourcePauseLocked()
	rr.mu.Unlock()
	if changed && expired {
		// Sometimes reports to the simulator that a rare branch was reached.
		rr.Hooks.Sometimes("a shared partition is not read without a leader")
		rr.Log.Warn("no leader is heard: shared partitions are not read, another node may have them", "role", rr.key.Role)
	}
	if len(want) == 0 || t.claimPending {
		return
	}
	t.claimPending = true
	t.group.Go(func() { // bounded by ctx and the timeout of Propose
		err := rr.Consensus.Propose(ctx, consensus.Claims(rr.key.Pipeline, want...))
		select {
		case t.claimResult <- err:
		case <-ctx.Done():
		}
	})
}

// applyDecisionLocked has the pure function decidePartition choose what to do with a partition, and does it. If wanted
// is true, the caller must propose the claim.
func (t *tapRunner) applyDecisionLocked(ctx context.Context, facts partitionFacts) (_ consensus.Claim, wanted bool) {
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
	case doRestoreGeneration: // A recovery has dropped the partition's generation from the log, so propose it again.
		last := part.lastClaim
		part.run = t.startRun(ctx, &partitionRun{part: part, claim: c}, func(run *partitionRun) error { return t.restoreGeneration(run, last) })
	case doRead:
		readerLost := mayHaveLostReader(facts.state, part.previousClaim, c)
		part.run = t.startRun(ctx, &partitionRun{part: part, claim: c, readerLost: readerLost}, func(run *partitionRun) error {
			t.warnIfPositionLost(run.claim)
			return t.readPartition(run)
		})
		part.lastClaim = c
	case doReadLeaderless:
		t.role.Hooks.Sometimes("a partition is read on without a leader")
		// The position in the cluster state may be old. Before is the number of the previous claim. Setting it makes the run
		// ask the downstream nodes for their low-water marks, as it does after a takeover.
		c.Before = c.Number
		part.run = t.startRun(ctx, &partitionRun{part: part, claim: c, leaderless: true}, t.readPartition)
	case doRefreshPosition: // The partition is finished. A new claim brings its newest position to all nodes.
		part.staleClaim = c.Number
		fallthrough
	case doClaim:
		c.Holder = facts.self.ID
		c.Boot = facts.self.Boot
		// Heir is set on a local partition after a restore from backup. This node becomes its successor.
		if c.Heir != "" {
			c.Heir = t.role.Owner
		}
		return c, true
	case doAnnounce: // Propose a shared partition without a holder, so that the leader assigns it.
		return c, true
	}
	return c, false
}

// recordClaimResult records for status, and logs, why a proposal of claims failed. reconcile retries the proposal.
func (t *tapRunner) recordClaimResult(err error) {
	rr, reason := t.role, ""
	rejection, rejected := errors.AsType[consensus.Refusal](err)
	switch {
	case rejected:
		reason = string(rejection)
	case errors.Is(err, consensus.ErrNoLeader):
		reason = reasonNoLeader
	}
	rr.mu.Lock()
	previous := rr.claimRejection
	rr.claimRejection = reason
	rr.mu.Unlock()
	switch {
	case reason != "" && reason != previous && rejected:
		rr.Log.Warn("the log refuses a claim, trying again", "role", rr.key.Role, "err", err)
	case err != nil:
		rr.Log.Debug("claims not proposed, trying again", "role", rr.key.Role, "err", err)
	}
}

// claimFor returns the partition's claim from the log. If there is none, it returns a new one to propose.
func (t *tapRunner) claimFor(p consensus.Pipeline, part *tapPartition) (c consensus.Claim, inLog bool) {
	if c, inLog = p.Claim(t.role.key.Role, part.name); inLog {
		return c, true
	}
	gen := cmp.Or(t.role.cfg.Generation, t.role.generationID(p))
	// The field All tells the log to skip the claim if the role already has other partitions, so that only one node's
	// listing is adopted. Partitions from before an edit of the tap would count as such others, so All stays unset if there
	// are any.
	all := t.role.caps.Keeper != nil && len(t.previousClaims(p)) == 0
	return consensus.Claim{Role: t.role.key.Role, Partition: part.name, Shared: t.role.caps.Shared, Gen: gen, All: all}, false
}

// isLeaseExpired reports whether the leader may have given this node's shared partitions to another node.
func (t *tapRunner) isLeaseExpired(s *consensus.State, p consensus.Pipeline) bool {
	r, _ := p.Whole().Role(t.role.key.Role) // Whole includes the roles that are draining.
	if !t.role.caps.Shared || r.Takeover == topology.TakeoverNever {
		return false
	}
	age := t.role.Consensus.Age() // time since the last contact with a leader; negative if there was none
	return (age < 0 || age > leaseTimeout) && slices.ContainsFunc(s.Roster, func(n topology.Node) bool {
		return n.ID != t.role.Self.ID && p.Whole().ServedBy(n, r.Name)
	})
}

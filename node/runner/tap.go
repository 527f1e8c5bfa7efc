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
	// retryMin and retryMax are the pauses between two proposals.
	retryMin = 100 * time.Millisecond
	retryMax = 5 * time.Second
	// partitionsMax is the most partitions of a tap on one node, unless it is a stream.GrowingTap.
	partitionsMax = 64
	// leaseFor is how long a node reads a shared partition after it last heard of a leader. The shortest takeover is longer, by more than
	// clocks drift. leaseLook is how often the node checks that.
	leaseFor  = 6 * time.Second
	leaseLook = 250 * time.Millisecond
	// aloneAfter is how long a tap waits for a leader before it reads on without one: several elections.
	aloneAfter = 3 * time.Second
)

// leaderlessTap is why a tap does not start to read, for status.
const leaderlessTap = "it reads nothing before a leader has noted who reads: a majority of the voters must be there"

// Why the reading of a partition ends early.
var (
	errNotOurs = errors.New("the partition is another node's")
	errRenewed = errors.New("the partition begins again")
	// errUnconfirmed ends a reading without a leader. The input may only seem to be another, since the position is old.
	errUnconfirmed = errors.New("the position waits for a leader")
)

// tapRunner runs a tap: a loop follows the State, and a goroutine reads each partition that this node has claimed.
//
// There are three kinds of taps:
//   - A tap that cannot read its records again makes no claims. It begins again at each start of its node.
//   - If only this node sees the partitions, it claims them once. After that it needs no leader.
//   - The leader assigns shared partitions. When the node has heard of no leader for leaseFor, another node may have them, so it pauses.
//
// A node that restarts while nobody leads reads on under its old claim, unless another node may have the partition. A glob
// waits for a leader: the node may have saved an old position, and the files that were read since may be gone.
type tapRunner struct {
	rr   *roleRun
	kept bool // the partitions are those of the log

	succeeded bool // no former partition is unfinished

	unlisted unlisted // Only list and then relist use it.

	group   sync.WaitGroup
	ended   chan *sourceRun
	claimed chan error // the result of the last proposal of claims
	asking  bool       // such a proposal is in flight, or the pause after it
	since   time.Time  // when run began
}

func newTapRunner(rr *roleRun) *tapRunner {
	return &tapRunner{rr: rr, ended: make(chan *sourceRun), claimed: make(chan error)}
}

// run reads until ctx ends or a partition cannot be read.
func (t *tapRunner) run(ctx context.Context) error {
	defer t.group.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	t.awaitExpected()
	t.since = time.Now()
	if err := t.conform(ctx); err != nil {
		return err
	}
	if err := t.list(ctx); err != nil {
		return err
	}
	t.group.Go(func() { t.rr.lag.run(ctx, t.measureLags) }) // ended by ctx
	crowded := make(chan error, 1)
	if t.rr.can.Growing != nil && t.rr.can.Growing.Grows() {
		t.group.Go(func() { crowded <- t.relist(ctx) }) // ended by ctx; the tick of the lease has follow see new partitions
	}
	var lease <-chan time.Time
	if t.rr.can.Shared {
		lease = time.Tick(leaseLook)
	}
	var late <-chan struct{} // It receives when a whole role has got records after its end.
	if t.rr.state != nil {
		late = t.rr.state.Late()
	}
	var retry <-chan time.Time // ends the pause after a proposal
	pause, stopped := wait.Backoff{Min: retryMin, Max: retryMax}, t.rr.reading.Done()
	for {
		changed := t.rr.Consensus.Changed()
		if err := t.checkForm(t.rr.Consensus.State()); err != nil {
			t.rr.failed(ctx, err)
			return err
		}
		t.follow(ctx)
		select {
		case <-changed:
		case <-retry:
			t.asking = false
		case <-lease:
		case <-late:
		case <-stopped:
			stopped = nil
		case err := <-t.claimed:
			if t.noteClaimed(err); err == nil {
				pause.Reset() // enough for the State to show the claims
			}
			retry = time.After(pause.Next())
		case err := <-crowded:
			if err != nil {
				t.rr.failed(ctx, err)
				return err
			}
		case run := <-t.ended:
			if err := t.end(ctx, run); err != nil {
				return err
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// conform tells a tap how its role is read so far. It waits for a current State, since a saved one may lack the claims.
func (t *tapRunner) conform(ctx context.Context) error {
	rr := t.rr
	if rr.can.Conform == nil {
		return nil
	}
	defer t.hold("")
	for !current(rr.Consensus.State(), rr.Self) && rr.reading.Err() == nil {
		t.hold(leaderlessTap)
		if err := wait.Sleep(ctx, retryMin); err != nil {
			return err
		}
	}
	s := rr.Consensus.State()
	p, _ := s.Pipeline(rr.key.Pipeline)
	rr.can.Conform(p.Partitions(rr.key.Role), t.olderNode(s, p) != "")
	return nil
}

// olderNode returns a node of the role that runs a release before 0.4.0, or "" if there is none.
func (t *tapRunner) olderNode(s *consensus.State, p consensus.Pipeline) topology.NodeID {
	for _, n := range s.Roster {
		if t.rr.Older != nil && p.ServedBy(n, t.rr.key.Role) && t.rr.Older(n.ID) {
			return n.ID
		}
	}
	return ""
}

// checkForm returns an error if an older node has divided the input that this node reads as one partition. That node cannot conform.
func (t *tapRunner) checkForm(s *consensus.State) error {
	rr := t.rr
	if rr.can.Conform == nil {
		return nil
	}
	p, _ := s.Pipeline(rr.key.Pipeline)
	rr.mu.Lock()
	divided := len(rr.partitions) == 1 && slices.ContainsFunc(p.Partitions(rr.key.Role), func(name string) bool {
		return strings.HasPrefix(name, rr.partitions[0].name+"#")
	})
	rr.mu.Unlock()
	if !divided {
		return nil
	}
	if id := t.olderNode(s, p); id != "" {
		return &stream.ConfigError{Err: fmt.Errorf("node %s runs a release before 0.4.0, and reads the input a second time: "+
			"upgrade it, and start over with weir apply --from-start", id)}
	}
	return nil
}

// list asks the tap for its partitions.
func (t *tapRunner) list(ctx context.Context) error {
	names, err := t.rr.cfg.Tap.Partitions(ctx)
	p, _ := t.rr.Consensus.State().Pipeline(t.rr.key.Pipeline)
	if err != nil && t.rr.can.Rereads != nil && t.rr.can.Growing == nil && len(p.Partitions(t.rr.key.Role)) > 0 {
		t.rr.Log.Warn("input that an earlier run has begun is not there", "role", t.rr.key.Role, "err", err)
		names, err = append(names, t.others(p, names)...), nil
	}
	if err = cmp.Or(err, t.checkCount(names)); err != nil {
		t.rr.failed(ctx, err)
		return err
	}
	if t.rr.can.Deleted != nil && !t.rr.can.Growing.Grows() { // Otherwise relist does so, and the reading need not wait.
		t.retireDeleted(ctx, names)
	}
	t.rr.mu.Lock()
	defer t.rr.mu.Unlock()
	t.setLocked(names)
	t.rr.listed = true
	return nil
}

// adoptLocked gives a PartitionKeeper the partitions that the log has, since its own may differ at each start. Until then it reads none.
// A shared glob also has those partitions of the log whose files are gone or have come since it was listed.
func (t *tapRunner) adoptLocked(p consensus.Pipeline) {
	if t.rr.can.Shared && t.rr.can.Rereads != nil && t.rr.can.Keeper == nil {
		t.addLocked(t.others(p, nil))
	}
	if t.rr.can.Keeper == nil || t.kept {
		return
	}
	if names := t.rr.can.Keeper.Keep(p.Partitions(t.rr.key.Role)); len(names) > 0 {
		t.setLocked(names)
		t.kept = true
	}
}

// others returns the partitions of this tap that the log has beside names.
func (t *tapRunner) others(p consensus.Pipeline, names []string) []string {
	return slices.DeleteFunc(p.Partitions(t.rr.key.Role), func(name string) bool {
		return slices.Contains(names, name) || t.rr.can.Rereads.Input(name) == stream.Input{}
	})
}

func (t *tapRunner) setLocked(names []string) {
	t.rr.partitions = nil
	for _, here := range names {
		p := &partition{name: here, here: here}
		own := t.rr.Owner + ":"
		if t.rr.input != nil { // no other node has what this one was given
			own = string(t.rr.Self.ID) + ":"
		}
		if !t.rr.can.Shared && !t.rr.movable() && !strings.HasPrefix(here, own) {
			p.name = own + here
		}
		t.rr.partitions = append(t.rr.partitions, p)
	}
}

// follow makes this node read the partitions that the State gives it, and claims those that it lacks.
func (t *tapRunner) follow(ctx context.Context) {
	rr := t.rr
	s := rr.Consensus.State()
	p, _ := s.Pipeline(rr.key.Pipeline)
	lapsed := t.lapsed(s, p)
	alone := !lapsed && time.Since(t.since) > aloneAfter && !rr.Consensus.Quorum()
	var want []consensus.Claim
	rr.mu.Lock()
	t.adoptLocked(p)
	t.dropRetiredLocked(p)
	t.inheritLocked(p)
	waits := t.addFormerLocked(s, p)
	for _, part := range rr.partitions {
		if waits && !part.former && part.run == nil {
			continue
		}
		c, known := t.claim(p, part)
		t.reviewLocked(s, p, part, c, known)
		now := situation{
			self: rr.Self, state: s, can: rr.can, part: part, input: t.input(part),
			claim: c, whole: rr.state != nil, known: known, alone: alone, stopped: rr.reading.Err() != nil,
		}
		if part.former {
			now.can = connector.TapCapabilities{Shared: c.Shared}
		}
		if c, wanted := t.stepLocked(ctx, now); wanted {
			want = append(want, c)
		}
	}
	changed := rr.lapsed != lapsed
	rr.lapsed = lapsed
	if len(want) == 0 {
		rr.refused = ""
	}
	rr.pauseSourcesLocked()
	rr.mu.Unlock()
	if changed && lapsed {
		rr.Hooks.Sometimes("a shared partition is not read without a leader")
		rr.Log.Warn("no leader is heard: shared partitions are not read, another node may have them", "role", rr.key.Role)
	}
	if len(want) == 0 || t.asking {
		return
	}
	t.asking = true
	t.group.Go(func() { // ended by ctx or the timeout of Propose
		err := rr.Consensus.Propose(ctx, consensus.Claims(rr.key.Pipeline, want...))
		select {
		case t.claimed <- err:
		case <-ctx.Done():
		}
	})
}

// stepLocked does what decide says. It returns a claim to propose, if one is wanted.
func (t *tapRunner) stepLocked(ctx context.Context, now situation) (_ consensus.Claim, wanted bool) {
	c, part := now.claim, now.part
	switch decide(now) {
	case doStop:
		part.run.cancel(errNotOurs)
	case doFinish:
		part.done = true
		part.doneGen = c.Gen
		part.doneClaim = c.Number
	case doLookAgain:
		part.run = t.begin(ctx, &sourceRun{part: part, claim: c}, t.lookAgain)
	case doRestore:
		last := part.last
		part.run = t.begin(ctx, &sourceRun{part: part, claim: c}, func(run *sourceRun) error { return t.restore(run, last) })
	case doRead:
		part.run = t.begin(ctx, &sourceRun{part: part, claim: c}, func(run *sourceRun) error {
			t.warnOfForgotten(run.claim)
			return t.read(run)
		})
		part.last = c
	case doReadAlone:
		t.rr.Hooks.Sometimes("a partition is read on without a leader")
		c.Before = c.Number // This State may be old, so known must ask the nodes downstream.
		part.run = t.begin(ctx, &sourceRun{part: part, claim: c, alone: true}, t.read)
	case doRefresh:
		part.stale = c.Number
		fallthrough
	case doClaim:
		c.Holder = now.self.ID
		c.Boot = now.self.Boot
		if c.Heir != "" {
			c.Heir = t.rr.Owner
		}
		return c, true
	case doAnnounce:
		return c, true
	}
	return c, false
}

// noteClaimed tells status and the log why a proposal of claims failed. follow tries again.
func (t *tapRunner) noteClaimed(err error) {
	rr, why := t.rr, ""
	refusal, refused := errors.AsType[consensus.Refusal](err)
	switch {
	case refused:
		why = string(refusal)
	case errors.Is(err, consensus.ErrNoLeader):
		why = leaderlessTap
	}
	rr.mu.Lock()
	before := rr.refused
	rr.refused = why
	rr.mu.Unlock()
	switch {
	case why != "" && why != before && refused:
		rr.Log.Warn("the log refuses a claim, trying again", "role", rr.key.Role, "err", err)
	case err != nil:
		rr.Log.Debug("claims not proposed, trying again", "role", rr.key.Role, "err", err)
	}
}

// claim returns the claim on a partition. If there is none, it returns one to propose.
func (t *tapRunner) claim(p consensus.Pipeline, part *partition) (c consensus.Claim, known bool) {
	if c, known = p.Claim(t.rr.key.Role, part.name); known {
		return c, true
	}
	gen := cmp.Or(t.rr.cfg.Generation, t.rr.generation(p))
	all := t.rr.can.Keeper != nil && len(t.formers(p)) == 0 // The log would take a former partition for a rival's.
	return consensus.Claim{Role: t.rr.key.Role, Partition: part.name, Shared: t.rr.can.Shared, Gen: gen, All: all}, false
}

// lapsed reports whether another node may have the shared partitions by now.
func (t *tapRunner) lapsed(s *consensus.State, p consensus.Pipeline) bool {
	r, _ := p.Whole().Role(t.rr.key.Role)
	if !t.rr.can.Shared || r.Takeover == topology.TakeoverNever {
		return false
	}
	age := t.rr.Consensus.Age()
	return (age < 0 || age > leaseFor) && slices.ContainsFunc(s.Roster, func(n topology.Node) bool {
		return n.ID != t.rr.Self.ID && p.Whole().ServedBy(n, r.Name)
	})
}

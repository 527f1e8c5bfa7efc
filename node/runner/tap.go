package runner

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"weir/consensus"
	"weir/stream"
	"weir/stream/wire"
	"weir/topology"
)

const (
	// retryMin and retryMax are the pauses between two proposals.
	retryMin = 100 * time.Millisecond
	retryMax = 5 * time.Second
	// partitionsMax is the most partitions of a tap on one node.
	partitionsMax = 64
	// leaseFor is how long a node reads a shared partition after it last heard of a leader. The shortest takeover is longer, by more than
	// clocks drift. leaseLook is how often the node checks that.
	leaseFor  = 6 * time.Second
	leaseLook = 250 * time.Millisecond
	// aloneAfter is how long a tap waits for a leader before it reads on without one: several elections.
	aloneAfter = 3 * time.Second
	// knownWait is how long a tap waits for its links before it reads a partition on: the nodes downstream may know a newer low water than
	// the log. knownLook is how often it counts the links. knownLinks of an edge are enough: topology opens that many to a large role.
	knownWait  = time.Second
	knownLook  = 10 * time.Millisecond
	knownLinks = 8
)

// leaderlessTap is why a tap does not start to read, for status.
const leaderlessTap = "it reads nothing before a leader has noted who reads: a majority of the voters must be there"

// Why the reading of a partition ends early.
var (
	errNotOurs = errors.New("the partition is another node's")
	errRenewed = errors.New("the partition begins again")
)

// tapRunner runs a tap: a loop follows the State, and a goroutine reads each partition that this node has claimed.
//
// There are three kinds of taps:
//   - A tap that cannot read its records again makes no claims. It begins again at each start of its node.
//   - If only this node sees the partitions, it claims them once. After that it needs no leader.
//   - The leader assigns shared partitions. When the node has heard of no leader for leaseFor, another node may have them, so it pauses.
//
// A node that restarts while nobody leads reads on under its old claim, unless another node may have the partition.
type tapRunner struct {
	rr     *roleRun
	shared bool                   // all nodes of the role see the same partitions
	logged bool                   // claims and checkpoints are in the log
	keeper stream.PartitionKeeper // nil: the tap has the same partitions at each start
	kept   bool                   // the partitions are those of the log

	group   sync.WaitGroup
	ended   chan *sourceRun
	claimed chan error // the result of the last proposal of claims
	asking  bool       // such a proposal is in flight, or the pause after it
	since   time.Time  // when run began
}

func newTapRunner(rr *roleRun) *tapRunner {
	t := &tapRunner{rr: rr, ended: make(chan *sourceRun), claimed: make(chan error)}
	t.shared = shared(rr.cfg.Tap)
	t.keeper, _ = rr.cfg.Tap.(stream.PartitionKeeper)
	t.logged = replayable(rr.cfg.Tap)
	return t
}

// shared reports whether all nodes see the same partitions of the tap.
func shared(tap stream.Tap) bool {
	t, ok := tap.(stream.SharedTap)
	return ok && t.Shared()
}

// replayable reports whether a tap can read again what it has read.
func replayable(tap stream.Tap) bool {
	t, ok := tap.(stream.ReplayableTap)
	return !ok || t.Replayable()
}

// run reads until ctx ends or a partition cannot be read.
func (t *tapRunner) run(ctx context.Context) error {
	defer t.group.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	t.since = time.Now()
	if err := t.list(ctx); err != nil {
		return err
	}
	var lease <-chan time.Time
	if t.shared {
		lease = time.Tick(leaseLook)
	}
	var retry <-chan time.Time // ends the pause after a proposal
	pause, stopped := retryMin, t.rr.reading.Done()
	for {
		changed := t.rr.Consensus.Changed()
		t.follow(ctx)
		select {
		case <-changed:
		case <-retry:
			t.asking = false
		case <-lease:
		case <-stopped:
			stopped = nil
		case err := <-t.claimed:
			if t.noteClaimed(err); err == nil {
				pause = retryMin // enough for the State to show the claims
			}
			retry = time.After(pause)
			pause = min(2*pause, retryMax)
		case run := <-t.ended:
			if err := t.end(ctx, run); err != nil {
				return err
			}
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// list asks the tap for its partitions.
func (t *tapRunner) list(ctx context.Context) error {
	names, err := t.rr.cfg.Tap.Partitions(ctx)
	if err == nil && len(names) > partitionsMax {
		err = fmt.Errorf("the tap has %d partitions, at most %d are read", len(names), partitionsMax)
	}
	if err != nil {
		t.rr.failed(ctx, err)
		return err
	}
	t.rr.mu.Lock()
	defer t.rr.mu.Unlock()
	t.setLocked(names)
	t.rr.listed = true
	return nil
}

// adoptLocked gives a PartitionKeeper the partitions that the log has, since its own may differ at each start. Until then it reads none.
func (t *tapRunner) adoptLocked(p consensus.Pipeline) {
	if t.keeper == nil || t.kept {
		return
	}
	if names := t.keeper.Keep(p.Partitions(t.rr.key.Role)); len(names) > 0 {
		t.setLocked(names)
		t.kept = true
	}
}

func (t *tapRunner) setLocked(names []string) {
	t.rr.partitions = nil
	for _, here := range names {
		p := &partition{name: here, here: here}
		own := t.rr.Owner + ":"
		if t.rr.cfg.Sink != nil { // no other node has what this one was given
			own = string(t.rr.Self.ID) + ":"
		}
		if !t.shared && !strings.HasPrefix(here, own) {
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
	for _, part := range rr.partitions {
		c, known := t.claim(p, part)
		ours := known && c.Holder == rr.Self.ID && c.Boot == rr.Self.Boot
		switch run := part.run; {
		case run != nil:
			if t.logged && c.Number != run.claim.Number {
				run.cancel(errNotOurs)
			}
		case part.done, rr.reading.Err() != nil:
		case known && c.Done:
			part.done = true
		case ours && c.Number > part.lost, !t.logged:
			part.run = t.begin(ctx, part, c)
		case alone && known && c.Holder == rr.Self.ID && c.Number > part.lost:
			rr.Hooks.Sometimes("a partition is read on without a leader")
			c.Before = c.Number // so that known asks the nodes downstream: this State may be old
			part.run = t.begin(ctx, part, c)
		case known && (ours || t.shared):
		case t.shared:
			c.Holder, c.Boot = "", 0
			want = append(want, c)
		case part.lost > 0 && admitted(s, c.Holder) && (c.Holder != rr.Self.ID || c.Boot > rr.Self.Boot): // a later start of the node reads it
		default:
			c.Holder, c.Boot = rr.Self.ID, rr.Self.Boot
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

func admitted(s *consensus.State, id topology.NodeID) bool {
	_, ok := s.Node(id)
	return ok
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
	return consensus.Claim{Role: t.rr.key.Role, Partition: part.name, Shared: t.shared, Gen: t.rr.generation(p), All: t.keeper != nil}, false
}

// lapsed reports whether another node may have the shared partitions by now.
func (t *tapRunner) lapsed(s *consensus.State, p consensus.Pipeline) bool {
	r, _ := p.Whole().Role(t.rr.key.Role)
	if !t.shared || r.Takeover == topology.TakeoverNever {
		return false
	}
	age := t.rr.Consensus.Age()
	return (age < 0 || age > leaseFor) && slices.ContainsFunc(s.Roster, func(n topology.Node) bool {
		return n.ID != t.rr.Self.ID && p.Whole().ServedBy(n, r.Name)
	})
}

// begin starts to read a partition under a claim.
func (t *tapRunner) begin(ctx context.Context, part *partition, c consensus.Claim) *sourceRun {
	run := &sourceRun{part: part, claim: c}
	run.ctx, run.cancel = context.WithCancelCause(ctx)
	t.group.Go(func() { // ended by the end of the partition, run.cancel or ctx
		defer run.cancel(nil)
		run.err = t.read(run)
		select {
		case t.ended <- run:
		case <-ctx.Done():
		}
	})
	return run
}

// read reads a partition from the newest low water on.
func (t *tapRunner) read(run *sourceRun) error {
	rr, c := t.rr, run.claim
	if tap, ok := rr.cfg.Tap.(stream.WholeTap); ok {
		if err := t.attend(run, tap); err != nil {
			return err
		}
	}
	id := stream.SourceID(rr.key.Pipeline, rr.key.Role, run.part.name)
	cfg := stream.SourceConfig{
		ID: id, Gen: c.Gen, Partition: run.part.here, Outlet: rr.outlet, Budget: rr.Budget,
		Claim: c.Number, Next: c.Next, Position: c.Position,
	}
	if t.logged {
		cfg.OnLowWater = func(m wire.LowWater) {
			run.part.lowWater = m
			rr.checkpoints.add(checkpointOf(rr.key, c, m.Next, m.Position))
		}
	}
	for _, m := range []wire.LowWater{t.known(run.ctx, c, id), run.part.lowWater} {
		if m.Gen == c.Gen && m.Next > cfg.Next && len(m.Position) > 0 {
			cfg.Next, cfg.Position = m.Next, m.Position
		}
	}
	if run.ctx.Err() != nil {
		return context.Cause(run.ctx) // the claim was lost meanwhile: another node may have the partition open
	}
	var err error
	switch at := cfg.Position; {
	case cfg.Next > 0 || at == nil:
		if cfg.Reader, err = rr.cfg.Tap.Open(run.ctx, run.part.here, at); t.logged && cfg.Next == 0 {
			cfg.OnFirst = func(ctx context.Context, first stream.Position) error { return t.first(ctx, c, first) }
		}
	default:
		cfg.Reader, err = reopen(run.ctx, rr.cfg.Tap, run.part.here, at)
	}
	if errors.Is(err, stream.ErrReset) && cfg.Position != nil {
		if gen := t.generation(); gen != c.Gen {
			return t.renew(run, gen, err)
		}
		cfg.Next, cfg.Position = 0, nil // only with BugEpochGen
		cfg.Reader, err = rr.cfg.Tap.Open(run.ctx, run.part.here, nil)
	}
	if _, later := stream.RetryAfter(err); later {
		t.hold(err.Error())
		defer t.hold("")
		return cmp.Or(t.pause(run.ctx, retryMin), errRenewed) // follow looks at the claim again
	}
	if err != nil {
		return err
	}
	if cfg.Next == 0 {
		cfg.Position = nil // it was that after the first record, for reopen
	} else {
		rr.Hooks.Sometimes("a partition is read on")
		rr.Log.Info("a partition is read on", "role", rr.key.Role, "partition", run.part.name, "next", cfg.Next)
	}
	s := stream.NewSource(cfg)
	rr.mu.Lock()
	s.Pause(rr.paused || rr.lapsed)
	run.source = s
	rr.mu.Unlock()
	err = errors.Join(s.Run(run.ctx, rr.reading), cfg.Reader.Close())
	if errors.Is(err, stream.ErrReset) && t.logged {
		return t.renew(run, t.generation(), err)
	}
	return err
}

// first notes in the log where the first record of a generation ends, before that record goes out. This identifies the input. If all
// nodes die before the first checkpoint, sinks know the first records. They would drop those of another input as duplicates.
func (t *tapRunner) first(ctx context.Context, c consensus.Claim, end stream.Position) error {
	if len(end) == 0 {
		return nil // the tap has no positions
	}
	rr := t.rr
	defer t.hold("")
	c.Position = bytes.Clone(end)
	for pause := retryMin; ; pause = min(2*pause, retryMax) {
		err := rr.Consensus.Propose(ctx, consensus.Begin(rr.key.Pipeline, c))
		if err == nil {
			break
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		if _, ok := errors.AsType[consensus.Refusal](err); ok {
			return errRenewed // follow looks at the claim again
		}
		t.hold(leaderlessTap)
		rr.Log.Debug("start of a partition not proposed, trying again", "err", err)
	}
	p, _ := rr.Consensus.State().Pipeline(rr.key.Pipeline)
	now, _ := p.Claim(c.Role, c.Partition)
	if now.Number == c.Number && now.Gen == c.Gen && now.Next == 0 && len(now.Position) > 0 && !bytes.Equal(now.Position, end) {
		return fmt.Errorf("%w: it began with another record", stream.ErrReset) // an earlier reading noted another input
	}
	return nil
}

// hold tells status why the first record of a partition is held back; "": it is not.
func (t *tapRunner) hold(why string) {
	t.rr.mu.Lock()
	defer t.rr.mu.Unlock()
	t.rr.held = why
}

// known returns the highest low water of a source that the nodes downstream know, if an earlier claim has read it. It waits up to
// knownWait for the links to them.
func (t *tapRunner) known(ctx context.Context, c consensus.Claim, source uint64) (m wire.LowWater) {
	if c.Before == 0 {
		return m
	}
	for range int(knownWait / knownLook) {
		if t.linked() {
			break
		}
		select {
		case <-time.After(knownLook):
		case <-ctx.Done():
			return m
		}
	}
	m, _ = t.rr.outlet.Known(source, c.Gen)
	return m
}

// linked reports whether each edge has links to all nodes downstream, or to knownLinks of them.
func (t *tapRunner) linked() bool {
	s := t.rr.Consensus.State()
	p, _ := s.Pipeline(t.rr.key.Pipeline)
	return !slices.ContainsFunc(t.rr.outlet.Stats(), func(e stream.EdgeStats) bool {
		nodes := 0
		for _, n := range s.Roster {
			if p.Whole().ServedBy(n, e.Edge.To) {
				nodes++
			}
		}
		return e.Links < min(nodes, knownLinks)
	})
}

// generation returns the name of a new generation of a partition.
func (t *tapRunner) generation() uint64 {
	p, _ := t.rr.Consensus.State().Pipeline(t.rr.key.Pipeline)
	return t.rr.generation(p)
}

// renew starts a new generation of a partition in the log, since the input is not the one that was read before. why is the error that told.
func (t *tapRunner) renew(run *sourceRun, gen uint64, why error) error {
	rr, c := t.rr, run.claim
	rr.Hooks.Sometimes("a partition begins again")
	rr.Log.Warn("a partition is read from its start, as a new generation: its input is not the one that was read before",
		"role", rr.key.Role, "partition", run.part.name, "read", c.Next, "err", why)
	ctx, cancel := context.WithCancel(run.ctx)
	defer cancel()
	defer context.AfterFunc(rr.reading, cancel)()
	err := rr.Consensus.ProposeUntil(ctx, consensus.Reset(rr.key.Pipeline, c, gen), func(s *consensus.State) bool {
		p, _ := s.Pipeline(rr.key.Pipeline)
		now, _ := p.Claim(c.Role, c.Partition)
		return now.Number != c.Number || now.Gen != c.Gen // an earlier start of this node may have been first
	})
	if err == nil {
		err = errRenewed
	}
	return err
}

// end notes that the reading of a partition has ended. If that failed, end returns the error, which ends the tap.
func (t *tapRunner) end(ctx context.Context, run *sourceRun) error {
	rr, part := t.rr, run.part
	rr.mu.Lock()
	done := run.err == nil && run.source != nil && run.source.Stats().Done
	part.past = part.stats()
	part.run = nil
	lost := context.Cause(run.ctx) == errNotOurs || errors.Is(run.err, stream.ErrFenced)
	switch {
	case lost:
		part.lost = run.claim.Number
	case done:
		part.done = true
	}
	failed := run.err != nil && !lost && !errors.Is(run.err, errRenewed) &&
		!(rr.reading.Err() != nil && errors.Is(run.err, context.Canceled))
	rr.broken = rr.broken || failed
	rr.mu.Unlock()
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case lost:
		rr.Log.Info("a partition is read by another node, or by a later start of this one",
			"role", rr.key.Role, "partition", part.name, "claim", run.claim.Number)
	case done && t.logged:
		m := checkpointOf(rr.key, run.claim, 0, nil)
		m.Done = true
		rr.checkpoints.add(m)
	case failed:
		rr.failed(ctx, run.err)
		return run.err
	}
	return nil
}

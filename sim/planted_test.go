package sim

import (
	"context"
	"encoding/binary"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"weir/internal/tier"
	"weir/node"
	"weir/sim/internal/check"
	"weir/stream"
	"weir/stream/datapath"
)

type plantedBug struct {
	name     string
	rule     string
	scenario string
	plant    func(*member, *node.Config)
}

// plantedBugs tests the simulator itself: a checker that finds nothing proves little unless it is known to find bugs.
// Each entry plants a bug in the nodes, and has a scenario that triggers it and the code of the property that must
// catch it.
var plantedBugs = []plantedBug{
	{"acked before written", "I1", "", wrapSinks(func(s fileSink) stream.Sink { return &earlyAckSink{fileSink: s} })},
	{"a sink forgets at its restart", "I2", "disks\nevery 2s from 2s cut sink -> work for 1s\nevery 2s from 2500ms restart sink",
		wrapSinks(func(s fileSink) stream.Sink { return noDedupSink{s} })},
	{"a position beyond its record", "I3", "disks\nevery 1s from 2s restart source", plantSkippingTaps},
	{"a dead letter that nobody keeps", "I1", "disks\nrole work poisons 1%",
		func(_ *member, c *node.Config) { c.Hooks.Letter = func(stream.Letter) {} }},
	{"fsync skipped", "I1", "every 1s from 2s crash random sink for 300ms", func(m *member, _ *node.Config) { m.disk.NoSync = true }},
	{"a replayed letter that is nowhere", "I1", replayScenario, handleReplaysNTimes(0)},
	{"a letter replayed twice", "I23", replayScenario, handleReplaysNTimes(2)},
	{"a second run that reads nothing", "I13", rerunScenario, wrapRereadTaps(func(t workloadRereadTap) stream.Tap { return noNewInputTap{t} })},
	{"a second run that reads all again", "I24", rerunScenario, wrapRereadTaps(func(t workloadRereadTap) stream.Tap { return noHistoryTap{t} })},

	{"the acks of both deliveries count", "I1", "graph source -> left, right -> sink\nrole left takes 1ms fails 20%\nrole right takes 50ms",
		enableBug(datapath.BugCounter)},
	{"lost credit", "I7", "", enableBug(datapath.BugLostCredit)},
	{"generation not fenced", "I5", "length 20s\nat 2s loss 80% on work -> sink", enableBug(datapath.BugUnfenced)},
	{"record freed when written", "I6", "", enableBug(datapath.BugFreedEarly)},
	{"slot opened early", "I17", "keys 10\nlength 20s\nat 8s drain work-1 for 4s", enableBug(datapath.BugSlotEarly)},
	{"uncounted drops", "I21", lossyScenario, enableBug(datapath.BugUncounted)},
	{"a slot with two owners", "I18", wholeInputScenario, plantMisrouting},
	{"a spool cut at each start", "I1", wholeInputScenario + "\nat 3s restart sort",
		wrapSinks(func(s fileSink) stream.Sink { return truncatingSpool{s} })},
	{"a result emitted twice", "I2", wholeInputScenario, plantRepeatedResults},
	{"two parts have changed places", "I20", mergeScenario,
		corruptMergeParts(func(ps []stream.Record) []stream.Record { return []stream.Record{ps[1], ps[0]} })},
	{"a part counted twice", "I20", mergeScenario, corruptMergeParts(func(ps []stream.Record) []stream.Record { return append(ps, ps[0]) })},
	{"a tombstone forgotten", "I1", mergeScenario, enableBug(datapath.BugNoVoid)},
	{"versions mixed in one fork", "I20", graphChangeScenario, enableBug(datapath.BugNoShape)},
	{"orphans kept", "I22", mergeScenario + "\nrole source live 1\nat 3s stall right for 2s\nat 4s restart source", enableBug(datapath.BugOrphans)},
	{"an order released over a gap", "I19", "role sink keeps order nodes 1",
		wrapSinks(func(s fileSink) stream.Sink { return reorderingSink{s} })},
	{"nothing spills", "I8", expandScenario, enableBug(datapath.BugNoSpill)},
	{"a sink without low-water marks", "I15", "", enableBug(datapath.BugNoMarks)},
	{"epoch for generation", "I1", "disks\nrole source live 1\nat 3s restart source", enableBug(node.BugEpochGen)},
	// All records are inside handlers, and no more follow. Otherwise the sender would notice that its link carries
	// nothing.
	{"no heartbeats", "F3", "length 10s\nrate 20\nrole work takes 10s\nat 5s pause source for 4500ms\nat 6s kill work-1", enableBug(node.BugDeaf)},
	{"two leaders", "I11", "delay 20ms\nevery 1s from 3s freeze leader for 700ms", enableBug(node.BugTwoLeaders)},
}

// replayScenario replays once all dead letters are stored. rerunScenario runs the pipeline a second time.
const (
	replayScenario = "disks\nrole work poisons 1%\nat 3s pause source\nat 5s replay"
	rerunScenario  = "disks\nat 3s rerun"
)

// lossyScenario has a sink behind a lossy edge, which gets only some of the records.
const lossyScenario = "graph source -> work -> sink; source -> some\nlossy newest source -> some\nsize 2KiB\nmemory 1MiB\n" +
	"length 18s\nat 4s pause some for 3s"

// mergeScenario has a merge of two branches, one of which drops records.
const mergeScenario = "graph source -> left, right -> join -> sink\nrole left takes 5ms\nrole right takes 50ms drops 5%\nrole join merges all\ndisks"

// expandScenario has a role that emits large records to an ordered sink, which must wait for one stalled node.
const expandScenario = "memory 1MiB\nrate 50\nrole work nodes 2 expands 64KiB\nrole sink keeps order nodes 1\nat 2s stall work-1 for 3s"

// graphChangeScenario removes the first branch of a merge while it holds records. The tap then restarts, and sends
// those records again.
const graphChangeScenario = "graph source -> extra, left, right -> join -> sink\nrole left takes 5ms\nrole right takes 200ms\nrole join merges all\ndisks\n" +
	"at 2s stall extra for 3s\nat 2500ms omit extra\nat 3s restart source"

// corruptMergeParts plants a bug that applies change to the parts of every tenth record at each merge.
func corruptMergeParts(change func([]stream.Record) []stream.Record) func(*member, *node.Config) {
	return func(_ *member, c *node.Config) {
		for i := range c.Roles {
			if h := c.Roles[i].Handler; h != nil && c.Roles[i].Assembly != nil {
				c.Roles[i].Handler = corruptPartsHandler{h, change}
			}
		}
	}
}

type corruptPartsHandler struct {
	stream.Handler
	change func([]stream.Record) []stream.Record
}

func (h corruptPartsHandler) Handle(ctx context.Context, b *stream.Batch) error {
	for i := range b.Records {
		if r := &b.Records[i]; r.ID.Seq%10 == 0 {
			r.Parts = h.change(slices.Clone(r.Parts))
		}
	}
	return h.Handler.Handle(ctx, b)
}

// reorderingSink is a faulty sink that writes the first record of each batch last.
type reorderingSink struct{ fileSink }

func (s reorderingSink) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	return s.fileSink.Write(ctx, append(slices.Clone(rs[1:]), rs[0]), seen)
}

// wholeInputScenario has a whole-input role on two nodes.
const wholeInputScenario = "graph source -> work -> sort -> sink\nrole sort mode whole nodes 2\nkeys 10\nlength 8s"

// enableBug switches on a bug that is built into weir's own code, because no wrapper could imitate it.
func enableBug(b datapath.Bug) func(*member, *node.Config) {
	return func(_ *member, c *node.Config) { c.Hooks.Bug = b }
}

// fileSink has the methods of the workload's file sinks.
type fileSink interface {
	stream.Sink
	stream.FileSink
}

// wrapSinks plants a bug by wrapping every file sink.
func wrapSinks(wrap func(fileSink) stream.Sink) func(*member, *node.Config) {
	return func(_ *member, c *node.Config) {
		for i := range c.Roles {
			if s, ok := c.Roles[i].Sink.(fileSink); ok {
				c.Roles[i].Sink = wrap(s)
			}
		}
	}
}

// earlyAckSink is a faulty sink that acks records, but writes them only during the next call to Write.
type earlyAckSink struct {
	fileSink
	pendingWrite func(context.Context) error
}

func (s *earlyAckSink) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	write := s.pendingWrite
	rs, seen.Bytes = slices.Clone(rs), slices.Clone(seen.Bytes)
	for i := range rs {
		rs[i].Body = slices.Clone(rs[i].Body)
	}
	s.pendingWrite = func(ctx context.Context) error { return s.fileSink.Write(ctx, rs, seen) }
	if write == nil {
		return nil
	}
	return write(ctx)
}

// noDedupSink is a faulty sink that loses its dedup set when it restarts.
type noDedupSink struct{ fileSink }

func (noDedupSink) Load(context.Context, uint64) ([]byte, error) { return nil, nil }

// truncatingSpool is a faulty spool of a whole-input role, which discards its contents at each start.
type truncatingSpool struct{ fileSink }

func (s truncatingSpool) Begin(ctx context.Context, _ bool) error { return s.fileSink.Begin(ctx, true) }

// plantMisrouting makes each worker send every second batch to the node of a different key.
func plantMisrouting(_ *member, c *node.Config) {
	for i := range c.Roles {
		if h := c.Roles[i].Handler; h != nil {
			c.Roles[i].Handler = &misroutingHandler{Handler: h}
		}
	}
}

type misroutingHandler struct {
	stream.Handler
	batches atomic.Uint64
}

func (h *misroutingHandler) Handle(ctx context.Context, b *stream.Batch) error {
	if h.batches.Add(1)%2 == 0 {
		for i := range b.Records {
			b.Records[i].Header = map[string]string{"key": "another"}
		}
	}
	return h.Handler.Handle(ctx, b)
}

// plantRepeatedResults makes whole-input roles emit the output of their programs twice.
func plantRepeatedResults(_ *member, c *node.Config) {
	for i := range c.Roles {
		if t, ok := c.Roles[i].Tap.(stream.WholeTap); ok {
			c.Roles[i].Tap = repeatingTap{t}
		}
	}
}

type repeatingTap struct{ stream.WholeTap }

func (t repeatingTap) Open(ctx context.Context, partition string, at stream.Position) (stream.Reader, error) {
	r, err := t.WholeTap.Open(ctx, partition, at)
	return &repeatingReader{r, r, func() (stream.Reader, error) { return t.WholeTap.Open(ctx, partition, nil) }}, err
}

type repeatingReader struct {
	stream.Reader
	current stream.Reader
	reopen  func() (stream.Reader, error) // nil once it has been called
}

func (r *repeatingReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	o, at, err := r.current.Next(ctx)
	if err != io.EOF || r.reopen == nil {
		return o, at, err
	}
	if r.current, err = r.reopen(); err != nil {
		return o, nil, err
	}
	r.reopen = nil
	return r.current.Next(ctx)
}

func plantSkippingTaps(_ *member, c *node.Config) {
	for i := range c.Roles {
		if t, ok := c.Roles[i].Tap.(workloadTap); ok {
			c.Roles[i].Tap = skippingTap{t}
		}
	}
}

// workloadTap has the methods of the workload's taps.
type workloadTap interface {
	stream.Tap
	stream.SharedTap
	stream.ReplayableTap
}

// skipRecords is how far the positions of a skippingTap are ahead. It is 2 s of records, because checkpoints are
// written once a second.
const skipRecords = 400

// skippingTap is a faulty tap that gives each record the position of a later one. After a restart, the records in
// between are skipped.
type skippingTap struct{ workloadTap }

func (t skippingTap) Open(ctx context.Context, partition string, at stream.Position) (stream.Reader, error) {
	r, err := t.workloadTap.Open(ctx, partition, at)
	return skippingReader{r}, err
}

type skippingReader struct{ stream.Reader }

func (r skippingReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	o, at, err := r.Reader.Next(ctx)
	return o, shiftPosition(at, skipRecords), err
}

func (r skippingReader) Done(at stream.Position, err error) {
	r.Reader.Done(shiftPosition(at, -skipRecords), err)
}

// shiftPosition moves a position of the workload by delta records. Its last eight bytes are the number of the next
// record.
func shiftPosition(pos stream.Position, delta int) stream.Position {
	if len(pos) == 0 {
		return pos
	}
	head, next := pos[:len(pos)-8], binary.BigEndian.Uint64(pos[len(pos)-8:])
	return binary.BigEndian.AppendUint64(slices.Clone(head), next+uint64(delta))
}

// maxPlantedSeeds is how many seeds may be tried to find a planted bug.
const maxPlantedSeeds = 200

func TestChecksFindPlantedBugs(t *testing.T) {
	tier.In(t, tier.Soak)
	for _, p := range plantedBugs {
		t.Run(p.name, func(t *testing.T) {
			s := plantedScenario(t, p.scenario)
			for seed := uint64(1); seed <= maxPlantedSeeds; seed++ {
				r := Run(Config{Scenario: s, Seed: seed, injectBug: p.plant})
				i := slices.IndexFunc(r.Violations, func(v check.Violation) bool { return v.Rule == p.rule })
				if i >= 0 {
					t.Logf("seed %d\n%s", seed, r.History.Story(&r.Violations[i]))
					return
				}
			}
			t.Errorf("not noticed with %d seeds", maxPlantedSeeds)
		})
	}
}

// Without their bugs, the scenarios of plantedBugs hold all guarantees. That shows that the violations come from the
// bugs.
func TestPlantedScenariosHoldWithoutBugs(t *testing.T) {
	tier.In(t, tier.Soak)
	for _, p := range plantedBugs {
		t.Run(p.name, func(t *testing.T) { checkHeld(t, Run(Config{Scenario: plantedScenario(t, p.scenario), Seed: 1})) })
	}
}

// unconfirmedDeadLetterScenario has a worker whose dead letters are stored by another node. After the stall, the
// request to store them arrives at 4.2 s, and the confirmation would arrive at 4.4 s. The worker dies in between, and
// so does the tap, which cannot read those records again. The replay starts more than 10 s after both are back, so it
// must be complete.
const unconfirmedDeadLetterScenario = `
disks
ephemeral work
role source nodes 1 live 1
role work nodes 1 poisons 30%
role sink nodes 1
bare 1
rate 20
length 20s
at 3s stall work for 1s
at 3990ms delay 200ms on bare -> work for 1s
at 4300ms restart work source
at 18s replay
`

// A replay must also deliver the dead letters whose worker died before their storage was confirmed. No tap has received
// an ack for those records, so only property I35 (replays are complete) can detect that they are missing.
func TestChecksFindLostUnconfirmedDeadLetters(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for name, loses := range map[string]bool{"planted": true, "nothing planted": false} {
		t.Run(name, func(t *testing.T) {
			watch := &unconfirmedTracker{loses: loses}
			r := Run(Config{Scenario: mustParse(t, "unconfirmed", unconfirmedDeadLetterScenario, Shape{}), Seed: 1, injectBug: watch.plant})
			if watch.replayed.Load() == 0 {
				t.Fatalf("no unconfirmed dead letter was replayed; the run's error is %v", r.Err)
			}
			if !loses {
				checkHeld(t, r)
				return
			}
			if r.Err != nil || len(r.Violations) == 0 {
				t.Fatalf("%d lost dead letters were not noticed; the run's error is %v", watch.replayed.Load(), r.Err)
			}
			for i, v := range r.Violations {
				if v.Rule != "I35" {
					t.Errorf("want only violations of I35, got %s", r.History.Story(&v))
				} else if i == 0 {
					t.Log(r.History.Story(&v))
				}
			}
		})
	}
}

// unconfirmedTracker counts the replayed dead letters whose storage was never confirmed to their worker.
type unconfirmedTracker struct {
	loses     bool     // plants the bug: such a record is acked without reaching its handler
	confirmed sync.Map // a set of record bodies
	replayed  atomic.Int64
}

func (w *unconfirmedTracker) plant(_ *member, c *node.Config) {
	report := c.Hooks.Letter
	c.Hooks.Letter = func(l stream.Letter) {
		w.confirmed.Store(string(l.Record.Body), true)
		report(l)
	}
	for i := range c.Roles {
		if h := c.Roles[i].Handler; h != nil {
			c.Roles[i].Handler = unconfirmedHandler{h, w}
		}
	}
}

type unconfirmedHandler struct {
	stream.Handler
	watch *unconfirmedTracker
}

func (h unconfirmedHandler) Handle(ctx context.Context, b *stream.Batch) error {
	r := &b.Records[0] // The workload's handlers get one record at a time.
	if _, confirmed := h.watch.confirmed.Load(string(r.Body)); r.From == "" && !confirmed {
		if h.watch.replayed.Add(1); h.watch.loses {
			return nil
		}
	}
	return h.Handler.Handle(ctx, b)
}

// plantedScenario returns a short scenario on nine nodes, extended by the given lines.
func plantedScenario(t *testing.T, lines string) Scenario {
	t.Helper()
	return mustParse(t, "planted", "length 6s\nrate 200\nrelay off\n"+lines, Shape{Nodes: 9})
}

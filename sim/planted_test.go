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
	"weir/node/links"
	"weir/node/runner"
	"weir/sim/check"
	"weir/stream"
)

// planted are bugs in the nodes. Each has a scenario in which it does harm, and the rule that must notice it.
var planted = []struct {
	name     string
	rule     string
	scenario string
	plant    func(*member, *node.Config)
}{
	{"acked before written", "I1", "", inSinks(func(s fileSink) stream.Sink { return &hastySink{fileSink: s} })},
	{"a sink forgets at its restart", "I2", "disks\nevery 2s from 2s cut sink -> work for 1s\nevery 2s from 2500ms restart sink",
		inSinks(func(s fileSink) stream.Sink { return forgetfulSink{s} })},
	{"a position beyond its record", "I3", "disks\nevery 1s from 2s restart source", inTaps},
	{"a dead letter that nobody keeps", "I1", "disks\nrole work poisons 1%",
		func(_ *member, c *node.Config) { c.Hooks.Letter = func(stream.Letter) {} }},
	{"fsync skipped", "I1", "every 1s from 2s crash random sink for 300ms", func(m *member, _ *node.Config) { m.disk.NoSync = true }},
	{"a replayed letter that is nowhere", "I1", replaying, inReplays(0)},
	{"a letter replayed twice", "I23", replaying, inReplays(2)},
	{"a second run that reads nothing", "I13", rerunning, inRereaders(func(t rereader) stream.Tap { return blindTap{t} })},
	{"a second run that reads all again", "I24", rerunning, inRereaders(func(t rereader) stream.Tap { return forgetfulTap{t} })},

	{"the acks of both deliveries count", "I1", "graph source -> left, right -> sink\nrole left takes 1ms fails 20%\nrole right takes 50ms",
		inside(stream.BugCounter)},
	{"lost credit", "I7", "", inside(stream.BugLostCredit)},
	{"generation not fenced", "I5", "length 20s\nat 2s loss 80% on work -> sink", inside(stream.BugUnfenced)},
	{"record freed when written", "I6", "", inside(stream.BugFreedEarly)},
	{"slot opened early", "I17", "keys 10\nlength 20s\nat 8s drain work-1 for 4s", inside(stream.BugSlotEarly)},
	{"uncounted drops", "I21", lossyBranch, inside(stream.BugUncounted)},
	{"a slot with two owners", "I18", wholeRole, misled},
	{"a spool cut at each start", "I1", wholeRole + "\nat 3s restart sort",
		inSinks(func(s fileSink) stream.Sink { return cutSpool{s} })},
	{"a result emitted twice", "I2", wholeRole, repeated},
	{"two parts have changed places", "I20", merging,
		inMerges(func(ps []stream.Record) []stream.Record { return []stream.Record{ps[1], ps[0]} })},
	{"a part counted twice", "I20", merging, inMerges(func(ps []stream.Record) []stream.Record { return append(ps, ps[0]) })},
	{"a tombstone forgotten", "I1", merging, inside(stream.BugNoVoid)},
	{"versions mixed in one fork", "I20", changing, inside(stream.BugNoShape)},
	{"orphans kept", "I22", merging + "\nrole source live 1\nat 3s stall right for 2s\nat 4s restart source", inside(stream.BugOrphans)},
	{"an order released over a gap", "I19", "role sink keeps order nodes 1",
		inSinks(func(s fileSink) stream.Sink { return gappySink{s} })},
	{"nothing spills", "I8", expanding, inside(stream.BugNoSpill)},
	{"a sink without low-water marks", "I15", "", inside(stream.BugNoMarks)},
	{"epoch for generation", "I1", "disks\nrole source live 1\nat 3s restart source", inside(runner.BugEpochGen)},
	// All records are with handlers and no more come. Otherwise the sender would notice that its link carries nothing.
	{"no heartbeats", "F3", "length 10s\nrate 20\nrole work takes 10s\nat 5s pause source for 4500ms\nat 6s kill work-1", inside(links.BugDeaf)},
	{"two leaders", "I11", "delay 20ms\nevery 1s from 3s freeze leader for 700ms", inside(node.BugTwoLeaders)},
}

// replaying has a replay when all dead letters are there, and rerunning a second run.
const (
	replaying = "disks\nrole work poisons 1%\nat 3s pause source\nat 5s replay"
	rerunning = "disks\nat 3s rerun"
)

// lossyBranch has a sink that gets only some of the records.
const lossyBranch = "graph source -> work -> sink; source -> some\nlossy newest source -> some\nsize 2KiB\nmemory 1MiB\n" +
	"length 18s\nat 4s pause some for 3s"

// merging has a merge of two branches, of which one drops records.
const merging = "graph source -> left, right -> join -> sink\nrole left takes 5ms\nrole right takes 50ms drops 5%\nrole join merges all\ndisks"

// expanding has a role that makes large records before an order, which waits for one of its nodes.
const expanding = "memory 1MiB\nrate 50\nrole work nodes 2 expands 64KiB\nrole sink keeps order nodes 1\nat 2s stall work-1 for 3s"

// changing has a merge whose first branch goes while it has records. Then the tap sends these again.
const changing = "graph source -> extra, left, right -> join -> sink\nrole left takes 5ms\nrole right takes 200ms\nrole join merges all\ndisks\n" +
	"at 2s stall extra for 3s\nat 2500ms omit extra\nat 3s restart source"

// inMerges changes the parts that each merge gets of every tenth record.
func inMerges(change func([]stream.Record) []stream.Record) func(*member, *node.Config) {
	return func(_ *member, c *node.Config) {
		for i := range c.Roles {
			if h := c.Roles[i].Handler; h != nil && c.Roles[i].Gather != nil {
				c.Roles[i].Handler = partsHandler{h, change}
			}
		}
	}
}

type partsHandler struct {
	stream.Handler
	change func([]stream.Record) []stream.Record
}

func (h partsHandler) Handle(ctx context.Context, b *stream.Batch) error {
	for i := range b.Records {
		if r := &b.Records[i]; r.ID.Seq%10 == 0 {
			r.Parts = h.change(slices.Clone(r.Parts))
		}
	}
	return h.Handler.Handle(ctx, b)
}

// gappySink writes the first record of a batch last.
type gappySink struct{ fileSink }

func (s gappySink) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	return s.fileSink.Write(ctx, append(slices.Clone(rs[1:]), rs[0]), seen)
}

// wholeRole has a role that needs its whole input, in two nodes.
const wholeRole = "graph source -> work -> sort -> sink\nrole sort mode whole nodes 2\nkeys 10\nlength 8s"

// inside plants a bug that no wrapper can imitate.
func inside(b stream.Bug) func(*member, *node.Config) {
	return func(_ *member, c *node.Config) { c.Hooks.Bug = b }
}

// fileSink is the sink of a file, as the workload makes it.
type fileSink interface {
	stream.Sink
	stream.FileSink
}

func inSinks(wrap func(fileSink) stream.Sink) func(*member, *node.Config) {
	return func(_ *member, c *node.Config) {
		for i := range c.Roles {
			if s, ok := c.Roles[i].Sink.(fileSink); ok {
				c.Roles[i].Sink = wrap(s)
			}
		}
	}
}

// hastySink has records acked that it writes only at the next Write.
type hastySink struct {
	fileSink
	late func(context.Context) error
}

func (s *hastySink) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	write := s.late
	rs, seen.Bytes = slices.Clone(rs), slices.Clone(seen.Bytes)
	for i := range rs {
		rs[i].Body = slices.Clone(rs[i].Body)
	}
	s.late = func(ctx context.Context) error { return s.fileSink.Write(ctx, rs, seen) }
	if write == nil {
		return nil
	}
	return write(ctx)
}

// forgetfulSink does not know after a restart what it has written.
type forgetfulSink struct{ fileSink }

func (forgetfulSink) Load(context.Context, uint64) ([]byte, error) { return nil, nil }

// cutSpool loses at each start what it had.
type cutSpool struct{ fileSink }

func (s cutSpool) Begin(ctx context.Context, _ bool) error { return s.fileSink.Begin(ctx, true) }

// misled makes each worker send every second batch to the node of another key.
func misled(_ *member, c *node.Config) {
	for i := range c.Roles {
		if h := c.Roles[i].Handler; h != nil {
			c.Roles[i].Handler = &misledHandler{Handler: h}
		}
	}
}

type misledHandler struct {
	stream.Handler
	batches atomic.Uint64
}

func (h *misledHandler) Handle(ctx context.Context, b *stream.Batch) error {
	if h.batches.Add(1)%2 == 0 {
		for i := range b.Records {
			b.Records[i].Header = map[string]string{"key": "another"}
		}
	}
	return h.Handler.Handle(ctx, b)
}

// repeated makes whole roles send twice what their programs printed.
func repeated(_ *member, c *node.Config) {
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
	now   stream.Reader
	again func() (stream.Reader, error) // nil: it was called
}

func (r *repeatingReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	o, at, err := r.now.Next(ctx)
	if err != io.EOF || r.again == nil {
		return o, at, err
	}
	if r.now, err = r.again(); err != nil {
		return o, nil, err
	}
	r.again = nil
	return r.now.Next(ctx)
}

func inTaps(_ *member, c *node.Config) {
	for i := range c.Roles {
		if t, ok := c.Roles[i].Tap.(fullTap); ok {
			c.Roles[i].Tap = hastyTap{t}
		}
	}
}

// fullTap is a tap of the workload.
type fullTap interface {
	stream.Tap
	stream.SharedTap
	stream.ReplayableTap
}

// hastyBy is how far a hastyTap is ahead, in records: 2 s, because the log gets a position once a second.
const hastyBy = 400

// hastyTap gives each record the position of a later one. The next start then leaves out the records between them.
type hastyTap struct{ fullTap }

func (t hastyTap) Open(ctx context.Context, partition string, at stream.Position) (stream.Reader, error) {
	r, err := t.fullTap.Open(ctx, partition, at)
	return hastyReader{r}, err
}

type hastyReader struct{ stream.Reader }

func (r hastyReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	o, at, err := r.Reader.Next(ctx)
	return o, moved(at, hastyBy), err
}

func (r hastyReader) Done(at stream.Position, err error) { r.Reader.Done(moved(at, -hastyBy), err) }

// moved moves a position of the workload. Its last eight bytes are the number of the next record.
func moved(at stream.Position, by int) stream.Position {
	if len(at) == 0 {
		return at
	}
	head, next := at[:len(at)-8], binary.BigEndian.Uint64(at[len(at)-8:])
	return binary.BigEndian.AppendUint64(slices.Clone(head), next+uint64(by))
}

// plantedSeeds is how many seeds may be needed to find a planted bug.
const plantedSeeds = 200

func TestPlanted(t *testing.T) {
	tier.In(t, tier.Soak)
	for _, p := range planted {
		t.Run(p.name, func(t *testing.T) {
			s := plantedScenario(t, p.scenario)
			for seed := uint64(1); seed <= plantedSeeds; seed++ {
				r := Run(Config{Scenario: s, Seed: seed, plant: p.plant})
				i := slices.IndexFunc(r.Violations, func(v check.Violation) bool { return v.Rule == p.rule })
				if i >= 0 {
					t.Logf("seed %d\n%s", seed, r.History.Story(&r.Violations[i]))
					return
				}
			}
			t.Errorf("not noticed with %d seeds", plantedSeeds)
		})
	}
}

// The same runs without a bug keep all promises. So the violations above come from the bugs.
func TestNothingPlanted(t *testing.T) {
	tier.In(t, tier.Soak)
	for _, p := range planted {
		t.Run(p.name, func(t *testing.T) { held(t, Run(Config{Scenario: plantedScenario(t, p.scenario), Seed: 1})) })
	}
}

// unconfirmedLetters has a worker whose dead letters another node stores. After the stall, the request takes until 4.2 s and its
// confirmation until 4.4 s. The worker dies in between, and so does the tap, which cannot read those records again. The replay comes
// more than 10 s after both are back, so it must be complete.
const unconfirmedLetters = `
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

// A replay must also deliver the dead letters whose makers died before the confirmation. No tap has an ack for their records, so only
// I23 can notice that they are missing.
func TestPlantedReplayLosesUnconfirmedLetters(t *testing.T) {
	t.Parallel()
	for name, loses := range map[string]bool{"planted": true, "nothing planted": false} {
		t.Run(name, func(t *testing.T) {
			watch := &unconfirmedWatch{loses: loses}
			r := Run(Config{Scenario: parsed(t, "unconfirmed", unconfirmedLetters, Shape{}), Seed: 1, plant: watch.plant})
			if watch.replayed.Load() == 0 {
				t.Fatalf("no unconfirmed dead letter was replayed; the run's error is %v", r.Err)
			}
			if !loses {
				held(t, r)
				return
			}
			if r.Err != nil || len(r.Violations) == 0 {
				t.Fatalf("%d lost dead letters were not noticed; the run's error is %v", watch.replayed.Load(), r.Err)
			}
			for i, v := range r.Violations {
				if v.Rule != "I23" {
					t.Errorf("want only violations of I23, got %s", r.History.Story(&v))
				} else if i == 0 {
					t.Log(r.History.Story(&v))
				}
			}
		})
	}
}

// unconfirmedWatch counts the replayed records whose dead letters no maker has seen confirmed.
type unconfirmedWatch struct {
	loses     bool     // the bug: such a record is acked, and never reaches its handler
	confirmed sync.Map // by body
	replayed  atomic.Int64
}

func (w *unconfirmedWatch) plant(_ *member, c *node.Config) {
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
	watch *unconfirmedWatch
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

// plantedScenario is a small cluster with some lines of its own.
func plantedScenario(t *testing.T, lines string) Scenario {
	t.Helper()
	return parsed(t, "planted", "length 6s\nrate 200\n"+lines, Shape{Nodes: 9})
}

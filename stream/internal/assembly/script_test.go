package assembly

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"weir/stream/datapath"
	"weir/stream/internal/acktrack"
	"weir/stream/internal/memory"
	"weir/stream/internal/seqpath"
	"weir/stream/internal/watermark"
	"weir/stream/wire"
)

var updateScripts = flag.Bool("update", false, "rewrite the outputs in testdata/gather")

// TestAssemblerScripts drives an assembler with the scripts in testdata/gather. A script consists of paragraphs of
// comments and commands, each followed by "----" and the expected output. The commands are:
//
//	merge [any] [timeout] [memory=N]  start a new merge of the branches a and b
//	order                             start a new ordered role
//	add LINK ROOT STEP... BODY        a descendant of the source record ROOT arrives on link a or b
//	mark ROOT                         the source is acked below this record
//	tick N                            the timeout clock ticks up to N times, for as long as ticks are requested
//	overtake                          one check for late records, which the sink allows
//	end LINK                          the link closes, and a new one replaces it
//	ack                               all delivered records are acked
//	held                              list the records whose buffers are pinned
//
// Each STEP is an element of the record's sequence path: "fork", "2/3" for the second of three outputs or copies,
// "hash=N" for their digest, and "nothing", "letter" or "done" for a tombstone.
func TestAssemblerScripts(t *testing.T) {
	files, err := filepath.Glob("testdata/gather/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("%d scripts, %v", len(files), err)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			s := &assemblerScript{t: t}
			paragraphs := strings.Split(strings.TrimSpace(string(text)), "\n\n")
			for i, want := range paragraphs {
				commands, _, _ := strings.Cut(want, "\n----")
				paragraphs[i] = commands + "\n----\n" + s.run(commands)
				if paragraphs[i] != want && !*updateScripts {
					t.Errorf("got\n%s\n\nwant\n%s", paragraphs[i], want)
				}
			}
			if *updateScripts {
				if err := os.WriteFile(file, []byte(strings.Join(paragraphs, "\n\n")+"\n"), 0o644); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}

// assemblerScript takes the role of the inlet around an assembler.
type assemblerScript struct {
	t             *testing.T
	budget        *datapath.Budget
	assembler     *Assembler
	links         map[string]*scriptLink // by the sender's role
	received      []*scriptRecord        // in order of arrival
	delivered     []func()               // each finishes the call for one delivered record, and acks it
	tickRequested bool
	out           []string
}

// scriptLink is the acktrack.Owner of the records of one link.
type scriptLink struct {
	from     string
	records  []*scriptRecord // by link sequence number
	isClosed bool
}

func (l *scriptLink) Fence()                  {}
func (l *scriptLink) IsCancelled(uint64) bool { return l.isClosed }

func (l *scriptLink) Ack(lo, hi uint64) {
	for _, r := range l.records[lo:hi] {
		r.isNewlyAcked = true
	}
}

type scriptRecord struct {
	body         string
	buffer       memory.SharedBuffer
	isNewlyAcked bool
}

// isHeld reports whether the record's buffer has a reference other than the script's own.
func (r *scriptRecord) isHeld() bool {
	r.buffer.Buffer = memory.NewBuffer(memory.BufferCapacityFor(0))
	r.buffer.Buffer.Unacked = 1 // The pool resets a buffer that returns to it.
	r.buffer.Release()
	defer r.buffer.Retain()
	return r.buffer.Buffer.Unacked == 1
}

func (s *assemblerScript) Origin(t *acktrack.Tracker) (pipeline, role string) {
	return "", t.Slab.Owner.(*scriptLink).from
}

func (s *assemblerScript) DeliverNow(*wire.Record, *acktrack.Tracker, *memory.SharedBuffer, *Group) {
	s.t.Fatal("CanDeliverNow has not allowed it")
}

func (s *assemblerScript) CanDeliverNow(*wire.Record) bool { return false }
func (s *assemblerScript) RequestTick()                    { s.tickRequested = s.assembler.Timeout > 0 }

func (s *assemblerScript) Queue(r *wire.Record, t *acktrack.Tracker, buf *memory.SharedBuffer, group *Group) {
	s.delivered = append(s.delivered, func() {
		if buf != nil {
			buf.Release()
		}
		for i := 0; group != nil && i < len(group.dataParts); i++ {
			group.dataParts[i].release()
		}
		s.budget.Slabs.ReleaseOne(t)
	})
	what := string(r.Body)
	switch kind := seqpath.Path(r.SequencePath).TombstoneKind(); {
	case kind != 0:
		what = "tombstone " + scriptTombstones[kind]
	case group != nil && group.rejectErr != nil:
		what = "dead letter: " + group.rejectErr.Error()
	case group != nil:
		what = "merged"
		for _, p := range group.dataParts {
			what += " " + string(p.Record.Body)
		}
	}
	if r.Overtakes {
		what += " (overtakes)"
	}
	s.out = append(s.out, fmt.Sprintf("root %d: %s", r.Seq, what))
}

var scriptTombstones = []string{seqpath.TombstoneNoOutput: "nothing", seqpath.TombstoneDeadLetter: "letter", seqpath.TombstoneDone: "done"}

// run executes the commands of one paragraph, and returns their output.
func (s *assemblerScript) run(commands string) string {
	s.out = nil
	for line := range strings.Lines(commands) {
		if words := strings.Fields(line); words[0] != "#" {
			s.do(words[0], words[1:])
			s.reportAcks()
		}
	}
	if len(s.out) == 0 {
		return "ok"
	}
	return strings.Join(s.out, "\n")
}

func (s *assemblerScript) do(command string, args []string) {
	switch command {
	case "merge", "order":
		s.begin(command == "order", args)
	case "add":
		s.add(s.links[args[0]], s.number(args[1]), args[2:len(args)-1], args[len(args)-1])
	case "mark":
		s.assembler.RecordLowWater(wire.LowWater{Next: s.number(args[0])}, time.Time{})
	case "overtake":
		s.assembler.FindLate()
		s.assembler.Overtake()
	case "tick":
		for n := s.number(args[0]); n > 0 && s.tickRequested; n-- {
			s.tickRequested = false
			s.assembler.Tick(maps.Keys(s.links))
		}
	case "end":
		s.links[args[0]].isClosed = true
		s.links[args[0]] = &scriptLink{from: args[0]}
		s.assembler.DropOrphans()
	case "ack":
		for _, finish := range s.delivered {
			finish()
		}
		s.delivered = nil
	case "held":
		s.report("held", (*scriptRecord).isHeld)
	default:
		s.t.Fatalf("unknown command %q", command)
	}
}

func (s *assemblerScript) begin(order bool, options []string) {
	gather, limit := &datapath.Assembly{Order: order, Any: slices.Contains(options, "any")}, uint64(1<<20)
	if slices.Contains(options, "timeout") {
		gather.Timeout = time.Second
	}
	for _, option := range options {
		if n, ok := strings.CutPrefix(option, "memory="); ok {
			limit = s.number(n)
		}
	}
	*s = assemblerScript{t: s.t, out: s.out, budget: datapath.NewBudget(int64(limit)), links: map[string]*scriptLink{"a": {from: "a"}, "b": {from: "b"}}}
	s.assembler = New(*gather, s.budget, nil, make(watermark.Low), s)
}

func (s *assemblerScript) add(l *scriptLink, root uint64, steps []string, body string) {
	t := seqpath.Path{0}
	if s.assembler.Order {
		t = seqpath.Path{seqpath.OrderedFlag}
	}
	for _, step := range steps {
		n, of, counts := strings.Cut(step, "/")
		switch hash, isHash := strings.CutPrefix(step, "hash="); {
		case counts:
			t = t.AppendIndex(int(s.number(n))-1, n == of)
		case isHash:
			t = t.AppendDigest(s.number(hash) << 40)
		case step == "fork":
			t = t.AppendFork(7).AppendDigest(0) // as if all forks had the same body
		case slices.Contains(scriptTombstones, step):
			t = t.WithKind(byte(slices.Index(scriptTombstones, step)))
		default:
			s.t.Fatalf("unknown step %q", step)
		}
	}
	r := &scriptRecord{body: body, buffer: memory.SharedBuffer{Pool: new(memory.BufferPool)}}
	r.buffer.Retain() // the script's own reference
	tracker := &s.budget.Slabs.Get(1, l, uint64(len(l.records))).Trackers[0]
	l.records, s.received = append(l.records, r), append(s.received, r)
	s.assembler.Add(&wire.Record{Seq: root, Attempt: 1, SequencePath: t, Body: []byte(body)}, tracker, &r.buffer)
}

// reportAcks lists the records that were acked since the last call.
func (s *assemblerScript) reportAcks() {
	s.report("acked", func(r *scriptRecord) bool { return r.isNewlyAcked })
	for _, r := range s.received {
		r.isNewlyAcked = false
	}
}

func (s *assemblerScript) report(label string, is func(*scriptRecord) bool) {
	var bodies []string
	for _, r := range s.received {
		if is(r) {
			bodies = append(bodies, r.body)
		}
	}
	if len(bodies) > 0 {
		s.out = append(s.out, label+" "+strings.Join(bodies, " "))
	}
}

func (s *assemblerScript) number(word string) uint64 {
	n, err := strconv.ParseUint(word, 10, 63)
	if err != nil {
		s.t.Fatal(err)
	}
	return n
}

// A peer sends one record for each of many generations, each far ahead of its position in the order.
func TestRingsAreBounded(t *testing.T) {
	s := &assemblerScript{t: t}
	s.begin(true, nil)
	for gen := range uint64(5) {
		buf := new(memory.SharedBuffer)
		r := wire.Record{Source: 1, Gen: gen, Seq: maxTotalRingSize - 1, Attempt: 1, SequencePath: seqpath.Root}
		s.assembler.Add(&r, &s.budget.Slabs.Get(1, s.links["a"], gen).Trackers[0], buf)
	}
	entries := 0
	for _, cursor := range s.assembler.cursors {
		entries += cap(cursor.ring)
	}
	if entries == 0 || entries > maxTotalRingSize {
		t.Errorf("the rings have %d entries for 5 records, want 1 to %d", entries, maxTotalRingSize)
	}
}

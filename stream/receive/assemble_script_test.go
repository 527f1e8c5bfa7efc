package receive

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
	"weir/stream/internal/assembly"
	"weir/stream/internal/link"
	"weir/stream/internal/memory"
	"weir/stream/internal/seqpath"
	"weir/stream/internal/watermark"
	"weir/stream/wire"
	"weir/topology"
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
	in            *Inlet // only its cfg is used
	assembler     *assembler
	links         map[linkKey]*Receiver
	received      []*receivedBatch // one for each record, in order of arrival
	delivered     []queuedRecord
	tickRequested bool
	out           []string
}

func (s *assemblerScript) CanDeliverNow(*wire.Record) bool { return false }
func (s *assemblerScript) DeliverNow(*wire.Record, *acktrack.Tracker, *receivedBatch, *assembly.Group) {
	s.t.Fatal("takes has not allowed it")
}
func (s *assemblerScript) RequestTick() { s.tickRequested = s.assembler.Timeout > 0 }

func (s *assemblerScript) Queue(w queuedRecord) {
	s.delivered = append(s.delivered, w)
	what := string(w.rec.Body)
	switch kind := seqpath.Path(w.rec.SequencePath).TombstoneKind(); {
	case kind != 0:
		what = "tombstone " + scriptTombstones[kind]
	case w.group != nil && w.group.rejectErr != nil:
		what = "dead letter: " + w.group.rejectErr.Error()
	case w.group != nil:
		what = "merged"
		for _, p := range w.group.dataParts {
			what += " " + string(p.Record.Body)
		}
	}
	s.out = append(s.out, fmt.Sprintf("root %d: %s", w.rec.Seq, what))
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
		s.add(s.links[scriptLink(args[0])], s.number(args[1]), args[2:len(args)-1], args[len(args)-1])
	case "mark":
		s.assembler.RecordLowWater(wire.LowWater{Next: s.number(args[0])}, time.Time{})
	case "tick":
		for n := s.number(args[0]); n > 0 && s.tickRequested; n-- {
			s.tickRequested = false
			s.assembler.Tick(maps.Keys(s.links))
		}
	case "end":
		r := s.links[scriptLink(args[0])]
		r.cancel.seqs.Store(&link.RangeSet{{Hi: r.link.Next()}})
		s.open(args[0])
		s.assembler.DropOrphans()
	case "ack":
		for _, w := range s.delivered {
			if w.received != nil {
				w.received.release(s.in.cfg.Budget)
			}
			if w.group != nil {
				for i := range w.group.dataParts {
					w.group.dataParts[i].release()
				}
			}
			s.in.cfg.Budget.Slabs.ReleaseOne(w.tracker)
		}
		s.delivered = nil
	case "held":
		s.report("held", func(bl *receivedBatch) bool { return bl.refs.Load() != 1 })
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
	*s = assemblerScript{t: s.t, out: s.out, links: make(map[linkKey]*Receiver)}
	s.in = &Inlet{cfg: InletConfig{Assembly: gather, Budget: &datapath.Budget{Memory: memory.Budget{Limit: int64(limit)}}}}
	s.assembler = assembly.New(&s.in.cfg, make(watermark.Low), s)
	s.open("a")
	s.open("b")
}

func scriptLink(from string) linkKey { return linkKey{edge: topology.Edge{From: from}} }

func (s *assemblerScript) open(from string) {
	s.links[scriptLink(from)] = &Receiver{inlet: s.in, key: scriptLink(from)}
}

func (s *assemblerScript) add(r *Receiver, root uint64, steps []string, body string) {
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
	bl := &receivedBatch{receiver: r, remaining: 1, decoder: wire.Batch{First: r.link.Next(), Count: 1}, slab: s.in.cfg.Budget.Slabs.Get(1, linkOwner{r}, r.link.Next())}
	bl.rec = wire.Record{Seq: root, Attempt: 1, SequencePath: t, Body: []byte(body)}
	bl.refs.Store(1) // the script's own reference
	r.link.Receive(1)
	s.received = append(s.received, bl)
	s.assembler.Add(bl)
}

// reportAcks lists the records that were acked since the last call.
func (s *assemblerScript) reportAcks() {
	s.report("acked", func(bl *receivedBatch) bool { return bl.receiver.acks.Acked.Contains(bl.decoder.First) })
	for _, bl := range s.received {
		bl.receiver.acks.Acked = nil
	}
}

func (s *assemblerScript) report(label string, is func(*receivedBatch) bool) {
	var bodies []string
	for _, bl := range s.received {
		if is(bl) {
			bodies = append(bodies, string(bl.rec.Body))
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

package stream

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

	"weir/stream/wire"
	"weir/topology"
)

var updateScripts = flag.Bool("update", false, "rewrite the outputs in testdata/gather")

// TestGatherScripts drives a gatherer by the scripts in testdata/gather. A script is paragraphs of comments and commands, each followed
// by "----" and what the commands put out. The commands are:
//
//	merge [any] [timeout] [memory=N]  begin with a new merge of the branches a and b
//	order                             begin with a new order
//	add LINK ROOT STEP... BODY        a record comes by link a or b
//	mark ROOT                         the source is acked below this root
//	tick N                            the clock for the timeout ticks up to N times, as long as that is wanted
//	end LINK                          the link ends, and a new one takes its place
//	ack                               all that was handed on is acked
//	held                              list the records whose buffers are pinned
//
// The steps of a trail are "fork", "2/3" for the second of three outputs or copies, "hash=N" for the hash of these, and "nothing",
// "letter" or "done" for a tombstone.
func TestGatherScripts(t *testing.T) {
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
			s := &gatherScript{t: t}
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

// gatherScript stands for the inlet around a gatherer.
type gatherScript struct {
	t      *testing.T
	in     *Inlet // only its cfg is used
	g      *gatherer
	links  map[linkKey]*Receiver
	blocks []*block // one for each record, in the order in which they came
	handed []waiting
	ticks  bool // a tick is wanted
	out    []string
}

func (s *gatherScript) takes(*wire.Record) bool { return false }
func (s *gatherScript) handNow(*wire.Record, *tree, *block, *group) {
	s.t.Fatal("takes has not allowed it")
}
func (s *gatherScript) wantTick() { s.ticks = s.g.Timeout > 0 }

func (s *gatherScript) lineUp(w waiting) {
	s.handed = append(s.handed, w)
	what := string(w.rec.Body)
	switch kind := trail(w.rec.Trail).tombstone(); {
	case kind != 0:
		what = "tombstone " + scriptTombstones[kind]
	case w.g != nil && w.g.refusal != nil:
		what = "dead letter: " + w.g.refusal.Error()
	case w.g != nil:
		what = "merged"
		for _, p := range w.g.real {
			what += " " + string(p.rec.Body)
		}
	}
	s.out = append(s.out, fmt.Sprintf("root %d: %s", w.rec.Seq, what))
}

var scriptTombstones = []string{tombstoneNothing: "nothing", tombstoneLetter: "letter", tombstoneDone: "done"}

// run runs the commands of a paragraph, and returns their output.
func (s *gatherScript) run(commands string) string {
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

func (s *gatherScript) do(command string, args []string) {
	switch command {
	case "merge", "order":
		s.begin(command == "order", args)
	case "add":
		s.add(s.links[scriptLink(args[0])], s.number(args[1]), args[2:len(args)-1], args[len(args)-1])
	case "mark":
		s.g.noteMark(wire.LowWater{Next: s.number(args[0])}, time.Time{})
	case "tick":
		for n := s.number(args[0]); n > 0 && s.ticks; n-- {
			s.ticks = false
			s.g.tick(maps.Keys(s.links))
		}
	case "end":
		r := s.links[scriptLink(args[0])]
		r.cancelled.Store(&ranges{{Hi: r.next}})
		s.open(args[0])
		s.g.dropOrphans()
	case "ack":
		for _, w := range s.handed {
			if w.bl != nil {
				w.bl.release(s.in.cfg.Budget)
			}
			if w.g != nil {
				for i := range w.g.real {
					w.g.real[i].release()
				}
			}
			s.in.cfg.Budget.slabs.done(w.t)
		}
		s.handed = nil
	case "held":
		s.report("held", func(bl *block) bool { return bl.refs.Load() != 1 })
	default:
		s.t.Fatalf("unknown command %q", command)
	}
}

func (s *gatherScript) begin(order bool, options []string) {
	gather, memory := &Gather{Order: order, Any: slices.Contains(options, "any")}, uint64(1<<20)
	if slices.Contains(options, "timeout") {
		gather.Timeout = time.Second
	}
	for _, option := range options {
		if n, ok := strings.CutPrefix(option, "memory="); ok {
			memory = s.number(n)
		}
	}
	*s = gatherScript{t: s.t, out: s.out, links: make(map[linkKey]*Receiver)}
	s.in = &Inlet{cfg: InletConfig{Gather: gather, Budget: &Budget{max: int64(memory)}}}
	s.g = newGatherer(&s.in.cfg, make(lowWaters), s)
	s.open("a")
	s.open("b")
}

func scriptLink(from string) linkKey { return linkKey{edge: topology.Edge{From: from}} }

func (s *gatherScript) open(from string) {
	s.links[scriptLink(from)] = &Receiver{in: s.in, key: scriptLink(from)}
}

func (s *gatherScript) add(r *Receiver, root uint64, steps []string, body string) {
	t := trail{0}
	if s.g.Order {
		t = trail{trailOuter}
	}
	for _, step := range steps {
		n, of, counts := strings.Cut(step, "/")
		switch hash, isHash := strings.CutPrefix(step, "hash="); {
		case counts:
			t = t.step(int(s.number(n))-1, n == of)
		case isHash:
			t = t.digest(s.number(hash) << 40)
		case step == "fork":
			t = t.fork(7).digest(0) // as if all forks had one body
		case slices.Contains(scriptTombstones, step):
			t = t.become(byte(slices.Index(scriptTombstones, step)))
		default:
			s.t.Fatalf("unknown step %q", step)
		}
	}
	bl := &block{r: r, left: 1, batch: wire.Batch{First: r.next, Count: 1}, slab: s.in.cfg.Budget.slabs.get(1, r, r.next)}
	bl.rec = wire.Record{Seq: root, Attempt: 1, Trail: t, Body: []byte(body)}
	bl.refs.Store(1) // the script's own
	r.next++
	s.blocks = append(s.blocks, bl)
	s.g.add(bl)
}

// reportAcks lists the records that were acked since the last call.
func (s *gatherScript) reportAcks() {
	s.report("acked", func(bl *block) bool { return bl.r.ackedSeqs.has(bl.batch.First) })
	for _, bl := range s.blocks {
		bl.r.ackedSeqs = nil
	}
}

func (s *gatherScript) report(label string, is func(*block) bool) {
	var bodies []string
	for _, bl := range s.blocks {
		if is(bl) {
			bodies = append(bodies, string(bl.rec.Body))
		}
	}
	if len(bodies) > 0 {
		s.out = append(s.out, label+" "+strings.Join(bodies, " "))
	}
}

func (s *gatherScript) number(word string) uint64 {
	n, err := strconv.ParseUint(word, 10, 63)
	if err != nil {
		s.t.Fatal(err)
	}
	return n
}

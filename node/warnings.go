package node

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"sync"
	"time"

	"weir/node/peers"
	"weir/topology"
)

// This file brings the warnings of shipped roles, and so the stderr of their programs, to the command that runs their pipeline.

const (
	// warningBytesMax is how much a node keeps for one command that has not fetched it yet.
	warningBytesMax = 1 << 20
	// warningsWait is how long a node may take to hand over its warnings. What it misses comes with the next call.
	warningsWait = 2 * time.Second
)

// warnings is what a node keeps for commands. The zero value has nothing. Its methods may be called concurrently.
type warnings struct {
	mu sync.Mutex
	of map[string]*backlog // by pipeline
}

// backlog is the lines of one pipeline that its command has not confirmed.
type backlog struct {
	mu      sync.Mutex
	first   int // the number of lines[0]
	lines   []warning
	bytes   int
	dropped int // lines that found no room
}

// warning is a line of a log.
type warning struct {
	Time    time.Time   `json:"time"`
	Level   slog.Level  `json:"level"`
	Message string      `json:"message"`
	Attrs   [][2]string `json:"attrs"` // key and value
}

// bytes is about what the line takes in memory.
func (w warning) bytes() int {
	size := 100 + len(w.Message)
	for _, a := range w.Attrs {
		size += len(a[0]) + len(a[1])
	}
	return size
}

// warningsCall asks for the lines of a pipeline. From is the number that the caller needs next of each node; it has all before that.
type warningsCall struct {
	Pipeline string                  `json:"pipeline"`
	From     map[topology.NodeID]int `json:"from"`
}

type warningsAnswer struct {
	Lines []warning `json:"lines"`
	Next  int       `json:"next"`
}

// logOf returns the log for the shipped roles of a pipeline. It also forgets the warnings of pipelines that are gone.
func (w *warnings) logOf(n *Node, p topology.Pipeline) *slog.Logger {
	if p.Owner == "" {
		return n.log
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	s := n.consensus.State()
	maps.DeleteFunc(w.of, func(name string, _ *backlog) bool {
		_, there := s.Pipeline(name)
		return !there
	})
	if w.of == nil {
		w.of = make(map[string]*backlog)
	}
	if w.of[p.Name] == nil {
		w.of[p.Name] = new(backlog)
	}
	return slog.New(slog.NewMultiHandler(n.log.Handler(), warningHandler{to: w.of[p.Name]}))
}

// answer is the answer of node self to LogWarnings.
func (w *warnings) answer(self topology.NodeID) peers.Answer {
	return peers.Once(func(_ context.Context, call warningsCall) (warningsAnswer, error) {
		w.mu.Lock()
		b := w.of[call.Pipeline]
		w.mu.Unlock()
		if b == nil {
			return warningsAnswer{}, nil
		}
		return b.from(call.From[self]), nil
	})
}

// add keeps a line if there is room for it.
func (b *backlog) add(w warning) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.bytes+w.bytes() > warningBytesMax {
		b.dropped++
		return
	}
	b.lines, b.bytes = append(b.lines, w), b.bytes+w.bytes()
}

// from forgets the lines before that number, and returns the others.
func (b *backlog) from(number int) warningsAnswer {
	b.mu.Lock()
	defer b.mu.Unlock()
	if had := number - b.first; had > 0 && had <= len(b.lines) { // a greater number is of an earlier start of this node
		for _, w := range b.lines[:had] {
			b.bytes -= w.bytes()
		}
		b.first, b.lines = number, slices.Delete(b.lines, 0, had)
	}
	if b.dropped > 0 {
		w := warning{time.Now(), slog.LevelWarn, "more warnings are in the node's own log", [][2]string{{"lines", strconv.Itoa(b.dropped)}}}
		b.lines, b.bytes, b.dropped = append(b.lines, w), b.bytes+w.bytes(), 0
	}
	return warningsAnswer{slices.Clone(b.lines), b.first + len(b.lines)}
}

// LogWarnings logs here what these nodes have logged from level Warn up for the shipped roles of a pipeline with an Owner. That includes
// the stderr of programs. Give each call for one pipeline the same map, which is empty at first: each line then comes once.
func (n *Node) LogWarnings(ctx context.Context, pipeline string, nodes []topology.NodeID, had map[topology.NodeID]int) {
	answers, _ := peers.AskAll[warningsAnswer](ctx, n.peers, nodes, "ship/warnings", warningsCall{pipeline, had}, warningsWait+n.slack.extra())
	log := n.cfg.Log.Handler()
	for _, id := range slices.Sorted(maps.Keys(answers)) {
		had[id] = answers[id].Next
		for _, w := range answers[id].Lines {
			r := slog.NewRecord(w.Time, w.Level, w.Message, 0)
			r.Add("node", id)
			for _, a := range w.Attrs {
				r.Add(a[0], a[1])
			}
			if log.Enabled(ctx, w.Level) {
				_ = log.Handle(ctx, r) // as slog.Logger does
			}
		}
	}
}

// warningHandler is a slog.Handler that fills a backlog.
type warningHandler struct {
	to    *backlog
	attrs []slog.Attr // of With
}

func (warningHandler) Enabled(_ context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn
}

func (h warningHandler) Handle(_ context.Context, r slog.Record) error {
	w := warning{Time: r.Time, Level: r.Level, Message: r.Message}
	for _, a := range slices.AppendSeq(slices.Clone(h.attrs), r.Attrs) {
		w.Attrs = append(w.Attrs, [2]string{a.Key, a.Value.Resolve().String()})
	}
	h.to.add(w)
	return nil
}

func (h warningHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return warningHandler{h.to, slices.Concat(h.attrs, attrs)}
}

func (h warningHandler) WithGroup(string) slog.Handler { return h }

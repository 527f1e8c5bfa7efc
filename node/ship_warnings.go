package node

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/ship"
	"weir/node/internal/peers"
	"weir/topology"
)

// When a subcommand such as "weir run --join" ships its roles to other nodes, the user still expects to see the roles'
// warnings, which include the stderr of their programs. So each node buffers these log lines by pipeline, and the
// subcommand's own node, the pipeline's Owner, polls for them with LogWarnings. Lines have sequence numbers, and each
// request acknowledges the lines that were received before, so a lost response loses no lines.

const (
	// maxWarningBytes limits what a node buffers for one pipeline until the pipeline's Owner fetches it.
	maxWarningBytes = 1 << 20
	// warningsTimeout is how long a node may take to send its warnings. After a timeout, the next poll returns them.
	warningsTimeout = 2 * time.Second
	// maxWarningWait is how long a writer waits for space in a lossless buffer, before it takes the Owner to be gone.
	maxWarningWait = time.Minute
	// warningWaitInterval is how often that writer checks the buffer.
	warningWaitInterval = 20 * time.Millisecond
)

// warningStore holds the warning buffers of one node. The zero value is ready to use, and is safe for concurrent use.
type warningStore struct {
	workDirs sync.Map // the path of each working copy in use -> its pipeline

	mu      sync.Mutex
	buffers map[string]*warningBuffer // keyed by pipeline name
}

// warningBuffer holds the lines of one pipeline that its Owner has not acknowledged yet.
type warningBuffer struct {
	// isLossless is set for `weir pipe`. A writer then waits for space, and the node's log gets only the lines that are dropped
	// nevertheless. The Owner therefore polls ssh hosts too, whose log may be cut off at the end of the session.
	isLossless bool
	// written describes the last released working copy into which the pipeline's programs had written files.
	written atomic.Pointer[ship.Written]

	mu       sync.Mutex
	firstSeq int // sequence number of lines[0]
	lines    []warningLine
	bytes    int // total memorySize of lines
	dropped  int // lines dropped since the last read, because the buffer was full
}

// warningLine is one log record, in a form that can be sent as JSON.
type warningLine struct {
	Time    time.Time   `json:"time"`
	Level   slog.Level  `json:"level"`
	Message string      `json:"message"`
	Attrs   [][2]string `json:"attrs"` // key-value pairs
}

// memorySize estimates how many bytes the line occupies in memory.
func (line warningLine) memorySize() int {
	size := 100 + len(line.Message) // 100 is an allowance for the fixed overhead
	for _, a := range line.Attrs {
		size += len(a[0]) + len(a[1])
	}
	return size
}

// warningsRequest requests the lines of a pipeline. From holds, for each node, the next sequence number that the
// caller needs, and so acknowledges all earlier lines.
type warningsRequest struct {
	Pipeline string                  `json:"pipeline"`
	From     map[topology.NodeID]int `json:"from"`
}

// warningsResponse carries the unacknowledged lines. Next is the sequence number to request in the next call.
type warningsResponse struct {
	Lines []warningLine `json:"lines"`
	Next  int           `json:"next"`
}

// loggerFor returns the logger for the shipped roles of p. If p has an Owner that polls for warnings, the logger also
// copies them to the pipeline's buffer. As a side effect, loggerFor discards the buffers of pipelines that no longer
// exist. For isLossless, see warningBuffer.
func (w *warningStore) loggerFor(n *Node, p topology.Pipeline, isLossless bool) *slog.Logger {
	if p.Owner == "" {
		return n.log
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	s := n.consensus.State()
	maps.DeleteFunc(w.buffers, func(name string, _ *warningBuffer) bool {
		_, exists := s.Pipeline(name)
		return !exists
	})
	if w.buffers == nil {
		w.buffers = make(map[string]*warningBuffer)
	}
	if w.buffers[p.Name] == nil {
		w.buffers[p.Name] = &warningBuffer{isLossless: isLossless}
	}
	return w.buffers[p.Name].logger(n.log)
}

// logger returns a logger that writes to the buffer, and to the node's log as isLossless describes.
func (b *warningBuffer) logger(nodeLog *slog.Logger) *slog.Logger {
	if b.isLossless {
		return slog.New(warningHandler{buffer: b, overflow: nodeLog.Handler()})
	}
	return slog.New(slog.NewMultiHandler(nodeLog.Handler(), warningHandler{buffer: b}))
}

// bufferOf returns the buffer of a pipeline, or nil if it has none.
func (w *warningStore) bufferOf(pipeline string) *warningBuffer {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.buffers[pipeline]
}

// rpcHandler returns the handler for the requests of LogWarnings. self is this node's ID.
func (w *warningStore) rpcHandler(self topology.NodeID) peers.Answer {
	// peers.Once builds an RPC handler that sends a single response, as opposed to a stream of them.
	return peers.Once(func(_ context.Context, req warningsRequest) (warningsResponse, error) {
		b := w.bufferOf(req.Pipeline)
		if b == nil {
			return warningsResponse{}, nil
		}
		return b.readFrom(req.From[self]), nil
	})
}

// add appends a line, or counts it as dropped if the buffer is full. A lossless buffer first waits for space, until
// maxWarningWait has passed or ctx is done. After a drop, no line waits until the Owner polls again.
func (b *warningBuffer) add(ctx context.Context, line warningLine) (added bool) {
	startedAt := time.Now()
	b.mu.Lock()
	defer b.mu.Unlock()
	for b.bytes+line.memorySize() > maxWarningBytes {
		mayWait := b.isLossless && b.dropped == 0 && ctx.Err() == nil && time.Since(startedAt) < maxWarningWait
		if !mayWait {
			b.dropped++
			return false
		}
		b.mu.Unlock()
		time.Sleep(warningWaitInterval)
		b.mu.Lock()
	}
	b.lines, b.bytes = append(b.lines, line), b.bytes+line.memorySize()
	return true
}

// readFrom discards the lines before seq, and returns the rest. If lines were dropped, it adds one that reports how
// many.
func (b *warningBuffer) readFrom(seq int) warningsResponse {
	b.mu.Lock()
	defer b.mu.Unlock()
	// Sequence numbers start over when this node restarts. A seq beyond the buffer dates from before such a restart, and
	// acknowledges nothing.
	if acked := seq - b.firstSeq; acked > 0 && acked <= len(b.lines) {
		for _, line := range b.lines[:acked] {
			b.bytes -= line.memorySize()
		}
		b.firstSeq, b.lines = seq, slices.Delete(b.lines, 0, acked)
	}
	if b.dropped > 0 {
		line := warningLine{time.Now(), slog.LevelWarn, "more warnings are in the node's own log", [][2]string{{"lines", strconv.Itoa(b.dropped)}}}
		b.lines, b.bytes, b.dropped = append(b.lines, line), b.bytes+line.memorySize(), 0
	}
	return warningsResponse{slices.Clone(b.lines), b.firstSeq + len(b.lines)}
}

// LogWarnings fetches the messages of level Warn and above that nodes have logged for the shipped roles of a pipeline
// with an Owner, and writes them to this node's log. They include the stderr of programs. Pass the same cursors map,
// initially empty, to every call for one pipeline: each line is then logged exactly once.
func (n *Node) LogWarnings(ctx context.Context, pipeline string, nodes []topology.NodeID, cursors map[topology.NodeID]int) {
	// AskAll makes the RPC to all nodes concurrently. extraWait extends the timeout if this machine is overloaded.
	responses, _ := peers.AskAll[warningsResponse](ctx, n.peers, nodes, "ship/warnings",
		warningsRequest{pipeline, cursors}, warningsTimeout+n.slack.extraWait())
	log := n.cfg.Log.Handler()
	for _, id := range slices.Sorted(maps.Keys(responses)) {
		cursors[id] = responses[id].Next
		for _, line := range responses[id].Lines {
			r := slog.NewRecord(line.Time, line.Level, line.Message, 0)
			r.Add("node", id)
			for _, a := range line.Attrs {
				r.Add(a[0], a[1])
			}
			if log.Enabled(ctx, line.Level) {
				_ = log.Handle(ctx, r) // slog.Logger ignores this error too
			}
		}
	}
}

// warningHandler is a slog.Handler that appends records of level Warn and above to a warningBuffer.
type warningHandler struct {
	buffer   *warningBuffer
	overflow slog.Handler // gets the records that the buffer drops; may be nil
	attrs    []slog.Attr  // accumulated by WithAttrs
}

func (warningHandler) Enabled(_ context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn
}

func (h warningHandler) Handle(ctx context.Context, r slog.Record) error {
	line := warningLine{Time: r.Time, Level: r.Level, Message: r.Message}
	for _, a := range slices.AppendSeq(slices.Clone(h.attrs), r.Attrs) {
		line.Attrs = append(line.Attrs, [2]string{a.Key, a.Value.Resolve().String()})
	}
	if h.buffer.add(ctx, line) || h.overflow == nil {
		return nil
	}
	return h.overflow.WithAttrs(h.attrs).Handle(ctx, r)
}

func (h warningHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	h.attrs = slices.Concat(h.attrs, attrs)
	return h
}

func (h warningHandler) WithGroup(string) slog.Handler { return h }

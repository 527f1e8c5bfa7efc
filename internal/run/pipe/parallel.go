package pipe

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"maps"
	"os"
	"slices"
	"sync"

	"weir/internal/base/wait"
	"weir/internal/cmdchain"
	"weir/internal/connector/text"
	"weir/node/tap"
	"weir/stream"
)

// Config says how a Parallel step runs. All fields but the booleans are needed.
type Config struct {
	Commands  []cmdchain.Step // follow each other on each block; all but the last print whole lines
	Procs     int             // blocks at once
	Unordered bool            // the outputs of blocks may change places
	Binary    bool            // the commands take blocks of binary input too
	Pure      bool            // as of a Step
	Divides   bool            // the first command is unknown, so its lines may be slow
	RecordMax int             // bytes of a line that goes into a block
	Memory    int64           // bytes of records in flight; half as much output may wait for its turn before it goes to a file
	Log       *slog.Logger

	// Spans says that a value may span lines, as one of JSON does, and that the commands fail on a block that ends within one. From a
	// block that fails on they run once. They must print the same each time, and Unordered must not be set.
	Spans bool

	// cluster runs the blocks on other nodes, and Commands run here only over input that cannot be shared out. nil: all runs here.
	cluster *shipped
}

const (
	// name is that of the pipeline and of its node.
	name = "pipe"
	// blocksMax is how many blocks may be between tap and sink, however small they are.
	blocksMax = 4096
)

// NewParallelStep returns a step that runs the commands on blocks of lines. Input that is empty, binary or has a line above RecordMax cannot be
// shared out. Then the commands run once, over all that is left of it.
func NewParallelStep(cfg Config) cmdchain.Step {
	return cmdchain.Step{Pure: cfg.Pure, Run: func(ctx context.Context, in, out *os.File) error {
		// The tap's share of the memory is a fourth. It holds a block for each process, and one more.
		block := min(max(cfg.Memory/4/int64(cfg.Procs+1)*31/32, 1), tap.BlockBytesMax)
		cut := tap.Config{RecordMax: cfg.RecordMax, Workers: cfg.Procs, BlockMax: int(block)}
		if cfg.cluster != nil {
			cut.Workers, cut.Spread = 0, tap.NewSpread(tap.Unread(in))
		}
		cutter := tap.NewCutter(in, cut)
		cutter.Binary = cfg.Binary
		s := &segment{cfg: cfg, cutter: cutter, spread: cut.Spread, spill: newSpill(cfg.Memory), freed: make(chan struct{}, 1), blocks: make(map[uint64]span)}
		s.cut = cutter.Next
		var err error
		if s.first, err = cutter.Next(ctx); err == nil {
			s.first = bytes.Clone(s.first)
			err = s.run(ctx, in, out)
		} else if errors.Is(err, io.EOF) {
			err = tap.ErrNoLines // many a command prints something for nothing, as gzip does
		}
		if !errors.Is(err, tap.ErrNoLines) {
			return err
		}
		if len(s.blocks) > 0 {
			failed := s.blocks[slices.Min(slices.Collect(maps.Keys(s.blocks)))]
			cfg.Log.Warn("a block has failed, perhaps since a value spans lines: the commands run once over the rest of the input, "+
				"and only the errors that they repeat are real", "from_line", failed.firstLine)
		}
		cfg.Log.Info("the rest of the input cannot be cut into blocks: the commands run once over it")
		return s.rest(ctx, out)
	}}
}

// segment is one run of a Parallel step, and its tap.
type segment struct {
	once
	cfg    Config
	cutter *tap.Cutter
	spread *tap.Spread // nil: there is no cluster
	spill  *spill
	first  []byte        // lines that are cut and that the tap has not given, at first a whole block
	line   int64         // how many lines the tap has given
	seq    uint64        // of the next block
	freed  chan struct{} // a flag: the sink is done with a block
	end    func(error)   // stops the run; the first call says what run returns
	passed int64         // bytes that the sink has written of the block whose turn it is

	firstLines int // of first, if divide has left it; else 0

	cut     func(context.Context) ([]byte, error) // returns the next block of the cutter
	portion func(lines int) int                   // says how many lines of a block go on together; nil: all
	spare   chan []byte                           // has the buffers of blocks that are done with; nil with a cluster

	mu     sync.Mutex
	blocks map[uint64]span // the blocks that the tap has given and the sink is not done with
	bytes  int64           // of those
}

// span says where a block is in the input.
type span struct {
	bytes, firstLine, lastLine int64
	body                       []byte // only with Config.Spans
}

// run runs the pipeline until all blocks are written to out. It returns tap.ErrNoLines if input is left.
func (s *segment) run(ctx context.Context, in, out *os.File) error {
	w := &writer{segment: s, out: out, waiting: make(map[uint64]*output)}
	running, stop := context.WithCancelCause(context.WithoutCancel(ctx))
	defer stop(nil)
	var first sync.Once
	var why error
	s.end = func(err error) {
		first.Do(func() { why = err })
		stop(err)
	}
	defer context.AfterFunc(ctx, func() { s.end(context.Cause(ctx)) })()
	defer cmdchain.InterruptOnCancel(ctx, out)()
	if s.cfg.cluster == nil {
		s.runHere(running, in, w)
	} else {
		s.end(cmp.Or(s.runOnCluster(running, w), io.ErrUnexpectedEOF))
	}
	if errors.Is(why, io.EOF) {
		return nil
	}
	return why
}

// runHere runs the commands in this process, until ctx is done.
func (s *segment) runHere(ctx context.Context, in *os.File, w *writer) {
	handler := &cmdchain.Handler{Commands: s.cfg.Commands, Spans: s.cfg.Spans, RecordMax: s.cfg.RecordMax, End: s.end, Begin: s.spill.begin, Pace: s.spill.await}
	s.spare = make(chan []byte, s.cfg.Procs+1) // So many blocks may end at once.
	l := &localRun{segment: s, handler: handler, in: in, writer: w, slots: make(chan struct{}, s.cfg.Procs), ended: make(chan struct{}, 1)}
	l.run(ctx)
}

// rest runs the commands over the blocks that are still open, and the rest of the input.
func (s *segment) rest(ctx context.Context, out *os.File) error {
	steps := slices.Concat([]cmdchain.Step{{Pure: true, Run: func(ctx context.Context, _, out *os.File) error {
		for _, seq := range slices.Sorted(maps.Keys(s.blocks)) {
			if _, err := out.Write(s.blocks[seq].body); err != nil {
				return err
			}
		}
		if _, err := out.Write(s.first); err != nil {
			return err
		}
		return s.cutter.Rest(ctx, out)
	}}}, s.cfg.Commands)
	if s.passed > 0 {
		steps = append(steps, cmdchain.Step{Pure: true, Run: func(_ context.Context, in, out *os.File) error {
			_, _ = io.CopyN(io.Discard, in, s.passed) // an error comes again, and an end too
			_, err := io.Copy(out, in)
			return err
		}})
	}
	return cmdchain.Run(ctx, nil, out, steps...)
}

// BlockMax is the most bytes of a block, its final newline included.
func (s *segment) BlockMax() int { return cmdchain.MaxBlockBytes(s.cfg.RecordMax) }

// Open returns the one reader.
func (s *segment) Open(context.Context, string, stream.Position) (stream.Reader, error) {
	return s, s.open()
}

// Next returns the next block. While one block takes long, only so many later ones are begun, since their outputs have to wait.
func (s *segment) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	block, err := s.first, error(nil)
	if s.first, s.begun = nil, true; block == nil {
		block, err = s.cut(ctx)
	}
	if err != nil {
		if s.await(ctx, 0) == nil {
			s.end(err)
		}
		return stream.Out{}, nil, io.EOF
	}
	if s.portion != nil {
		block = s.divide(block)
	}
	lines, most := int64(bytes.Count(block, []byte{'\n'})), blocksMax
	if block[len(block)-1] != '\n' {
		if lines++; s.cfg.Unordered {
			most = 1 // its output must be the last, or another line would be joined to it
		}
	}
	at := span{bytes: int64(len(block)), firstLine: s.line + 1, lastLine: s.line + lines}
	if s.cfg.Spans && s.cfg.cluster == nil {
		at.body, at.bytes = block, int64(cap(block))
	} else if s.cfg.Spans {
		at.body = bytes.Clone(block)
	}
	s.mu.Lock()
	s.blocks[s.seq] = at
	s.bytes += at.bytes
	s.mu.Unlock()
	s.seq, s.line = s.seq+1, s.line+lines
	return stream.Out{Body: block}, nil, s.await(ctx, most)
}

// divide returns the first portion of a block, and keeps the other lines for the next call of Next.
func (s *segment) divide(block []byte) []byte {
	if s.firstLines == 0 {
		s.firstLines = int(stream.Lines(block[:len(block)-1]))
	}
	lines := s.portion(s.firstLines)
	s.firstLines -= lines
	if s.firstLines == 0 {
		return block
	}
	s.first = block
	for range lines {
		_, s.first, _ = bytes.Cut(s.first, []byte{'\n'})
	}
	return bytes.Clone(block[:len(block)-len(s.first)]) // The buffer of a block may be used again when the block has ended.
}

// await returns when at most so many blocks are open, and these fit into the memory.
func (s *segment) await(ctx context.Context, most int) error {
	for ctx.Err() == nil {
		full := s.spill.size() >= s.spill.limit
		s.mu.Lock()
		room := len(s.blocks) <= most && (s.bytes <= s.cfg.Memory/2 && !full || len(s.blocks) <= s.cfg.Procs)
		s.mu.Unlock()
		if room {
			return nil
		}
		select {
		case <-s.freed:
		case <-ctx.Done():
		}
	}
	return context.Cause(ctx)
}

// recycle keeps the buffer of a block for a later one, unless it is the copy of a small block.
func (s *segment) recycle(block []byte) {
	if cap(block) > text.DefaultMaxBlockBytes {
		select {
		case s.spare <- block:
		default:
		}
	}
}

// spanOf returns where a block is in the input, unless the sink is done with it.
func (s *segment) spanOf(seq uint64) (at span, open bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	at, open = s.blocks[seq]
	return at, open
}

// written notes that the sink is done with a block. If the commands failed on it, the run ends there, as it would in a shell.
func (s *segment) written(seq uint64, failure *cmdchain.CommandError) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	at := s.blocks[seq]
	if failure != nil && s.cfg.Spans {
		return tap.ErrNoLines
	} else if failure != nil {
		return failure.WithLineRange(at.firstLine, at.lastLine)
	}
	s.bytes, s.passed = s.bytes-at.bytes, 0
	delete(s.blocks, seq)
	s.recycle(at.body)
	wait.Notify(s.freed)
	return nil
}

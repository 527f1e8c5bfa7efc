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
	"sync/atomic"

	"weir/internal/assemble/cmdchain"
	"weir/internal/base/wait"
	"weir/internal/connector/text"
	"weir/stream"
)

// Config configures a parallel step of `weir pipe`. That subcommand runs a chain of steps which are connected by Unix
// pipes, as in a shell. A parallel step splits its input into blocks of lines, and runs its commands on several blocks
// concurrently. All exported fields except the booleans are required.
type Config struct {
	// Commands is the chain that runs on each block. All but the last command must print complete lines.
	Commands []cmdchain.Step
	// Procs is the number of blocks that run concurrently.
	Procs int
	// Unordered allows the outputs of blocks to be written in any order.
	Unordered bool
	// Binary indicates that the commands also accept blocks of binary input.
	Binary bool
	// Pure indicates that the commands have no effect besides their output.
	Pure bool
	// Divides allows blocks to be divided into smaller sub-blocks. It is set if weir does not recognize the first command,
	// which may therefore be slow on each line.
	Divides bool
	// LineArgument makes each line a block, whose failure does not stop the others.
	LineArgument bool
	// RecordMax is the length, in bytes, of the longest line that can go into a block.
	RecordMax int
	// Memory limits the bytes of records in flight. In addition, up to half as much out-of-order output is buffered in
	// memory before it spills to a file.
	Memory int64
	Log    *slog.Logger

	// Spans is set if one value of the input may span several lines, as a JSON value can. A block may then end in the middle
	// of a value, and the commands must fail on such a block. After a failure, they run once more, over the failed block and
	// all later input together. The commands must be deterministic, and Unordered must not be set.
	Spans bool

	// deployment, if not nil, runs the blocks on a cluster. Commands then run locally only on input that cannot be split
	// into blocks.
	deployment *clusterDeployment
}

const (
	// pipelineName is the name of the pipeline and of its node.
	pipelineName = "pipe"
	// maxInflightBlocks limits the blocks that have been read but not yet written, however small they are.
	maxInflightBlocks = 4096
)

// NewParallelStep returns the parallel step that cfg describes. Input cannot be split into blocks if it is empty, is
// binary, or has a line longer than cfg.RecordMax. In that case, the commands run once over all the remaining input.
func NewParallelStep(cfg Config) cmdchain.Step {
	return cmdchain.Step{Pure: cfg.Pure, Run: func(ctx context.Context, in, out *os.File) error {
		// Choose the block size so that one block per process and one more fit into a quarter of the memory, with 1/32 to spare.
		maxBlockBytes := min(max(cfg.Memory/4/int64(cfg.Procs+1)*31/32, 1), text.MaxPlannedBlockBytes)
		splitCfg := text.Config{RecordMax: cfg.RecordMax, Workers: cfg.Procs, BlockMax: int(maxBlockBytes)}
		if cfg.deployment != nil {
			// On a cluster, Procs is not the number of workers, so the block size cannot be derived from it. A block size limiter
			// (text.BlockSizeLimiter) instead makes blocks small enough that every worker gets some. text.RemainingBytes tells it how many bytes of input
			// remain.
			splitCfg.Workers, splitCfg.Spread = 0, text.NewBlockSizeLimiter(text.RemainingBytes(in))
		}
		splitter := text.NewBlockSplitter(in, splitCfg)
		splitter.Binary = cfg.Binary
		r := &parallelRun{cfg: cfg, splitter: splitter, blockSizeCap: splitCfg.Spread, spill: newSpillLimiter(cfg.Memory),
			blockCompleted: make(chan struct{}, 1), inflight: make(map[uint64]inflightBlock)}
		r.readBlock = splitter.Next
		if cfg.LineArgument {
			r.subBlockLines = func(int) int { return 1 }
		}
		var err error
		if r.pendingInput, err = splitter.Next(ctx); err == nil {
			r.pendingInput = bytes.Clone(r.pendingInput)
			err = r.runBlocks(ctx, in, out)
		} else if errors.Is(err, io.EOF) && cfg.LineArgument {
			return nil
		} else if errors.Is(err, io.EOF) {
			err = text.ErrNoLines // Run once anyway, since commands such as gzip print something for empty input.
		}
		if cfg.LineArgument {
			return r.resultOfLines(err)
		}
		// Despite its name, text.ErrNoLines has the general meaning that the remaining input cannot be processed in blocks.
		if !errors.Is(err, text.ErrNoLines) {
			return err
		}
		if len(r.inflight) > 0 {
			failed := r.inflight[slices.Min(slices.Collect(maps.Keys(r.inflight)))]
			cfg.Log.Warn("a block has failed, perhaps since a value spans lines: the commands run once over the rest of the input, "+
				"and only the errors that they repeat are real", "from_line", failed.firstLine)
		}
		cfg.Log.Info("the rest of the input cannot be split into blocks: the commands run once over it")
		return r.runRemainderOnce(ctx, out)
	}}
}

// parallelRun is the state of one execution of a parallel step. It is also the step's tap (source), and its own
// stream.Reader.
//
//  1. Next splits a block off the input, numbers it, and records it as in flight.
//  2. The commands run on the block, either locally or on a cluster.
//  3. The sink, an orderedWriter, writes the block's output and calls completeBlock.
//
// Next blocks while too much is in flight. The "head block" is the one whose output the sink is currently writing.
type parallelRun struct {
	nonReplayableTap // tracks whether reading has started, because the input cannot be read a second time
	cfg              Config
	splitter         *text.BlockSplitter
	blockSizeCap     *text.BlockSizeLimiter // keeps blocks small enough that all workers of a cluster get some; nil without a cluster
	spill            *spillLimiter          // tracks the out-of-order output that is buffered in files
	pendingInput     []byte                 // lines that were read but not returned by Next yet; initially the first block
	linesRead        int64                  // lines that Next has returned
	nextSeq          uint64                 // sequence number of the next block
	blockCompleted   chan struct{}          // signaled by completeBlock
	stop             func(error)            // stops the run; the first call determines what runBlocks returns
	headBytesWritten int64                  // output of the head block that the sink has written so far

	pendingLines int          // number of lines in pendingInput if takeSubBlock left them there, and otherwise 0
	failedLines  atomic.Int64 // counted only with Config.LineArgument

	readBlock     func(context.Context) ([]byte, error) // returns the splitter's next block
	subBlockLines func(lines int) int                   // how many of a block's lines go into the next sub-block; nil means all
	freeBuffers   chan []byte                           // buffers of finished blocks; nil with a cluster

	mu            sync.Mutex
	inflight      map[uint64]inflightBlock // by sequence number; protected by mu
	inflightBytes int64                    // total size of inflight; protected by mu
}

// inflightBlock describes a block that has been read, and whose output has not been written completely.
type inflightBlock struct {
	bytes, firstLine, lastLine int64
	body                       []byte // retained only for a second run (Config.Spans), or a report (Config.LineArgument)
}

// runBlocks processes blocks until all their output is written to out. It returns text.ErrNoLines if input remains that
// must be processed by runRemainderOnce.
func (r *parallelRun) runBlocks(ctx context.Context, in, out *os.File) error {
	w := &orderedWriter{parallelRun: r, out: out, outputs: make(map[uint64]*bufferedOutput)}
	runCtx, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	defer cancel(nil)
	var once sync.Once
	var stopErr error
	r.stop = func(err error) {
		once.Do(func() { stopErr = err })
		cancel(err)
	}
	defer context.AfterFunc(ctx, func() { r.stop(context.Cause(ctx)) })()
	defer cmdchain.InterruptOnCancel(ctx, out)()
	if r.cfg.deployment == nil {
		r.runLocally(runCtx, in, w)
	} else {
		// Next stops the run with io.EOF once all blocks are done. Only the first call of stop counts, so this one takes effect
		// only if the cluster's run has ended early.
		r.stop(cmp.Or(r.runOnCluster(runCtx, w), io.ErrUnexpectedEOF))
	}
	if errors.Is(stopErr, io.EOF) {
		return nil
	}
	return stopErr
}

// runLocally runs the blocks on this machine, until ctx is done.
func (r *parallelRun) runLocally(ctx context.Context, in *os.File, w *orderedWriter) {
	// The handler runs the commands on one block, and has three callbacks:
	//
	//   - End is called on a fatal error.
	//   - Begin is called before each attempt at a block.
	//   - Pace is called before a part of a block's output is emitted, and may wait.
	//
	// Through the last two, r.spill holds back blocks whose out-of-order output would take too much disk space.
	handler := &cmdchain.Handler{Commands: r.cfg.Commands, Spans: r.cfg.Spans, RecordMax: r.cfg.RecordMax,
		End: r.stop, Begin: r.spill.markRunning, Pace: r.spill.waitToEmit}
	r.freeBuffers = make(chan []byte, r.cfg.Procs+1) // This many blocks may finish at the same time.
	l := &localExecutor{parallelRun: r, handler: handler, in: in, writer: w,
		procPermits: make(chan struct{}, r.cfg.Procs), attemptFinished: make(chan struct{}, 1)}
	l.dispatchBlocks(ctx)
}

// runRemainderOnce runs the commands a single time, over the blocks that are still in flight and all remaining input.
func (r *parallelRun) runRemainderOnce(ctx context.Context, out *os.File) error {
	steps := slices.Concat([]cmdchain.Step{{Pure: true, Run: func(ctx context.Context, _, out *os.File) error {
		for _, seq := range slices.Sorted(maps.Keys(r.inflight)) {
			if _, err := out.Write(r.inflight[seq].body); err != nil {
				return err
			}
		}
		if _, err := out.Write(r.pendingInput); err != nil {
			return err
		}
		return r.splitter.Rest(ctx, out) // Copy all input that has not been read yet.
	}}}, r.cfg.Commands)
	// Part of the failed block's output has already been written, so skip that many bytes of the new output.
	if r.headBytesWritten > 0 {
		steps = append(steps, cmdchain.Step{Pure: true, Run: func(_ context.Context, in, out *os.File) error {
			_, _ = io.CopyN(io.Discard, in, r.headBytesWritten) // The Copy below encounters the same error or EOF.
			_, err := io.Copy(out, in)
			return err
		}})
	}
	return cmdchain.Run(ctx, nil, out, steps...)
}

// BlockMax returns the maximum size of a block in bytes, including its final newline.
func (r *parallelRun) BlockMax() int { return cmdchain.MaxBlockBytes(r.cfg.RecordMax) }

// Open implements stream.Tap. It returns r itself as the only reader, and fails if input has already been consumed.
func (r *parallelRun) Open(context.Context, string, stream.Position) (stream.Reader, error) {
	return r, r.checkNotStarted()
}

// Next implements stream.Reader, and returns the next block. It waits while too many blocks are in flight, because the
// output of all blocks after a slow one has to be buffered. When the input ends or fails, Next waits for the blocks in
// flight, and then stops the run.
func (r *parallelRun) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	block, err := r.pendingInput, error(nil)
	if r.pendingInput, r.started = nil, true; block == nil {
		block, err = r.readBlock(ctx)
	}
	if err != nil {
		if r.awaitCapacity(ctx, 0) == nil {
			r.stop(err)
		}
		return stream.Out{}, nil, io.EOF
	}
	if r.subBlockLines != nil {
		block = r.takeSubBlock(block)
	}
	lines, maxInflight := int64(bytes.Count(block, []byte{'\n'})), maxInflightBlocks
	if block[len(block)-1] != '\n' {
		if lines++; r.cfg.Unordered && !r.cfg.LineArgument {
			maxInflight = 1 // This block's output must come last, or another line would be joined to its unterminated one.
		}
	}
	info := inflightBlock{bytes: int64(len(block)), firstLine: r.linesRead + 1, lastLine: r.linesRead + lines}
	// Retain the block, in case the commands must run over it again. A local run keeps the block's own buffer, whose entire
	// capacity then counts against the memory limit. A run on a cluster keeps a copy.
	if r.cfg.Spans && r.cfg.deployment == nil {
		info.body, info.bytes = block, int64(cap(block))
	} else if r.cfg.Spans || r.cfg.LineArgument {
		info.body = bytes.Clone(block)
	}
	r.mu.Lock()
	r.inflight[r.nextSeq] = info
	r.inflightBytes += info.bytes
	r.mu.Unlock()
	r.nextSeq, r.linesRead = r.nextSeq+1, r.linesRead+lines
	return stream.Out{Body: block}, nil, r.awaitCapacity(ctx, maxInflight)
}

// takeSubBlock returns the first lines of a block, and leaves the others in r.pendingInput for the next call of Next.
func (r *parallelRun) takeSubBlock(block []byte) []byte {
	if r.pendingLines == 0 {
		r.pendingLines = int(stream.Lines(block[:len(block)-1]))
	}
	lines := r.subBlockLines(r.pendingLines)
	r.pendingLines -= lines
	if r.pendingLines == 0 {
		return block
	}
	r.pendingInput = block
	for range lines {
		_, r.pendingInput, _ = bytes.Cut(r.pendingInput, []byte{'\n'})
	}
	return bytes.Clone(block[:len(block)-len(r.pendingInput)]) // Copy, since a block's buffer may be reused when it finishes.
}

// awaitCapacity waits until at most maxInflight blocks are in flight, and neither the memory limit nor the limit on
// output that is spilled to files is exceeded. Up to one block per process is allowed regardless of those two limits.
func (r *parallelRun) awaitCapacity(ctx context.Context, maxInflight int) error {
	for ctx.Err() == nil {
		spillFull := r.spill.currentBytes() >= r.spill.softLimit
		r.mu.Lock()
		hasCapacity := len(r.inflight) <= maxInflight && (r.inflightBytes <= r.cfg.Memory/2 && !spillFull || len(r.inflight) <= r.cfg.Procs)
		r.mu.Unlock()
		if hasCapacity {
			return nil
		}
		select {
		case <-r.blockCompleted:
		case <-ctx.Done():
		}
	}
	return context.Cause(ctx)
}

// recycleBuffer saves a block's buffer for reuse. It ignores small buffers, such as the copies that takeSubBlock makes,
// because they could not hold a block of full size.
func (r *parallelRun) recycleBuffer(block []byte) {
	if cap(block) > text.DefaultMaxBlockBytes {
		select {
		case r.freeBuffers <- block:
		default:
		}
	}
}

// lookUpInflight returns the description of a block, or false if the block is not in flight.
func (r *parallelRun) lookUpInflight(seq uint64) (info inflightBlock, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	info, ok = r.inflight[seq]
	return info, ok
}

// completeBlock records that the sink has written all output of a block. If the commands failed on the block, it
// returns an error that stops the run at that point, as a shell would. With Config.Spans that error is text.ErrNoLines,
// and the block stays in flight for runRemainderOnce.
func (r *parallelRun) completeBlock(seq uint64, failure *cmdchain.CommandError) error {
	if failure != nil && r.cfg.LineArgument {
		r.reportFailedLine(seq, failure)
		failure = nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	info := r.inflight[seq]
	if failure != nil && r.cfg.Spans {
		return text.ErrNoLines
	} else if failure != nil {
		return failure.WithLineRange(info.firstLine, info.lastLine)
	}
	r.inflightBytes, r.headBytesWritten = r.inflightBytes-info.bytes, 0
	delete(r.inflight, seq)
	r.recycleBuffer(info.body)
	wait.Notify(r.blockCompleted)
	return nil
}

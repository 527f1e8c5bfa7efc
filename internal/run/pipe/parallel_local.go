package pipe

import (
	"context"
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/assemble/cmdchain"
	"weir/internal/base/wait"
	"weir/internal/connector/text"
	"weir/internal/record/chunksize"
	"weir/stream"
)

const (
	// A known tool is one that weir recognizes as working line by line. Its blocks are sized to take a target time, which is
	// blockTimeToStartupRatio times the tool's startup time, but at most maxBlockTime. Startup times differ widely: jq 1.6
	// starts in 25 ms, and grep in 2 ms.
	blockTimeToStartupRatio = 32
	maxBlockTime            = time.Second
	// maxShrinkNearEOF is the largest factor by which blocks shrink near the end of a file. Smaller blocks would cost more in
	// process starts than they save.
	maxShrinkNearEOF = 4
	// maxAdaptiveBlockBytes limits how large blocks grow to reach their target time.
	maxAdaptiveBlockBytes = 8 << 20
	// minTempfailDelay and maxTempfailDelay bound the backoff after a command exits with 75 (EX_TEMPFAIL). They match the
	// backoff of a role in a pipeline.
	minTempfailDelay = 100 * time.Millisecond
	maxTempfailDelay = 30 * time.Second
)

// `weir pipe` runs shell commands that treat each line separately on several blocks of their input in parallel.
// localExecutor does that on this machine. It reads blocks of lines from the embedded parallelRun, runs the commands on up
// to Config.Procs blocks concurrently, and passes their output to the orderedWriter. It uses no node, because a node's
// links would copy each byte several times.
//
// Every block starts new processes, so the executor adapts the block size to measured times. For known tools, blocks
// grow until the startup cost is negligible. For an unknown program, whose lines may be slow, a block is divided into
// sub-blocks so that all processes get work.
type localExecutor struct {
	*parallelRun                        // has the Config in cfg, and the method Next, which returns the next block
	handler           *cmdchain.Handler // runs the commands on one block
	in                *os.File
	procPermits       chan struct{}             // semaphore with one permit per running block
	targetBlockBytes  atomic.Int64              // how much input the commands process in the target time for a block
	fastestBlockNanos atomic.Int64              // approximates the startup time of the commands
	pausedUntil       atomic.Pointer[time.Time] // no new block starts before this time, because a command exited with 75
	warnTempfailOnce  sync.Once

	sizerMu         sync.Mutex
	sizer           chunksize.Sizer // sizes the sub-blocks of an unknown program; protected by sizerMu
	attemptFinished chan struct{}   // signaled after each attempt at a block

	writerMu sync.Mutex
	writer   *orderedWriter // writes the outputs of the blocks in input order; protected by writerMu
}

// dispatchBlocks starts a goroutine for each block until the run stops, which cancels ctx. It waits for those
// goroutines before it returns.
func (l *localExecutor) dispatchBlocks(ctx context.Context) {
	var wg sync.WaitGroup
	defer l.writer.Close()
	defer wg.Wait()
	// Next gets its blocks from readBlock. The adaptive splitter reads each at the size that nextBlockBytes asks for.
	splitter := text.NewAdaptiveSplitter(l.splitter)
	l.readBlock = func(ctx context.Context) ([]byte, error) { return splitter.Next(ctx, l.nextBlockBytes(), l.takeBuffer) }
	// Divides is set for an unknown program, whose blocks are divided into sub-blocks.
	if l.cfg.Divides && l.cfg.Procs > 1 {
		l.subBlockLines = l.nextSubBlockLines
	}
	var firstStartedAt time.Time
	for {
		r := stream.Record{ID: stream.ID{Seq: l.nextSeq}, Attempt: 1}
		var err error
		if r.Out, _, err = l.Next(ctx); err != nil { // Out is the record's content, here the next block or sub-block.
			return
		}
		if pausedUntil := l.pausedUntil.Load(); pausedUntil != nil && wait.Sleep(ctx, time.Until(*pausedUntil)) != nil {
			return
		}
		if !l.acquirePermit(ctx) {
			return
		}
		if r.ID.Seq == 0 {
			firstStartedAt = time.Now()
		}
		wg.Go(func() { l.processBlock(ctx, r) })
		// pendingInput holds the remaining lines of a divided block, from which the next call of Next takes another sub-block.
		if l.pendingInput != nil && l.cfg.Divides {
			l.awaitFreshTiming(ctx, firstStartedAt)
		}
	}
}

// nextSubBlockLines returns how many of a block's remaining lines go into its next sub-block.
func (l *localExecutor) nextSubBlockLines(remaining int) int {
	l.sizerMu.Lock()
	defer l.sizerMu.Unlock()
	return l.sizer.NextSize(remaining, l.cfg.Procs)
}

// awaitFreshTiming waits until a permit is free, so that the next sub-block is sized from the latest timings.
//
// For a short grace period after the first block has started, it waits until no block is running at all, so that only one
// process runs. A fast program finishes its first lines within that period, and more processes for them would be wasted.
func (l *localExecutor) awaitFreshTiming(ctx context.Context, firstStartedAt time.Time) {
	graceCtx, cancel := context.WithDeadline(ctx, firstStartedAt.Add(chunksize.ParallelizeDelay))
	defer cancel()
	for len(l.procPermits) > 0 && graceCtx.Err() == nil {
		_ = wait.For(graceCtx, l.attemptFinished)
	}
	for len(l.procPermits) == cap(l.procPermits) && ctx.Err() == nil {
		_ = wait.For(ctx, l.attemptFinished)
	}
}

// nextBlockBytes returns the size to which the next block may grow, or 0 if it must not grow. Blocks for an unknown
// program do not grow, because its next lines may take much longer than the previous ones. Near the end of a file,
// blocks shrink, so that all processes finish together.
func (l *localExecutor) nextBlockBytes() int {
	// cfg.Pure means that the commands have no side effects, and is set only if all of them are known tools. Blocks also do not
	// grow if the maximum size of a record (RecordMax) was lowered from its default.
	if !l.cfg.Pure || l.cfg.RecordMax < stream.RecordBytesMax {
		return 0
	}
	// Leave room in the buffer, because the splitter may read up to DefaultMaxBlockBytes past the end of a block.
	size := min(l.targetBlockBytes.Load(), l.blockBytesLimit()-text.DefaultMaxBlockBytes)
	// The number of unread bytes is known only for a regular file.
	if remaining := text.RemainingBytes(l.in); remaining > 0 {
		size = min(size, max(remaining/int64(l.cfg.Procs), size/maxShrinkNearEOF))
	}
	return int(size)
}

// blockBytesLimit returns the largest block size that the memory limit allows. Input gets half of the memory, which
// must hold one block per process, the next block, and one block that is waiting for its output to be written.
func (l *localExecutor) blockBytesLimit() int64 {
	return min(l.cfg.Memory/2/int64(l.cfg.Procs+2), maxAdaptiveBlockBytes)
}

// takeBuffer returns a buffer for the next block, reusing one if possible.
func (l *localExecutor) takeBuffer() []byte {
	select {
	case buf := <-l.freeBuffers:
		return buf
	default:
		return make([]byte, 0, l.blockBytesLimit())
	}
}

// acquirePermit waits until another block may run. It returns false if the run has stopped.
func (l *localExecutor) acquirePermit(ctx context.Context) bool {
	return wait.Acquire(ctx, l.procPermits) == nil && ctx.Err() == nil
}

// processBlock runs the commands on a block, and retries after failures. The caller has acquired the permit for the
// first attempt. The loop needs no limit on attempts: on the last one, the handler returns nil and reports any failure
// through its output instead.
func (l *localExecutor) processBlock(ctx context.Context, r stream.Record) {
	tempfailBackoff := wait.Backoff{Min: minTempfailDelay, Max: maxTempfailDelay}
	for {
		startedAt := time.Now()
		err := l.handler.HandleBlock(ctx, r, directEmitter{l, r.ID})
		if err == nil && l.cfg.Divides {
			l.sizerMu.Lock()
			l.sizer.Observe(int(stream.Lines(r.Body[:len(r.Body)-1])), time.Since(startedAt))
			l.sizerMu.Unlock()
		}
		<-l.procPermits
		wait.Notify(l.attemptFinished)
		if err == nil || ctx.Err() != nil {
			// Spans means that the input has values of several lines, as JSON may, so that a block can end within a value. The commands
			// then fail, and are run again from that block on. For that, the buffer is retained until the block's output is written.
			if !l.cfg.Spans {
				l.recycleBuffer(r.Body)
			}
			l.recordBlockTime(len(r.Body), time.Since(startedAt))
			return
		}
		// An ordinary failure uses up an attempt, and is retried after the default backoff of a pipeline's roles. A transient
		// failure, such as exit code 75, uses up no attempt, but pauses new blocks too.
		pause := stream.Backoff{}.OrDefault().Pause(r.Attempt)
		if _, retry := stream.RetryAfter(err); retry {
			l.warnTempfailOnce.Do(func() { l.cfg.Log.Warn("retrying a call", "role", commandRoleName, "err", err) })
			pause = tempfailBackoff.Next()
			l.pausedUntil.Store(new(time.Now().Add(pause)))
		} else {
			r.Attempt++
		}
		if wait.Sleep(ctx, pause) != nil || !l.acquirePermit(ctx) {
			return
		}
	}
}

// recordBlockTime updates targetBlockBytes from the time that a block took. A block that finished within the target
// time never lowers the size, because much of its time may have been startup cost.
func (l *localExecutor) recordBlockTime(bytes int, elapsed time.Duration) {
	if fastest := l.fastestBlockNanos.Load(); fastest == 0 || int64(elapsed) < fastest {
		l.fastestBlockNanos.Store(int64(elapsed))
	}
	blockTime := min(blockTimeToStartupRatio*time.Duration(l.fastestBlockNanos.Load()), maxBlockTime)
	size := int64(bytes) * int64(blockTime) / int64(max(elapsed, 1))
	if elapsed > blockTime || size > l.targetBlockBytes.Load() {
		l.targetBlockBytes.Store(size)
	}
}

// directEmitter is the stream.Emitter for one block. It passes the commands' output straight to the writer as it arrives.
// The writer must copy any of it that it retains.
type directEmitter struct {
	executor *localExecutor
	block    stream.ID
}

func (e directEmitter) Emit(ctx context.Context, output stream.Out) error {
	e.executor.writerMu.Lock()
	defer e.executor.writerMu.Unlock()
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return e.executor.writer.Write(ctx, []stream.Record{{ID: e.block, Out: output}}, stream.Seen{})
}

// EmitBatch is not used by the handler.
func (directEmitter) EmitBatch(context.Context, []stream.Out) error { return errors.ErrUnsupported }

// Offer, the non-blocking form of Emit, is not used by the handler.
func (directEmitter) Offer(stream.Out) error { return errors.ErrUnsupported }

package pipe

import (
	"context"
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/internal/chunksize"
	"weir/internal/cmdchain"
	"weir/internal/connector/text"
	"weir/node/tap"
	"weir/stream"
)

const (
	// Known tools should work on a block for startShare times as long as they take to start, and for blockTimeMax at most. A start of
	// jq 1.6 takes 25 ms, and one of grep 2 ms.
	startShare   = 32
	blockTimeMax = time.Second
	// tailShare is by how much blocks shrink at most towards the end of a file. Smaller ones would cost more starts than they save.
	tailShare = 4
	// grownMax is the most bytes of such a block.
	grownMax = 8 << 20
	// laterMin and laterMax bound the pause after exit code 75, as in a role.
	laterMin = 100 * time.Millisecond
	laterMax = 30 * time.Second
)

// localRun runs the blocks of a segment in this process. It uses no node, whose links would copy each byte several times. Each block
// has a goroutine, which run waits for.
type localRun struct {
	*segment
	handler  *cmdchain.Handler
	in       *os.File
	slots    chan struct{}             // has a place for each block that runs
	size     atomic.Int64              // bytes that the commands take in the time for a block
	quickest atomic.Int64              // nanoseconds of the quickest block, which are mostly those of the start
	resume   atomic.Pointer[time.Time] // No new block begins before this, since a command has exited 75.
	warned   sync.Once                 // of that

	sizing sync.Mutex
	sizer  chunksize.Sizer // It is used with Config.Divides.
	ended  chan struct{}   // a flag: an attempt has ended

	writing sync.Mutex
	writer  *writer
}

// run gives out blocks until the segment ends, which cancels ctx.
func (l *localRun) run(ctx context.Context) {
	var blocks sync.WaitGroup
	defer l.writer.Close()
	defer blocks.Wait()
	cutter := text.NewAdaptiveSplitter(l.cutter)
	l.cut = func(ctx context.Context) ([]byte, error) { return cutter.Next(ctx, l.blockSize(), l.buffer) }
	if l.cfg.Divides && l.cfg.Procs > 1 {
		l.portion = l.portionOf
	}
	var began time.Time
	for {
		r := stream.Record{ID: stream.ID{Seq: l.seq}, Attempt: 1}
		var err error
		if r.Out, _, err = l.Next(ctx); err != nil {
			return
		}
		if resume := l.resume.Load(); resume != nil && wait.Sleep(ctx, time.Until(*resume)) != nil {
			return
		}
		if !l.enter(ctx) {
			return
		}
		if r.ID.Seq == 0 {
			began = time.Now()
		}
		blocks.Go(func() { l.work(ctx, r) })
		if l.first != nil {
			l.awaitMeasure(ctx, began)
		}
	}
}

// portionOf returns how many of a block's remaining lines the commands get next.
func (l *localRun) portionOf(left int) int {
	l.sizing.Lock()
	defer l.sizing.Unlock()
	return l.sizer.NextSize(left, l.cfg.Procs)
}

// awaitMeasure waits until a process is free, so that the next portion is sized by the newest times. Shortly after the first block began
// it waits for all processes, since a cheap program needs no others for its first lines.
func (l *localRun) awaitMeasure(ctx context.Context, began time.Time) {
	early, cancel := context.WithDeadline(ctx, began.Add(chunksize.ParallelizeDelay))
	defer cancel()
	for len(l.slots) > 0 && early.Err() == nil {
		_ = wait.For(early, l.ended)
	}
	for len(l.slots) == cap(l.slots) && ctx.Err() == nil {
		_ = wait.For(ctx, l.ended)
	}
}

// blockSize is the size to which blocks may grow now. Those of an unknown program do not, since its next lines may take much longer
// than the last. Towards the end of a file they shrink, so that all processes end together.
func (l *localRun) blockSize() int {
	if !l.cfg.Pure || l.cfg.RecordMax < stream.RecordBytesMax {
		return 0
	}
	size := min(l.size.Load(), l.blockMax()-text.DefaultMaxBlockBytes) // The cutter may read so much beyond a block.
	if left := tap.Unread(l.in); left > 0 {
		size = min(size, max(left/int64(l.cfg.Procs), size/tailShare))
	}
	return int(size)
}

// blockMax is the size at which the input's half of the memory holds a block for each process, the next one, and one that waits for its turn.
func (l *localRun) blockMax() int64 { return min(l.cfg.Memory/2/int64(l.cfg.Procs+2), grownMax) }

// buffer returns one for the next block.
func (l *localRun) buffer() []byte {
	select {
	case buf := <-l.spare:
		return buf
	default:
		return make([]byte, 0, l.blockMax())
	}
}

// enter takes a slot, unless the segment has ended.
func (l *localRun) enter(ctx context.Context) bool {
	select {
	case l.slots <- struct{}{}:
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}

// work makes the attempts at a block, the first in the slot that it was given. After the last one the handler returns no error.
func (l *localRun) work(ctx context.Context, r stream.Record) {
	later := wait.Backoff{Min: laterMin, Max: laterMax}
	for {
		began := time.Now()
		err := l.handler.HandleBlock(ctx, r, toWriter{l, r.ID})
		if err == nil && l.cfg.Divides {
			l.sizing.Lock()
			l.sizer.Observe(int(stream.Lines(r.Body[:len(r.Body)-1])), time.Since(began))
			l.sizing.Unlock()
		}
		<-l.slots
		wait.Notify(l.ended)
		if err == nil || ctx.Err() != nil {
			if !l.cfg.Spans { // Else the block is kept until its output is written.
				l.recycle(r.Body)
			}
			l.learn(len(r.Body), time.Since(began))
			return
		}
		pause := stream.Backoff{}.OrDefault().Pause(r.Attempt)
		if _, retry := stream.RetryAfter(err); retry {
			l.warned.Do(func() { l.cfg.Log.Warn("role tries again", "role", roleRun, "err", err) })
			pause = later.Next()
			l.resume.Store(new(time.Now().Add(pause)))
		} else {
			r.Attempt++
		}
		if wait.Sleep(ctx, pause) != nil || !l.enter(ctx) {
			return
		}
	}
}

// learn notes how long a block took. A block that took little time, much of it for the start, is no reason for smaller ones.
func (l *localRun) learn(bytes int, took time.Duration) {
	if quickest := l.quickest.Load(); quickest == 0 || int64(took) < quickest {
		l.quickest.Store(int64(took))
	}
	blockTime := min(startShare*time.Duration(l.quickest.Load()), blockTimeMax)
	size := int64(bytes) * int64(blockTime) / int64(max(took, 1))
	if took > blockTime || size > l.size.Load() {
		l.size.Store(size)
	}
}

// toWriter is the emitter of a block. It lends each piece to the writer.
type toWriter struct {
	run   *localRun
	block stream.ID
}

func (e toWriter) Emit(ctx context.Context, piece stream.Out) error {
	e.run.writing.Lock()
	defer e.run.writing.Unlock()
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return e.run.writer.Write(ctx, []stream.Record{{ID: e.block, Out: piece}}, stream.Seen{})
}

// EmitBatch is not used by the handler.
func (toWriter) EmitBatch(context.Context, []stream.Out) error { return errors.ErrUnsupported }

// Offer is not used by the handler.
func (toWriter) Offer(stream.Out) error { return errors.ErrUnsupported }

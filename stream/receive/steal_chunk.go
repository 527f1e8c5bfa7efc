package receive

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"weir/internal/base/jsonl"
	"weir/internal/base/wait"
	"weir/internal/failure/breaker"
	"weir/internal/failure/deadreason"
	"weir/internal/record/chunksize"
	"weir/stream"
	"weir/stream/internal/captured"
	"weir/stream/internal/errclass"
	"weir/stream/internal/handlercall"
	"weir/stream/internal/journal"
	"weir/stream/internal/rolectx"
	"weir/stream/wire"
)

// A block of slow lines would occupy one process while the role's other processes sit idle. The work stealer therefore
// splits such a block into chunks of lines, and runs them in parallel on this node. Other nodes can take chunks too
// (steal_owner.go). workStealer.enabled means that the role has such other nodes.
//
// The outputs of each chunk are captured, and are joined in line order when all chunks are done. Downstream roles thus
// see the same records as for the unsplit block, wherever timing has put the chunk boundaries.
//
// A node claims a chunk when it starts to run it, which has nothing to do with the claim on a partition. claimChunk
// increments the chunk's runningNodes, and splits off the lines beyond the requested size as a new chunk. A chunk's
// field units is its number of lines.

// cheapChunkLines marks lines as cheap to process: they are if the handler gets through at least this many in the time
// that one chunk should take. The blocks of a long-running program are then split only if other nodes can help.
const cheapChunkLines = 100

// canSplitBlocks reports whether the role's blocks may be split, and whether that has any benefit. It does if other
// nodes or other processes can run the chunks. It also does for a slow role with an output journal, which can then
// store the results chunk by chunk for reuse after a crash.
func (ws *workStealer) canSplitBlocks() bool {
	cfg := &ws.inlet.cfg
	// Splitting needs one output line for each input line (Sharing.Lines), or a program that is started for each block
	// and treats its lines independently (Sharing.Blocks). A sink (Serial), a merge or an ordered role never splits.
	splittable := cfg.Sharing.Lines && !cfg.singleAttempt() || cfg.Sharing.Blocks && !ws.splitDisabled
	return splittable && !cfg.Serial && ws.inlet.assembly == nil && (ws.enabled || ws.concurrency() > 1 || ws.inlet.journal.IsInUse())
}

// shouldSplit reports whether a batch that consists of one block with the given number of lines is processed in chunks.
// Chunks are sized by the handler's measured speed. A block that has failed before is unsuitable for that measurement,
// so it is split only if the speed is already known.
func (ws *workStealer) shouldSplit(b *handlerBatch, lines int) bool {
	measured := ws.chunkLines > 0
	if ws.inlet.cfg.Sharing.Blocks {
		measured = ws.sizer.HasSamples()
	}
	return ws.canSplitBlocks() && (measured || b.Records[0].Attempt == 1) && ws.nextChunkLines(lines) < lines
}

// nextChunkLines returns how many of a block's remaining lines go into the next chunk.
func (ws *workStealer) nextChunkLines(remaining int) int {
	switch {
	case ws.inlet.cfg.Sharing.Blocks:
		return ws.sizer.NextSize(remaining, ws.concurrency())
	case ws.chunkLines >= cheapChunkLines && !ws.enabled, ws.chunkLines > 1 && remaining <= 2*ws.chunkLines:
		return remaining
	}
	return max(ws.chunkLines, 1)
}

// freeWorkers returns how many more calls of the handler could run now. A handler loop is a goroutine that takes batches
// and calls the handler. The loop of a split block does not count as busy, because it only waits for its chunks.
func (ws *workStealer) freeWorkers() int {
	p := &ws.inlet.pool
	// Subtract the busy loops, the handlers that are past their deadline, the work that this node does for other nodes, and
	// its own running chunks.
	free := ws.concurrency() - (p.Loops - p.Idle) - p.Stuck - ws.remoteExecutions - ws.localChunks
	for _, cb := range ws.batches {
		if cb.isSplit {
			free++
		}
	}
	return free
}

// startLocalChunks starts chunks on this node while processes are free, beginning with the oldest block. The caller
// must hold Inlet.mu.
func (ws *workStealer) startLocalChunks() {
	if ws.inlet.halt.IsActive() { // the role is stopping, and starts no new calls
		return
	}
	free := ws.freeWorkers()
	if ws.localChunks == 0 { // unsplit batches must not starve the chunks
		free = max(free, 1)
	}
	for _, cb := range ws.batches {
		for ; free > 0 && cb.isSplit && (cb.localChunks == 0 || cb.runsInParallel) && cb.ctx.Err() == nil; free-- {
			i := cb.firstUnclaimed(math.MaxInt) // regardless of how many helper nodes have tried the chunk
			if i < 0 {
				break
			}
			cb.localChunks++
			ws.localChunks++
			go cb.runChunk(cb.claimChunk(i, ws.nextChunkLines(cb.chunks[i].units))) // the batch's handler loop waits for this goroutine
		}
	}
}

// applyJournaled completes the chunks whose outputs are in the output journal. No node may have started the block yet.
func (cb *chunkedBatch) applyJournaled(journaled []journal.Chunk) {
	in := cb.stealer.inlet
	for _, stored := range journaled {
		if rest := cb.chunks[len(cb.chunks)-1]; stored.First > rest.firstLine {
			// Split off the lines before the stored chunk, and undo the claim, because they still have to be run.
			cb.claimChunk(len(cb.chunks)-1, stored.First-rest.firstLine).runningNodes--
		}
		chunk := cb.claimChunk(len(cb.chunks)-1, stored.Lines)
		chunk.runningNodes--
		chunk.fromJournal = true
		chunk.setResult(stored.Outputs, 0) // 0: it took no calls
		in.journal.RecordHit(stored.Lines)
		in.rate.Refund(stored.Lines) // these lines do not count against the rate limit
	}
}

// waitForChunks drives a split block, and returns when all its chunks are done. After a failure, it returns once no
// chunk is running on this node.
func (cb *chunkedBatch) waitForChunks(ctx context.Context) error {
	ws := cb.stealer
	// The chunks of a block run one at a time at first, and in parallel only after ParallelizeDelay.
	parallelTimer := ws.inlet.mu.AfterFuncLocked(chunksize.ParallelizeDelay, func() {
		cb.runsInParallel = true
		ws.startLocalChunks()
	})
	defer parallelTimer.Stop()
	defer context.AfterFunc(ctx, func() { wait.Notify(cb.chunkReturned) })()
	for {
		ws.inlet.mu.Lock()
		if ctx.Err() != nil {
			cb.fail(context.Cause(ctx))
		}
		if ws.inlet.halt.IsActive() && !cb.isComplete() &&
			!slices.ContainsFunc(cb.chunks, func(chunk *workChunk) bool { return !chunk.done && chunk.runningNodes > 0 }) {
			cb.fail(errclass.ErrHalted)
		}
		ws.startLocalChunks()
		finished := cb.localChunks == 0 && (cb.err != nil || cb.isComplete())
		err := cb.err
		ws.inlet.mu.Unlock()
		if finished {
			return err
		}
		<-cb.chunkReturned
	}
}

// fail marks a split block as failed, unless it already is. No further chunks start.
func (cb *chunkedBatch) fail(err error) {
	if cb.err == nil {
		cb.err = err
		wait.Notify(cb.chunkReturned)
	}
}

// failChunk is like fail, for the error of a chunk. If several chunks fail, the one with the earliest lines determines
// the error, regardless of which failed first.
func (cb *chunkedBatch) failChunk(chunk *workChunk, err error) {
	if cb.err == nil || cb.failedChunk != nil && chunk.firstLine < cb.failedChunk.firstLine {
		cb.err, cb.failedChunk = err, chunk
		wait.Notify(cb.chunkReturned)
	}
}

// runChunk processes a chunk on this node.
func (cb *chunkedBatch) runChunk(chunk *workChunk) {
	ws := cb.stealer
	block := &cb.batch.Records[0]
	guard, hasBreaker := breaker.GuardOf[stream.Record](cb.ctx)
	outputs, calls, callErr := ws.runCaptured(rolectx.With(cb.ctx, rolectx.ChunkStart(chunk.firstLine)), cb.batch.receiver, chunk.inputRecords())
	err := callErr
	switch {
	case err == nil && !slices.ContainsFunc(outputs, captured.IsDeadLetter):
		if hasBreaker && !ws.inlet.cfg.Breaker.Caches && !jsonl.IsBlank(chunk.body) {
			guard.Succeeded(block)
		}
	case err != nil && cb.ctx.Err() == nil:
		if outputs, err = chunk.classifyFailure(err); err == nil {
			err = guard.LineFailed(block, chunk.firstLine+1, chunk.body, callErr)
		}
	}
	ws.inlet.mu.Lock()
	defer ws.inlet.mu.Unlock()
	if err == nil {
		chunk.setResult(outputs, calls)
	} else {
		cb.batch.Records[0].Calls.Add(calls) // a retry of the block will repeat these calls
		cb.failChunk(chunk, err)
	}
	cb.localChunks--
	ws.localChunks--
	ws.reportIdle(true) // true: a process has just become free
	wait.Notify(cb.chunkReturned)
}

// classifyFailure decides whether the failure of a chunk is final. If so, it returns the chunk's dead letter and its
// stderr lines as the chunk's outputs. Otherwise it returns an error, which fails the entire block.
func (chunk *workChunk) classifyFailure(err error) ([]wire.Record, error) {
	in, block := chunk.parent.stealer.inlet, &chunk.parent.batch.Records[0]
	if poison, ok := errors.AsType[*errclass.Poison](err); ok && in.cfg.Sharing.Lines && block.Attempt == 1 {
		return nil, poison.Err // the next attempt will isolate the bad line
	}
	_, retry := stream.RetryAfter(err)
	_, config := errors.AsType[*stream.ConfigError](err)
	if retry || config || !stream.IsPoison(err) && block.Attempt < in.cfg.Attempts {
		return nil, err
	}
	numbers := strconv.Itoa(chunk.firstLine + 1)
	if chunk.units > 1 {
		numbers += "-" + strconv.Itoa(chunk.firstLine+chunk.units)
	}
	switch {
	case !in.role.DeadLetters.HasDestination() && chunk.units == 1:
		return nil, fmt.Errorf("line %s of the record: %w", numbers, err)
	case !in.role.DeadLetters.HasDestination():
		return nil, err
	}
	header := make(map[string]string)
	maps.Copy(header, block.Header)
	header[stream.HeaderLine] = numbers
	header[stream.HeaderReason] = deadreason.Shorten(err.Error(), handlercall.MaxReasonBytes)
	header[stream.HeaderRole] = in.cfg.Role
	header[stream.HeaderAttempts] = strconv.Itoa(block.Attempt)
	outputs := []wire.Record{captured.Pack(0, stream.Out{Port: stream.PortDead, Body: chunk.body, Key: block.Key, Header: header}, nil)} // 0: an output of the first input
	if withStderr, ok := errors.AsType[stderrError](err); ok && in.cfg.Outlet.CheckOutput(&stream.Out{Port: stream.PortErr}) == nil {
		for line := range bytes.Lines(withStderr.StderrLines()) {
			outputs = append(outputs, captured.Pack(0, stream.Out{Port: stream.PortErr, Body: bytes.TrimSuffix(line, []byte{'\n'}), Key: block.Key, Header: block.Header}, nil))
		}
	}
	return outputs, nil
}

// stderrError is the error of a program that wrote to stderr before it failed.
type stderrError interface {
	error
	StderrLines() []byte
}

// recordBlockTime feeds the duration of a call into the chunk sizer, for a role that starts a program for each block.
func (ws *workStealer) recordBlockTime(b *handlerBatch, lines int) {
	if ws.inlet.cfg.Sharing.Blocks && b.Len() == 1 {
		ws.sizer.Observe(lines, time.Since(b.StartedAt))
	}
}

// wakeChunkOwners wakes the handler loops that wait for the chunks of a split block, so that they notice a halt.
func (ws *workStealer) wakeChunkOwners() {
	for _, cb := range ws.batches {
		wait.Notify(cb.chunkReturned)
	}
}

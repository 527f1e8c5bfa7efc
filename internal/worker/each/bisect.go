package each

import (
	"context"
	"errors"
	"time"

	"weir/internal/failure/breaker"
	"weir/internal/worker/callee"
	"weir/internal/worker/proc"
	"weir/stream"
)

// Limits of a bisection, which finds the bad lines of a block by running the program on ever smaller chunks of it. Finding
// one bad line among n takes 2 log2 n processes, or 20 for a block of a thousand lines.
const (
	// A chunk with at most maxLinearLines lines is run line by line instead of in halves. That takes as many processes
	// if one line is bad, and half as many if every other line is.
	maxLinearLines = 8
	// maxFailedChunks is how many chunks may fail without any success before a bisection gives up. It applies only if no
	// chunk of the previous bisected block succeeded either (runner.presumedBroken). A program that rejects everything is
	// thus tried line by line only once. In a role with a breaker and several attempts, the breaker decides instead.
	maxFailedChunks = 32
	// minChunkDeadline is the shortest time without progress that a chunk is allowed, unless the role's deadline is
	// shorter.
	minChunkDeadline = 30 * time.Second
)

// errAllChunksFail aborts a bisection in which every chunk fails.
var errAllChunksFail = errors.New("each part of the block fails")

// bisector finds the bad lines of a block on which a program has failed, so that one bad line does not turn its entire
// block into a dead letter.
//
//  1. It runs the program on each half of the block, and recursively on the halves of each chunk that fails.
//  2. It passes the output of each chunk that succeeds, and each line that fails by itself, to a Joiner.
type bisector struct {
	joiner *callee.Joiner
	runner *Runner
	record *stream.Record
	stdout *stdoutBuffer // output of the current chunk
	stderr *proc.StderrLines

	failedChunks int // excludes exit code 65 (bad data) and excess output, which do not suggest a broken program
	anySucceeded bool
}

// run bisects the record, which has the given number of lines and has failed with blockErr. As soon as it has no more
// processes to run, it calls releaseSlot, which frees the caller's slot in the semaphore for concurrent processes.
func (b *bisector) run(ctx context.Context, blockErr error, lines int, releaseSlot func()) error {
	if b.runner.Tracker.NonIdempotent { // The record is one message, and not a block.
		releaseSlot()
		return blockErr
	}
	*b.stderr = proc.StderrLines{Limit: b.stderr.Limit} // discard the block's stderr, which the chunks will print again
	// The record may itself be a chunk of a larger block, so its lines are numbered from stream.FirstLine.
	err := b.splitAndTry(ctx, b.record.Body, stream.FirstLine(ctx), lines, b.runner.Deadline)
	releaseSlot()
	allFailed := err == nil && !b.anySucceeded && b.failedChunks > 0
	if b.anySucceeded || allFailed {
		b.runner.presumedBroken.Store(allFailed)
	}
	if allFailed || errors.Is(err, errAllChunksFail) {
		return b.joiner.FailBlock(ctx, blockErr)
	}
	if err != nil {
		return err
	}
	return b.joiner.Finish(ctx)
}

// splitAndTry runs the program on both halves of a chunk, or on each of its lines if there are few.
func (b *bisector) splitAndTry(ctx context.Context, chunk []byte, firstLine, lines int, deadline time.Duration) error {
	// normalBlockBytes is the usual maximum size of a block, but some roles take larger ones. The deadline shrinks only once
	// the halves are below that size.
	if len(chunk) <= 2*normalBlockBytes {
		deadline = max(deadline/2, min(minChunkDeadline, deadline)) // half the work gets half the time
	}
	size := lines / 2
	if lines <= maxLinearLines {
		size = 1
	}
	for lines > 0 {
		if lines < 2*size {
			size = lines
		}
		var head []byte
		head, chunk = callee.SplitAfterLines(chunk, size)
		if err := b.tryChunk(ctx, head, firstLine, size, deadline); err != nil {
			return err
		}
		firstLine, lines = firstLine+size, lines-size
	}
	return nil
}

// tryChunk runs the program on one chunk. If the chunk fails permanently, it is split further, or becomes a dead letter
// if it is a single line.
func (b *bisector) tryChunk(ctx context.Context, chunk []byte, firstLine, lines int, deadline time.Duration) error {
	if err := stream.Pace(ctx, lines); err != nil { // wait for the role's rate limit
		return err
	}
	err := b.runner.runProcess(ctx, b.record, chunk, deadline, b.stdout, b.stderr)
	switch {
	case err == nil:
		b.anySucceeded = true
		b.joiner.PassLines(ctx, chunk)
		return b.joiner.AppendLarge(ctx, b.stdout.buf)
	case !b.runner.IsPermanentFailure(ctx, err, b.record.Attempt):
		return err
	}
	if stream.ExitCode(err) != proc.ExitDataErr && !errors.Is(err, proc.ErrOutputTooLarge) {
		b.failedChunks++
	}
	_, isGuarded := breaker.GuardOf[stream.Record](ctx)
	if b.failedChunks >= maxFailedChunks && !b.anySucceeded && b.runner.presumedBroken.Load() && (!isGuarded || b.runner.Attempts == 1) {
		return errAllChunksFail
	}
	if lines > 1 {
		return b.splitAndTry(ctx, chunk, firstLine, lines, deadline)
	}
	return b.joiner.FailLine(ctx, chunk, firstLine, err)
}

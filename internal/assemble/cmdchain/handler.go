package cmdchain

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"weir/internal/base/pipes"
	"weir/internal/connector/text"
	"weir/stream"
)

// `weir pipe` runs a chain of shell commands on each block of its input. Their output for one block is emitted in parts
// of a fixed size, which this package calls chunks. Each chunk is a record with these headers. Only the last chunk has
// an exit code and a reason.
const (
	headerChunkIndex = "piece"  // the chunk's index within the block's output, from 0
	headerExitCode   = "exit"   // exit code of the commands
	headerReason     = "reason" // the error message, if they failed
)

const (
	// ChunkBytes is the size of every chunk of a block's output except the last, which is smaller. Chunks are split at
	// fixed offsets, even within a line. A retry that prints the same output therefore produces the same chunks, and the
	// sink can drop those that it already has.
	ChunkBytes = 512 << 10
	// initialBufferBytes is the size of a block's first output buffer. It is small, because thousands of small blocks may
	// run concurrently.
	initialBufferBytes = 32 << 10
	// minHoldBackBytes is the minimum amount of output that is buffered before any is emitted. A failed block can be
	// retried only while none of its output has been emitted. For a large block, twice its size is buffered.
	minHoldBackBytes = 1 << 20
	// minPacedBlockBytes is the size of the smallest block that gets paced pipes. A paced pipe has an enlarged kernel
	// buffer, and is read or written at intervals instead of whenever it is ready, which saves CPU time. The size is four
	// times the capacity of an ordinary pipe.
	minPacedBlockBytes = 256 << 10
	// maxReasonBytes limits the value of headerReason, because all headers of a record must fit into 4 KiB.
	maxReasonBytes = 3 << 10
)

// Handler is the stream.Handler behind `weir pipe`. Each record is a block of input lines. The handler feeds the block
// to a fresh run of the commands, and emits their output in chunks of ChunkBytes. It holds the output back as long as
// it reasonably can, because a failed block can be retried only if none of its output has been emitted.
type Handler struct {
	// Commands is the chain that runs on each block.
	Commands []Step
	// Spans is set if the input is JSON whose values may span several lines. A failure of the commands may then just mean
	// that a block ended in the middle of a value. The handler therefore drops the output of a failed block, and reports
	// only the exit code. `weir pipe` then runs the commands a single time over that block and all the input after it.
	Spans bool
	// RecordMax is the maximum length of a line, in bytes.
	RecordMax int
	// End aborts the entire run with a fatal error. It is nil on a cluster, where the handler only returns its error, and
	// the node that runs it decides whether to retry the block or to fail the run.
	End func(error)

	// Begin is an optional hook that is called before each attempt at a block. The function that it returns is called
	// after the attempt.
	Begin func(block uint64) (end func())
	// Pace is an optional hook that is called before each chunk is emitted. It may block, in order to apply backpressure.
	Pace func(ctx context.Context, block uint64)
}

// chunkPool holds buffers of type *[ChunkBytes]byte. Output is stored in fixed-size buffers, because a growing buffer
// would produce garbage.
var chunkPool = sync.Pool{New: func() any { return new([ChunkBytes]byte) }}

// NewChunk returns an empty buffer with a capacity of ChunkBytes.
func NewChunk() []byte { return chunkPool.Get().(*[ChunkBytes]byte)[:0] }

// FreeChunk returns a buffer to the pool of NewChunk. It ignores buffers of any other capacity.
func FreeChunk(chunk []byte) {
	if cap(chunk) == ChunkBytes {
		chunkPool.Put((*[ChunkBytes]byte)(chunk[:ChunkBytes]))
	}
}

// MaxBlockBytes returns the maximum size of a block, including its final newline.
func MaxBlockBytes(maxRecordBytes int) int { return max(text.MaxPlannedBlockBytes, maxRecordBytes) + 1 }

// BlockMax returns the maximum size, in bytes, of a block that the handler accepts.
func (h *Handler) BlockMax() int { return MaxBlockBytes(h.RecordMax) }

// ParseChunkHeaders returns the index of an output chunk, and whether it is the last one of its block. cmdErr is not
// nil if it is the last chunk and the commands failed.
func ParseChunkHeaders(r *stream.Record) (index int, last bool, cmdErr *CommandError) {
	index, _ = strconv.Atoi(r.Header[headerChunkIndex])
	exitCode, last := r.Header[headerExitCode]
	if code, _ := strconv.Atoi(exitCode); code != 0 {
		cmdErr = &CommandError{Code: code, Reason: r.Header[headerReason]}
	}
	return index, last, cmdErr
}

// Handle implements stream.Handler. It processes the blocks of a batch sequentially.
func (h *Handler) Handle(ctx context.Context, b *stream.Batch) error {
	return stream.Each(h.HandleBlock).Handle(ctx, b)
}

// HandleBlock makes one attempt at running the commands on a block.
//
// If they fail, it returns an error so that the block is retried, unless a retry cannot help or some output has already
// been emitted. When no retry follows, it returns nil: the output is emitted anyway, and its last chunk reports the
// failure.
func (h *Handler) HandleBlock(ctx context.Context, r stream.Record, em stream.Emitter) error {
	if h.Begin != nil {
		defer h.Begin(r.ID.Seq)()
	}
	output := &blockOutput{emitter: em, throttle: h.Pace, blockSeq: r.ID.Seq,
		partialChunk: make([]byte, 0, initialBufferBytes), holdBackBytes: max(minHoldBackBytes, 2*len(r.Body))}
	defer func() { FreeChunk(output.partialChunk) }()
	err := h.runCommands(ctx, r.Body, output)
	header := map[string]string{headerExitCode: "0"}
	switch cmdErr, commandFailed := errors.AsType[*CommandError](err); {
	case err == nil:
	case !commandFailed:
		// The error is not a command's exit. It is fatal unless it is transient and nothing has been emitted yet.
		if _, retry := stream.RetryAfter(err); h.End != nil && (!retry || output.emittedChunks > 0) {
			h.End(err)
		}
		return err
	// The cases from here on handle a failed command. On a cluster, where End is nil, the fault may lie with this node. If
	// the block does not end in the middle of a JSON value, retry it until its attempts are used up.
	case h.Spans && h.End == nil && output.emittedChunks == 0 && r.Attempt < stream.AttemptsDefault && isCompleteJSON(r.Body):
		return errors.New(cmdErr.Reason)
	// Report the failure without any output, as described at Handler.Spans.
	case h.Spans:
		header[headerExitCode] = strconv.Itoa(cmdErr.Code)
		output.fullChunks, output.partialChunk = nil, output.partialChunk[:0]
	case output.emittedChunks == 0 && !cmdErr.final && cmdErr.Code == exitTempfail:
		return stream.Retry(0, err) // The command has exited with EX_TEMPFAIL. 0 requests no particular delay.
	case output.emittedChunks == 0 && !cmdErr.final && cmdErr.Code != exitBadData && r.Attempt < stream.AttemptsDefault:
		// Return only the text. A node acts on the exit code in a handler's error, and would take the code of the user's
		// command for one of weir's.
		return errors.New(cmdErr.Reason)
	default:
		header[headerExitCode], header[headerReason] = strconv.Itoa(cmdErr.Code), cmdErr.Reason[:min(len(cmdErr.Reason), maxReasonBytes)]
	}
	if err := output.emitFullChunks(ctx); err != nil {
		return err
	}
	return output.emitChunk(ctx, output.partialChunk, header)
}

// runCommands feeds a block to the commands, and collects their output. It uses paced pipes only for a large block,
// since the pauses would delay a small one.
func (h *Handler) runCommands(ctx context.Context, block []byte, output *blockOutput) error {
	mode := pipePolled // an ordinary pipe, on which a goroutine blocks in Go's poller
	if len(block) >= minPacedBlockBytes {
		// The kernel limits the total pipe capacity of each user, so a share of it must be reserved for enlarged pipes. If none
		// is left, use ordinary pipes.
		if lease := pipes.Take(); lease != nil {
			defer lease.Release()
			mode = pipePaced
		}
	}
	// feed is the first step of the chain, and collect the last. feed is marked as Pure, or free of side effects, which
	// allows Run to cancel it if the first command exits without reading the entire block.
	feed := Step{Pure: true, pipeMode: mode, Run: func(ctx context.Context, _, out *os.File) error {
		defer InterruptOnCancel(ctx, out)()
		var pacer pipePacer
		for len(block) > 0 {
			n, err := out.Write(block)
			if err := pacer.pauseIfWouldBlock(ctx, nil, n, err); err != nil {
				return err
			}
			block = block[n:]
		}
		return nil
	}}
	collect := Step{pipeMode: mode, upstreamDone: make(chan struct{}, 1)}
	collect.Run = func(ctx context.Context, in, _ *os.File) error { return output.collect(ctx, in, collect.upstreamDone) }
	return Run(ctx, nil, nil, slices.Concat([]Step{feed}, h.Commands, []Step{collect})...)
}

// isCompleteJSON reports whether a block is a sequence of complete JSON values.
func isCompleteJSON(block []byte) bool {
	values := json.NewDecoder(bytes.NewReader(block))
	var value json.RawMessage
	for {
		if err := values.Decode(&value); err != nil {
			return errors.Is(err, io.EOF)
		}
	}
}

// InterruptOnCancel makes reads and writes on our end of a pipe fail once ctx is done. Killing the command is not
// enough, because a process that it left behind may keep the other end open.
func InterruptOnCancel(ctx context.Context, pipe *os.File) (stop func() bool) {
	return context.AfterFunc(ctx, func() { _ = pipe.SetDeadline(time.Unix(1, 0)) }) // The pipe may already be closed.
}

// blockOutput buffers the output of one attempt at a block, and emits it in chunks.
type blockOutput struct {
	emitter       stream.Emitter
	throttle      func(context.Context, uint64) // Handler.Pace; may be nil
	blockSeq      uint64
	fullChunks    [][]byte // not emitted yet
	partialChunk  []byte   // the chunk being filled, which follows fullChunks
	holdBackBytes int      // nothing is emitted while less than this is buffered
	emittedChunks int
}

// collect reads a pipe until EOF. It emits chunks only when the buffered output reaches holdBackBytes. upstreamDone is
// signaled when the last command has closed the pipe, which ends any pause between reads.
func (o *blockOutput) collect(ctx context.Context, in *os.File, upstreamDone <-chan struct{}) error {
	defer InterruptOnCancel(ctx, in)()
	var pacer pipePacer
	for {
		n, err := in.Read(o.partialChunk[len(o.partialChunk):cap(o.partialChunk)])
		err = pacer.pauseIfWouldBlock(ctx, upstreamDone, n, err)
		o.partialChunk = o.partialChunk[:len(o.partialChunk)+n]
		switch len(o.partialChunk) {
		case ChunkBytes:
			o.fullChunks = append(o.fullChunks, o.partialChunk)
			o.partialChunk = NewChunk()
		case cap(o.partialChunk):
			o.partialChunk = append(NewChunk(), o.partialChunk...)
		}
		if err == nil && len(o.fullChunks)*ChunkBytes+len(o.partialChunk) >= o.holdBackBytes {
			err = o.emitFullChunks(ctx)
		}
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

// emitFullChunks emits all buffered chunks that are full, and frees them.
func (o *blockOutput) emitFullChunks(ctx context.Context) error {
	for ; len(o.fullChunks) > 0; o.fullChunks = o.fullChunks[1:] {
		chunk := o.fullChunks[0]
		if err := o.emitChunk(ctx, chunk, map[string]string{}); err != nil {
			return err
		}
		FreeChunk(chunk)
	}
	return nil
}

// emitChunk numbers a chunk, and sends it downstream.
func (o *blockOutput) emitChunk(ctx context.Context, chunk []byte, header map[string]string) error {
	header[headerChunkIndex] = strconv.Itoa(o.emittedChunks)
	o.emittedChunks++
	if o.throttle != nil {
		o.throttle(ctx, o.blockSeq)
	}
	return o.emitter.Emit(ctx, stream.Out{Body: chunk, Header: header})
}

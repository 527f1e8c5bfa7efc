package pipe

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"os"

	"weir/internal/assemble/cmdchain"
	"weir/internal/base/bytesize"
	"weir/internal/base/spillbuffer"
	"weir/stream"
)

// orderedWriter is the sink for shell commands that `weir pipe` runs in parallel. The commands process several blocks of
// input concurrently, and their output for a block arrives as a sequence of byte ranges, called chunks in this file. The
// writer puts these outputs back into the order of the blocks.
//
// The output of the head block, which is next in order, is written as it arrives. That of later blocks is buffered,
// first in memory and then in temporary files. With Config.Unordered, any block may become the head, but the outputs of
// two blocks are still never interleaved. The chunks of one block arrive in order, because one run of the commands sends
// all its chunks over the same link.
//
// weir's general ordered role would not work here. It receives nothing of a block until the commands have finished, so
// their entire output would have to fit into memory.
type orderedWriter struct {
	*parallelRun // the state that is shared with the tap that reads the blocks, including the blocks in flight
	out          *os.File

	headSeq      uint64                     // sequence number of the head block
	headStarted  bool                       // some of the head block's output has been written
	outputs      map[uint64]*bufferedOutput // by the sequence number of the block
	memoryBytes  int64                      // buffered output in memory
	spilledBytes int64                      // buffered output in files
	err          error                      // the first error
}

// bufferedOutput tracks the output of one block, and holds what has arrived before the block became the head.
type bufferedOutput struct {
	chunks     [][]byte               // in memory
	spillFile  spillbuffer.File       // holds the output that follows chunks
	totalBytes int64                  // in chunks and spillFile together
	nextIndex  int                    // index of the chunk that is expected next
	complete   bool                   // the last chunk has arrived
	cmdErr     *cmdchain.CommandError // set if the commands failed on the block
}

// Load implements stream.Sink. There is never an earlier run to resume.
func (*orderedWriter) Load(context.Context, uint64) ([]byte, error) { return nil, nil }

// Write implements stream.Sink. Each record is a chunk of output. The first error stops the run.
func (w *orderedWriter) Write(_ context.Context, rs []stream.Record, _ stream.Seen) error {
	for i := 0; i < len(rs) && w.err == nil; i++ {
		if w.err = w.acceptChunk(&rs[i]); w.err != nil {
			w.stop(w.err)
		}
		// Report the progress to w.spill, which limits the output in temporary files. While there is too much, it pauses all
		// blocks other than the head.
		w.spill.update(func() {
			w.spill.spilledBytes = w.spilledBytes
			w.spill.headSeq = w.headSeq
		})
	}
	return nil // w.stop has recorded the error. If it were returned, the node would report it a second time.
}

// acceptChunk writes a chunk if it belongs to the head block, and buffers it otherwise. If the chunk completes the head
// block, acceptChunk also writes the buffered output of the blocks that follow.
func (w *orderedWriter) acceptChunk(r *stream.Record) error {
	info, inflight := w.lookUpInflight(r.ID.Seq)
	o := w.outputs[r.ID.Seq]
	if !inflight || o != nil && o.complete {
		return nil // The block's output is already complete. A node died before the ack, and another node ran the block again.
	}
	if o == nil {
		o = new(bufferedOutput)
		w.outputs[r.ID.Seq] = o
	}
	var index int
	// If a node dies in the middle of a block, another node runs the block again from its start. Chunks that repeat earlier
	// ones exactly are dropped as duplicates before they get here. An unexpected index therefore means that the second run
	// printed something else.
	if index, o.complete, o.cmdErr = cmdchain.ParseChunkHeaders(r); index != o.nextIndex {
		divergedErr := &cmdchain.CommandError{Code: 1,
			Reason: "a node was lost in the middle of their output, and the commands printed something else on the next node"}
		return cmp.Or(o.cmdErr, divergedErr).WithLineRange(info.firstLine, info.lastLine)
	}
	o.nextIndex++
	if w.cfg.Unordered && !w.headStarted {
		w.headSeq = r.ID.Seq
	}
	if r.ID.Seq != w.headSeq {
		return w.bufferChunk(o, r.Body)
	}
	if _, err := w.out.Write(r.Body); err != nil {
		return err
	}
	// If the commands fail on this block and are run again, headBytesWritten tells how much of their output to skip.
	w.headBytesWritten += int64(len(r.Body))
	// While the head block is complete, remove it from the blocks in flight, and write what the next one has buffered.
	for w.headStarted = true; o.complete; w.headStarted = true {
		if err := w.completeBlock(w.headSeq, o.cmdErr); err != nil {
			return err
		}
		delete(w.outputs, w.headSeq)
		if o = w.advanceHead(); o == nil {
			return nil
		}
		if err := w.flushBuffered(o); err != nil {
			return err
		}
	}
	return nil
}

// advanceHead makes the next block the head, and returns its buffered output, or nil if none has arrived. With
// Config.Unordered, it picks any block that has output, and prefers a complete one.
func (w *orderedWriter) advanceHead() *bufferedOutput {
	w.headSeq, w.headStarted = w.headSeq+1, false
	if w.cfg.Unordered {
		for seq, o := range w.outputs {
			if w.headSeq = seq; o.complete {
				break
			}
		}
	}
	return w.outputs[w.headSeq]
}

// bufferChunk stores a chunk in memory, or in an unlinked temporary file if the memory limit has been reached.
func (w *orderedWriter) bufferChunk(o *bufferedOutput, chunk []byte) error {
	o.totalBytes += int64(len(chunk))
	// Output may use half of the memory limit. Once a block has spilled, its later chunks must follow in the file.
	if o.spillFile.Size() == 0 && w.memoryBytes+int64(len(chunk)) <= w.cfg.Memory/2 || len(chunk) == 0 {
		o.chunks, w.memoryBytes = append(o.chunks, copyChunk(chunk)), w.memoryBytes+int64(len(chunk))
		return nil
	}
	w.spilledBytes += int64(len(chunk))
	if hardLimit := spillHardLimitFactor * w.spill.softLimit; w.spilledBytes > hardLimit {
		return fmt.Errorf("more than %v of output waits for a slow block: raise --memory", bytesize.Bytes(hardLimit))
	}
	if _, err := o.spillFile.Write(chunk); err != nil {
		return fmt.Errorf("buffer out-of-order output: %w: set TMPDIR, or raise --memory", err)
	}
	return nil
}

// copyChunk copies a chunk, using a pooled buffer if the chunk is full-sized.
func copyChunk(chunk []byte) []byte {
	if len(chunk) < cmdchain.ChunkBytes {
		return bytes.Clone(chunk)
	}
	return append(cmdchain.NewChunk(), chunk...)
}

// flushBuffered writes and releases the buffered output of a block.
func (w *orderedWriter) flushBuffered(o *bufferedOutput) error {
	w.headBytesWritten += o.totalBytes
	for _, chunk := range o.chunks {
		w.memoryBytes -= int64(len(chunk))
		if _, err := w.out.Write(chunk); err != nil {
			return err
		}
		cmdchain.FreeChunk(chunk)
	}
	o.chunks = nil
	w.spilledBytes -= o.spillFile.Size()
	return o.spillFile.Drain(w.out)
}

// Close implements stream.Sink. It discards all output that is still buffered.
func (w *orderedWriter) Close() error {
	for _, o := range w.outputs {
		o.spillFile.Reset()
	}
	clear(w.outputs)
	return nil
}

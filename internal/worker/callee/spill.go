package callee

import (
	"bufio"
	"fmt"
	"os"

	"weir/internal/base/spillbuffer"
	"weir/internal/worker/calls"
	"weir/stream"
)

// spillWriteBytes is how much of small outputs is collected for one write.
const spillWriteBytes = 256 << 10

// spilledOutputs holds the outputs of a Buffer in an unlinked file. If nobody closes it, the garbage collector frees the file.
type spilledOutputs struct {
	file     spillbuffer.File
	writer   *bufio.Writer            // nil after close; repeats its first error, so that no output goes missing unnoticed
	rewrites []func(*stream.Out) bool // see Buffer.Rewrite
}

func newSpilledOutputs(dir string) *spilledOutputs {
	s := &spilledOutputs{file: spillbuffer.File{Dir: dir}}
	s.writer = bufio.NewWriterSize(&s.file, spillWriteBytes)
	return s
}

func (s *spilledOutputs) add(out stream.Out) error {
	if s.writer == nil {
		return spillError(os.ErrClosed)
	}
	return spillError(WriteOutput(s.writer, out, new(stream.Record)))
}

// forEach implements Buffer.ForEach.
func (s *spilledOutputs) forEach(visit func(stream.Out) error) error {
	if s.writer == nil {
		return spillError(os.ErrClosed)
	}
	if err := s.writer.Flush(); err != nil {
		return spillError(err)
	}
	for out, err := range ReadOutputs(s.file.Reader(), new(stream.Record)) {
		if err != nil {
			return spillError(err)
		}
		if !s.rewrite(&out) {
			continue
		}
		if err := visit(out); err != nil {
			return err
		}
	}
	return nil
}

func (s *spilledOutputs) rewrite(out *stream.Out) (keep bool) {
	for _, rewrite := range s.rewrites {
		if !rewrite(out) {
			return false
		}
	}
	return true
}

// close frees the file. s may be nil.
func (s *spilledOutputs) close() {
	if s != nil {
		s.writer = nil
		s.file.Reset()
	}
}

// spillError makes an error of the file a failed attempt. Waiting for space would repeat the call without end if its outputs
// are larger than the disk.
func spillError(err error) error {
	if err == nil {
		return nil
	}
	return calls.SingleRecordError(fmt.Sprintf("cannot keep the large outputs of a call on disk: %v", err))
}

package pipe

import (
	"context"
	"os"

	"weir/internal/base/spillbuffer"
	"weir/node/sink"
	"weir/stream"
)

// ConcatSink writes the outputs of several reducers of `weir mapreduce` to stdout, one after the other, without
// interleaving them. The first reducer that produces output writes to stdout directly. The output of each other one is
// buffered in an unlinked temporary file until Flush.
type ConcatSink struct {
	stream.Sink // writes to stdout

	sinks map[[2]uint64]stream.Sink // one per reducer, by the Source and Gen (generation) in the IDs of its records
	files []*spillbuffer.File
}

// NewConcatSink returns a ConcatSink that writes to os.Stdout.
func NewConcatSink() *ConcatSink {
	return &ConcatSink{Sink: sink.Writer(os.Stdout, "stdout"), sinks: make(map[[2]uint64]stream.Sink)}
}

// Write implements stream.Sink. It passes each run of consecutive records from one source to that source's sink.
func (s *ConcatSink) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	for len(rs) > 0 {
		sourceOf := func(i int) [2]uint64 { return [2]uint64{rs[i].ID.Source, rs[i].ID.Gen} }
		n := 1
		for n < len(rs) && sourceOf(n) == sourceOf(0) {
			n++
		}
		dest, err := s.sinkFor(sourceOf(0))
		if err == nil {
			err = dest.Write(ctx, rs[:n], seen)
		}
		if err != nil {
			return err
		}
		rs = rs[n:]
	}
	return nil
}

// sinkFor returns the sink for a source, and creates it on first use.
func (s *ConcatSink) sinkFor(source [2]uint64) (stream.Sink, error) {
	if len(s.sinks) == 0 {
		s.sinks[source] = s.Sink
	}
	if s.sinks[source] == nil {
		f := new(spillbuffer.File)
		if _, err := f.Write(nil); err != nil { // Create the file here, since a failure inside the sink could not be retried.
			return nil, sink.DiskFailed(os.TempDir(), err) // The error is retryable if the disk is full, and otherwise fatal.
		}
		s.files = append(s.files, f)
		s.sinks[source] = sink.Writer(f, os.TempDir())
	}
	return s.sinks[source], nil
}

// Flush copies the buffered outputs to stdout, and releases their files. Call it after the node has stopped.
func (s *ConcatSink) Flush() (err error) {
	for _, f := range s.files {
		if err == nil {
			err = f.Drain(os.Stdout)
		}
		f.Reset()
	}
	return err
}

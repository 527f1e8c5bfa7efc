package pipe

import (
	"context"
	"os"

	"weir/internal/base/spillbuffer"
	"weir/internal/connector/file/diskio"
	"weir/internal/connector/file/write"
	"weir/stream"
)

// ConcatSink writes the outputs of several reducers of `weir mapreduce` to stdout, one after the other, without
// interleaving them. The first reducer that produces output writes to stdout directly. The output of each other one is
// buffered in an unlinked temporary file until Flush.
//
// Each reducer is the source of its output records, so the source and the generation in a record's ID identify it.
type ConcatSink struct {
	stream.Sink // writes to stdout

	sinks map[[2]uint64]stream.Sink // one per reducer, by source and generation
	files []*spillbuffer.File
}

// NewConcatSink returns a ConcatSink that writes to os.Stdout.
func NewConcatSink() *ConcatSink {
	return &ConcatSink{Sink: write.Writer(os.Stdout, "stdout"), sinks: make(map[[2]uint64]stream.Sink)}
}

// Write implements stream.Sink. It passes each group of consecutive records from one reducer to that reducer's sink.
func (s *ConcatSink) Write(ctx context.Context, rs []stream.Record, dedupUpdate stream.Seen) error {
	for len(rs) > 0 {
		reducerOf := func(i int) [2]uint64 { return [2]uint64{rs[i].ID.Source, rs[i].ID.Gen} }
		n := 1
		for n < len(rs) && reducerOf(n) == reducerOf(0) {
			n++
		}
		dest, err := s.sinkFor(reducerOf(0))
		if err == nil {
			err = dest.Write(ctx, rs[:n], dedupUpdate)
		}
		if err != nil {
			return err
		}
		rs = rs[n:]
	}
	return nil
}

// sinkFor returns the sink for a reducer, and creates it on first use.
func (s *ConcatSink) sinkFor(reducer [2]uint64) (stream.Sink, error) {
	if len(s.sinks) == 0 {
		s.sinks[reducer] = s.Sink
	}
	if s.sinks[reducer] == nil {
		f := new(spillbuffer.File)
		// An empty write creates the file. Do that here, where a failure can be retried. The sink that write.Writer returns
		// treats every write error as fatal.
		if _, err := f.Write(nil); err != nil {
			return nil, diskio.ClassifyDiskError(os.TempDir(), err) // The error is retryable if the disk is full, and otherwise fatal.
		}
		s.files = append(s.files, f)
		s.sinks[reducer] = write.Writer(f, os.TempDir())
	}
	return s.sinks[reducer], nil
}

// Flush copies the buffered outputs to stdout, and releases their files. Call it after the node has stopped.
func (s *ConcatSink) Flush() (err error) {
	for _, f := range s.files {
		if err == nil {
			err = f.Drain(os.Stdout) // copies the file's contents
		}
		f.Reset()
	}
	return err
}

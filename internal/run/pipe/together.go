package pipe

import (
	"context"
	"os"

	"weir/internal/base/spillbuffer"
	"weir/node/sink"
	"weir/stream"
)

// ConcatSink is the sink of several reducers. What the first one prints goes to stdout at once. What each other one prints waits in a file
// without a name, until Flush.
type ConcatSink struct {
	stream.Sink // of stdout

	sinks map[[2]uint64]stream.Sink // by source and generation
	files []*spillbuffer.File
}

// NewConcatSink makes one that writes to stdout.
func NewConcatSink() *ConcatSink {
	return &ConcatSink{Sink: sink.Writer(os.Stdout, "stdout"), sinks: make(map[[2]uint64]stream.Sink)}
}

// Write gives each run of records to the sink of its source.
func (t *ConcatSink) Write(ctx context.Context, rs []stream.Record, seen stream.Seen) error {
	for len(rs) > 0 {
		from := func(i int) [2]uint64 { return [2]uint64{rs[i].ID.Source, rs[i].ID.Gen} }
		n := 1
		for n < len(rs) && from(n) == from(0) {
			n++
		}
		to, err := t.sinkOf(from(0))
		if err == nil {
			err = to.Write(ctx, rs[:n], seen)
		}
		if err != nil {
			return err
		}
		rs = rs[n:]
	}
	return nil
}

func (t *ConcatSink) sinkOf(source [2]uint64) (stream.Sink, error) {
	if len(t.sinks) == 0 {
		t.sinks[source] = t.Sink
	}
	if t.sinks[source] == nil {
		f := new(spillbuffer.File)
		if _, err := f.Write(nil); err != nil { // This creates the file. A failure inside the sink could not be retried.
			return nil, sink.DiskFailed(os.TempDir(), err)
		}
		t.files = append(t.files, f)
		t.sinks[source] = sink.Writer(f, os.TempDir())
	}
	return t.sinks[source], nil
}

// Flush writes what waits. Call it when the node has ended.
func (t *ConcatSink) Flush() (err error) {
	for _, f := range t.files {
		if err == nil {
			err = f.Drain(os.Stdout)
		}
		f.Reset()
	}
	return err
}

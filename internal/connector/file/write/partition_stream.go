package write

import (
	"context"
	"fmt"
	"slices"

	"weir/internal/connector"
	"weir/internal/connector/file/textformat"
	"weir/stream"
)

// csvStreamSink writes CSV to a byte stream, such as a pipe or a terminal. It reuses partitionedSink, the core of the sinks
// that distribute lines over many files, for buffering, column inference and encoding. In this file, a partition is the
// buffer for one output file, not a part of a tap's input. A csvStreamSink has just one.
//
// A partitionedSink flushes by calling two methods of its target, which here is the csvStreamSink. For files, stage writes
// the data so that it can be rolled back, and publish makes it visible. A pipe has no way to hold data back, so here stage
// writes the rows for good, and publish does nothing.
type csvStreamSink struct {
	*partitionedSink
	out           stream.Sink
	headerWritten bool
}

// CSVWriter returns a sink that encodes JSON lines as CSV and passes the text to out, a sink that writes to a pipe or a
// terminal.
func CSVWriter(env connector.SinkEnv, out stream.Sink) stream.Sink {
	// The template for file names is empty, because this sink creates no files.
	s := &csvStreamSink{partitionedSink: newPartitionedSink(PartitionedConfig{SinkEnv: env}, ""), out: out}
	s.target = s
	return s
}

// openCSVStream opens a sink for a path that is not a regular file, such as a named pipe. Only CSV can be written there.
// cfg.Template, normally a template for file names, is that path.
func openCSVStream(cfg PartitionedConfig) (stream.Sink, error) {
	if !cfg.CSV {
		return nil, &stream.ConfigError{Err: fmt.Errorf("%s is not a regular file: choose another name", cfg.Template)}
	}
	out, err := OpenFile(FileConfig{Path: cfg.Template})
	if err != nil {
		return nil, err
	}
	return CSVWriter(cfg.SinkEnv, out), nil
}

func (s *csvStreamSink) stage(ctx context.Context, partitions []*partition) error {
	if len(partitions) == 0 {
		return nil
	}
	text := partitions[0].encoded[0] // one partition, with one buffer of CSV text
	if !s.headerWritten {
		text = slices.Concat(s.format.Header(), text)
		s.headerWritten = true
	}
	// The text already ends with a newline, so out must not add one. out keeps no dedup set, hence the empty update.
	return s.out.Write(ctx, []stream.Record{{Out: stream.Out{Body: text, Header: textformat.NoNewlineHeader()}}}, stream.Seen{})
}

func (s *csvStreamSink) publish(context.Context) error { return nil }
func (s *csvStreamSink) close() error                  { return s.out.Close() }

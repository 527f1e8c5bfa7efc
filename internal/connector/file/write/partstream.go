package write

import (
	"context"
	"fmt"
	"slices"

	"weir/internal/connector"
	"weir/stream"
)

// partStream is the sink of CSV for a pipe or a terminal.
type partStream struct {
	*parts
	to     stream.Sink
	headed bool
}

// CSVWriter returns a sink that gives CSV to a Writer.
func CSVWriter(env connector.SinkEnv, to stream.Sink) stream.Sink {
	s := &partStream{parts: newParts(PartitionedConfig{SinkEnv: env}, ""), to: to}
	s.target = s
	return s
}

// openPartStream opens a path that is no regular file.
func openPartStream(cfg PartitionedConfig) (stream.Sink, error) {
	if !cfg.CSV {
		return nil, &stream.ConfigError{Err: fmt.Errorf("%s is no regular file: choose another name", cfg.Template)}
	}
	to, err := OpenFile(FileConfig{Path: cfg.Template})
	if err != nil {
		return nil, err
	}
	return CSVWriter(cfg.SinkEnv, to), nil
}

func (s *partStream) stage(ctx context.Context, all []*partition) error {
	if len(all) == 0 {
		return nil
	}
	text := all[0].data[0]
	if !s.headed {
		text = slices.Concat(s.format.header, text)
		s.headed = true
	}
	return s.to.Write(ctx, []stream.Record{{Out: stream.Out{Body: text, Header: NoNewlineHeader()}}}, stream.Seen{})
}

func (s *partStream) publish(context.Context) error { return nil }
func (s *partStream) close() error                  { return s.to.Close() }

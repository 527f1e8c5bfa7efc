package taps

import (
	"context"
	"testing"

	"weir/internal/failure/exitcode"
	"weir/stream"
)

// restartingReader is a reader whose input starts over at each record.
type restartingReader struct {
	stream.Reader
	starts int
}

func (r *restartingReader) Next(context.Context) (stream.Out, stream.Position, error) {
	r.starts++
	return stream.Out{}, nil, nil
}

func TestRereadGuardCoversFirstGeneration(t *testing.T) {
	r := new(restartingReader)
	tap := new(Reader)
	tap.Role.Counted.By = "total"
	tap.caps.Replaced = func(string) int { return r.starts }
	g := tap.newRereadGuard(&partitionRun{part: new(partitionState)})
	if g == nil {
		t.Fatal("a partition without a ledger has no guard")
	}
	g.Reader = r
	if _, _, err := g.Next(t.Context()); stream.ExitCode(err) != exitcode.Config {
		t.Errorf("an input that starts over gives %v", err)
	}
}

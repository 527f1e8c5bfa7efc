package runner

import (
	"context"
	"testing"

	"weir/consensus/state"
	"weir/internal/failure/exitcode"
	"weir/stream"
	"weir/topology"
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
	rr := new(roleRunner)
	rr.cfg.Counted.By = "total"
	rr.caps.Replaced = func(string) int { return r.starts }
	g := newTapRunner(rr).newRereadGuard(&partitionRun{part: new(tapPartition)})
	if g == nil {
		t.Fatal("a partition without a ledger has no guard")
	}
	g.Reader = r
	if _, _, err := g.Next(t.Context()); stream.ExitCode(err) != exitcode.Config {
		t.Errorf("an input that starts over gives %v", err)
	}
}

func TestTapFailsIfOldReleaseSplitsItsInput(t *testing.T) {
	for _, c := range []struct {
		reads, logged string
		older, stops  bool
	}{
		{"s3://b/*", "s3://b/*#7", true, true},
		{"s3://b/*", "s3://b/*#7", false, false},
		{"s3://b/*", "s3://b/x*#7", true, false},
		{"s3://b/*#1", "s3://b/*#17", true, false},
	} {
		rr := &roleRunner{nodeEnv: new(nodeEnv), key: Key{Pipeline: "p", Role: "in"}, partitions: []*tapPartition{{name: c.reads}}}
		rr.caps.Conform = func([]string, bool) {}
		rr.Older = func(topology.NodeID) bool { return c.older }
		p := state.Pipeline{Claims: []state.Claim{{Role: "in", Partition: c.reads}, {Role: "in", Partition: c.logged}}}
		p.Name = "p"
		s := &state.State{Roster: []topology.Node{{ID: "a", Roles: []string{"in"}}}, Pipelines: []state.Pipeline{p}}
		if err := newTapRunner(rr).checkPartitionScheme(s); (stream.ExitCode(err) == exitcode.Config) != c.stops {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}

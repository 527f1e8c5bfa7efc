package receive

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"weir/internal/record/fileref"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/sinkhandler"
	"weir/topology"
)

// oneFileRefReader is a numberedReader whose second record is a reference.
type oneFileRefReader struct{ numberedReader }

func (r *oneFileRefReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	out, position, err := r.numberedReader.Next(ctx)
	if r.at == 2 {
		ref := fileref.Ref{Kind: fileref.Input, Size: 1 << 30, Digest: strings.Repeat("0", 32)}
		out.Header = map[string]string{stream.HeaderRecord: stream.RecordFile, fileref.Header: ref.String()}
	}
	return out, position, err
}

func TestFileRefReachesOnlyConsumers(t *testing.T) {
	for name, tc := range map[string]struct {
		consumes        bool
		wantDeadLetters int32
	}{
		"consumer":     {true, 0},
		"another role": {false, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			r, budget, sink := newTestRig(t), datapath.NewBudget(0), newMemorySink()
			defer r.stop()
			var deadLetters atomic.Int32
			in := r.inlet(InletConfig{
				Role: "sink", Handler: sinkhandler.New(sinkhandler.Config{Sink: sink}), Serial: true, Attempts: 1, ConsumesFileRefs: tc.consumes,
				Dead: func(context.Context, stream.Letter) error { deadLetters.Add(1); return nil },
			})
			tap := r.outlet("tap", budget, "", "sink")
			near, far := net.Pipe()
			hello := datapath.Hello{Link: topology.Link{Pipeline: "p", Edge: topology.Edge{From: "tap", To: "sink"}, To: "n1"}}
			r.group.Go(func() { _ = tap.Serve(r.ctx, near, hello, nil) })
			link, err := Accept(far)
			if err != nil {
				t.Fatal(err)
			}
			r.group.Go(func() { _ = in.Serve(r.ctx, link, "sender") })
			_, done := r.source(tap, budget, &oneFileRefReader{numberedReader{n: 3}})
			if err := <-done; err != nil || deadLetters.Load() != tc.wantDeadLetters || len(sink.bodies) != 3-int(tc.wantDeadLetters) {
				t.Errorf("%s: %d dead letters, and the sink has %v: %v", name, deadLetters.Load(), sink.bodies, err)
			}
		})
	}
}

package receive

import (
	"context"
	"fmt"
	"net"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/mux"
	"weir/stream/sinkhandler"
	"weir/topology"
)

// TestGatherFigures compares the throughput of a merge, and of an ordered sink, with that of the same graph with plain
// edges. The variants alternate within one run.
func TestGatherFigures(t *testing.T) {
	tier.In(t, tier.Figures)
	const rounds, d = 5, time.Second
	pipe := quicPipe(t)
	run := func(graph string, gather map[string]*datapath.Assembly) float64 {
		roles := make(map[string]testRole)
		for _, name := range []string{"a", "b", "c"} {
			roles[name] = testRole{handler: copier, gather: gather[name], capacity: 512}
		}
		if gather["c"] != nil {
			roles["c"] = testRole{gather: gather["c"], capacity: 512, handler: stream.Each(func(ctx context.Context, r stream.Record, e stream.Emitter) error { return e.Emit(ctx, r.Parts[0].Out) })}
		}
		sink := sinkhandler.New(sinkhandler.Config{Sink: discardSink{}})
		roles["sink"] = testRole{sink: sink, gather: gather["sink"]}
		cl := newTestCluster(t, graph, roles)
		cl.rig.pipe = pipe
		for _, name := range cl.pipeline.Graph.Roles() {
			if name != "tap" {
				cl.start(topology.NodeID(name + "1"))
			}
		}
		r := &fixedSizeReader{body: make([]byte, 128)}
		s, done := cl.rig.source(cl.tap, cl.budget, r)
		defer time.AfterFunc(d, func() { r.stop.Store(true) }).Stop()
		begun := cpuTime()
		cl.waitForSource(done)
		return float64(s.Stats().Acked) / (cpuTime() - begun).Seconds()
	}
	for _, c := range []struct {
		what, graph string
		gather      map[string]*datapath.Assembly
		want        float64
	}{
		{"in the order of the tap", "tap -> a -> sink", map[string]*datapath.Assembly{"sink": {Order: true}}, 0.7},
		{"merged", "tap -> a, b -> c -> sink", map[string]*datapath.Assembly{"c": {}}, 0.5},
	} {
		var all, ratios []float64
		for range rounds {
			plain, gathered := run(c.graph, nil), run(c.graph, c.gather)
			all, ratios = append(all, gathered), append(ratios, gathered/plain)
		}
		fmt.Printf("| records of 128 bytes, %s | %.2f M records a CPU second, %.2f of the same without that |\n", c.what, median(all)/1e6, median(ratios))
		tier.AtLeast(t, "records "+c.what+", share of the rate with plain edges", median(ratios), c.want)
	}
}

// quicPipe returns a function that creates the two ends of a QUIC stream between two sockets of this process.
func quicPipe(t *testing.T) func() (net.Conn, net.Conn) {
	secret := make([]byte, 32)
	near, _, err := newBenchProcess("near", secret)
	if err != nil {
		t.Fatal(err)
	}
	far, addr, err := newBenchProcess("far", secret)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { near.close(); far.close() })
	accepted := make(chan net.Conn)
	far.mux.Handle(mux.KindLink+1, func(ctx context.Context, _ mux.Peer, c net.Conn) {
		accepted <- c
		<-ctx.Done()
	})
	return func() (net.Conn, net.Conn) {
		conn, err := near.mux.Open(near.ctx, "far", addr, mux.KindLink+1)
		if err != nil {
			t.Fatal(err)
		}
		return conn, <-accepted
	}
}

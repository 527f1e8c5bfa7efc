package stream_test

import (
	"context"
	"errors"
	"net"
	"sync"

	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/receive"
	"weir/stream/send"
	"weir/stream/sinkhandler"
	"weir/topology"
)

// passThrough is a handler that emits its input unchanged.
var passThrough = stream.Each(func(ctx context.Context, r stream.Record, out stream.Emitter) error { return out.Emit(ctx, r.Out) })

// run reads a tap to its end, and passes its records through a handler into a sink, all within this process. A node
// does the same with links to other nodes.
func run(tap stream.Tap, h stream.Handler, s stream.Sink) error {
	ctx, stop := context.WithCancel(context.Background())
	var g sync.WaitGroup
	defer g.Wait()
	defer stop()
	budget := datapath.NewBudget(0)
	toWork, toOut := topology.Edge{From: "tap", To: "work"}, topology.Edge{From: "work", To: "out"}
	outlet := func(e topology.Edge) *send.Outlet {
		return send.NewOutlet(send.OutletConfig{Pipeline: "example", Role: e.From, Edges: []topology.Edge{e}, Budget: budget})
	}
	read, made := outlet(toWork), outlet(toOut)
	sink := sinkhandler.New(sinkhandler.Config{Sink: s})
	work := receive.NewInlet(receive.InletConfig{Role: "work", Handler: h, Outlet: made, Budget: budget})
	out := receive.NewInlet(receive.InletConfig{Role: "out", Handler: sink, Serial: true, OnLowWater: sink.ForgetBelow, Budget: budget})
	link := func(from *send.Outlet, e topology.Edge, to *receive.Inlet) {
		here, there := net.Pipe()
		g.Go(func() { _ = to.Run(ctx) })
		g.Go(func() {
			if l, err := receive.Accept(there); err == nil {
				_ = to.Serve(ctx, l, "here")
			}
		})
		hello := datapath.Hello{Link: topology.Link{Pipeline: "example", Edge: e, From: "here", To: "here"}, Generation: 1}
		g.Go(func() { _ = from.Serve(ctx, here, hello, nil) })
	}
	link(read, toWork, work)
	link(made, toOut, out)

	partitions, err := tap.Partitions(ctx)
	for _, name := range partitions {
		r, openErr := tap.Open(ctx, name, nil)
		if openErr != nil {
			return openErr
		}
		source := send.NewSource(send.SourceConfig{
			ID: stream.SourceID("example", "tap", name), Gen: 1, Partition: name, Reader: r, Outlet: read, Budget: budget,
		})
		err = errors.Join(err, source.Run(ctx, ctx), r.Close())
	}
	return err
}

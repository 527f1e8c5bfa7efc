package send_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/receive"
	"weir/stream/send"
	"weir/topology"
)

// emptyRecords is a stream.Reader of records without a body.
type emptyRecords struct{ left int }

func (r *emptyRecords) Next(context.Context) (stream.Out, stream.Position, error) {
	if r.left--; r.left < 0 {
		return stream.Out{}, nil, io.EOF
	}
	return stream.Out{}, nil, nil
}

func (*emptyRecords) Done(stream.Position, error) {}
func (*emptyRecords) Close() error                { return nil }

// Each isolated suspect gets a node of its own, with as many in parallel as there are nodes. A tap that is briefly
// partitioned from all nodes, and again while its suspects are in flight, recovers quickly.
func TestIsolatedSuspectIsAloneOnItsNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const nodes, takes = 3, time.Second
		var group sync.WaitGroup
		defer group.Wait()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		b, edge := datapath.NewBudget(0), topology.Edge{From: "tap", To: "map"}
		tap := send.NewOutlet(send.OutletConfig{Pipeline: "p", Role: "tap", Edges: []topology.Edge{edge}, Budget: b})
		slow := stream.Each(func(context.Context, stream.Record, stream.Emitter) error { time.Sleep(takes); return nil })
		var ins [nodes]*receive.Inlet
		for i := range ins {
			ins[i] = receive.NewInlet(receive.InletConfig{Role: "map", Handler: slow, Budget: b, Capacity: 60}) // a capacity that yields enough isolated suspects
			group.Go(func() { _ = ins[i].Run(ctx) })
		}
		// openLinks returns a function that breaks all links, and waits until the tap has noticed.
		openLinks := func(generation uint64) (sever func()) {
			var conns []net.Conn
			var senders sync.WaitGroup
			for i, in := range ins {
				here, there := net.Pipe()
				conns = append(conns, here, there)
				l := topology.Link{Pipeline: "p", Edge: edge, From: "n0", To: topology.NodeID(fmt.Sprint("n", i))}
				senders.Go(func() { _ = tap.Serve(ctx, here, datapath.Hello{Link: l, Generation: generation}, nil) })
				group.Go(func() {
					if incoming, err := receive.Accept(there); err == nil {
						_ = in.Serve(ctx, incoming, "n0")
					}
				})
			}
			group.Go(senders.Wait)
			return func() {
				for _, conn := range conns {
					conn.Close()
				}
				senders.Wait()
			}
		}
		sever, done := openLinks(1), make(chan error, 1)
		source := send.NewSource(send.SourceConfig{ID: 1, Gen: 1, Reader: &emptyRecords{left: 500}, Outlet: tap, Budget: b})
		group.Go(func() { done <- source.Run(ctx, ctx) })
		for generation := range uint64(2) {
			time.Sleep(takes * 3 / 2)
			sever()
			sever = openLinks(generation + 2)
		}
		lonely, start := 0, time.Now()
		for tap.Stats()[0].Suspects > 0 {
			waiting, accompanied := tap.IsolatedSuspects()
			if lonely = max(lonely, waiting); accompanied > 0 {
				t.Errorf("at %v, %d isolated suspects are on a node with other suspects", time.Since(start), accompanied)
			}
			time.Sleep(time.Millisecond)
		}
		// Other suspects come before and after the isolated ones. maxSerialSuspects of them take suspectIntervalBusy
		// each.
		if took, most := time.Since(start), 30*time.Second+time.Duration(lonely)*takes/nodes; lonely < 50 || took > most {
			t.Errorf("with %d isolated suspects it took %v, want %v at most", lonely, took, most)
		} else {
			t.Logf("with %d isolated suspects it took %v", lonely, took)
		}
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	})
}

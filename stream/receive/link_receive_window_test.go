package receive

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/internal/linkio"
	"weir/stream/internal/memory"
	"weir/stream/wire"
	"weir/topology"
)

// However many links lead to a role that has stopped reading, the bytes that wait in the transport stay within the
// node's budget. All records arrive when the role continues.
func TestUnreadBytesOfAllLinksFitBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, budget, resume := newTestRig(t), datapath.NewBudget(1<<20), make(chan struct{})
		unread := r.useWAN(time.Millisecond, 5)
		const links, records = 12, 40
		stall := stream.Each(func(_ context.Context, rec stream.Record, _ stream.Emitter) error {
			if rec.ID.Seq > 0 {
				<-resume
			}
			return nil
		})
		in := r.inlet(InletConfig{Role: "sink", Handler: stall, Serial: true, Capacity: 2048, Budget: budget, Deadline: time.Hour})
		var sources []chan error
		for i := range links {
			tapBudget := datapath.NewBudget(0)
			tap := r.outlet("tap", tapBudget, "", "sink")
			r.linkFrom(topology.NodeID(fmt.Sprint("tap", i)), tap, "tap", "sink", in, "n1")
			_, done := r.source(tap, tapBudget, newSampleData(records, 32<<10, false))
			sources = append(sources, done)
		}
		time.Sleep(time.Minute) // virtual time: the senders fill their windows
		if n := unread.Load(); n == 0 || n > budget.Max() {
			t.Errorf("%d bytes are unread, with a budget of %d", n, budget.Max())
		}
		close(resume)
		for _, done := range sources {
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
		r.stop()
		if n := budget.Memory.InboundLinks.Load(); n != 0 || !budget.Empty() {
			t.Errorf("after all links have closed, the budget counts %d links and %d bytes", n, budget.Held())
		}
	})
}

// Idle links do not slow down a busy one on a LAN.
func TestBusyLinkReservesFullWindow(t *testing.T) {
	budget, now := datapath.NewBudget(0), time.Now()
	budget.Memory.InboundLinks.Add(255)
	window := linkio.NewReceiveWindow(memory.ReceiveWindows{Budget: &budget.Memory}, true, now)
	base := window.Size()
	window.Resize(linkio.ReadSample{TakenAt: now.Add(linkio.MinWindowSampleTime), Read: 1 << 20}, 100*time.Microsecond, nil)
	if base != 32<<10 || window.Size() != wire.WindowBytes || budget.Held() != wire.WindowBytes-base {
		t.Errorf("the window grew from %d to %d bytes, of which %d are reserved", base, window.Size(), budget.Held())
	}
}

package node

import (
	"net"
	"testing"
	"testing/synctest"
	"time"

	"weir/consensus/state"
	"weir/stream/datapath"
	"weir/stream/mux"
	"weir/stream/send"
	"weir/topology"
)

// A role may stop and start again before the sender of a link notices the change in the cluster state. The link must
// close when the role stops, so that the sender opens a new link to the restarted role.
func TestLinkEndsWithItsRole(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, stop := runSingleNode(t, "tap -> sink", []Role{{Name: "sink", Sink: newCountingSink()}})
		time.Sleep(10 * time.Second)
		ours, theirs := net.Pipe()
		edge := topology.Edge{From: "tap", To: "sink"}
		o := send.NewOutlet(send.OutletConfig{Pipeline: "p", Role: "tap", Edges: []topology.Edge{edge}, Budget: datapath.NewBudget(0)})
		ended := make(chan error, 1)
		hello := datapath.Hello{Link: topology.Link{Pipeline: "p", Edge: edge, From: n.ID(), To: n.ID()}, Boot: 1, Generation: 1}
		go func() { ended <- o.Serve(t.Context(), ours, hello, nil) }() // returns when the role stops
		go n.runner.HandleLink(t.Context(), mux.Peer{ID: n.ID()}, theirs)
		time.Sleep(time.Second)
		select {
		case err := <-ended:
			t.Fatalf("the link ended before its role: %v", err)
		default:
		}
		if err := n.consensus.Propose(t.Context(), state.Fail("p", "a test", 1)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		select {
		case <-ended:
		default:
			t.Error("the link outlives its role")
			ours.Close()
		}
		stop()
	})
}

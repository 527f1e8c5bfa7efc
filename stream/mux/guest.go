package mux

import (
	"context"
	"crypto/rand"
	"sync"

	"weir/topology"
)

// AsGuest lets a node contact its peers anonymously, for example to check whether another node already uses its node ID.
// Connecting under its real ID would make the peers close their connections to an earlier incarnation with that ID,
// which may still be running.
//
// A Mux manages all QUIC connections of a node. AsGuest calls fn with a temporary second Mux, the guest, which dials from
// m's socket under a random ID and accepts no requests. The guest's connections close when fn returns or ctx is done.
// AsGuest must be called while m.Run is running.
func (m *Mux) AsGuest(ctx context.Context, fn func(guest *Mux)) error {
	// Any boot number will do, because the ID is new. Slack extends timeouts while this machine is overloaded.
	guest, err := New(Config{Conn: m.cfg.Conn, Secret: m.cfg.Secret, ID: topology.NodeID("guest-" + rand.Text()), Boot: 1, Slack: m.cfg.Slack})
	if err != nil {
		return err
	}
	guest.transport = m.transport // A socket can have only one QUIC transport.
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { guest.runTasks(ctx) }) // runs the guest's dials until cancel
	fn(guest)
	cancel()
	wg.Wait()
	return nil
}

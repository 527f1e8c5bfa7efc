package mux

import (
	"context"
	"crypto/rand"
	"sync"

	"weir/topology"
)

// AsGuest lets a node contact its peers anonymously, for example to check whether its ID is already in use.
// Connecting under its real ID would make the peers close their connections to an earlier incarnation with that ID,
// which may still be running.
//
// AsGuest calls fn with a temporary Mux that dials from m's socket under a random ID, and serves nothing. The
// guest's connections close when fn returns or ctx is done. AsGuest must be called while Run is running.
func (m *Mux) AsGuest(ctx context.Context, fn func(guest *Mux)) error {
	// Any boot number will do, because the ID is new. The guest shares m's allowance for scheduling delays (Slack).
	guest, err := New(Config{Conn: m.cfg.Conn, Secret: m.cfg.Secret, ID: topology.NodeID("guest-" + rand.Text()), Boot: 1, Slack: m.cfg.Slack})
	if err != nil {
		return err
	}
	guest.transport = m.transport
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { guest.runTasks(ctx) }) // runs the guest's dials until cancel
	fn(guest)
	cancel()
	wg.Wait()
	return nil
}

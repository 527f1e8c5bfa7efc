package mux

import (
	"context"
	"crypto/rand"
	"sync"

	"weir/topology"
)

// AsGuest calls visit with a Mux that dials from this one's socket under a random name, and serves nothing. Its connections end with
// visit or ctx. They displace no others, as those of a later start of a node do. Call it while Run runs.
func (m *Mux) AsGuest(ctx context.Context, visit func(guest *Mux)) error {
	guest, err := New(Config{Conn: m.cfg.Conn, Secret: m.cfg.Secret, ID: topology.NodeID("guest-" + rand.Text()), Boot: 1, Slack: m.cfg.Slack})
	if err != nil {
		return err
	}
	guest.tr = m.tr
	ctx, cancel := context.WithCancel(ctx)
	var working sync.WaitGroup
	working.Go(func() { guest.runPosted(ctx) }) // ended by cancel
	visit(guest)
	cancel()
	working.Wait()
	return nil
}

package node

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"weir/consensus"
	"weir/internal/exitcode"
	"weir/stream/mux"
	"weir/topology"
)

// A name may pass from one disk to the next. All nodes take the start with the highest boot number for the node of that name, and drop
// their connections to the others. So a new disk takes its first number from the clock, and makes sure that the name is free before it
// speaks under it.

// nameWait is how long a new node waits for its seeds, and then for another node of its name: a handshake and a State on a slow network.
const nameWait = 2 * time.Second

// maySucceed reports whether another node may have had this one's name. The names of callers and of weir up are their own.
func (c Config) maySucceed() bool {
	return c.ID != "" && len(c.Join) > 0 && c.Together == 0 && !slices.Contains(c.Tags, topology.TagCaller)
}

// firstBoot returns the boot number of a node's first start.
func (c Config) firstBoot() uint64 {
	if !c.maySucceed() {
		return 1
	}
	return uint64(max(1, time.Now().UnixMilli()))
}

// checkName returns an error if this node has no log yet and its name is not free. If no seed answers, awaitDuplicate decides later.
func (n *Node) checkName(ctx context.Context) error {
	n.newcomer = n.consensus.State().LogID == 0
	if !n.newcomer || !n.cfg.maySucceed() {
		return nil
	}
	var taken error
	err := n.mux.AsGuest(ctx, func(guest *mux.Mux) {
		s, holder := n.peekAtSeeds(ctx, guest)
		if known, in := s.Node(n.self.ID); holder == "" && in && known.Addr != n.self.Addr {
			if peer := n.meet(ctx, guest, known.Addr); peer.ID == n.self.ID && peer.Boot != n.self.Boot {
				holder = known.Addr
			}
		}
		if holder != "" {
			taken = &DuplicateError{ID: n.self.ID, Addr: holder}
		} else {
			taken = n.outdated(s)
		}
	})
	return cmp.Or(err, taken)
}

// peekAtSeeds asks all seeds at once. It returns the first State that comes, else an empty one, and the address of a seed that is an
// earlier node of this name.
func (n *Node) peekAtSeeds(ctx context.Context, guest *mux.Mux) (s *consensus.State, holder string) {
	addrs := n.candidates(ctx)
	ctx, cancel := context.WithTimeout(ctx, nameWait)
	defer cancel()
	states := make([]*consensus.State, len(addrs))
	holders := make([]string, len(addrs))
	var group sync.WaitGroup
	for i, addr := range addrs {
		group.Go(func() { // ended by cancel or nameWait
			switch peer := n.meet(ctx, guest, addr); {
			case peer.ID == "":
				return
			case peer.ID == n.self.ID && peer.Boot < n.self.Boot:
				holders[i] = addr
			default:
				states[i] = peekAt(ctx, guest, peer)
			}
			if holders[i] != "" || states[i] != nil {
				cancel()
			}
		})
	}
	group.Wait()
	return cmp.Or(cmp.Or(states...), new(consensus.State)), cmp.Or(holders...)
}

// meet returns the node at an address, or the zero value if none answers in time.
func (n *Node) meet(ctx context.Context, guest *mux.Mux, addr string) mux.Peer {
	var knocking sync.WaitGroup
	defer knocking.Wait()
	ctx, cancel := context.WithTimeout(ctx, nameWait)
	defer cancel()
	if !n.simulated() {
		knocking.Go(func() { // ended by cancel
			if knock(ctx, addr) != nil {
				cancel()
			}
		})
	}
	peer, _ := guest.Resolve(ctx, addr)
	return peer
}

// peekAt returns the State of a connected peer, or nil if it has none or does not tell it.
func peekAt(ctx context.Context, guest *mux.Mux, peer mux.Peer) *consensus.State {
	conn, err := guest.Open(ctx, peer.ID, peer.Addr, mux.KindWatch)
	if err != nil {
		return nil
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	s, err := consensus.Peek(conn)
	if err != nil {
		return nil
	}
	return s
}

// outdated returns an error if the cluster will not admit this start, since it has given it up or has seen a later one.
func (n *Node) outdated(s *consensus.State) error {
	var last consensus.Departure
	for _, d := range s.Departed {
		if d.ID == n.self.ID && d.Boot >= last.Boot {
			last = d
		}
	}
	known, _ := s.Node(n.self.ID)
	switch latest := max(known.Boot, last.Boot); {
	case n.runner.Leaving(), known.Boot <= n.self.Boot && last.Boot < n.self.Boot:
		return nil
	case latest == n.self.Boot && last.GaveUp:
		return n.evicted()
	case n.newcomer:
		return n.startAfter(latest)
	}
	return &DuplicateError{ID: n.self.ID, Kept: true}
}

// evicted returns the error that ends a node that was given up. If a person has done that, a service manager must not bring it back.
func (n *Node) evicted() error {
	err := &DuplicateError{ID: n.self.ID, Kept: n.cfg.DataDir != "", Evicted: true}
	if n.cfg.Ephemeral {
		return exitcode.Wrap(exitcode.Busy, err)
	}
	return err
}

// startAfter gives the next start in this data dir a number above boot, and returns the error that ends this one.
func (n *Node) startAfter(boot uint64) error {
	if n.dir.path != "" {
		n.dir.Boot = boot
		if err := n.dir.write(); err != nil {
			return err
		}
	}
	return exitcode.Wrap(exitcode.Busy, &DuplicateError{ID: n.self.ID})
}

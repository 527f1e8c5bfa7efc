package node

import (
	"cmp"
	"context"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"weir/gossip"
)

const (
	// expectMax is the greatest Config.Expect. Each waiting node asks all others.
	expectMax = 1000
	// formPause is the shortest pause between two attempts to form the cluster. Each other node adds up to as much at random, since
	// attempts that overlap spoil each other.
	formPause = 100 * time.Millisecond
	// seedLookUpWait is how long the name of a seed may take to resolve while the node runs.
	seedLookUpWait = 2 * time.Second
	// votersDefault is the default of Config.Voters.
	votersDefault = 3
)

// expects reports whether the node takes part in forming a cluster.
func (c Config) expects() bool { return c.Expect > 0 && len(c.Join) > 0 && !c.Ephemeral }

// form tries to make a cluster with the other nodes until this one belongs to any. It logs what it waits for: when that changes, and
// once a minute.
func (n *Node) form(ctx context.Context) {
	var said string
	var saidAt time.Time
	for pause := time.Duration(0); !n.joined(ctx, pause) && ctx.Err() == nil; {
		addrs := n.candidates(ctx)
		pause = formPause + rand.N(formPause*time.Duration(1+len(addrs)))
		if len(n.withLog()) > 0 {
			continue // Consensus watches these nodes.
		}
		why := n.consensus.Form(ctx, n.cfg.Expect, cmp.Or(n.cfg.Voters, votersDefault), addrs)
		if why != "" && ctx.Err() == nil && (why != said || time.Since(saidAt) > saidEvery) {
			n.log.Warn("waiting for a cluster", "why", why)
			said = why
			saidAt = time.Now()
		}
	}
}

// candidates returns the addresses of the seeds and of the living members, without this node's own.
func (n *Node) candidates(ctx context.Context) []string {
	addrs := lookUpSeeds(ctx, n.cfg.Join)
	for _, m := range n.gossip.Members() {
		if m.State == gossip.StateAlive && !n.ignoresLogOf(m) {
			addrs = append(addrs, m.Addr)
		}
	}
	slices.Sort(addrs)
	return slices.DeleteFunc(slices.Compact(addrs), func(addr string) bool { return addr == n.self.Addr })
}

// lookUpSeeds returns all addresses that the seeds have now. A name without any stays as it is.
func lookUpSeeds(ctx context.Context, seeds []string) []string {
	ctx, cancel := context.WithTimeout(ctx, seedLookUpWait)
	defer cancel()
	found := make([][]string, len(seeds))
	var group sync.WaitGroup
	for i, seed := range seeds {
		found[i] = []string{seed}
		if _, err := netip.ParseAddrPort(seed); err == nil {
			continue
		}
		group.Go(func() { // ended by seedLookUpWait
			host, port, _ := net.SplitHostPort(seed) // checkSeed has accepted it
			ips, err := net.DefaultResolver.LookupHost(ctx, host)
			if err != nil {
				return
			}
			found[i] = nil
			for _, ip := range ips {
				found[i] = append(found[i], net.JoinHostPort(ip, port))
			}
		})
	}
	group.Wait()
	return slices.Concat(found...)
}

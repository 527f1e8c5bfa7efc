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
	// maxExpectedNodes is the upper limit of Config.Expect (--expect), the number of nodes that must be present before they
	// create a cluster. It is limited because every waiting node contacts all the others.
	maxExpectedNodes = 1000
	// minBootstrapDelay is the shortest delay between two attempts to bootstrap the cluster. Overlapping attempts of
	// different nodes make each other fail, so a random delay is added: up to this much for each node that takes part.
	minBootstrapDelay = 100 * time.Millisecond
	// seedLookupTimeout bounds the DNS lookups of seeds, the --join addresses, while the node is running.
	seedLookupTimeout = 2 * time.Second
	// defaultVoters is the default of Config.Voters.
	defaultVoters = 3
)

// takesPartInBootstrap reports whether the node takes part in bootstrapping a cluster with --expect.
func (c Config) takesPartInBootstrap() bool { return c.Expect > 0 && len(c.Join) > 0 && !c.Ephemeral }

// runBootstrap implements --expect, which lets identically configured nodes create a cluster without an operator
// running weir cluster init. It repeats the bootstrap protocol of package consensus with all known nodes until this
// node belongs to a cluster. It logs the reason for waiting whenever that changes, and otherwise once a minute.
func (n *Node) runBootstrap(ctx context.Context) {
	var lastReason string
	var loggedAt time.Time
	// waitJoined serves as the delay between attempts, and returns true as soon as the node belongs to a cluster.
	for delay := time.Duration(0); !n.waitJoined(ctx, delay) && ctx.Err() == nil; {
		addrs := n.candidateAddrs(ctx)
		delay = minBootstrapDelay + rand.N(minBootstrapDelay*time.Duration(1+len(addrs)))
		if len(n.membersWithRaftLog()) > 0 {
			continue // A cluster exists already, and consensus will fetch its log from these nodes.
		}
		// Form makes one attempt to bootstrap the cluster. If that fails, it returns what the nodes are waiting for.
		reason := n.consensus.Form(ctx, n.cfg.Expect, cmp.Or(n.cfg.Voters, defaultVoters), addrs)
		if reason != "" && ctx.Err() == nil && (reason != lastReason || time.Since(loggedAt) > repeatWarningInterval) {
			n.log.Warn("waiting for a cluster", "why", reason)
			lastReason = reason
			loggedAt = time.Now()
		}
	}
}

// candidateAddrs returns the sorted, distinct addresses of the seeds (the --join addresses) and of the live gossip
// members, excluding this node's own.
func (n *Node) candidateAddrs(ctx context.Context) []string {
	addrs := resolveSeeds(ctx, n.cfg.Join)
	for _, m := range n.gossip.Members() {
		// Skip the members whose Raft log this node would not adopt. Those are the ephemeral nodes, which may be left over from
		// a cluster whose voters no longer exist.
		if m.State == gossip.StateAlive && !n.shouldIgnoreLogOf(m) {
			addrs = append(addrs, m.Addr)
		}
	}
	slices.Sort(addrs)
	return slices.DeleteFunc(slices.Compact(addrs), func(addr string) bool { return addr == n.self.Addr })
}

// resolveSeeds returns all addresses that the seeds currently resolve to. A seed that does not resolve is returned
// unchanged.
func resolveSeeds(ctx context.Context, seeds []string) []string {
	ctx, cancel := context.WithTimeout(ctx, seedLookupTimeout)
	defer cancel()
	resolved := make([][]string, len(seeds))
	var group sync.WaitGroup
	for i, seed := range seeds {
		resolved[i] = []string{seed}
		if _, err := netip.ParseAddrPort(seed); err == nil {
			continue
		}
		group.Go(func() { // bounded by seedLookupTimeout
			host, port, _ := net.SplitHostPort(seed) // already checked by validateSeed
			ips, err := net.DefaultResolver.LookupHost(ctx, host)
			if err != nil {
				return
			}
			resolved[i] = nil
			for _, ip := range ips {
				resolved[i] = append(resolved[i], net.JoinHostPort(ip, port))
			}
		})
	}
	group.Wait()
	return slices.Concat(resolved...)
}

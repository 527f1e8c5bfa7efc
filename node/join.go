package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"weir/gossip"
	"weir/internal/base/platform"
	"weir/internal/base/wait"
	"weir/node/internal/links"
	"weir/stream/mux"
	"weir/topology"
)

const (
	// seedProbeInterval is the delay between two rounds of probing the seed nodes, or seeds, whose addresses --join gives.
	// The probes only serve to tell the user what the node is waiting for: consensus and gossip find the cluster on their own.
	seedProbeInterval = time.Second
	// raftLogTimeout is how long the node waits for the Raft log from a seed that responds, before it concludes that the seed
	// belongs to no cluster. The log can take one second to arrive on a busy machine, and the rest is a margin.
	raftLogTimeout = 2 * time.Second
	// groupStartLogTimeout is how long a node that was launched together with its seed waits for the Raft log before it
	// probes at all. The seed's address cannot be mistyped then, so a delay most likely means that the machine is busy.
	groupStartLogTimeout = 15 * time.Second
	// leaderWarningDelay is how long a cluster may be leaderless before the node logs a warning: several elections.
	leaderWarningDelay = 3 * time.Second
	// repeatWarningInterval is how often the node repeats a warning about what it is waiting for.
	repeatWarningInterval = time.Minute
	// udpProbeTimeout is how long probeUDP waits for a response. It is a little more than the three seconds after which the
	// kernel gives up an ARP lookup and reports the host as unreachable (arp(7)).
	udpProbeTimeout = 3300 * time.Millisecond
)

// errSeedHasNoCluster is the diagnosis for a seed that responds but has provided no Raft log.
var errSeedHasNoCluster = errors.New(
	"it belongs to no cluster yet: unless the nodes have --expect, run weir cluster init on one of them")

// joinError reports why a node found no cluster within Config.JoinWait.
type joinError struct{ reason string }

func (e *joinError) Error() string { return e.reason }

// ExitCode returns EX_UNAVAILABLE from sysexits.h.
func (e *joinError) ExitCode() int { return 69 }

// monitorJoin explains to the user why a starting node is not in a cluster yet. Gossip and consensus do the actual
// joining. Meanwhile monitorJoin probes the seeds to find the reason for the delay. It logs each reason when it first
// appears, and then every minute.
//
// With --expect N, N nodes bootstrap a new cluster together. monitorJoin then also runs that bootstrap in the background.
//
// If Config.JoinWait is set, the reasons are not logged, and the last one is returned as a *joinError after that time.
func (n *Node) monitorJoin(ctx context.Context) error {
	if n.consensus.State().LogID != 0 { // the node has a Raft log, so it already belongs to a cluster
		return n.warnWhileLeaderless(ctx)
	}
	if len(n.cfg.Join) == 0 {
		return nil
	}
	if n.cfg.takesPartInBootstrap() {
		var bootstrap sync.WaitGroup
		defer bootstrap.Wait()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		bootstrap.Go(func() { n.runBootstrap(ctx) }) // stopped by cancel
	}
	var loggedReasons []string // reasons logged since loggedAt
	var loggedAt time.Time
	startedAt := time.Now()
	// cfg.Together is the number of nodes that were launched together with this one, including itself, or 0 if unknown.
	joined := n.cfg.Together > 0 && n.waitJoined(ctx, groupStartLogTimeout)
	for ; !joined; joined = joined || n.waitJoined(ctx, seedProbeInterval) {
		reason, causes := n.probeSeeds(ctx)
		logTimeout := time.Duration(0)
		if errors.Is(causes, errSeedHasNoCluster) {
			logTimeout = raftLogTimeout + n.mux.PathSlack("")
		}
		joined = n.waitJoined(ctx, logTimeout)
		switch {
		case ctx.Err() != nil:
			return nil
		case joined, n.consensus.Receiving(): // the cluster's state has arrived, or is being transferred
			continue
		case n.cfg.JoinWait > 0 && time.Since(startedAt) < n.cfg.JoinWait && !n.isSecretRejected(causes):
			continue
		case n.cfg.JoinWait > 0:
			return &joinError{cmp.Or(reason, fmt.Sprintf("%d nodes have not formed a cluster", n.cfg.Expect))}
		case time.Since(loggedAt) > repeatWarningInterval:
			loggedReasons, loggedAt = nil, time.Now()
		}
		if reason != "" && !slices.Contains(loggedReasons, reason) {
			n.log.Warn("waiting for a cluster", "why", reason)
			loggedReasons = append(loggedReasons, reason)
		}
	}
	n.log.Info("joined the cluster", "cluster", n.mux.ClusterID(), "log", fmt.Sprintf("%016x", n.consensus.State().LogID))
	return n.warnWhileLeaderless(ctx)
}

// isSecretRejected reports whether the only seed uses another cluster secret, in which case waiting cannot help.
func (n *Node) isSecretRejected(causes error) bool {
	return len(n.cfg.Join) == 1 && errors.Is(causes, mux.ErrOtherCluster)
}

// warnWhileLeaderless logs which voters are missing until this node has contact with a leader. It logs first after
// leaderWarningDelay, and then once a minute.
func (n *Node) warnWhileLeaderless(ctx context.Context) error {
	var loggedAt time.Time
	// Quorum reports whether this node knows of a leader that was active within the last few seconds.
	for wait.Sleep(ctx, leaderWarningDelay) == nil && !n.consensus.Quorum() {
		if time.Since(loggedAt) < repeatWarningInterval {
			continue
		}
		voters := n.consensus.State().Voters
		missing := slices.Clone(voters)
		for _, m := range n.gossip.Members() {
			if m.State == gossip.StateAlive {
				missing = slices.DeleteFunc(missing, func(id topology.NodeID) bool { return id == m.ID })
			}
		}
		n.log.Warn("waiting for a majority of the voters to elect a leader", "voters", voters, "away", missing, "serves", "nothing yet")
		loggedAt = time.Now()
	}
	return nil
}

// waitJoined waits up to timeout for this node to belong to a cluster, and reports whether it does.
func (n *Node) waitJoined(ctx context.Context, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return wait.Until(ctx, n.consensus.Changed, func() bool { return n.consensus.State().LogID != 0 }) == nil
}

// probeSeeds probes all seeds concurrently. It returns a message that lists each distinct reason once, with the seeds
// that it applies to.
func (n *Node) probeSeeds(ctx context.Context) (summary string, causes error) {
	reasons, errs := make([]string, len(n.cfg.Join)), make([]error, len(n.cfg.Join))
	var group sync.WaitGroup
	for i, seed := range n.cfg.Join {
		group.Go(func() { reasons[i], errs[i] = n.probeSeed(ctx, seed) }) // bounded by the dial timeout
	}
	group.Wait()
	var parts []string
	for i, reason := range reasons {
		if reason == "" || slices.Contains(reasons[:i], reason) {
			continue
		}
		var seeds []string
		for j := range reasons {
			if reasons[j] == reason {
				seeds = append(seeds, n.cfg.Join[j])
			}
		}
		parts = append(parts, strings.Join(seeds, ", ")+": "+reason)
	}
	return strings.Join(parts, "; "), errors.Join(errs...)
}

// probeSeed returns the reason why seed has not brought this node into a cluster. It returns "" if there is nothing to
// report, as when one of several seeds is this node itself.
func (n *Node) probeSeed(ctx context.Context, seed string) (reason string, cause error) {
	udpResult := make(chan error, 1)
	probeCtx, stopUDPProbe := context.WithCancel(ctx)
	defer stopUDPProbe()
	go func() { // canceled by stopUDPProbe, and awaited below
		if n.isSimulated() {
			udpResult <- nil // a simulated network has no other sockets
			return
		}
		udpResult <- probeUDP(probeCtx, seed)
	}()
	// Dial the seed over QUIC and identify the node there. The UDP probe is needed only to explain a dial that times out.
	peer, err := n.mux.Resolve(ctx, seed)
	if err == nil || !errors.Is(err, mux.ErrNoAnswer) {
		stopUDPProbe()
	}
	udpErr := <-udpResult
	switch {
	case err == nil && n.cfg.takesPartInBootstrap():
		return "", nil // runBootstrap reports what is missing
	case err == nil && peer.ID == n.self.ID && len(n.cfg.Join) > 1:
		return "", nil // all nodes are started with the same list of seeds
	case err == nil && peer.ID == n.self.ID:
		return "that is this node itself, which belongs to no cluster: join another, or run weir cluster init", nil
	case err == nil:
		return errSeedHasNoCluster.Error(), errSeedHasNoCluster
	case errors.Is(err, mux.ErrNoAnswer) && udpErr != nil:
		err = udpErr
	case errors.Is(err, mux.ErrNoAnswer) && links.TooNarrow(seed): // the kernel knows that the path's MTU is too small for QUIC
		// PathHint returns advice on raising the MTU.
		return links.PathHint(seed), err
	}
	// mux.Resolve prefixes its errors with the seed, which the caller already names.
	return strings.TrimPrefix(explainDialError(err), "resolve "+seed+": "), err
}

// explainDialError turns a network error into a sentence that tells the user what to check.
func explainDialError(err error) string {
	dnsErr, isDNS := errors.AsType[*net.DNSError](err)
	switch {
	case isDNS:
		return fmt.Sprintf("the name does not resolve, is it spelled right? (%v)", dnsErr)
	case errors.Is(err, syscall.ECONNREFUSED):
		return "nobody listens on that UDP port: is the node started, and the port right?"
	case errors.Is(err, syscall.EHOSTUNREACH), errors.Is(err, syscall.ENETUNREACH):
		return "there is no way to that address: is it right, and the network up?"
	case errors.Is(err, syscall.EPERM):
		return "this machine's own firewall forbids UDP to it: allow it there"
	case errors.Is(err, mux.ErrNoAnswer):
		return "no answer: is a node running there, is the address right, and its UDP port open in every firewall between?"
	}
	return err.Error()
}

// probeUDP sends one byte to seed from a separate, connected UDP socket. Unlike the node's own socket, a connected one
// receives ICMP errors. The returned error therefore tells more than a timeout does: the port is closed, the host is
// unreachable, or whatever responds is not a weir node. The result is nil if nothing came back.
func probeUDP(ctx context.Context, seed string) error {
	conn, err := (&net.Dialer{Control: platform.EnableICMPErrors}).DialContext(ctx, "udp", seed)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if err := conn.SetDeadline(time.Now().Add(udpProbeTimeout)); err != nil {
		return err
	}
	if _, err := conn.Write([]byte{0}); err != nil { // a weir node counts such a packet and drops it
		return err
	}
	var b [1]byte
	if _, err := conn.Read(b[:]); err == nil {
		return mux.ErrNotWeir
	} else if ne, ok := errors.AsType[net.Error](err); !ok || !ne.Timeout() {
		return err
	}
	return nil
}

// validateSeed rejects a seed that does not have the form HOST:PORT.
func validateSeed(seed string) error {
	host, port, err := net.SplitHostPort(seed)
	if n, portErr := strconv.ParseUint(port, 10, 16); err != nil || host == "" || portErr != nil || n == 0 {
		return &usageError{fmt.Sprintf("--join %s: expected HOST:PORT, such as 10.0.0.1%s", seed, defaultPort)}
	}
	return nil
}

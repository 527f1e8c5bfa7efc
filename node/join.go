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
	"weir/node/links"
	"weir/stream/mux"
	"weir/topology"
)

const (
	// seedsEvery is the pause between two rounds of asking the seeds. The answers only tell people what this node waits for:
	// consensus and gossip find the cluster by themselves.
	seedsEvery = time.Second
	// logWait is how long the log of a seed that answers may take to come: a second on a busy machine, and a second more.
	logWait = 2 * time.Second
	// togetherLogWait is the same among nodes that start together. Their seed is known to be right, so only a busy machine delays them.
	togetherLogWait = 15 * time.Second
	// leaderWait is how long a cluster may have no leader before this node says so: several elections.
	leaderWait = 3 * time.Second
	// saidEvery is how often this node repeats what it waits for.
	saidEvery = time.Minute
	// knockWait is how long an answer to a bare packet may take: the kernel looks for a machine in its own network for three
	// seconds (arp(7)).
	knockWait = 3300 * time.Millisecond
)

// noCluster says that a seed answers and has no cluster.
const noCluster = "it belongs to no cluster yet: unless the nodes have --expect, run weir cluster init on one of them"

// JoinError says why a node found no cluster.
type JoinError struct{ reason string }

func (e *JoinError) Error() string { return e.reason }

// ExitCode is EX_UNAVAILABLE of sysexits.h.
func (e *JoinError) ExitCode() int { return 69 }

// sayWaiting logs what this node waits for until it belongs to a cluster: each reason when it is new, and once a minute. A node with
// a JoinWait logs nothing, and returns the last reason after that time.
func (n *Node) sayWaiting(ctx context.Context) error {
	if n.consensus.State().LogID != 0 {
		return n.sayLeaderless(ctx)
	}
	if len(n.cfg.Join) == 0 {
		return nil
	}
	if n.cfg.expects() {
		var forming sync.WaitGroup
		defer forming.Wait()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		forming.Go(func() { n.form(ctx) }) // ended by cancel
	}
	var said []string // since saidAt
	var saidAt time.Time
	began := time.Now()
	joined := n.cfg.Together > 0 && n.joined(ctx, togetherLogWait)
	for ; !joined; joined = joined || n.joined(ctx, seedsEvery) {
		why := n.askSeeds(ctx)
		grace := time.Duration(0)
		if strings.Contains(why, noCluster) {
			grace = logWait
		}
		joined = n.joined(ctx, grace)
		switch {
		case ctx.Err() != nil:
			return nil
		case joined, n.consensus.Receiving():
			continue
		case n.cfg.JoinWait > 0 && time.Since(began) < n.cfg.JoinWait && !n.refused(why):
			continue
		case n.cfg.JoinWait > 0:
			return &JoinError{cmp.Or(why, fmt.Sprintf("%d nodes have not formed a cluster", n.cfg.Expect))}
		case time.Since(saidAt) > saidEvery:
			said, saidAt = nil, time.Now()
		}
		if why != "" && !slices.Contains(said, why) {
			n.log.Warn("waiting for a cluster", "why", why)
			said = append(said, why)
		}
	}
	n.log.Info("joined the cluster", "cluster", n.mux.ClusterID(), "log", fmt.Sprintf("%016x", n.consensus.State().LogID))
	return n.sayLeaderless(ctx)
}

// refused reports whether the only seed has another secret, which no wait can change.
func (n *Node) refused(why string) bool {
	return len(n.cfg.Join) == 1 && strings.Contains(why, mux.ErrOtherCluster.Error())
}

// sayLeaderless logs which voters are away until this node hears of a leader: first after leaderWait, then once a minute.
func (n *Node) sayLeaderless(ctx context.Context) error {
	var saidAt time.Time
	for wait.Sleep(ctx, leaderWait) == nil && !n.consensus.Quorum() {
		if time.Since(saidAt) < saidEvery {
			continue
		}
		voters := n.consensus.State().Voters
		away := slices.Clone(voters)
		for _, m := range n.gossip.Members() {
			if m.State == gossip.StateAlive {
				away = slices.DeleteFunc(away, func(id topology.NodeID) bool { return id == m.ID })
			}
		}
		n.log.Warn("waiting for a leader, whom a majority of the voters elects", "voters", voters, "away", away, "serves", "nothing yet")
		saidAt = time.Now()
	}
	return nil
}

// joined reports whether this node belongs to a cluster. It waits that long for it.
func (n *Node) joined(ctx context.Context, most time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, most)
	defer cancel()
	return wait.Until(ctx, n.consensus.Changed, func() bool { return n.consensus.State().LogID != 0 }) == nil
}

// askSeeds asks all seeds at once. It returns each reason once, with the seeds that gave it.
func (n *Node) askSeeds(ctx context.Context) string {
	reasons := make([]string, len(n.cfg.Join))
	var group sync.WaitGroup
	for i, seed := range n.cfg.Join {
		group.Go(func() { reasons[i] = n.askSeed(ctx, seed) }) // ended by the dial's own limit
	}
	group.Wait()
	var text []string
	for i, why := range reasons {
		if why == "" || slices.Contains(reasons[:i], why) {
			continue
		}
		var with []string
		for j := range reasons {
			if reasons[j] == why {
				with = append(with, n.cfg.Join[j])
			}
		}
		text = append(text, strings.Join(with, ", ")+": "+why)
	}
	return strings.Join(text, "; ")
}

// askSeed returns why a seed does not bring this node into a cluster, "" if the seed is this node.
func (n *Node) askSeed(ctx context.Context, seed string) string {
	heard := make(chan error, 1)
	knocking, stop := context.WithCancel(ctx)
	defer stop()
	go func() { // ended by stop, and waited for
		if n.simulated() {
			heard <- nil // a simulated network has no other sockets
			return
		}
		heard <- knock(knocking, seed)
	}()
	peer, err := n.mux.Resolve(ctx, seed)
	if err == nil || !errors.Is(err, mux.ErrNoAnswer) {
		stop()
	}
	knocked := <-heard
	switch {
	case err == nil && n.cfg.expects():
		return "" // form says what is missing
	case err == nil && peer.ID == n.self.ID && len(n.cfg.Join) > 1:
		return "" // N nodes are started with one command line
	case err == nil && peer.ID == n.self.ID:
		return "that is this node itself, which belongs to no cluster: join another, or run weir cluster init"
	case err == nil:
		return noCluster
	case errors.Is(err, mux.ErrNoAnswer) && knocked != nil:
		err = knocked
	case errors.Is(err, mux.ErrNoAnswer) && links.TooNarrow(seed):
		return links.PathHint(seed)
	}
	return sentence(err)
}

// sentence says what an error of the network means to a user.
func sentence(err error) string {
	dns, unknown := errors.AsType[*net.DNSError](err)
	switch {
	case unknown:
		return fmt.Sprintf("the name does not resolve, is it spelled right? (%v)", dns)
	case errors.Is(err, syscall.ECONNREFUSED):
		return "nobody listens on that UDP port: is the node started, and the port right?"
	case errors.Is(err, syscall.EHOSTUNREACH), errors.Is(err, syscall.ENETUNREACH):
		return "there is no way to that address: is it right, and the network up?"
	case errors.Is(err, syscall.EPERM):
		return "this machine's own firewall forbids UDP to it: allow it there"
	case errors.Is(err, mux.ErrNoAnswer):
		return "no answer: is a node running there, is the address right, and its UDP port open in every firewall between?"
	}
	if inner := errors.Unwrap(err); inner != nil && strings.HasPrefix(err.Error(), "resolve ") {
		err = inner // the seed is named
	}
	return err.Error()
}

// knock sends a bare packet to a seed from a socket of its own. Its error tells more than silence does: nobody listens there,
// there is no way there, or the one who answers is no node. nil: no answer came.
func knock(ctx context.Context, seed string) error {
	conn, err := (&net.Dialer{Control: platform.EnableICMPErrors}).DialContext(ctx, "udp", seed)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if err := conn.SetDeadline(time.Now().Add(knockWait)); err != nil {
		return err
	}
	if _, err := conn.Write([]byte{0}); err != nil { // nodes count such packets and drop them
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

// checkSeed refuses a seed that is not HOST:PORT.
func checkSeed(seed string) error {
	host, port, err := net.SplitHostPort(seed)
	if n, bad := strconv.ParseUint(port, 10, 16); err != nil || host == "" || bad != nil || n == 0 {
		return &usageError{fmt.Sprintf("--join %s: want HOST:PORT, as 10.0.0.1%s", seed, defaultPort)}
	}
	return nil
}

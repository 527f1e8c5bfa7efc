package consensus

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"weir/consensus/internal/logstore"
	"weir/consensus/state"
	"weir/internal/base/rto"
	"weir/internal/base/wait"
	"weir/topology"
)

// This file bootstraps a cluster from several nodes that were all started with --expect. They use Paxos to agree on the
// initial voters of the Raft log. Consensus.Form describes the steps.
const (
	// silentPeerTimeout is how long Form waits for an unresponsive address once enough other nodes have responded. The
	// address may belong to a slow node of an existing cluster.
	silentPeerTimeout = 3 * time.Second
	// firstElectionGrace is how long the initial voters may take to elect a leader before Form reports the delay.
	firstElectionGrace = 10 * time.Second
	// highestInitNonce keeps other nodes from creating a second cluster. A cluster can also be created by Init, on a single
	// node. If several nodes run Init concurrently, each draws a random number, its nonce, and reports it in the field
	// Making of its responses. All yield to the highest nonce. A node that cannot yield, for example because Paxos may
	// already have chosen voters, reports this highest possible value.
	highestInitNonce = math.MaxUint64
)

var (
	// An acceptor may have to store a rival's ballot first.
	awaitBallot = rto.Operation{Base: seedQueryTimeout, RoundTrips: 2, Writes: 2}
	// awaitRival is the time that another proposer needs for its query and its three ballots. On quick machines, the random
	// pause between two calls of Form is enough.
	awaitRival = rto.Operation{RoundTrips: 4, Writes: 3}
)

// formationState is this node's state in the Paxos instance that Form runs.
type formationState struct {
	votersChosen chan struct{} // capacity 1; signaled once the initial voters are known
	expect       atomic.Int64  // the value of --expect, the number of nodes to wait for; 0 if this node does not participate
	promise      atomic.Pointer[paxosPromise]
	writeLock    wait.Mutex // held while the promise is updated

	// The remaining fields are used only by Form.
	quorumSince    time.Time     // since when the expected number of nodes has been responding
	chosenAt       time.Time     // since when the initial voters have been known
	yieldingSince  time.Time     // since when this node has been leaving the next proposal to others
	peerWrite      time.Duration // the slowest write that the responses to the last ballot reported
	ballotTimeouts int           // the number of ballots that a node which was responding before has not responded to
}

// loadFormationState reads the node's promise from the store, which may be nil.
func loadFormationState(id topology.NodeID, s *logstore.Store) (*formationState, error) {
	own := paxosPromise{Server: randomServerID(id), Disk: s != nil}
	if err := s.LoadPromise(&own); err != nil {
		return nil, err
	}
	f := &formationState{votersChosen: make(chan struct{}, 1), writeLock: wait.NewMutex()}
	f.setPromise(own)
	return f, nil
}

func (f *formationState) setPromise(p paxosPromise) {
	f.promise.Store(&p)
	if p.Accepted.Chosen {
		wait.Notify(f.votersChosen)
	}
}

// hasAccepted reports whether this node has accepted a set of initial voters, which may start a log at any time.
func (f *formationState) hasAccepted() bool { return len(f.promise.Load().Accepted.Voters) > 0 }

// Form makes one attempt to bootstrap a cluster together with the nodes at addrs. It implements --expect, which lets
// identically configured nodes create a cluster without a designated first node:
//
//  1. Form queries all addresses. It gives up if any node already has a log, or if fewer than expect nodes, including
//     this one, are calling Form with the same expect.
//  2. The nodes agree on at most maxVoters initial voters by single-decree Paxos, with a quorum of expect.
//  3. Each chosen voter starts raft with that configuration.
//
// The caller retries after a random pause until this node has a Raft log, and must not call Form concurrently.
// waitReason tells the user what the node is waiting for, or is "".
//
// As with any Paxos quorum, any two sets of expect nodes must have a node in common, and that node must not lose its
// stored promise. Otherwise each set may create a cluster.
func (c *Consensus) Form(ctx context.Context, expect, maxVoters int, addrs []string) (waitReason string) {
	f := c.formation
	f.expect.Store(int64(expect))
	// An empty ballot only asks each node for its promise.
	var statusQuery paxosBallot
	if own := f.promise.Load(); own.Accepted.Chosen {
		statusQuery = own.Accepted // Repeat the decision, in case an initial voter has missed it.
	}
	tally := c.broadcastBallot(ctx, statusQuery, addrs)
	chosen := slices.IndexFunc(tally.promises, func(p paxosPromise) bool { return p.Accepted.Chosen })
	if len(tally.promises) < expect {
		f.quorumSince = time.Time{}
	}
	switch {
	case tally.clusterExists:
		return ""
	case chosen >= 0:
		c.handleBallot(tally.promises[chosen].Accepted)
		if elapsedSinceFirstCall(&f.chosenAt) < firstElectionGrace+awaitRival.Timeout(c.acceptorLatency(), 0) {
			return ""
		}
		return fmt.Sprintf("a majority of the first voters must elect a leader: %s; if their data is lost, empty the data directories of all nodes",
			formatNodes(tally.promises[chosen].Accepted.Voters))
	case tally.otherExpect != 0:
		return fmt.Sprintf("this node has --expect %d, but another has --expect %d: give all nodes the same number", expect, tally.otherExpect)
	case len(tally.promises) < expect:
		return fmt.Sprintf("it sees %d of %d nodes with --expect: %s", len(tally.promises), expect, formatNodes(promisedServers(tally.promises)))
	// Some address has not responded.
	case len(tally.responders) < len(addrs) && elapsedSinceFirstCall(&f.quorumSince) < c.queryTimeout(watchTarget{}, silentPeerTimeout, 0):
		return ""
	}
	// Overlapping proposals make each other fail, so slow nodes take turns in the order of their IDs.
	rank := slices.Index(slices.Sorted(slices.Values(promisedServers(tally.promises))), f.promise.Load().Server)
	if elapsedSinceFirstCall(&f.yieldingSince) < time.Duration(rank)*awaitRival.Timeout(c.acceptorLatency(), 0) {
		return ""
	}
	f.yieldingSince = time.Time{}
	c.proposeVoters(ctx, paxosBallot{Number: nextBallotNumber(tally.promises)}, maxVoters, tally.responders)
	return ""
}

// acceptorLatency returns the latency of the slowest node that takes part in Form.
func (c *Consensus) acceptorLatency() rto.Latency {
	l := c.latencies.Slowest("") // The empty ID stands for the most distant peer.
	l.Write = max(l.Write, c.formation.peerWrite)
	return l
}

// proposeVoters runs the prepare and accept phases of Paxos. If both succeed, it announces the decision to all nodes.
func (c *Consensus) proposeVoters(ctx context.Context, b paxosBallot, maxVoters int, addrs []string) {
	expect := int(c.formation.expect.Load())
	promised := c.broadcastBallot(ctx, b, addrs)
	if !promised.succeeded(expect) {
		return
	}
	b.Voters = votersToPropose(promised.promises, maxVoters)
	if !c.broadcastBallot(ctx, b, addrs).succeeded(expect) {
		return
	}
	c.log.Info("first voters chosen", "voters", formatNodes(b.Voters))
	b.Chosen = true
	c.broadcastBallot(ctx, b, addrs)
}

// ballotTally summarizes the responses to a ballot.
type ballotTally struct {
	promises      []paxosPromise // one for each distinct node that has the same --expect
	responders    []string       // addresses that responded
	granted       []bool         // for each of promises, whether its node granted the ballot
	clusterExists bool           // some node has a log, or is creating one by other means
	otherExpect   int            // a conflicting --expect of another node; 0 if all agree
}

// succeeded reports whether a Paxos phase has succeeded. Unlike in standard Paxos, a single rejection fails the phase,
// even if a quorum has granted it. If expect is too low, two quorums may have no node in common. The stricter rule then
// still keeps nodes that can reach each other from choosing different voters.
func (t ballotTally) succeeded(expect int) bool {
	return len(t.promises) >= expect && !slices.Contains(t.granted, false) && !t.clusterExists
}

// broadcastBallot sends a ballot to this node and, concurrently, to all addresses, and tallies the responses.
func (c *Consensus) broadcastBallot(ctx context.Context, b paxosBallot, addrs []string) (t ballotTally) {
	// Observers follow the log by sending a watch request, to which a node responds with watchFrame messages. A ballot is
	// carried by such a request, and each node responds with one frame.
	req := newWatchRequest(c.State())
	// Brief asks for the peer's status without any log entries.
	req.Brief = true
	// Paxos messages of all phases have the same type. An empty ballot only queries the peer's promise.
	req.Ballot = &b
	// Queries and announcements also go to addresses at which no node runs, so silence does not count as a failure for them.
	f, failures := c.formation, 0
	isProposal := b.Number > 0 && !b.Chosen
	if isProposal {
		failures = f.ballotTimeouts
	}
	timeout := awaitBallot.Timeout(c.acceptorLatency(), failures) + c.slack()
	frames := make([]watchFrame, len(addrs))
	errs := make([]error, len(addrs))
	var group sync.WaitGroup
	for i, addr := range addrs {
		group.Go(func() {
			// Each of addrs is a seed, that is, a configured address of a peer.
			frames[i], errs[i] = c.queryPeer(ctx, watchTarget{addr: addr}, req, timeout)
		}) // bounded by the timeout
	}
	own := c.handleBallot(b)
	t.add(own, own.Expect)
	group.Wait()
	f.peerWrite = 0
	for i, addr := range addrs {
		if errs[i] == nil {
			t.responders = append(t.responders, addr)
			t.add(frames[i], own.Expect)
			f.peerWrite = max(f.peerWrite, frames[i].Write)
		}
	}
	if isProposal && len(t.responders) < len(addrs) {
		f.ballotTimeouts++
	}
	return t
}

// add counts one response. expect is this node's --expect.
func (t *ballotTally) add(f watchFrame, expect int) {
	switch {
	case f.LogID != 0 || f.Making != 0: // The peer has a log, or is creating a cluster.
		t.clusterExists = true
	case f.Pledge == nil: // The peer sent no promise, so it is not running Form.
	case f.Expect != expect:
		t.otherExpect = f.Expect
	default:
		t.addPromise(*f.Pledge, f.Granted)
	}
}

// addPromise counts each node once. A node that is reached at two addresses grants the request that arrives first, and
// rejects the duplicate. Either response may be added first.
func (t *ballotTally) addPromise(promise paxosPromise, granted bool) {
	switch i := slices.IndexFunc(t.promises, func(p paxosPromise) bool { return p.Server.Node() == promise.Server.Node() }); {
	case i < 0:
		t.promises, t.granted = append(t.promises, promise), append(t.granted, granted)
	case granted && t.promises[i].Server == promise.Server:
		t.promises[i], t.granted[i] = promise, true
	}
}

// handleBallot acts as the Paxos acceptor, and returns this node's response to a ballot. A granted ballot is persisted
// before the response is returned.
func (c *Consensus) handleBallot(b paxosBallot) watchFrame {
	f := c.formation
	defer f.writeLock.Acquire()()
	own := *f.promise.Load()
	expect := int(f.expect.Load())
	switch logID := c.State().LogID; {
	case logID != 0:
		return watchFrame{LogID: logID}
	// This node is creating a cluster on its own, is restoring one from a backup, or already has a Raft server. The proposer
	// must then back off.
	case !own.Accepted.Chosen && (c.bootstrap || c.initNonce.Load() != 0 || c.restoring.Load() || c.Server() != ""):
		return watchFrame{Making: highestInitNonce}
	case expect == 0:
		return watchFrame{}
	}
	next, granted := own.applyBallot(b)
	if granted {
		if c.store.SavePromise(next) != nil {
			return watchFrame{} // The store's error stops Run.
		}
		f.setPromise(next)
	}
	return watchFrame{Expect: expect, Pledge: &next, Granted: granted}
}

// initialVoters returns the chosen initial voters if this node is one of them and has no log yet, and nil otherwise.
func (c *Consensus) initialVoters() []state.Server {
	own := c.formation.promise.Load()
	if c.State().LogID != 0 || !own.Accepted.Chosen || !slices.Contains(own.Accepted.Voters, own.Server) {
		return nil
	}
	return own.Accepted.Voters
}

// startInitialVoter starts raft if this node was chosen as an initial voter. It runs on raftLoop's goroutine.
func (c *Consensus) startInitialVoter(ctx context.Context) error {
	if c.initialVoters() == nil {
		return nil
	}
	return c.startVoter(ctx, false) // false: do not create a single-node cluster
}

// nextServerID returns the ID for a new raft server on this node: the promised ID for an initial voter, and otherwise a
// random one.
func (c *Consensus) nextServerID() state.Server {
	if c.initialVoters() != nil {
		return c.formation.promise.Load().Server
	}
	return randomServerID(c.id)
}

// elapsedSinceFirstCall returns the time since *since. If *since is zero, it is first set to the current time.
func elapsedSinceFirstCall(since *time.Time) time.Duration {
	if since.IsZero() {
		*since = time.Now()
	}
	return time.Since(*since)
}

func promisedServers(promises []paxosPromise) (servers []state.Server) {
	for _, p := range promises {
		servers = append(servers, p.Server)
	}
	return servers
}

// formatNodes returns the sorted, comma-separated node IDs of servers, for use in messages.
func formatNodes(servers []state.Server) string {
	var names []string
	for _, s := range servers {
		names = append(names, string(s.Node()))
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

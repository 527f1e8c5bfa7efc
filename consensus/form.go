package consensus

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/bbolt"

	"weir/internal/base/wait"
	"weir/topology"
)

const (
	// silentWait is how long enough nodes wait for an address that does not answer. It may be a slow node of an existing cluster.
	silentWait = 3 * time.Second
	// firstElectionWait is how long the first voters may take to elect a leader before Form tells of it.
	firstElectionWait = 10 * time.Second
	// makingByBallot is the number that a node announces to Init while its ballots may make a cluster. Init yields to it.
	makingByBallot = math.MaxUint64
)

// keyPledge is the key of the node's pledge in bucketNode.
var keyPledge = []byte("pledge")

// forming is this node's part in Form.
type forming struct {
	chosen  chan struct{} // a flag: the first voters are known
	expect  atomic.Int64  // the argument of Form; 0 = this node takes no part
	pledge  atomic.Pointer[pledge]
	writing turn // held while the pledge changes

	// Only Form uses these.
	enoughAt time.Time // since when enough nodes answer
	chosenAt time.Time // since when the first voters are known
}

// loadForming reads the pledge from the store, which may be nil.
func loadForming(id topology.NodeID, s *Store) (*forming, error) {
	own := pledge{Server: newServer(id), Disk: s != nil}
	if s != nil {
		text, err := s.read(bucketNode, keyPledge)
		if err == nil {
			err = decode(text, &own)
		}
		if err != nil && err != errNotFound {
			return nil, err
		}
	}
	f := &forming{chosen: make(chan struct{}, 1), writing: make(turn, 1)}
	f.set(own)
	return f, nil
}

func (f *forming) set(p pledge) {
	f.pledge.Store(&p)
	if p.Accepted.Chosen {
		wait.Notify(f.chosen)
	}
}

// bound reports whether this node has accepted first voters, which may begin a log at any time.
func (f *forming) bound() bool { return len(f.pledge.Load().Accepted.Voters) > 0 }

// Form is one attempt to make a cluster of at most so many voters, together with the nodes at addrs. It needs expect nodes, this one
// included, that call Form with the same number, and no node that answers may have a log. The caller repeats it after a random pause
// until State has a log, and never calls it concurrently. The result says what a person should know of the wait, or is "".
//
// Any two sets of expect nodes must share a node that keeps its store, or each may make a cluster.
func (c *Consensus) Form(ctx context.Context, expect, voters int, addrs []string) (waits string) {
	f := c.forming
	f.expect.Store(int64(expect))
	var survey ballot
	if own := f.pledge.Load(); own.Accepted.Chosen {
		survey = own.Accepted // A first voter may have missed it.
	}
	seen := c.poll(ctx, survey, addrs)
	chosen := slices.IndexFunc(seen.pledges, func(p pledge) bool { return p.Accepted.Chosen })
	if len(seen.pledges) < expect {
		f.enoughAt = time.Time{}
	}
	switch {
	case seen.taken:
		return ""
	case chosen >= 0:
		c.answerBallot(seen.pledges[chosen].Accepted)
		if lasted(&f.chosenAt) < firstElectionWait {
			return ""
		}
		return fmt.Sprintf("a majority of the first voters must elect a leader: %s; if their data is lost, empty the data directories of all nodes",
			nodesOf(seen.pledges[chosen].Accepted.Voters))
	case seen.otherExpect != 0:
		return fmt.Sprintf("this node has --expect %d, and another one --expect %d: give all the same number", expect, seen.otherExpect)
	case len(seen.pledges) < expect:
		return fmt.Sprintf("it sees %d of %d nodes with --expect: %s", len(seen.pledges), expect, nodesOf(serversOf(seen.pledges)))
	case len(seen.answered) < len(addrs) && lasted(&f.enoughAt) < silentWait+c.slack():
		return ""
	}
	c.proposeVoters(ctx, ballot{Number: nextNumber(seen.pledges)}, voters, seen.answered)
	return ""
}

// proposeVoters runs both phases of Paxos, and tells the nodes if it has succeeded.
func (c *Consensus) proposeVoters(ctx context.Context, b ballot, voters int, addrs []string) {
	expect := int(c.forming.expect.Load())
	promised := c.poll(ctx, b, addrs)
	if !promised.granted(expect) {
		return
	}
	b.Voters = votersAfter(promised.pledges, voters)
	if !c.poll(ctx, b, addrs).granted(expect) {
		return
	}
	c.log.Info("first voters chosen", "voters", nodesOf(b.Voters))
	b.Chosen = true
	c.poll(ctx, b, addrs)
}

// tally sums up the answers to a ballot.
type tally struct {
	pledges     []pledge // of the nodes that expect the same number, one for each name
	answered    []string // addresses
	refused     bool     // A node has not granted the ballot.
	taken       bool     // A node has a log, or makes one in another way.
	otherExpect int      // what a node expects in place of this node's number; 0 = all agree
}

// granted reports whether a phase has succeeded. One refusal fails it, so nodes that reach each other agree even if expect is too low.
func (t tally) granted(expect int) bool { return len(t.pledges) >= expect && !t.refused && !t.taken }

// poll sends a ballot to this node and to all addresses at once.
func (c *Consensus) poll(ctx context.Context, b ballot, addrs []string) (t tally) {
	request := requestAfter(c.State())
	request.Brief = true // A node that knows no ballots tells only whether it has a log.
	request.Ballot = &b
	frames := make([]watchFrame, len(addrs))
	errs := make([]error, len(addrs))
	var group sync.WaitGroup
	for i, addr := range addrs {
		group.Go(func() { frames[i], errs[i] = c.answerTo(ctx, peer{addr: addr}, request, initSeedWait+c.slack()) }) // ended by that limit
	}
	own := c.answerBallot(b)
	t.add(own, own.Expect)
	group.Wait()
	for i, addr := range addrs {
		if errs[i] == nil {
			t.answered = append(t.answered, addr)
			t.add(frames[i], own.Expect)
		}
	}
	return t
}

func (t *tally) add(f watchFrame, expect int) {
	switch {
	case f.LogID != 0 || f.Making != 0:
		t.taken = true
	case f.Pledge == nil:
	case f.Expect != expect:
		t.otherExpect = f.Expect
	case slices.ContainsFunc(t.pledges, func(p pledge) bool { return p.Server.Node() == f.Pledge.Server.Node() }):
		// The node has two addresses, and has granted at most one of the two requests.
	default:
		t.pledges = append(t.pledges, *f.Pledge)
		t.refused = t.refused || !f.Granted
	}
}

// answerBallot returns this node's answer to a ballot.
func (c *Consensus) answerBallot(b ballot) watchFrame {
	f := c.forming
	defer f.writing.take()()
	own := *f.pledge.Load()
	expect := int(f.expect.Load())
	switch logID := c.State().LogID; {
	case logID != 0:
		return watchFrame{LogID: logID}
	case !own.Accepted.Chosen && (c.bootstrap || c.making.Load() != 0 || c.restoring.Load() || c.Server() != ""):
		return watchFrame{Making: makingByBallot}
	case expect == 0:
		return watchFrame{}
	}
	next, granted := own.grant(b)
	if granted {
		if c.store.setPledge(next) != nil {
			return watchFrame{} // The store's error ends Run.
		}
		f.set(next)
	}
	return watchFrame{Expect: expect, Pledge: &next, Granted: granted}
}

// firstVoters returns the first voters of the log if this node is one of them and has no log yet, else nil.
func (c *Consensus) firstVoters() []Server {
	own := c.forming.pledge.Load()
	if c.State().LogID != 0 || !own.Accepted.Chosen || !slices.Contains(own.Accepted.Voters, own.Server) {
		return nil
	}
	return own.Accepted.Voters
}

// found starts the vote of a first voter. It runs in Run's goroutine.
func (c *Consensus) found(ctx context.Context) error {
	if c.firstVoters() == nil {
		return nil
	}
	return c.startVoter(ctx, false)
}

// freshServer returns the name of a new vote of this node.
func (c *Consensus) freshServer() Server {
	if c.firstVoters() != nil {
		return c.forming.pledge.Load().Server
	}
	return newServer(c.id)
}

func (s *Store) setPledge(p pledge) error {
	if s == nil {
		return nil
	}
	text, _ := json.Marshal(p) // It has only texts and numbers.
	return s.update("write the pledge", func(tx *bbolt.Tx) error { return put(tx, bucketNode, keyPledge, text) })
}

// lasted returns the time since a moment, which it first sets if it is zero.
func lasted(since *time.Time) time.Duration {
	if since.IsZero() {
		*since = time.Now()
	}
	return time.Since(*since)
}

func serversOf(pledges []pledge) (servers []Server) {
	for _, p := range pledges {
		servers = append(servers, p.Server)
	}
	return servers
}

// nodesOf lists the nodes of servers for a message.
func nodesOf(servers []Server) string {
	var names []string
	for _, s := range servers {
		names = append(names, string(s.Node()))
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

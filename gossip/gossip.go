// Package gossip, which programs that use weir do not need, finds the other nodes of a cluster: which are alive, at which addresses, with
// which roles.
//
// Its result is a hint. Certificates prove identities, the log decides roles and votes, and the orchestrator asks a node
// itself before it treats it as dead. The package opens no sockets: packets and streams go through a Net.
//
//	Net ── HandlePacket, HandleStream ──> transport ──> memberlist ──> Members, Changed
//
// Goroutines: Run has one loop, which joins and rejoins. memberlist's goroutines end soon after Shutdown, which Run calls
// last; memberlist has no way to wait for them.
package gossip

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"

	"weir/internal/base/wait"
	"weir/topology"
)

const (
	// membersMax is how many members are remembered, as many as a cluster may have.
	membersMax = 4096
	// idBytesMax is the longest node ID, in bytes.
	idBytesMax = 64
	// lostKeep is how long a member is tried again that was lost without a leave. Most networks are repaired by then.
	// Seeds and nodes of the roster are tried for ever.
	lostKeep = time.Hour
	// leftKeep is how long a member that left is still shown.
	leftKeep = 10 * time.Minute
	// joinEvery is the time between tries while no other node is known.
	joinEvery = 500 * time.Millisecond
	// settleRounds is how often a new node asks another one for all members, settleEvery apart. memberlist sometimes
	// loses a broadcast when many nodes join together: one of 15 clusters of six missed a node for more than 5 s.
	settleRounds = 3
	settleEvery  = time.Second
	// rejoinEvery is the time between tries to reach lost members and seeds. memberlist does not do this by itself after a
	// partition. With 5 s the halves are one again after 1 s with 10 nodes, after 60 s with 200.
	rejoinEvery = 5 * time.Second
	// stirredFor is how long after a change of the members a node asks another one for all of them in each of these tries. That repairs
	// a lost broadcast. exchangeEvery is how often it does so otherwise; above 32 members memberlist makes this time longer.
	stirredFor    = 3 * rejoinEvery
	exchangeEvery = 30 * time.Second
	// rejoinAtOnce is how many lost members are tried in one round.
	rejoinAtOnce = 3
	// leaveWait is the longest each of the two steps of a leave takes.
	leaveWait = 500 * time.Millisecond
	// lookUpWait is how long the name of a seed may take to resolve.
	lookUpWait = time.Second
	// seedAddressesMax is how many addresses of a seed's name are tried, all at once.
	seedAddressesMax = 16
	// updateWait is how long the loop waits for a changed Announce to spread. It spreads all the same, and the wait cannot be
	// interrupted when the node ends. For memberlist, 0 would mean for ever.
	updateWait = time.Millisecond
)

// State is how a member was last seen.
type State string

// The states of a member.
const (
	StateAlive State = "alive" // or suspected to be dead: memberlist does not say so
	StateDead  State = "dead"  // it did not say that it leaves
	StateLeft  State = "left"
)

// Member is a node as gossip sees it now.
type Member struct {
	ID      topology.NodeID
	Addr    string // ip:port
	Boot    uint64 // counts the node's starts
	LogID   uint64 // 0 = it belongs to no log yet
	Roles   []string
	Tags    []string
	Version string // of its program
	Host    string // the name of its machine; "" = unknown
	Zone    string // without spaces; "" = none
	Rules   int    // the newest version of the log's rules that its program knows, at most 31
	Voter   bool   // it says that it votes; only the log is sure
	Disk    bool   // it has a data dir
	State   State
	Since   time.Time // when State began, on this node's clock

	unlisted bool // Its Roles and Tags have yet to come (lists.go).
}

// Net carries gossip between nodes. Packets may be lost, streams are ordered and reliable.
type Net interface {
	// Send sends one packet to ip:port and keeps no reference to b.
	Send(b []byte, addr string) error
	// Open opens a stream to a node. With an empty id it is the node at addr.
	Open(ctx context.Context, id topology.NodeID, addr string) (net.Conn, error)
}

// Config describes this node.
type Config struct {
	Self   Member // State and Since are ignored
	Net    Net
	Secret []byte   // 32 bytes
	Seeds  []string // host:port
	Log    *slog.Logger
	// ClusterEnds reports whether all nodes are ending, so that none needs to hear of this one's leave. nil = never
	ClusterEnds func() bool
}

func (c Config) validate() error {
	switch {
	case c.Self.ID == "" || len(c.Self.ID) > idBytesMax || strings.ContainsAny(string(c.Self.ID), "/@"):
		return fmt.Errorf("Self.ID %q: want 1 to %d bytes without / and @", c.Self.ID, idBytesMax)
	case c.Net == nil:
		return errors.New("Net is missing")
	case len(c.Secret) != secretBytes:
		return fmt.Errorf("field Secret has %d bytes, want %d", len(c.Secret), secretBytes)
	}
	return nil
}

// Gossip knows the members of the cluster. Its methods are safe for concurrent use.
type Gossip struct {
	seeds       []string
	log         *slog.Logger
	transport   *transport
	clusterEnds func() bool
	announced   chan struct{} // length 1: self has changed
	unlisted    chan struct{} // length 1: there is a member to ask for its lists
	lists       []byte        // of self; nil: they are in its meta

	ticking atomic.Pointer[time.Time] // when memberlist started its timers; nil: not yet

	mu      sync.Mutex
	self    Member
	roster  []string // addresses of the nodes in the log's roster
	leaving bool
	members map[topology.NodeID]Member
	sorted  []Member      // what Members returns; nil after a change
	since   time.Time     // of the last change
	changed chan struct{} // closed and replaced at each change
}

// New checks the config. It does nothing on the network before Run.
func New(c Config) (*Gossip, error) {
	if err := c.validate(); err != nil {
		return nil, fmt.Errorf("gossip config: %w", err)
	}
	addr, err := netip.ParseAddrPort(c.Self.Addr)
	if err != nil {
		return nil, fmt.Errorf("gossip config: Self.Addr %q: want ip:port: %w", c.Self.Addr, err)
	}
	lists, err := listsOf(c.Self)
	if err != nil {
		return nil, fmt.Errorf("gossip config: Self: %w", err)
	}
	sealer, err := newSeal(c.Secret)
	if err != nil {
		return nil, fmt.Errorf("gossip config: Secret: %w", err)
	}
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	if c.ClusterEnds == nil {
		c.ClusterEnds = func() bool { return false }
	}
	return &Gossip{
		clusterEnds: c.ClusterEnds,
		seeds:       c.Seeds,
		log:         c.Log,
		transport:   newTransport(c.Net, sealer, addr),
		announced:   make(chan struct{}, 1),
		unlisted:    make(chan struct{}, 1),
		lists:       lists,
		self:        c.Self,
		members:     make(map[topology.NodeID]Member),
		changed:     make(chan struct{}),
	}, nil
}

// Run gossips until ctx is done. Then it tells the others that the node leaves, which takes at most a second. Net must work until
// Run returns.
func (g *Gossip) Run(ctx context.Context) error {
	defer g.transport.close()
	defer context.AfterFunc(ctx, g.transport.closeStreams)()
	g.transport.dialing(ctx)
	list, err := memberlist.Create(g.listConfig())
	if err != nil {
		return fmt.Errorf("gossip as %s: %w", g.self.ID, err)
	}
	g.ticking.Store(new(time.Now()))
	settling := settleRounds
	for ctx.Err() == nil {
		alone := g.rejoin(ctx, list, settling > 0 || g.stirred())
		if !alone && settling > 0 {
			settling--
		}
		g.prune(time.Now())
		select {
		case <-ctx.Done():
		case <-g.unlisted:
		case <-g.announced:
			_ = list.UpdateNode(updateWait) // It fails only by the timeout.
		case <-time.After(g.nextTry(alone, settling > 0)):
		}
	}
	if !g.clusterEnds() {
		g.leave(list)
	}
	if err := list.Shutdown(); err != nil {
		g.log.Info("gossip does not shut down cleanly", "err", err)
	}
	return nil
}

// HandlePacket takes a packet that Net received. It never blocks: if too many packets wait, it drops this one. The caller may reuse b.
func (g *Gossip) HandlePacket(b []byte, from net.Addr) { g.transport.handlePacket(b, from) }

// HandleStream serves a stream that a peer opened. It closes the stream and then returns.
func (g *Gossip) HandleStream(c net.Conn) { g.transport.handleStream(c) }

// Members returns all members with this node, sorted by ID. The caller may change the slice, but not the Roles and Tags in it.
func (g *Gossip) Members() []Member {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.sorted == nil {
		ms := slices.AppendSeq(make([]Member, 0, len(g.members)), maps.Values(g.members))
		ms = slices.DeleteFunc(ms, func(m Member) bool { return m.unlisted })
		slices.SortFunc(ms, func(a, b Member) int { return strings.Compare(string(a.ID), string(b.ID)) })
		g.sorted = ms
	}
	return slices.Clone(g.sorted)
}

// Changed returns a channel that is closed when Members changes. Call it before Members.
func (g *Gossip) Changed() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.changed
}

// Announce tells the others to which log this node belongs, and whether it votes. It also sets the addresses of the log's roster, which
// are tried like seeds. So the halves of a cluster find each other after a long partition: the half without a leader cannot have
// evicted the other.
func (g *Gossip) Announce(logID uint64, voter bool, roster []string) {
	g.mu.Lock()
	same := g.self.LogID == logID && g.self.Voter == voter
	g.self.LogID, g.self.Voter, g.roster = logID, voter, roster
	g.mu.Unlock()
	if !same {
		wait.Notify(g.announced)
	}
}

// rejoin tries the seeds that are not alive and some dead members, with settling also a living member. It reports whether this node
// knew no living member before.
func (g *Gossip) rejoin(ctx context.Context, list *memberlist.Memberlist, settling bool) (alone bool) {
	alive, targets := g.targets(g.lookUp(ctx))
	if settling && len(alive) > 0 {
		targets = append(targets, alive[rand.IntN(len(alive))])
	}
	var group sync.WaitGroup
	for _, target := range targets {
		group.Go(func() { // at once, because each wrong address takes streamWait, and after a restart many may be wrong
			if _, err := list.Join([]string{target}); err != nil {
				g.log.Debug("gossip does not reach a node", "addr", target, "err", err)
			}
		})
	}
	group.Wait()
	return len(alive) == 0
}

// lookUp resolves the names of the seeds and returns each as ip:port. memberlist would first ask the name server by TCP, and would try a
// seed again although it knows its address.
func (g *Gossip) lookUp(ctx context.Context) []string {
	ctx, cancel := context.WithTimeout(ctx, lookUpWait)
	defer cancel()
	found := make([][]string, len(g.seeds))
	var group sync.WaitGroup
	for i, seed := range g.seeds {
		host, port, err := net.SplitHostPort(seed)
		if _, notIP := netip.ParseAddr(host); err != nil || notIP == nil {
			found[i] = []string{seed}
			continue
		}
		group.Go(func() { // ended by lookUpWait
			ips, err := net.DefaultResolver.LookupHost(ctx, host)
			if err != nil {
				g.log.Debug("seed has no address", "seed", seed, "err", err)
			}
			for _, ip := range ips[:min(len(ips), seedAddressesMax)] {
				found[i] = append(found[i], net.JoinHostPort(ip, port))
			}
		})
	}
	group.Wait()
	return slices.Concat(found...)
}

// targets returns the other living members, and the addresses to try: all seeds and members whose lists are missing, and some dead
// members and nodes of the roster.
func (g *Gossip) targets(seeds []string) (alive, targets []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	known := map[string]bool{g.transport.self.String(): true}
	for id, m := range g.members {
		switch {
		case id == g.self.ID:
		case m.State == StateAlive:
			known[m.Addr] = true
			alive = append(alive, string(m.ID)+"/"+m.Addr)
		case m.State == StateDead:
			targets = append(targets, string(m.ID)+"/"+m.Addr)
		}
	}
	for _, addr := range g.roster {
		if !known[addr] {
			targets = append(targets, addr)
		}
	}
	rand.Shuffle(len(targets), func(i, j int) { targets[i], targets[j] = targets[j], targets[i] })
	targets = targets[:min(len(targets), rejoinAtOnce)]
	for _, m := range g.members {
		if m.unlisted && m.State == StateAlive {
			targets = append(targets, string(m.ID)+"/"+m.Addr)
		}
	}
	for _, s := range seeds {
		if !known[s] {
			targets = append(targets, s)
		}
	}
	return alive, targets
}

// nextTry returns the time until the next rejoin.
func (g *Gossip) nextTry(alone, settling bool) time.Duration {
	switch {
	case alone && len(g.seeds) > 0:
		return joinEvery
	case !alone && settling:
		return settleEvery
	}
	return rejoinEvery
}

// leave first announces that this node will leave, then it leaves. Without the announcement memberlist's users cannot distinguish a leave
// from a death.
func (g *Gossip) leave(list *memberlist.Memberlist) {
	g.mu.Lock()
	g.leaving = true
	g.mu.Unlock()
	for range 2 { // one announcement sometimes misses a node, and Leave ends its spreading
		if err := list.UpdateNode(leaveWait / 2); err != nil {
			g.log.Debug("gossip leave is slow", "err", err)
		}
	}
	if err := list.Leave(leaveWait); err != nil {
		g.log.Debug("gossip leave is slow", "err", err)
	}
}

// set records a member, unless a later start of it is known.
func (g *Gossip) set(m Member) {
	m.Since = time.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	old, known := g.members[m.ID]
	switch {
	case known && old.Boot > m.Boot:
		return
	case known && old.Boot == m.Boot && old.State == m.State:
		m.Since = old.Since
	}
	switch {
	case !m.unlisted:
	case m.ID == g.self.ID:
		m.setLists(g.self.Roles, g.self.Tags)
	case known && old.Boot == m.Boot && !old.unlisted:
		m.setLists(old.Roles, old.Tags)
	default:
		wait.Notify(g.unlisted)
	}
	g.members[m.ID] = m
	g.notifyLocked()
}

// prune deletes members that left or died long ago.
func (g *Gossip) prune(now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for id, m := range g.members {
		gone := now.Sub(m.Since)
		if m.State == StateLeft && gone > leftKeep || m.State == StateDead && gone > lostKeep {
			delete(g.members, id)
			g.notifyLocked()
		}
	}
}

// stirred reports whether the members have changed lately.
func (g *Gossip) stirred() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return time.Since(g.since) < stirredFor
}

func (g *Gossip) notifyLocked() {
	g.sorted = nil
	g.since = time.Now()
	close(g.changed)
	g.changed = make(chan struct{})
}

func (g *Gossip) listConfig() *memberlist.Config {
	c := memberlist.DefaultLANConfig()
	c.Name = nameOf(g.self.ID, g.self.Boot)
	c.Transport = g.transport
	c.BindAddr, c.BindPort = "", int(g.transport.self.Port())
	c.Delegate, c.Events, c.Alive = &delegate{g}, &delegate{g}, &delegate{g}
	// With these a death is known after 2.4 to 3.9 s, measured over loopback.
	c.ProbeInterval, c.ProbeTimeout = 500*time.Millisecond, 300*time.Millisecond
	c.SuspicionMult, c.SuspicionMaxTimeoutMult = 3, 3
	c.GossipInterval = tickEvery
	c.PushPullInterval = exchangeEvery
	c.TCPTimeout = streamWait
	c.DeadNodeReclaimTime = 5 * time.Second // a dead node may come back under its name at another address
	c.UDPBufferSize = packetBytesMax - sealBytes
	c.EnableCompression = false
	c.LogOutput = io.Discard
	if g.log.Enabled(context.Background(), slog.LevelDebug) {
		c.LogOutput = slog.NewLogLogger(g.log.Handler(), slog.LevelDebug).Writer()
	}
	return c
}

// Package gossip discovers the other nodes of a cluster: which are alive, at which addresses, and with which roles. It
// wraps hashicorp/memberlist, an implementation of SWIM. Programs that use weir do not need this package.
//
// Gossip is only a hint. Certificates prove identities, the replicated log decides roles and voters, and the
// orchestrator probes a node directly before it treats it as dead. The package opens no sockets: packets and streams go
// through a Net.
//
//	Net ── HandlePacket, HandleStream ──> memberlistTransport ──> memberlist ──> Members, Changed
//
// Run has a single loop, which joins and rejoins the cluster. memberlist's own goroutines exit soon after its Shutdown,
// which Run calls last. memberlist offers no way to wait for them.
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
	// maxMembers is the maximum number of members that are tracked. It equals the maximum size of a cluster.
	maxMembers = 4096
	// maxIDBytes is the maximum length of a node ID.
	maxIDBytes = 64
	// deadRetention is how long this node tries to reconnect to a member that vanished without leaving. Most network
	// failures are repaired by then. The limit does not apply to the nodes in the roster, nor to the seeds, which are the
	// configured addresses of peers: those are retried forever.
	deadRetention = time.Hour
	// leftRetention is how long a member that has left remains in Members.
	leftRetention = 10 * time.Minute
	// joinRetryInterval is the time between join attempts while no other node is known.
	joinRetryInterval = 500 * time.Millisecond
	// initialSyncRounds is how many times a new node fetches the full member list from a peer, initialSyncInterval
	// apart. memberlist sometimes loses a broadcast when many nodes join together: in a test, 1 of 15 six-node clusters
	// missed a node for more than 5 s.
	initialSyncRounds   = 3
	initialSyncInterval = time.Second
	// rejoinInterval is the time between calls of rejoin, which tries to reach dead members and seeds. memberlist does not
	// do that by itself after a network partition. In measurements with this interval, the two sides merged 1 s after the
	// network was repaired in a cluster of 10 nodes, and after 60 s with 200 nodes.
	rejoinInterval = 5 * time.Second
	// resyncPeriod is how long after a membership change every call of rejoin also fetches the full member list from a
	// peer, to repair lost broadcasts. At other times memberlist does so every pushPullInterval, which it scales up
	// above 32 members.
	resyncPeriod     = 3 * rejoinInterval
	pushPullInterval = 30 * time.Second
	// maxRejoinsPerRound is the number of unreachable nodes that one call of rejoin tries.
	maxRejoinsPerRound = 3
	// leaveStepTimeout limits each of the two steps of leaving the cluster: gossiping the intent to leave, and then
	// memberlist's Leave.
	leaveStepTimeout = 500 * time.Millisecond
	// seedLookupTimeout limits the DNS lookup of the seeds.
	seedLookupTimeout = time.Second
	// maxSeedAddresses is the maximum number of addresses of one seed's host name that are tried, concurrently.
	maxSeedAddresses = 16
	// metaUpdateTimeout is how long Run waits for changed metadata to be broadcast. It is short, because the broadcast
	// continues anyway and the wait cannot be interrupted at shutdown. memberlist would treat 0 as no timeout.
	metaUpdateTimeout = time.Millisecond
)

// State is the last known liveness of a member.
type State string

// The states of a member.
const (
	StateAlive State = "alive" // includes suspect members, which memberlist does not report
	StateDead  State = "dead"  // failed without announcing a leave
	StateLeft  State = "left"
)

// Member is gossip's current view of a node.
type Member struct {
	ID      topology.NodeID
	Addr    string // ip:port
	Boot    uint64 // incarnation number, which rises each time the node starts
	LogID   uint64 // identifies its cluster's replicated log; 0 if it has not joined one yet
	Roles   []string
	Tags    []string
	Version string // release of its program
	Host    string // host name of its machine; "" if unknown
	Zone    string // contains no spaces; may be ""
	// NewestCapability implies all earlier capabilities.
	NewestCapability Capability
	Voter            bool // it claims to be a voter; only the log is authoritative
	Disk             bool // it has a data directory
	State            State
	Since            time.Time // when it entered State, by this node's clock

	// rolesPending means that Roles and Tags are not known yet. They were too large for the small metadata that memberlist
	// gossips for each node, and must be fetched from the member itself.
	rolesPending bool
}

// Net carries gossip between nodes. Packets may be lost, whereas streams are ordered and reliable.
type Net interface {
	// Send sends one packet to ip:port. It must not retain b.
	Send(b []byte, addr string) error
	// Open opens a stream to a node. With an empty id it is the node at addr.
	Open(ctx context.Context, id topology.NodeID, addr string) (net.Conn, error)
}

// Config configures the local node.
type Config struct {
	Self   Member // State and Since are ignored
	Net    Net
	Secret []byte   // 32 bytes
	Seeds  []string // host:port
	Log    *slog.Logger
	// ClusterEnds reports whether the entire cluster is shutting down. This node then does not announce that it leaves.
	// ClusterEnds may be nil.
	ClusterEnds func() bool
}

func (c Config) validate() error {
	switch {
	case c.Self.ID == "" || len(c.Self.ID) > maxIDBytes || strings.ContainsAny(string(c.Self.ID), "/@"):
		return fmt.Errorf("Self.ID %q: expected 1 to %d bytes without / and @", c.Self.ID, maxIDBytes)
	case c.Net == nil:
		return errors.New("Net is missing")
	case len(c.Secret) != secretBytes:
		return fmt.Errorf("field Secret has %d bytes, want %d", len(c.Secret), secretBytes)
	}
	return nil
}

// Gossip tracks the members of the cluster. Its methods are safe for concurrent use.
type Gossip struct {
	seeds             []string
	log               *slog.Logger
	transport         *memberlistTransport
	isClusterStopping func() bool
	selfChanged       chan struct{} // capacity 1; wakes Run to broadcast new metadata
	rolesNeeded       chan struct{} // capacity 1; wakes Run to fetch a member's roles and tags
	oldReleaseFound   chan struct{} // capacity 1; see OldReleaseFound
	// oversizedRolesAndTags encodes this node's roles and tags if they are too large for its metadata, and is nil otherwise.
	oversizedRolesAndTags []byte

	// timersStartedAt is when memberlist started its timers, or nil before that. UntilTick aligns other timers with them.
	timersStartedAt atomic.Pointer[time.Time]

	mu          sync.Mutex
	self        Member
	rosterAddrs []string // addresses of the nodes that the replicated log lists
	leaving     bool
	members     map[topology.NodeID]Member
	tooOld      map[string]bool // the memberlist names of the incarnations whose release is rejected
	sorted      []Member        // cached result of Members; nil after a change
	changedAt   time.Time       // when members last changed
	changed     chan struct{}   // closed and replaced on each change
}

// New validates the config. Nothing is sent until Run is called.
func New(c Config) (*Gossip, error) {
	if err := c.validate(); err != nil {
		return nil, fmt.Errorf("gossip config: %w", err)
	}
	addr, err := netip.ParseAddrPort(c.Self.Addr)
	if err != nil {
		return nil, fmt.Errorf("gossip config: Self.Addr %q: expected ip:port: %w", c.Self.Addr, err)
	}
	oversized, err := encodeOverflowLists(c.Self)
	if err != nil {
		return nil, fmt.Errorf("gossip config: Self: %w", err)
	}
	cipher, err := newPacketCipher(c.Secret)
	if err != nil {
		return nil, fmt.Errorf("gossip config: Secret: %w", err)
	}
	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))
	if c.ClusterEnds == nil {
		c.ClusterEnds = func() bool { return false }
	}
	return &Gossip{
		isClusterStopping:     c.ClusterEnds,
		seeds:                 c.Seeds,
		log:                   c.Log,
		transport:             newTransport(c.Net, cipher, addr),
		selfChanged:           make(chan struct{}, 1),
		rolesNeeded:           make(chan struct{}, 1),
		oldReleaseFound:       make(chan struct{}, 1),
		tooOld:                make(map[string]bool),
		oversizedRolesAndTags: oversized,
		self:                  c.Self,
		members:               make(map[topology.NodeID]Member),
		changed:               make(chan struct{}),
	}, nil
}

// Run gossips until ctx is done. It then announces that the node is leaving, which takes at most a second. Net must
// keep working until Run returns.
func (g *Gossip) Run(ctx context.Context) error {
	defer g.transport.close()
	defer context.AfterFunc(ctx, g.transport.closeStreams)()
	g.transport.setDialContext(ctx)
	g.transport.isRejected = g.hasOldRelease
	list, err := memberlist.Create(g.memberlistConfig())
	if err != nil {
		return fmt.Errorf("gossip as %s: %w", g.self.ID, err)
	}
	g.timersStartedAt.Store(new(time.Now()))
	syncsLeft := initialSyncRounds
	for ctx.Err() == nil {
		alone := g.rejoin(ctx, list, syncsLeft > 0 || g.changedRecently())
		if !alone && syncsLeft > 0 {
			syncsLeft--
		}
		g.pruneMembers(time.Now())
		select {
		case <-ctx.Done():
		case <-g.rolesNeeded:
		case <-g.selfChanged:
			_ = list.UpdateNode(metaUpdateTimeout) // The only possible error is the timeout.
		case <-time.After(g.rejoinDelay(alone, syncsLeft > 0)):
		}
	}
	if !g.isClusterStopping() {
		g.leave(list)
	}
	if err := list.Shutdown(); err != nil {
		g.log.Info("gossip does not shut down cleanly", "err", err)
	}
	return nil
}

// HandlePacket accepts a packet that Net has received. It never blocks, and drops the packet if the queue is full. The
// caller may reuse b.
func (g *Gossip) HandlePacket(b []byte, from net.Addr) { g.transport.handlePacket(b, from) }

// HandleStream serves a stream that a peer has opened, and closes it before returning.
func (g *Gossip) HandleStream(c net.Conn) { g.transport.handleStream(c) }

// Members returns all members, including this node, sorted by ID. The caller may modify the slice, but not the Roles
// and Tags in it.
func (g *Gossip) Members() []Member {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.sorted == nil {
		ms := slices.AppendSeq(make([]Member, 0, len(g.members)), maps.Values(g.members))
		ms = slices.DeleteFunc(ms, func(m Member) bool { return m.rolesPending })
		slices.SortFunc(ms, func(a, b Member) int { return strings.Compare(string(a.ID), string(b.ID)) })
		g.sorted = ms
	}
	return slices.Clone(g.sorted)
}

// Changed returns a channel that is closed when Members changes. Call it before Members, so as not to miss a change.
func (g *Gossip) Changed() <-chan struct{} {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.changed
}

// Announce gossips which Raft log this node belongs to, and whether it is a voter.
//
// It also sets the addresses of the nodes in the roster, which are retried forever, like seeds. After a network partition
// that outlasts deadRetention, gossip has forgotten the other side, and only these addresses lead back to it. At least
// the side without a leader still has them, because it could not change its roster.
func (g *Gossip) Announce(logID uint64, voter bool, roster []string) {
	g.mu.Lock()
	same := g.self.LogID == logID && g.self.Voter == voter
	g.self.LogID, g.self.Voter, g.rosterAddrs = logID, voter, roster
	g.mu.Unlock()
	if !same {
		wait.Notify(g.selfChanged)
	}
}

// rejoin contacts the nodes chosen by joinTargets, and with resync also one live member. It reports whether this node
// knew of no other live member beforehand.
func (g *Gossip) rejoin(ctx context.Context, list *memberlist.Memberlist, resync bool) (alone bool) {
	alive, targets := g.joinTargets(g.resolveSeeds(ctx))
	if resync && len(alive) > 0 {
		targets = append(targets, alive[rand.IntN(len(alive))])
	}
	var group sync.WaitGroup
	for _, target := range targets {
		group.Go(func() { // Concurrently, because each stale address takes streamTimeout, and after a restart many may be stale.
			if _, err := list.Join([]string{target}); err != nil {
				g.log.Debug("gossip cannot reach a node", "addr", target, "err", err)
			}
		})
	}
	group.Wait()
	return len(alive) == 0
}

// resolveSeeds resolves the host names of the seeds, and returns their addresses as ip:port. memberlist could resolve
// them too, but it first queries DNS over TCP. Also, joinTargets needs the addresses in order to skip the seeds that are
// already live members.
func (g *Gossip) resolveSeeds(ctx context.Context) []string {
	ctx, cancel := context.WithTimeout(ctx, seedLookupTimeout)
	defer cancel()
	found := make([][]string, len(g.seeds))
	var group sync.WaitGroup
	for i, seed := range g.seeds {
		host, port, err := net.SplitHostPort(seed)
		if _, parseErr := netip.ParseAddr(host); err != nil || parseErr == nil {
			found[i] = []string{seed}
			continue
		}
		group.Go(func() { // bounded by seedLookupTimeout
			ips, err := net.DefaultResolver.LookupHost(ctx, host)
			if err != nil {
				g.log.Debug("seed has no address", "seed", seed, "err", err)
			}
			for _, ip := range ips[:min(len(ips), maxSeedAddresses)] {
				found[i] = append(found[i], net.JoinHostPort(ip, port))
			}
		})
	}
	group.Wait()
	return slices.Concat(found...)
}

// joinTargets returns the other live members, and the nodes to contact in this round. The latter are:
//
//   - a random sample of the dead members, and of the roster addresses that have no live member;
//   - all members whose roles and tags are pending, because the exchange of state in a join delivers those;
//   - all seeds that have no live member.
func (g *Gossip) joinTargets(seeds []string) (alive, targets []string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	known := map[string]bool{g.transport.self.String(): true}
	for id, m := range g.members {
		switch {
		case id == g.self.ID:
		case m.State == StateAlive:
			known[m.Addr] = true
			// memberlist's Join accepts "name/address".
			alive = append(alive, string(m.ID)+"/"+m.Addr)
		case m.State == StateDead:
			targets = append(targets, string(m.ID)+"/"+m.Addr)
		}
	}
	for _, addr := range g.rosterAddrs {
		if !known[addr] {
			targets = append(targets, addr)
		}
	}
	rand.Shuffle(len(targets), func(i, j int) { targets[i], targets[j] = targets[j], targets[i] })
	targets = targets[:min(len(targets), maxRejoinsPerRound)]
	for _, m := range g.members {
		if m.rolesPending && m.State == StateAlive {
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

// rejoinDelay returns the time until the next call of rejoin.
func (g *Gossip) rejoinDelay(alone, syncing bool) time.Duration {
	switch {
	case alone && len(g.seeds) > 0:
		return joinRetryInterval
	case !alone && syncing:
		return initialSyncInterval
	}
	return rejoinInterval
}

// leave first gossips a leaving flag in this node's metadata, and then leaves. Without the flag, memberlist's callbacks
// cannot distinguish a graceful leave from a death.
func (g *Gossip) leave(list *memberlist.Memberlist) {
	g.mu.Lock()
	g.leaving = true
	g.mu.Unlock()
	// Broadcast the flag twice. A single broadcast sometimes misses a node, and Leave keeps it from spreading any further.
	for range 2 {
		if err := list.UpdateNode(leaveStepTimeout / 2); err != nil {
			g.log.Debug("gossip leave is slow", "err", err)
		}
	}
	if err := list.Leave(leaveStepTimeout); err != nil {
		g.log.Debug("gossip leave is slow", "err", err)
	}
}

// updateMember records a member, unless a later incarnation of it is already known.
func (g *Gossip) updateMember(m Member) {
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
	case !m.rolesPending:
	case m.ID == g.self.ID:
		m.setRolesAndTags(g.self.Roles, g.self.Tags)
	case known && old.Boot == m.Boot && !old.rolesPending:
		m.setRolesAndTags(old.Roles, old.Tags)
	default:
		wait.Notify(g.rolesNeeded)
	}
	g.members[m.ID] = m
	g.notifyLocked()
}

// pruneMembers deletes the members that left or died long ago.
func (g *Gossip) pruneMembers(now time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for id, m := range g.members {
		age := now.Sub(m.Since)
		if m.State == StateLeft && age > leftRetention || m.State == StateDead && age > deadRetention {
			delete(g.members, id)
			g.notifyLocked()
		}
	}
}

// changedRecently reports whether the membership has changed within resyncPeriod.
func (g *Gossip) changedRecently() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return time.Since(g.changedAt) < resyncPeriod
}

func (g *Gossip) notifyLocked() {
	g.sorted = nil
	g.changedAt = time.Now()
	close(g.changed)
	g.changed = make(chan struct{})
}

func (g *Gossip) memberlistConfig() *memberlist.Config {
	c := memberlist.DefaultLANConfig()
	c.Name = memberlistName(g.self.ID, g.self.Boot)
	c.Transport = g.transport
	c.BindAddr, c.BindPort = "", int(g.transport.self.Port())
	c.Delegate, c.Events, c.Alive = &memberlistDelegate{g}, &memberlistDelegate{g}, &memberlistDelegate{g}
	// With these settings, a death is detected after 2.4 to 3.9 s, as measured over loopback.
	c.ProbeInterval, c.ProbeTimeout = 500*time.Millisecond, 300*time.Millisecond
	c.SuspicionMult, c.SuspicionMaxTimeoutMult = 3, 3
	c.GossipInterval = gossipInterval
	c.PushPullInterval = pushPullInterval
	c.TCPTimeout = streamTimeout
	c.DeadNodeReclaimTime = 5 * time.Second // lets a dead node return under the same name at another address
	c.UDPBufferSize = maxPacketBytes - cipherOverheadBytes
	c.EnableCompression = false
	c.LogOutput = io.Discard
	if g.log.Enabled(context.Background(), slog.LevelDebug) {
		c.LogOutput = slog.NewLogLogger(g.log.Handler(), slog.LevelDebug).Writer()
	}
	return c
}

package sim

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/internal/simmodel"
	"weir/node"
	"weir/sim/check"
	"weir/sim/draw"
	"weir/sim/fault"
	"weir/sim/load"
	"weir/topology"
)

const (
	// startApart is the longest time between the starts of two nodes. N nodes that join at one moment send N^2 messages,
	// which would take most of a run's real time.
	startApart = 20 * time.Millisecond
	// seedsMax is how many addresses a new node gets.
	seedsMax = 3
	// simPort is the UDP port of every node that has a machine to itself.
	simPort = 7411
)

// cluster is the real nodes of a run, on a simulated network. Only one goroutine may call its methods.
type cluster struct {
	seed     uint64
	net      *fault.Network
	load     *load.Workload
	world    *simmodel.Run // It makes the roles in place of load; nil = they are synthetic.
	history  *check.History
	log      *slog.Logger
	secret   []byte                      // that a new node gets
	wanted   []byte                      // the secret of the last step rotate; nil = there was none
	plant    func(*member, *node.Config) // as Config has it
	pipeline topology.Pipeline
	disks    string // the folder of the nodes' data dirs; "" = there are none
	machines int    // 0 = each node fails by itself
	ports    uint16 // given to nodes that share machines

	members   []*member // in the order of the scenario
	bootstrap *member   // its first start begins the cluster

	mu   sync.Mutex
	errs []error // of nodes that ended by themselves, and of scans of their dead letters
}

// member is a place for a node: its name and address, and the node that is there now.
type member struct {
	name    string
	roles   []string
	addr    netip.AddrPort
	machine int    // from 1
	secret  []byte // that its node is started with
	boots   int
	moves   int           // to other addresses
	life    *life         // nil = no node is there
	last    *life         // the last one that was started; it may have ended
	leaving *life         // the one that was told to drain
	lost    int           // the steps that keep it away
	due     bool          // it starts when they are over
	wiped   bool          // it is lost for good, and another member has its roles
	settled time.Duration // Its last drain has no more effects from then on.
	lives   sync.WaitGroup
	disk    *fault.Disk
	stores  []string // files of its sinks

	dir       string // It is the name of its data dir, which is not that of a wiped member with its name.
	ephemeral bool
}

// life is one run of a node, from its start to its end. Without a disk the node gets a new ID each time.
type life struct {
	id      topology.NodeID
	node    *node.Node
	port    *fault.Port
	mount   *fault.Mount
	ctx     context.Context // of the calls that users make to it
	stop    context.CancelCauseFunc
	paces   map[string]*load.Pace // by role
	ended   chan struct{}
	freezes int         // the steps that freeze it now
	cut     atomic.Bool // it was killed while it drained

	lockedOut atomic.Bool // it has ended, and needs the new secret
}

func newCluster(s *Scenario, cfg Config, net *fault.Network, work *load.Workload, h *check.History) *cluster {
	seed := cfg.Seed
	c := &cluster{seed: seed, net: net, load: work, history: h, log: cfg.Log, plant: cfg.plant, pipeline: work.Pipeline()}
	c.secret = secretOf(seed)
	c.machines = s.Machines
	for _, name := range s.allNames() {
		m := c.place(name, s.rolesOf(name))
		m.ephemeral = s.isEphemeral(name)
		if name == s.firstNode() {
			c.bootstrap = m
		}
	}
	return c
}

func secretOf(seed uint64) (secret []byte) {
	for i := range uint64(4) { // 32 bytes
		secret = binary.LittleEndian.AppendUint64(secret, draw.Mix(seed, i))
	}
	return secret
}

// place adds a member.
func (c *cluster) place(name string, roles []string) *member {
	m := &member{name: name, dir: name, roles: roles, disk: fault.NewDisk(draw.Mix(c.seed, draw.Hash(name)))}
	c.members = append(c.members, m)
	switch {
	case c.machines == 0:
		m.machine = len(c.members)
	case len(roles) == 0: // These nodes are the first choice for votes, so one machine is the worst place for them.
		m.machine = 1
	default:
		m.machine = 1 + cmp.Or(check.NumberOf(name), len(c.members))%c.machines
	}
	m.addr = c.newAddress(m)
	return m
}

// move gives a member another address at its next start.
func (c *cluster) move(m *member) {
	m.moves++
	m.addr = c.newAddress(m)
}

// newAddress returns an address for a member that is new or has moved. Nodes that share a machine differ only by their ports.
func (c *cluster) newAddress(m *member) netip.AddrPort {
	ip := [4]byte{10, 0, byte(m.machine >> 8), byte(m.machine)}
	if c.machines == 0 {
		ip[1] = byte(m.moves)
	} else {
		c.ports++
	}
	return netip.AddrPortFrom(netip.AddrFrom4(ip), simPort+c.ports)
}

// start starts a node for a member that has none.
func (c *cluster) start(m *member) error {
	c.forceStop(m)
	m.boots++
	id := topology.NodeID(m.name)
	if m.boots > 1 && c.disks == "" {
		id = topology.NodeID(fmt.Sprintf("%s.%d", m.name, m.boots))
	}
	if m.secret == nil || c.disks == "" {
		m.secret = c.secret
	}
	cfg := node.Config{
		ID: id, Secret: m.secret, Log: c.log, Pipelines: []topology.Pipeline{c.pipeline},
		Memory: c.load.Memory(), DeadLetters: true, Ephemeral: m.ephemeral,
		Conn: c.net.Listen(m.name, m.addr), Hooks: c.load.Hooks(id),
	}
	if m != c.bootstrap || m.boots > 1 {
		cfg.Join = c.seeds(m)
	}
	if c.disks != "" {
		cfg.DataDir = filepath.Join(c.disks, m.dir)
		if m.last != nil {
			<-m.last.ended // until then it holds the data dir
			if err := m.last.mount.Unmount(); err != nil {
				return fmt.Errorf("start %s: %w", id, err)
			}
		}
	}
	paces, mount := make(map[string]*load.Pace), m.disk.Mount()
	if c.disks != "" {
		cfg.Hooks.Log.Disk = mount.AwaitSync
		cfg.Hooks.Commit = mount.Commit
		cfg.Hooks.StateDisk = mount.StateDisk
	}
	if c.machines > 0 {
		cfg.Hooks.Machine = nodeName("machine", m.machine)
	}
	for _, name := range m.roles {
		paces[name] = load.NewPace()
		if c.world != nil {
			continue
		}
		number := 1 + slices.Index(c.nodesByRole()[name], m.name)
		cfg.Tags = append(cfg.Tags, c.load.Tags(name, nodeName(name, number))...)
		role, err := c.load.Role(name, id, mount, cfg.DataDir, paces[name])
		if err != nil {
			return fmt.Errorf("start %s: %w", id, err)
		}
		cfg.Roles = append(cfg.Roles, role)
		if store := load.StoreOf(name, id); role.Sink != nil && role.Tap == nil && !slices.Contains(m.stores, store) {
			m.stores = append(m.stores, store)
		}
	}
	if c.world != nil {
		if err := c.world.Equip(&cfg, paces, mount); err != nil {
			return fmt.Errorf("start %s: %w", id, err)
		}
	}
	if c.plant != nil {
		c.plant(m, &cfg)
	}
	n, err := node.New(cfg)
	if err != nil {
		return fmt.Errorf("start %s: %w", id, err)
	}
	ctx, stop := context.WithCancelCause(context.Background()) // close ends it
	l := &life{id: id, node: n, port: cfg.Conn.(*fault.Port), ctx: ctx, stop: stop, paces: paces, mount: mount, ended: make(chan struct{})}
	m.life, m.last = l, l
	c.history.Add(check.Event{Kind: check.EventStarted, Node: id, N: uint64(m.boots)})
	m.lives.Go(func() { // ended by stop; joined by close
		defer close(l.ended)
		if err := n.Run(ctx); lockedOut(err) {
			l.lockedOut.Store(true)
		} else if err != nil && ctx.Err() == nil {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.errs = append(c.errs, fmt.Errorf("node %s ended by itself: %w", id, err))
		}
	})
	return nil
}

// holdsDir reports whether the last node of a member has yet to release its data dir.
func (c *cluster) holdsDir(m *member) bool {
	if c.disks == "" || m.last == nil {
		return false
	}
	return !wait.Poll(m.last.ended)
}

// seeds returns the addresses that a joining node gets: the bootstrap node's, and the first of the others.
func (c *cluster) seeds(m *member) (addrs []string) {
	for _, other := range append([]*member{c.bootstrap}, c.members...) {
		addr := other.addr.String()
		if other != m && !other.wiped && !slices.Contains(addrs, addr) && len(addrs) < seedsMax {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}

// kill ends a node at once, as SIGKILL does.
func (c *cluster) kill(m *member) {
	l := m.life
	m.life = nil
	c.history.Add(check.Event{Kind: check.EventKilled, Node: l.id})
	l.port.Crash()
	l.mount.End()
	c.world.End(l.mount, true)
	l.stop(node.ErrKilled)
}

// drain tells a node to leave in good order. It does not wait for it.
func (c *cluster) drain(m *member) {
	l := m.life
	m.life, m.leaving = nil, l
	l.stop(context.Canceled)
	m.lives.Go(func() { // ended by the end of the node
		<-l.ended
		if !l.cut.Load() {
			c.world.End(l.mount, false)
			c.history.Add(check.Event{Kind: check.EventStopped, Node: l.id})
		}
	})
}

// forceStop ends a node that still drains.
func (c *cluster) forceStop(m *member) {
	l := m.leaving
	if l == nil {
		return
	}
	m.leaving, m.settled = nil, c.net.Now()+drainSettles
	if wait.Poll(l.ended) {
		return
	}
	l.cut.Store(true)
	c.history.Add(check.Event{Kind: check.EventKilled, Node: l.id})
	l.port.Crash()
	l.mount.End()
	c.world.End(l.mount, true)
	_ = l.port.Close() // never fails; its node ends without a socket
}

// freeze stops a node until thaw was called as often.
func (c *cluster) freeze(l *life) {
	if l.freezes++; l.freezes == 1 {
		l.port.Freeze()
		for _, pace := range l.paces {
			pace.Hold()
		}
		c.history.Add(check.Event{Kind: check.EventFrozen, Node: l.id})
	}
}

func (c *cluster) thaw(l *life) {
	if l.freezes--; l.freezes == 0 {
		c.history.Add(check.Event{Kind: check.EventThawed, Node: l.id})
		for _, pace := range l.paces {
			pace.Release()
		}
		l.port.Thaw()
	}
}

// stored cuts the power of all disks, and then adds the contents of the sinks' files to the history.
func (c *cluster) stored() error {
	for _, m := range c.members {
		if m.life != nil {
			m.life.mount.End()
		}
		m.disk.Cut()
		for _, path := range m.stores {
			if err := c.load.Stored(path, m.disk); err != nil {
				return fmt.Errorf("read %s of %s: %w", path, m.name, err)
			}
		}
	}
	return nil
}

// close kills all nodes and waits for them.
func (c *cluster) close() {
	for _, m := range c.members {
		c.forceStop(m)
		if m.life != nil {
			c.kill(m)
		}
	}
	for _, m := range c.members {
		m.lives.Wait()
	}
}

// nodesByRole lists the names of the members of each role. Those without a role are listed under bareName.
func (c *cluster) nodesByRole() map[string][]string {
	nodes := make(map[string][]string)
	for _, m := range c.members {
		if len(m.roles) == 0 {
			nodes[bareName] = append(nodes[bareName], m.name)
		}
		for _, role := range m.roles {
			nodes[role] = append(nodes[role], m.name)
		}
	}
	return nodes
}

// up lists the members with a node.
func (c *cluster) up() []*member {
	return slices.DeleteFunc(slices.Clone(c.members), func(m *member) bool { return m.life == nil })
}

// holding returns an event for each node that holds records.
func (c *cluster) holding() (left []check.Event) {
	for _, m := range c.up() {
		if held := m.life.node.View().Held; held > 0 {
			left = append(left, check.Event{Kind: check.EventLeft, Node: m.life.id, N: uint64(held)})
		}
	}
	return left
}

// leader returns the member that leads in the highest term; nil = nobody leads.
func (c *cluster) leader() (leader *member, view node.View) {
	for _, m := range c.up() {
		if v := m.life.node.View(); v.Leads && (leader == nil || v.Term > view.Term) {
			leader, view = m, v
		}
	}
	return leader, view
}

// voters returns the living voters, and the number of all voters. The leader knows them; without a leader, the node with
// the highest term does.
func (c *cluster) voters() (living []*member, all int) {
	_, best := c.leader()
	for _, m := range c.up() {
		if v := m.life.node.View(); best.Voters == nil || v.Term > best.Term {
			best = v
		}
	}
	for _, m := range c.up() {
		if slices.Contains(best.Voters, m.life.id) {
			living = append(living, m)
		}
	}
	return living, len(best.Voters)
}

// mayLose reports whether the cluster survives that m's node loses its vote, which happens to nodes without disks. It does
// if the node neither votes nor is to vote, or if there are at least three voters, all live, and no node drains.
func (c *cluster) mayLose(m *member) bool {
	if c.disks != "" {
		return true
	}
	living, all := c.voters()
	drains := func(other *member) bool { return other.leaving != nil && !wait.Poll(other.leaving.ended) } // It may have just got a vote.
	return !m.life.node.View().Stands || len(living) == all && all >= 3 && !slices.ContainsFunc(c.members, drains)
}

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

	"weir/internal/base/draw"
	"weir/internal/base/wait"
	"weir/internal/fault"
	"weir/node"
	"weir/sim/internal/check"
	"weir/sim/internal/load"
	"weir/sim/internal/simmodel"
	"weir/topology"
)

const (
	// maxStartInterval is the longest time between the starts of two consecutive nodes. Starts are staggered because N
	// nodes that join at the same moment send N^2 messages, which would take most of a run's real time.
	maxStartInterval = 20 * time.Millisecond
	// maxJoinAddrs is how many addresses of other nodes a starting node is given.
	maxJoinAddrs = 3
	// simPort is the UDP port of every node that has a machine to itself.
	simPort = 7411
)

// simCluster manages the nodes of one simulated run. They are real node.Node values, connected to a simulated network
// and simulated disks. The code that executes the scenario uses it to start, kill, drain and freeze nodes, and each such
// change is recorded in the history that is checked after the run.
//
// The nodes run either a synthetic workload, or the pipeline from a user's file. In this file, a "step" is one instruction
// of the scenario, and a "member" is a node of the scenario, which has nothing to do with gossip's members.
//
// Only one goroutine may call its methods, unless a method says otherwise.
type simCluster struct {
	seed     uint64
	net      *fault.Network
	workload *load.Workload // generates synthetic records, and the roles that handle them
	// modelRun creates the roles of a user's pipeline, with simulated taps and sinks. It is nil for a synthetic
	// workload, in which case its method End does nothing.
	modelRun     *simmodel.Run
	history      *check.History
	log          *slog.Logger
	secret       []byte                      // the secret that a new node is given
	targetSecret []byte                      // the secret that the latest "rotate" step switches the cluster to; nil if there was none
	injectBug    func(*member, *node.Config) // set by tests: edits a node's config to inject a bug that the checks must find
	pipeline     topology.Pipeline
	dataRoot     string // parent of the nodes' data directories; empty if they have none
	machines     int    // number of machines that the nodes share; 0 if each has its own
	noRelay      bool
	portsUsed    uint16 // ports assigned so far to nodes that share machines

	members   []*member // in the order of the scenario
	bootstrap *member   // the member whose first start creates the cluster

	mu   sync.Mutex
	errs []error // from nodes that stopped unexpectedly, and from dead-letter scans; protected by mu
}

// member is a node as a scenario sees it: a name, an address and a disk, which outlive restarts. Each start of the
// node's process is a new incarnation.
type member struct {
	name              string
	roles             []string
	addr              netip.AddrPort
	machine           int    // numbered from 1
	secret            []byte // the secret that the node is started with
	startCount        int
	moveCount         int            // address changes so far
	current           *incarnation   // the running incarnation; nil if the member is down or draining
	latest            *incarnation   // the most recently started incarnation, which may have stopped
	draining          *incarnation   // the incarnation that was told to drain, if any
	startBlockers     int            // number of scenario steps in progress that keep the member down
	startPending      bool           // the member must start when startBlockers reaches 0
	wiped             bool           // the node and its disk are destroyed for good, and a new member takes over its roles
	drainEffectsEndAt time.Duration  // until this time, the leader may still remove the node from the voters because of its last drain
	goroutines        sync.WaitGroup // those of all incarnations, and of the API calls to them
	disk              *fault.Disk
	sinkFiles         []string // paths on disk that the member's sinks write

	dirName   string // name of the data directory; a member that replaces a wiped one gets a new one
	ephemeral bool

	isBehindGateway bool // it was added behind a NAT or a firewall, which stays
}

// incarnation is one run of a member's node process, from start to exit. Without a data directory, each incarnation has
// a new node ID.
type incarnation struct {
	id           topology.NodeID
	node         *node.Node
	port         *fault.Port     // the node's socket on the simulated network
	mount        *fault.Mount    // the process's access to the member's disk; revoked when it is killed
	ctx          context.Context // for API calls to the node; canceled by stop
	stop         context.CancelCauseFunc
	workFaults   map[string]*load.Pace // by role: the controls that stall, slow down or break its work
	done         chan struct{}         // closed when the node's Run has returned
	freezeCount  int                   // number of active freeze steps
	suspendCount int                   // calls of suspend that resume has not undone
	stallEndsAt  *atomic.Int64         // when the latest stall of a "starve" step ends, on the network's clock
	forceStopped atomic.Bool           // the node was killed while it was draining

	secretRejected atomic.Bool  // the node has exited because it needs the cluster's new secret
	logHung        *atomic.Bool // a "lag" step has made a write to the Raft log time out
	proposals      *proposalTracker
}

// newSimCluster creates a member for each node of the scenario. It starts none of them.
func newSimCluster(s *Scenario, cfg Config, net *fault.Network, work *load.Workload, h *check.History) *simCluster {
	seed := cfg.Seed
	c := &simCluster{seed: seed, net: net, workload: work, history: h, log: cfg.Log, injectBug: cfg.injectBug, pipeline: work.Pipeline()}
	c.secret = secretFromSeed(seed)
	c.machines, c.noRelay = s.Machines, s.noRelay
	for _, name := range s.allNames() {
		m := c.addMember(name, s.rolesOf(name))
		m.ephemeral = s.isEphemeral(name)
		if name == s.bootstrapNode() {
			c.bootstrap = m
		}
	}
	return c
}

// secretFromSeed derives a cluster secret by hashing a seed.
func secretFromSeed(seed uint64) (secret []byte) {
	for i := range uint64(4) { // 32 bytes
		secret = binary.LittleEndian.AppendUint64(secret, draw.Mix(seed, i)) // Mix hashes two numbers into one
	}
	return secret
}

// addMember creates a member, and assigns it a machine and an address.
func (c *simCluster) addMember(name string, roles []string) *member {
	m := &member{name: name, dirName: name, roles: roles, disk: fault.NewDisk(draw.Mix(c.seed, draw.Hash(name)))}
	c.members = append(c.members, m)
	switch {
	case c.machines == 0:
		m.machine = len(c.members)
	// Nodes without roles are preferred as voters. Put them all on one machine, the worst case, since they then fail together.
	case len(roles) == 0:
		m.machine = 1
	default:
		m.machine = 1 + cmp.Or(check.NumberOf(name), len(c.members))%c.machines // NumberOf returns 2 for "work-2", and 0 for a name without a number
	}
	m.addr = c.newAddress(m)
	return m
}

// changeAddress gives a member a new address, which takes effect at its next start.
func (c *simCluster) changeAddress(m *member) {
	m.moveCount++
	m.addr = c.newAddress(m)
}

// newAddress returns an address for a member that is new or has moved. Nodes on the same machine differ only in their
// ports.
func (c *simCluster) newAddress(m *member) netip.AddrPort {
	ip := [4]byte{10, 0, byte(m.machine >> 8), byte(m.machine)}
	if c.machines == 0 {
		ip[1] = byte(m.moveCount)
	} else {
		c.portsUsed++
	}
	return netip.AddrPortFrom(netip.AddrFrom4(ip), simPort+c.portsUsed)
}

// startNode starts a new incarnation of a member that is down. If the previous one is still draining, it is killed.
func (c *simCluster) startNode(m *member) error {
	c.forceStop(m)
	m.startCount++
	id := topology.NodeID(m.name)
	if m.startCount > 1 && c.dataRoot == "" {
		id = topology.NodeID(fmt.Sprintf("%s.%d", m.name, m.startCount))
	}
	// A node with a data directory is restarted with its original secret, and must learn of a rotation by itself.
	if m.secret == nil || c.dataRoot == "" {
		m.secret = c.secret
	}
	port := c.net.Listen(m.name, m.addr)
	cfg := node.Config{
		ID: id, Secret: m.secret, Log: c.log, Pipelines: []topology.Pipeline{c.pipeline},
		Memory: c.workload.Memory(), DeadLetters: true, Ephemeral: m.ephemeral, NoRelay: c.noRelay,
		Conn: port, Hooks: c.workload.Hooks(id),
	}
	if m != c.bootstrap || m.startCount > 1 {
		cfg.Join = c.joinAddrs(m)
	}
	if c.dataRoot != "" {
		cfg.DataDir = filepath.Join(c.dataRoot, m.dirName)
		if m.latest != nil {
			<-m.latest.done // the previous incarnation locks the data directory until it has exited
			if err := m.latest.mount.Unmount(); err != nil {
				return fmt.Errorf("start %s: %w", id, err)
			}
		}
	}
	workFaults, mount := make(map[string]*load.Pace), m.disk.Mount()
	if c.machines > 0 {
		cfg.Hooks.Machine = nodeName("machine", m.machine)
	}
	for _, name := range m.roles {
		workFaults[name] = load.NewPace()
		if c.modelRun != nil {
			continue
		}
		// A role can require a tag, so that only some of its nodes may run it. The workload gives that tag to the first
		// load.Role.Tagged nodes, so it needs this node's number within the role.
		numberInRole := 1 + slices.Index(c.nodesByRole()[name], m.name)
		cfg.Tags = append(cfg.Tags, c.workload.Tags(name, nodeName(name, numberInRole))...)
		role, err := c.workload.Role(name, id, mount, cfg.DataDir, workFaults[name])
		if err != nil {
			return fmt.Errorf("start %s: %w", id, err)
		}
		cfg.Roles = append(cfg.Roles, role)
		// StoreOf returns the path of the file that a sink writes. Remember it, so that recordSinkFiles can read it after the run.
		if sinkFile := load.StoreOf(name, id); role.Sink != nil && role.Tap == nil && !slices.Contains(m.sinkFiles, sinkFile) {
			m.sinkFiles = append(m.sinkFiles, sinkFile)
		}
	}
	if c.modelRun != nil {
		// Add the roles of the user's pipeline to cfg.
		if err := c.modelRun.Equip(&cfg, workFaults, mount); err != nil {
			return fmt.Errorf("start %s: %w", id, err)
		}
	}
	stallEndsAt := new(atomic.Int64)
	cfg.Hooks.StallLeft = func() time.Duration { return time.Duration(stallEndsAt.Load()) - c.net.Now() }
	proposals := new(proposalTracker)
	cfg.Hooks.Log.Propose = proposals.intercept
	diskFaults := &dataDirFaults{mount: mount, dir: cfg.DataDir}
	detachDisk := diskFaults.attach(cfg.Hooks)
	if c.injectBug != nil {
		c.injectBug(m, &cfg)
	}
	n, err := node.New(cfg)
	if err != nil {
		detachDisk()
		return fmt.Errorf("start %s: %w", id, err)
	}
	diskFaults.isRunning.Store(true)
	ctx, stop := context.WithCancelCause(context.Background()) // canceled by close at the latest
	inc := &incarnation{id: id, node: n, port: port, ctx: ctx, stop: stop, workFaults: workFaults, mount: mount,
		stallEndsAt: stallEndsAt, logHung: &diskFaults.logHung, proposals: proposals, done: make(chan struct{})}
	m.current, m.latest = inc, inc
	// N is an event's numeric argument: here, which start of the member this is.
	c.history.Add(check.Event{Kind: check.EventStarted, Node: id, N: uint64(m.startCount)})
	m.goroutines.Go(func() { // stopped by stop; joined by close
		defer close(inc.done)
		defer detachDisk()
		if err := n.Run(ctx); isSecretRejected(err) {
			inc.secretRejected.Store(true)
		} else if err != nil && ctx.Err() == nil {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.errs = append(c.errs, fmt.Errorf("node %s ended by itself: %w", id, err))
		}
	})
	return nil
}

// isDataDirBusy reports whether the member's latest incarnation has yet to release its data directory.
func (c *simCluster) isDataDirBusy(m *member) bool {
	if c.dataRoot == "" || m.latest == nil {
		return false
	}
	return !wait.Poll(m.latest.done)
}

// joinAddrs returns the addresses through which m joins the cluster: that of the bootstrap node, and then those of the
// first other members.
func (c *simCluster) joinAddrs(m *member) (addrs []string) {
	for _, other := range append([]*member{c.bootstrap}, c.members...) {
		addr := other.addr.String()
		if other != m && !other.wiped && !slices.Contains(addrs, addr) && len(addrs) < maxJoinAddrs {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}

// crash records that inc is killed. It cuts the node off from the network, the disk and the simulated taps and sinks,
// so that the node cannot clean up when the caller then stops it.
func (c *simCluster) crash(inc *incarnation) {
	c.history.Add(check.Event{Kind: check.EventKilled, Node: inc.id})
	inc.port.Crash()
	inc.mount.End()                 // revokes access to the disk
	c.modelRun.End(inc.mount, true) // true: the node was killed
}

// kill stops a member's node immediately, like SIGKILL.
func (c *simCluster) kill(m *member) {
	inc := m.current
	m.current = nil
	c.crash(inc)
	inc.stop(node.ErrKilled)
}

// drain tells a member's node to shut down gracefully. It does not wait for the node.
func (c *simCluster) drain(m *member) {
	inc := m.current
	m.current, m.draining = nil, inc
	inc.stop(context.Canceled)
	m.goroutines.Go(func() { // returns when the node has exited
		<-inc.done
		if !inc.forceStopped.Load() {
			c.modelRun.End(inc.mount, false) // false: the node was not killed
			c.history.Add(check.Event{Kind: check.EventStopped, Node: inc.id})
		}
	})
}

// forceStop kills the member's draining incarnation, if it is still running.
func (c *simCluster) forceStop(m *member) {
	inc := m.draining
	if inc == nil {
		return
	}
	m.draining, m.drainEffectsEndAt = nil, c.net.Now()+maxVoterRemovalDelay
	if wait.Poll(inc.done) {
		return
	}
	inc.forceStopped.Store(true)
	c.crash(inc)
	_ = inc.port.Close() // never fails; a draining node exits when it loses its socket
}

// freeze suspends a node and records that in the history, until each call has been matched by a call to thaw.
func (c *simCluster) freeze(inc *incarnation) {
	if inc.freezeCount++; inc.freezeCount == 1 {
		inc.suspend()
		c.history.Add(check.Event{Kind: check.EventFrozen, Node: inc.id})
	}
}

// thaw undoes one call to freeze.
func (c *simCluster) thaw(inc *incarnation) {
	if inc.freezeCount--; inc.freezeCount == 0 {
		c.history.Add(check.Event{Kind: check.EventThawed, Node: inc.id})
		inc.resume()
	}
}

// suspend holds back a node's packets and work, until each call has been matched by a call to resume.
func (inc *incarnation) suspend() {
	if inc.suspendCount++; inc.suspendCount == 1 {
		inc.port.Freeze()
		for _, faults := range inc.workFaults {
			faults.Hold() // stalls the role's work until Release
		}
	}
}

// resume undoes one call to suspend.
func (inc *incarnation) resume() {
	if inc.suspendCount--; inc.suspendCount == 0 {
		for _, faults := range inc.workFaults {
			faults.Release()
		}
		inc.port.Thaw()
	}
}

// recordSinkFiles finds out what the sinks have stored durably. It simulates a power cut on all disks, then reads the
// sinks' files, and adds an event to the history for each record that has survived.
func (c *simCluster) recordSinkFiles() error {
	for _, m := range c.members {
		if m.current != nil {
			m.current.mount.End()
		}
		m.disk.Cut() // the power cut
		for _, path := range m.sinkFiles {
			if err := c.workload.Stored(path, m.disk); err != nil { // reads the file and adds the events
				return fmt.Errorf("read %s of %s: %w", path, m.name, err)
			}
		}
	}
	return nil
}

// close kills all nodes and waits for them to exit.
func (c *simCluster) close() {
	for _, m := range c.members {
		c.forceStop(m)
		if m.current != nil {
			c.kill(m)
		}
	}
	for _, m := range c.members {
		m.goroutines.Wait()
	}
}

// nodesByRole returns the names of the members of each role. Members without a role are listed under the key noRoleName.
func (c *simCluster) nodesByRole() map[string][]string {
	nodes := make(map[string][]string)
	for _, m := range c.members {
		if len(m.roles) == 0 {
			nodes[noRoleName] = append(nodes[noRoleName], m.name)
		}
		for _, role := range m.roles {
			nodes[role] = append(nodes[role], m.name)
		}
	}
	return nodes
}

// runningMembers returns the members whose node is running and not draining.
func (c *simCluster) runningMembers() []*member {
	return slices.DeleteFunc(slices.Clone(c.members), func(m *member) bool { return m.current == nil })
}

// heldRecordEvents returns a history event for each running node that still holds unacked records. Its kind, EventLeft,
// means that records are left over, and its argument N is their size in bytes.
func (c *simCluster) heldRecordEvents() (events []check.Event) {
	for _, m := range c.runningMembers() {
		if held := m.current.node.View().Held; held > 0 {
			events = append(events, check.Event{Kind: check.EventLeft, Node: m.current.id, N: uint64(held)})
		}
	}
	return events
}

// leader returns the member that is the leader in the highest term, and its View, which is a snapshot of what that node
// knows about the cluster. It returns nil if no node leads.
func (c *simCluster) leader() (leader *member, view node.View) {
	for _, m := range c.runningMembers() {
		if v := m.current.node.View(); v.Leads && (leader == nil || v.Term > view.Term) {
			leader, view = m, v
		}
	}
	return leader, view
}

// voters returns the voters that are running, and the total number of voters. It uses the view of the leader, or of the
// node with the highest term if there is no leader.
func (c *simCluster) voters() (running []*member, total int) {
	_, best := c.leader()
	for _, m := range c.runningMembers() {
		if v := m.current.node.View(); best.Voters == nil || v.Term > best.Term {
			best = v
		}
	}
	for _, m := range c.runningMembers() {
		if slices.Contains(best.Voters, m.current.id) {
			running = append(running, m)
		}
	}
	return running, len(best.Voters)
}

// canStopSafely reports whether m's node can be stopped without the risk of losing the Raft quorum for good. That is always
// so for a node with a data directory, which still has its vote after a restart. A node without one loses its vote. It may
// stop if it neither is a voter nor is about to become one (View.IsVoter). It may also stop if there are at least three
// voters, all of them are running, and no node is draining.
func (c *simCluster) canStopSafely(m *member) bool {
	if c.dataRoot != "" {
		return true
	}
	running, total := c.voters()
	// A draining node may just have been made a voter.
	isDraining := func(other *member) bool { return other.draining != nil && !wait.Poll(other.draining.done) }
	return !m.current.node.View().IsVoter || len(running) == total && total >= 3 && !slices.ContainsFunc(c.members, isDraining)
}

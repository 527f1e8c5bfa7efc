// Package node assembles gossip, consensus, the network multiplexer (mux) and the record streams into one node of a
// weir cluster.
//
// All control decisions pass through the Raft log, and every node computes the same links from the resulting state:
//
//	gossip ── orchestrator (on the leader) ──> log ──> State ──> runner: what runs here, and who connects to whom
//
// The parts are below node/internal. These are the main ones:
//
//	orchestrator  decides, on the leader, which nodes are in the cluster, which vote, and which read what
//	runner        starts, restarts and drains this node's roles, as the State prescribes
//	taps          claims and reads the partitions of a tap
//	checkpoint    stores how far each partition is acked
//	inject        sends records in from outside the taps: weir put, and replayed dead letters
//	links         opens links, keeps them open, and validates incoming ones
//	letters       stores, lists and replays dead letters
//	admin         serves the requests of users and peers, and changes the cluster on their behalf
//	peers         carries calls from node to node
//	report        defines a node's status report, and sums up the reports of all nodes
//	why, metrics  read reports, to find a pipeline's bottleneck and to export metrics to Prometheus
//
// [Node.Run] owns one goroutine for each long-running component, one for each API listener, and a few that wait for a
// single event. They stop in the reverse order of their start.
package node

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"weir/consensus"
	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/base/platform"
	"weir/internal/base/wait"
	"weir/internal/connector/drivers"
	"weir/internal/dead"
	"weir/internal/page"
	"weir/internal/state/cachestore"
	"weir/internal/state/shardhost"
	"weir/node/api"
	"weir/node/internal/admin"
	"weir/node/internal/fullbackup"
	"weir/node/internal/jobserver/processor"
	"weir/node/internal/letters"
	"weir/node/internal/links"
	"weir/node/internal/membership"
	"weir/node/internal/netpaths"
	"weir/node/internal/orchestrator"
	"weir/node/internal/peers"
	"weir/node/internal/runner"
	"weir/node/internal/secretrotation"
	"weir/node/internal/taps"
	"weir/stream/datapath"
	"weir/stream/mux"
	"weir/topology"
)

// maxIDBytes is the longest node ID that the mux accepts.
const maxIDBytes = 64

// Node is one member of a weir cluster. Create it with [New], and start it with [Node.Run]. Its exported methods,
// including those promoted from Admin, are safe for concurrent use.
type Node struct {
	cfg       Config
	self      topology.Node
	dir       *dataDir
	conn      net.PacketConn
	log       *slog.Logger
	budget    *datapath.Budget // limits the memory used by unacked records
	slack     timeoutSlack     // extends timeouts while the machine is overloaded
	peerSlack peerSlackTable   // extends the timeouts for peers that are overloaded
	idle      idleTracker      // switches to idle mode, in which no heartbeats are sent, while the node holds no records

	pathNotices netpaths.NoticeTable   // on a voter, which nodes lack direct paths
	currentAddr atomic.Pointer[string] // self.Addr, until the machine gets another address

	mux           *mux.Mux
	gossip        *gossip.Gossip
	consensus     *consensus.Consensus
	peers         *peers.Peers
	shards        *shardhost.Host     // hosts this node's shard replicas
	responseCache *cachestore.Service // stores response caches and output journals
	runner        *runner.Runner
	deadLetters   *letters.Letters
	shipping      *shipManager
	backups       *fullbackup.Service

	rotator    *secretrotation.Rotator
	processors *processor.Processors // HTTP workers that have registered themselves
	*admin.Admin
	orchestrator *orchestrator.Orchestrator

	startedWithoutLog bool          // the node had no Raft log at its start; set before the components start, and constant afterwards
	ownsSocket        atomic.Bool   // this node has created its Unix socket file
	leaveRequested    chan struct{} // closed to make Run leave the cluster
	// allDrained is nil until this node has drained. It then holds the channel from Config.Drained, which is closed when all
	// nodes of the cluster have drained.
	allDrained atomic.Pointer[<-chan struct{}]
	// replacedErr is set by watchForReplacement if this node's cluster no longer exists, and its peers have formed a new one.
	replacedErr atomic.Pointer[error]
}

// New validates cfg, opens the data directory and binds the UDP socket. It starts no goroutines.
func New(cfg Config) (*Node, error) {
	drivers.Register() // for the roles that are shipped to the node
	cfg.Roles = withCompanionRoles(cfg.Roles)
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.Secret == nil {
		cfg.Secret = make([]byte, secretBytes)
		_, _ = rand.Read(cfg.Secret) // never fails (crypto/rand)
	}
	dir, err := openDataDir(cfg)
	if err != nil {
		return nil, err
	}
	addr := cfg.Advertise
	if cfg.Conn == nil {
		if cfg.Conn, addr, err = bindSocket(cfg); err != nil {
			return nil, errors.Join(err, dir.close())
		}
	}
	n := &Node{cfg: cfg, dir: dir, conn: cfg.Conn, budget: datapath.NewBudget(cfg.Memory), leaveRequested: make(chan struct{})}
	n.budget.ExtraLimit = platform.AvailableMemory() / 2 // The rest is for the processes that hold those batches too.
	n.self = topology.Node{
		ID: dir.ID, Boot: dir.Boot, Addr: cmp.Or(addr, cfg.Conn.LocalAddr().String()),
		Roles: roleNames(cfg.Roles), Tags: cfg.Tags, Disk: cfg.DataDir != "",
	}
	if cfg.AllowExec {
		n.self.Tags = append(slices.Clone(cfg.Tags), topology.TagExec)
	}
	if cfg.Ephemeral {
		n.self.Tags = append(slices.Clone(n.self.Tags), topology.TagEphemeral)
	}
	n.currentAddr.Store(new(n.self.Addr))
	n.log = cfg.Log.With("node", dir.ID)
	// Records that wait at a merge or an ordered role go to the data directory if they exceed the memory budget.
	n.budget.SpillTo(cfg.DataDir, n.log)
	if err := n.buildComponents(); err != nil {
		return nil, errors.Join(err, cfg.Conn.Close(), dir.close())
	}
	n.registerHandlers()
	return n, nil
}

// NewID generates a node ID from the node's first role, which helps users recognize the node, and a random suffix.
func NewID(role string) topology.NodeID {
	name := role[strings.LastIndex(role, "/")+1:]
	random := "-" + strings.ToLower(rand.Text()[:8])
	return topology.NodeID(name[:min(len(name), maxIDBytes-len(random))] + random)
}

// withCompanionRoles returns roles plus their companions, each added only once. A companion is a role that must run on
// every node of another role, such as the one that adds up an aggregate's partial sums. Role.With lists them.
func withCompanionRoles(roles []Role) []Role {
	all := slices.Clone(roles)
	for _, r := range roles {
		for _, companion := range r.With {
			if !slices.Contains(roleNames(all), companion.Name) {
				all = append(all, companion)
			}
		}
	}
	return all
}

func roleNames(roles []Role) (names []string) {
	for _, r := range roles {
		names = append(names, r.Name)
	}
	return names
}

// buildComponents creates the node's components and connects them to each other. Some dependencies are circular. Those
// are passed as closures, which read the field of n only when they are called.
func (n *Node) buildComponents() error {
	var err error
	n.slack.overloaded = make(chan struct{}, 1)
	// The mux carries all traffic over the one UDP socket. Reached tells the simulator that a rarely taken code path has run.
	// Slack, here and below, returns the extra time to add to timeouts while the machine is overloaded. Doubts reports whether
	// a peer is suspected to have died, as a Raft leader that has gone silent is. The mux then gives up on it after fewer
	// missed heartbeats.
	n.mux, err = mux.New(mux.Config{
		Conn: n.conn, Secret: n.cfg.Secret, ID: n.self.ID, Boot: n.self.Boot, Key: n.dir.privateKey(), Log: n.log,
		LogID: func() uint64 { return n.consensus.State().LogID },
		Epoch: func() uint64 { return n.consensus.State().Epoch }, Reached: n.cfg.Hooks.rarePathHook(),
		Slack: n.slack.extraWait, PeerSlack: n.peerSlack.lookup, ResetSecret: n.dir.statelessResetSecret(), Doubts: n.isSuspectLeader,
		Directory: muxDirectory{n}, NoRelay: n.cfg.NoRelay,
		CheckRelease: func(id topology.NodeID, boot uint64) error { return n.gossip.CheckRelease(id, boot) },
	})
	if err != nil {
		return err
	}
	// Others lists the live nodes that have a Raft log. Progress is a watchdog counter: a leader whose orchestrator stalls
	// steps down. ClusterEnds reports that all nodes are shutting down. Leaving reports that this node may soon be gone, and
	// so must not become a voter. UntilTick aligns the timers of Raft with those of gossip, so that they share wake-ups.
	n.consensus, err = consensus.New(consensus.Config{
		ID: n.self.ID, Bootstrap: len(n.cfg.Join) == 0, Seeds: n.cfg.Join, Net: consensusTransport{n}, Store: n.dir.raftStore, Log: n.log,
		Hooks: n.cfg.Hooks.consensusHooks(func() *state.State { return n.consensus.State() }),
		Slack: n.slack.extraWait, PeerSlack: n.peerSlack.lookup,
		Others: n.membersWithRaftLog, AnnouncedVoters: n.announcedVoters, AwaitsRestore: fullbackup.IsStaged(n.cfg.DataDir),
		Progress: func() uint64 { return n.orchestrator.Steps() }, ClusterEnds: n.isClusterStopping,
		Leaving:   func() bool { return n.cfg.Ephemeral || n.runner.Leaving() },
		UntilTick: func(period time.Duration) time.Duration { return n.gossip.UntilTick(period) },
	})
	if err != nil {
		return err
	}
	n.gossip, err = gossip.New(gossip.Config{
		Self: gossip.Member{
			ID: n.self.ID, Addr: n.self.Addr, Boot: n.self.Boot, Roles: n.self.Roles, Tags: n.self.Tags, Disk: n.self.Disk,
			Host: n.hostName(), Zone: n.cfg.Zone, Version: Version, NewestCapability: gossip.NewestCapability,
		},
		Net: gossipTransport{n.mux}, Secret: n.cfg.Secret, Seeds: n.cfg.Join, Log: n.log, ClusterEnds: n.isClusterStopping,
	})
	if err != nil {
		return err
	}
	n.peers = peers.New(peers.Config{Self: n.self.ID, Mux: n.mux, AddrOf: n.peerAddr, State: n.consensus.State, Log: n.log})
	n.shipping = newShipManager(n)
	n.shards = n.newShardHost()
	n.responseCache = n.newResponseCache()
	positions := n.cfg.positionsDir()
	n.runner = runner.New(n.withRemoteExec(runner.Config{
		// Process builds the roles that registered HTTP workers serve. Stores hosts the shards.
		// AskLoads asks peers how many more jobs their roles could start.
		Process: n.buildProcessorRole, Stores: n.shards, ResponseCache: n.responseCache, AskLoads: n.queryJobCapacity, Files: n.shipping.files,
		Taps: taps.NodeConfig{
			Owner: n.cfg.partitionOwner(n.self.ID), DataDir: cmp.Or(n.cfg.DataDir, n.cfg.Caller.Path),
			Expected: n.cfg.Expected, AskInputs: n.queryTapInputs,
			MarkReplaced: func(ctx context.Context, r dead.Replacement) error { return n.deadLetters.MarkReplaced(ctx, r) },
			InputEnded:   func(ctx context.Context, pipeline, role string) bool { return n.Admin.InputEnded(ctx, pipeline, role) },
		},
		// weir run --join starts a temporary node, called the caller, which submits one pipeline to the cluster. n.cfg.Caller is
		// the data directory of such a node, and is empty on any other. Its field Pass is the name under which the cluster runs
		// that pipeline.
		PositionsFile: positions.PositionsFile(), OwnPipeline: positions.Pass,
		Self: n.self, Roles: n.cfg.Roles, Consensus: n.consensus, Budget: n.budget, Slack: n.slack.extraWait,
		Links: links.New(links.Config{
			Resting: n.idle.idleEndedChan, // tells the links that the node is in idle mode, so that they send no heartbeats
			Self:    n.self, Mux: n.mux, AddrOf: n.peerAddr, State: n.consensus.State, Members: n.gossip.Members, Hooks: n.cfg.Hooks.streamHooks(), Log: n.log,
		}),
		LacksTypedValues:  func() bool { return !n.gossip.AllHave(gossip.TypedValues) },
		StoresDeadLetters: n.cfg.DeadLetters, MaxDead: n.cfg.MaxDead,
		Layout: n.cfg.Hooks.observeLayout, Hooks: n.cfg.Hooks.streamHooks(), Log: n.log,
	}))
	// Kept notifies the simulator of each stored dead letter.
	n.deadLetters = letters.New(letters.Config{
		Self: n.self.ID, Store: n.dir.deadLetters, State: n.consensus.State, Peers: n.peers,
		Injections: n.runner.Injections, ResponseCache: n.responseCache, Kept: n.cfg.Hooks.observeDeadLetter, Log: n.log,
		OwnPipeline: n.cfg.Caller.Pass, Boot: n.self.Boot, Ephemeral: n.cfg.Ephemeral, Files: n.shipping.files,
	})
	n.runner.DeadLetters = n.deadLetters
	n.Admin = admin.New(admin.Config{
		Self: n.self, ClusterName: n.mux.ClusterID, Consensus: n.consensus, Gossip: n.gossip, Peers: n.peers, Runner: n.runner, Letters: n.deadLetters,
		Budget: n.budget, LogBuffer: n.cfg.LogBuffer, Leave: n.requestLeave, Log: n.log, NoRelay: n.cfg.NoRelay,
		Version: Version, DataDir: n.cfg.DataDir, Simulated: n.isSimulated(), Paths: n.mux.Paths, Slack: n.slack.extraWait,
		// Expects is true if the node was started with --expect N, to create a cluster once N nodes are present. Supervised is true
		// if weir run or weir up started the node. Those commands manage the secret, so they can be recognized by FixedSecret.
		Expects: n.cfg.Expect > 0 && !n.cfg.Ephemeral, Supervised: n.cfg.FixedSecret,
		Voters: cmp.Or(n.cfg.Voters, defaultVoters), ClusterReplaced: n.clusterReplacedError,
	})
	// Here, Log is the Raft log, and Slog is the logger.
	n.processors = processor.New(processor.Config{Self: n.self.ID, Log: n.consensus, Jobs: n.Admin, Peers: n.peers, Slog: n.log})
	n.orchestrator = orchestrator.New(orchestrator.Config{
		// Consensus serves as both the Raft log and the API for changing voters (Electorate).
		Self: n.self.ID, Voters: n.cfg.Voters, Members: n.gossip, ClusterLog: n.consensus, Electorate: n.consensus,
		// Places returns the zone and machine of each node. Together is the number of nodes that are launched at the same time,
		// which the leader adds to the roster all at once.
		Reports: n.Reports, Places: n.voterLocations, Slack: n.slack.extraWait, PeerSlack: n.peerSlack.lookup, PathSlack: n.mux.PathSlack, Log: n.log,
		Together: n.cfg.Together, MembersChanged: n.gossip.Changed, IndirectPeers: n.pathNotices.Indirect, MoreMayJoin: n.cfg.MoreMayJoin,
		Audit: func(ctx context.Context, pipeline string) (bool, string) {
			result := n.Audit(ctx, pipeline)
			return result.Pending, result.Failure
		},
	})
	n.backups = n.newBackupService()
	return n.buildRotator()
}

// withRemoteExec lets the runner execute programs that other nodes send, if Config.AllowExec is set. It sets the only
// callbacks that can run such programs: Exec builds roles from shell commands in the Raft log, Receive fetches shipped
// roles, and CheckLoad tries them.
func (n *Node) withRemoteExec(cfg runner.Config) runner.Config {
	if n.cfg.AllowExec {
		cfg.Exec, cfg.Receive, cfg.CheckLoad = n.buildCommandRole, n.shipping.prepareRole, n.shipping.checkLoad
	}
	return cfg
}

// Addr returns the address of the node's UDP port, as advertised to its peers.
func (n *Node) Addr() string { return n.self.Addr }

// Cluster returns the cluster's name: 16 hex digits that are derived from its secret, and change when that is rotated.
func (n *Node) Cluster() string { return n.mux.ClusterID() }

// ID returns the node's name.
func (n *Node) ID() topology.NodeID { return n.self.ID }

// ErrBusy is returned by Submit when the pipeline has no capacity for another job.
var ErrBusy = api.ErrBusy

// ErrKilled, when used as the cancellation cause of Run's context, stops a node like kill -9: the node does not drain
// and notifies no peer.
var ErrKilled = errors.New("the node is killed")

// Run runs the node until ctx is done or a drain is requested. The node then finishes the records in flight and
// leaves the cluster, unless the cancellation cause is [ErrKilled]. All of the node's goroutines have exited when Run
// returns. A non-nil error explains why the node stopped early.
func (n *Node) Run(ctx context.Context) (err error) {
	closeDir := sync.OnceValue(n.dir.close)
	defer func() { err = errors.Join(err, closeDir()) }()
	if n.cfg.DataDir == "" {
		n.log.Info("nothing is stored for a restart: there is no --data-dir")
	}
	listeners, err := n.listenAPI()
	if err != nil {
		return errors.Join(err, n.conn.Close())
	}
	// The node runs in four layers, each with a context derived from the previous one: network, Raft, the other
	// components ("work"), and roles. They stop in reverse order. The network stops last, because the layers above need
	// it to ack records in flight and to announce the departure. The data directory is closed before that, because a
	// client that detects this node's exit through the network may immediately start another node in the same directory.
	netCtx, stopNetwork := context.WithCancel(context.WithoutCancel(ctx))
	defer stopNetwork()
	netGroup, netCtx := errgroup.WithContext(netCtx)
	netGroup.Go(func() error { return wrapComponentError("mux", n.mux.Run(netCtx)) })
	netGroup.Go(func() error { return n.slack.run(netCtx, n.cfg.Hooks, n.updateIdle, n.gossip.UntilTick) })
	if err := n.checkSecretAndID(ctx, netCtx); err != nil {
		for _, l := range listeners {
			l.Close()
		}
		stopNetwork()
		return errors.Join(err, netGroup.Wait())
	}
	raftCtx, stopRaft := context.WithCancel(netCtx)
	defer stopRaft()
	raftGroup, raftCtx := errgroup.WithContext(raftCtx)
	initial := n.consensus.State() // read before consensus runs and changes it
	raftGroup.Go(func() error { return wrapComponentError("consensus", n.consensus.Run(raftCtx)) })
	raftGroup.Go(func() error { return n.reportSlack(raftCtx) })
	stopShards := n.startShardHost(raftCtx)
	workCtx, stopWork := context.WithCancel(raftCtx)
	defer stopWork()
	workGroup, workCtx := errgroup.WithContext(workCtx)
	n.startComponents(workCtx, workGroup, initial)
	rolesCtx, stopRoles := context.WithCancel(workCtx)
	defer stopRoles()
	workGroup.Go(func() error { return wrapComponentError("runner", n.runner.Run(rolesCtx)) })
	routes := sync.OnceValue(func() *api.Table { return n.buildAPIRoutes(workCtx) }) // lazy, since a node may have no listeners
	for _, l := range listeners {
		workGroup.Go(func() error { return wrapComponentError("api", api.Serve(workCtx, l, routes())) })
	}
	select {
	case <-ctx.Done():
		if errors.Is(context.Cause(ctx), ErrKilled) {
			stopNetwork()
		} else {
			n.drainAndLeave(workCtx, stopRoles)
		}
	case <-n.leaveRequested:
		n.drainAndLeave(workCtx, stopRoles)
	case <-workCtx.Done():
		if _, duplicate := errors.AsType[*DuplicateError](context.Cause(workCtx)); duplicate {
			stopNetwork() // leaving gracefully would remove the other node from the roster
		}
	}
	if netCtx.Err() == nil { // the node was not killed
		// Delay the shutdown until the response cache has the responses of all calls in flight that no other node could store.
		n.responseCache.Linger(workCtx)
	}
	n.ownsSocket.Store(false) // the API removes its socket as it stops, and another node may reuse the path
	stopWork()
	err = errors.Join(workGroup.Wait(), stopShards())
	stopRaft()
	raftErr := raftGroup.Wait()
	if raftErr == nil && netCtx.Err() == nil { // the node was not killed
		raftErr = wrapComponentError("consensus", n.consensus.Save())
	}
	err = errors.Join(err, raftErr)
	_ = closeDir() // the deferred call above reports the error
	stopNetwork()
	return errors.Join(err, netGroup.Wait())
}

// updateIdle samples whether the node holds any records, and reports whether it is idle and not the leader. At the
// sampling interval of an idle node, a leader could miss a stall that is almost as long as its lease.
func (n *Node) updateIdle() bool {
	return n.idle.update(time.Now(), !n.budget.Empty()) && n.consensus.State().Leader != n.ID()
}

// startComponents starts in g everything that runs until ctx is done, except the roles and the API. initial is the
// cluster state with which the node started.
func (n *Node) startComponents(ctx context.Context, g *errgroup.Group, initial *state.State) {
	g.Go(func() error { return wrapComponentError("answers", n.responseCache.Run(ctx)) }) // "answers" is the response cache
	g.Go(func() error { return wrapComponentError("gossip", n.gossip.Run(ctx)) })
	g.Go(func() error { return wrapComponentError("orchestrator", n.orchestrator.Run(ctx)) })
	g.Go(func() error { return wrapComponentError("announce", n.announceToGossip(ctx)) })
	g.Go(func() error { return wrapComponentError("admission", n.notifyAdmitted(ctx)) })
	g.Go(func() error { return n.watchForDuplicate(ctx) })
	g.Go(func() error { return n.watchForNewerBoot(ctx) })
	g.Go(func() error { return n.watchForRetiredSecret(ctx) })
	g.Go(func() error { n.disconnectOldReleases(ctx); return nil })
	g.Go(func() error { return n.watchForReplacement(ctx) })
	for _, role := range n.cfg.Roles {
		if role.FileTable != nil && role.Sink == nil {
			g.Go(func() error { n.dropSupersededLetters(ctx, role); return nil })
			g.Go(func() error { n.reportStaleOutputs(ctx, role); return nil })
		}
	}
	g.Go(func() error { n.watchPaths(ctx); return nil })
	g.Go(func() error { n.watchVoterConnections(ctx); return nil })
	g.Go(func() error { n.rotator.Run(ctx); return nil })
	g.Go(func() error { n.dir.watchForRemoval(ctx, n.log); return nil })
	g.Go(func() error { return wrapComponentError("events", n.WatchEvents(ctx, initial)) })
	g.Go(func() error { return wrapComponentError("callbacks", n.CallBack(ctx)) }) // posts finished jobs to their callback URLs
	g.Go(func() error { return wrapComponentError("letters", n.deadLetters.Run(ctx, n.consensus.Changed)) })
	g.Go(func() error { n.deadLetters.DropAfterRetries(ctx, n.consensus.Moved); return nil })
	g.Go(func() error { return wrapComponentError("files", n.shipping.pinBundles(ctx)) })
	g.Go(func() error { // A backup in the data directory comes first, because it needs an empty cluster.
		if err := n.backups.RestoreStaged(ctx); err != nil {
			return wrapComponentError("restore", err)
		}
		g.Go(func() error { return wrapComponentError("join", n.monitorJoin(ctx)) })
		return wrapComponentError("create", n.createPipelines(ctx))
	})
	g.Go(func() error { return wrapComponentError("processors", n.processors.Run(ctx)) })
}

// wrapComponentError prefixes the error that stopped a component with the component's name. It returns nil for a cancellation.
func wrapComponentError(component string, err error) error {
	if err == nil || errors.Is(err, context.Canceled) {
		return nil
	}
	return fmt.Errorf("%s: %w", component, err)
}

// buildAPIRoutes builds the node's HTTP route table, which serves requests until ctx is done.
func (n *Node) buildAPIRoutes(ctx context.Context) *api.Table {
	t := api.NewTable(ctx, api.Config{Version: Version, Source: n, TokenOf: n.TokenOf, Log: n.log})
	n.Routes(t) // the admin routes
	api.Add(t, api.RightLook, "GET /v1/network", "Show how the nodes reach each other",
		func(ctx context.Context, _ *struct{}) (*api.Answer[api.Network], error) {
			return api.Reply(n.Network(ctx))
		})
	n.processors.Routes(t)
	n.rotator.RegisterRoutes(t)
	n.shipping.registerRoutes(t)
	n.backups.RegisterRoutes(t)
	for _, pattern := range []string{"GET /{$}", "GET /page/"} {
		// Plain registers an ordinary http.Handler, which the OpenAPI document does not list. These routes serve the web UI.
		t.Plain(pattern, page.Handler(n.pipelineGraph))
	}
	return t
}

// pipelineGraph returns the graph of a pipeline, for the web page.
func (n *Node) pipelineGraph(pipeline string) (topology.Graph, bool) {
	p, exists := n.consensus.State().Pipeline(pipeline)
	return p.Graph, exists
}

// listenAPI opens the TCP and Unix socket listeners of the HTTP API, if they are configured.
func (n *Node) listenAPI() (ls []net.Listener, err error) {
	if tcp := n.cfg.HTTP; tcp.Addr != "" {
		machine, _ := os.Hostname() // on failure, the API just accepts one host name fewer
		tcp.Names = append([]string{machine, n.self.Addr}, tcp.Names...)
		l, err := tcp.Listen()
		if err != nil {
			return nil, err
		}
		ls = append(ls, l)
	}
	if n.cfg.Socket != "" {
		l, err := api.Listen(n.cfg.Socket)
		if err != nil {
			for _, other := range ls {
				other.Close()
			}
			return nil, err
		}
		n.ownsSocket.Store(true)
		ls = append(ls, l)
	}
	return ls, nil
}

// Abandon cleans up before a forced exit: it removes the Unix socket file of a node whose process is about to exit
// without waiting for Run to return. The receiver may be nil.
func (n *Node) Abandon() {
	if n != nil && n.ownsSocket.Load() {
		_ = os.Remove(n.cfg.Socket) // a missing socket is fine
	}
}

// announceToGossip keeps gossip informed of this node's log ID, of whether it is a voter, and of the addresses in the
// roster, until ctx is done.
func (n *Node) announceToGossip(ctx context.Context) error {
	_ = wait.Until(ctx, n.consensus.Changed, func() bool { // returns only when ctx is done
		s := n.consensus.State()
		n.cfg.Hooks.observeState(s)
		roster := make([]string, len(s.Roster))
		for i, node := range s.Roster {
			roster[i] = node.Addr
		}
		// Announce this node as a voter only if the log lists its current Raft server ID. A node that has lost its Raft store
		// has lost that ID, and its vote with it.
		n.gossip.Announce(s.LogID, slices.Contains(s.Servers, n.consensus.Server()), roster)
		return false
	})
	return nil
}

// waitForAdmission waits until the roster lists this incarnation of the node.
func (n *Node) waitForAdmission(ctx context.Context) error {
	return wait.Until(ctx, n.consensus.Changed, func() bool {
		return membership.IsCurrent(n.consensus.State(), n.self)
	})
}

// notifyAdmitted calls Config.Admitted once the node is admitted.
func (n *Node) notifyAdmitted(ctx context.Context) error {
	if n.cfg.Admitted == nil {
		return nil
	}
	if n.waitForAdmission(ctx) != nil {
		return nil // The node is stopping, and another component reports the cause.
	}
	var pipelines []topology.Pipeline
	for _, p := range n.consensus.State().Pipelines {
		if p.Failed == nil && !p.Removed {
			pipelines = append(pipelines, p.Pipeline)
		}
	}
	n.cfg.Admitted(pipelines)
	return nil
}

// Version is the release of this program, as announced through gossip.
const Version = "0.14.0"

// checkSecretAndID checks that the node has the right secret, and that no other node uses its ID. checkIDAvailable covers a
// new node, by asking the --join addresses. checkForDuplicate probes the address that the roster has for this ID. The checks
// must finish before the node sends anything under an ID that may belong to another node.
func (n *Node) checkSecretAndID(ctx, netCtx context.Context) error {
	if err := n.verifySecret(netCtx); err != nil {
		return err
	}
	if err := n.checkIDAvailable(ctx); err != nil {
		return err
	}
	return n.checkForDuplicate(netCtx)
}

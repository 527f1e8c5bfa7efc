// Package node joins the rooms: gossip, consensus, mux and stream make one node of a cluster.
//
// Control goes round once, through the log. Every node computes the same links from it:
//
//	gossip ── orchestrator (on the leader) ──> log ──> State ──> runner: what runs here, and who connects to whom
//
// The rooms below this package each have one job:
//
//	orchestrator  decides, on the leader, who is in the cluster, who votes and who reads what
//	runner        runs the roles of this node, and their links, as the State has it
//	links         opens links and keeps them open
//	letters       keeps, lists and replays dead letters
//	admin         answers questions of people and peers, and changes the cluster for them
//	peers         carries questions from node to node
//	report        is what a node says of itself, and the sums over all nodes
//	why, metrics  read reports: what limits a pipeline, and what Prometheus gets
//
// Run owns a goroutine for each of these that runs all the time, one for each listener of the API, and some that wait for
// one thing to say or do. They end in the reverse order of their start.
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
	"weir/gossip"
	"weir/internal/base/wait"
	"weir/internal/jobs/processor"
	"weir/internal/responsecache/cachestore"
	"weir/internal/state/shardhost"
	"weir/node/admin"
	"weir/node/api"
	"weir/node/internal/secretrotation"
	"weir/node/letters"
	"weir/node/links"
	"weir/node/orchestrator"
	"weir/node/page"
	"weir/node/peers"
	"weir/node/runner"
	"weir/stream"
	"weir/stream/mux"
	"weir/topology"
)

// idBytesMax is the longest name of a node, in bytes (mux).
const idBytesMax = 64

// Node is one node of a cluster. Its exported methods, and those of Admin, may be called concurrently.
type Node struct {
	cfg    Config
	self   topology.Node
	dir    *dataDir
	conn   net.PacketConn
	log    *slog.Logger
	budget *stream.Budget
	slack  slack
	rest   rest

	mux       *mux.Mux
	gossip    *gossip.Gossip
	consensus *consensus.Consensus
	peers     *peers.Peers
	stores    *shardhost.Host
	answers   *cachestore.Service
	runner    *runner.Runner
	letters   *letters.Letters
	shipping  *shipping

	rotator    *secretrotation.Rotator
	processors *processor.Processors
	*admin.Admin
	orchestrator *orchestrator.Orchestrator

	newcomer   bool                            // it has started without a log; set before the rooms start
	listens    atomic.Bool                     // this node has made its Unix socket
	leaving    chan struct{}                   // closed when Run is to leave
	allDrained atomic.Pointer[<-chan struct{}] // the channel of Config.Drained, once that is called
	replaced   atomic.Pointer[error]           // the last result of watchForReplacement
}

// New validates the config and binds the socket; it starts no goroutine.
func New(cfg Config) (*Node, error) {
	cfg.Roles = allRoles(cfg.Roles)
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
		if cfg.Conn, addr, err = bind(cfg); err != nil {
			return nil, errors.Join(err, dir.close())
		}
	}
	n := &Node{cfg: cfg, dir: dir, conn: cfg.Conn, budget: stream.NewBudget(cfg.Memory), leaving: make(chan struct{})}
	n.self = topology.Node{
		ID: dir.ID, Boot: dir.Boot, Addr: cmp.Or(addr, cfg.Conn.LocalAddr().String()),
		Roles: namesOf(cfg.Roles), Tags: cfg.Tags, Disk: cfg.DataDir != "",
	}
	if cfg.AllowExec {
		n.self.Tags = append(slices.Clone(cfg.Tags), topology.TagExec)
	}
	if cfg.Ephemeral {
		n.self.Tags = append(slices.Clone(n.self.Tags), topology.TagEphemeral)
	}
	n.log = cfg.Log.With("node", dir.ID)
	n.budget.SpillTo(cfg.DataDir, n.log)
	if err := n.wire(); err != nil {
		return nil, errors.Join(err, cfg.Conn.Close(), dir.close())
	}
	n.handle()
	return n, nil
}

// NewID makes a name for a node: its first role, by which people know the node again, and a random part.
func NewID(role string) topology.NodeID {
	name := role[strings.LastIndex(role, "/")+1:]
	random := "-" + strings.ToLower(rand.Text()[:8])
	return topology.NodeID(name[:min(len(name), idBytesMax-len(random))] + random)
}

// allRoles returns the roles and those that go with them, each once.
func allRoles(roles []Role) []Role {
	all := slices.Clone(roles)
	for _, r := range roles {
		for _, with := range r.With {
			if !slices.Contains(namesOf(all), with.Name) {
				all = append(all, with)
			}
		}
	}
	return all
}

func namesOf(roles []Role) (names []string) {
	for _, r := range roles {
		names = append(names, r.Name)
	}
	return names
}

// wire makes the rooms and connects them.
func (n *Node) wire() error {
	var err error
	n.mux, err = mux.New(mux.Config{
		Conn: n.conn, Secret: n.cfg.Secret, ID: n.self.ID, Boot: n.self.Boot, Key: n.dir.key(), Log: n.log,
		LogID: func() uint64 { return n.consensus.State().LogID },
		Epoch: func() uint64 { return n.consensus.State().Epoch }, Reached: n.cfg.Hooks.ofMux(),
		Slack: n.slack.extra, ResetSecret: n.dir.resetSecret(), Doubts: n.doubts,
	})
	if err != nil {
		return err
	}
	n.consensus, err = consensus.New(consensus.Config{
		ID: n.self.ID, Bootstrap: len(n.cfg.Join) == 0, Seeds: n.cfg.Join, Net: consensusNet{n}, Store: n.dir.store, Log: n.log,
		Hooks: n.cfg.Hooks.ofConsensus(), Slack: n.slack.extra, Others: n.withLog, FirstRelease: n.firstFinder(),
		Progress: func() uint64 { return n.orchestrator.Steps() }, ClusterEnds: n.clusterEnds,
		Leaving:   func() bool { return n.cfg.Ephemeral || n.runner.Leaving() },
		UntilTick: func(period time.Duration) time.Duration { return n.gossip.UntilTick(period) },
	})
	if err != nil {
		return err
	}
	n.gossip, err = gossip.New(gossip.Config{
		Self: gossip.Member{
			ID: n.self.ID, Addr: n.self.Addr, Boot: n.self.Boot, Roles: n.self.Roles, Tags: n.self.Tags, Disk: n.self.Disk,
			Host: n.hostName(), Zone: n.cfg.Zone, Version: Version, Rules: consensus.NewestRules(),
		},
		Net: gossipNet{n.mux}, Secret: n.cfg.Secret, Seeds: n.cfg.Join, Log: n.log, ClusterEnds: n.clusterEnds,
	})
	if err != nil {
		return err
	}
	var dead func(context.Context, stream.Letter) error // nil: a record that a role cannot handle fails its pipeline
	if n.cfg.DeadLetters {
		dead = func(ctx context.Context, l stream.Letter) error { return n.letters.Write(ctx, l) }
	}
	n.peers = peers.New(peers.Config{Self: n.self.ID, Mux: n.mux, AddrOf: n.addrOf, State: n.consensus.State, Log: n.log})
	n.shipping = newShipping(n)
	n.stores = n.newStores()
	n.answers = n.newAnswers()
	n.runner = runner.New(n.withCommands(runner.Config{
		Process: n.process, Stores: n.stores, Answers: n.answers, AskLoads: n.askLoads,
		Older: n.runsOlder, Upgraded: n.upgraded, Expected: n.cfg.Expected, DataDir: cmp.Or(n.cfg.DataDir, n.cfg.Caller.Path),
		PositionsFile: n.cfg.Caller.PositionsFile(), OwnPipeline: n.cfg.Caller.Pass, KnowNewestRules: n.knowNewestRules,
		DeadOfCaller: func(ctx context.Context, l stream.Letter) error { return n.letters.Write(ctx, l) },
		Self:         n.self, Owner: n.cfg.owner(n.self.ID), Roles: n.cfg.Roles, Consensus: n.consensus, Budget: n.budget, Slack: n.slack.extra,
		Links: links.New(links.Config{
			Resting: n.rest.until,
			Self:    n.self, Mux: n.mux, AddrOf: n.addrOf, State: n.consensus.State, Members: n.gossip.Members, Hooks: n.cfg.Hooks.ofStream(), Log: n.log,
			FirstRelease: n.runsFirst,
		}),
		Dead: dead, DeadWaits: func(pipeline, role string) string { return n.letters.WaitsOf(pipeline, role) },
		DeadBefore: func(pipeline, role string) []stream.Letter { return n.letters.Recent(pipeline, role) },
		InputEnded: func(ctx context.Context, pipeline, role string) bool { return n.Admin.InputEnded(ctx, pipeline, role) },
		Layout:     n.cfg.Hooks.layout, Hooks: n.cfg.Hooks.ofStream(), Log: n.log,
	}))
	n.letters = letters.New(letters.Config{
		Self: n.self.ID, Store: n.dir.letters, State: n.consensus.State, Peers: n.peers, Runner: n.runner, Kept: n.cfg.Hooks.letter, Log: n.log,
		OwnPipeline: n.cfg.Caller.Pass, Boot: n.self.Boot, Ephemeral: n.cfg.Ephemeral,
	})
	n.Admin = admin.New(admin.Config{
		Self: n.self, ClusterNow: n.mux.ClusterID, Consensus: n.consensus, Gossip: n.gossip, Peers: n.peers, Runner: n.runner, Letters: n.letters,
		Budget: n.budget, Logbook: n.cfg.Logbook, Leave: n.beginLeave, Log: n.log,
		Version: Version, DataDir: n.cfg.DataDir, Simulated: n.simulated(), Paths: n.mux.Paths, Slack: n.slack.extra,
		Expects: n.cfg.Expect > 0 && !n.cfg.Ephemeral, Supervised: n.cfg.FixedSecret,
		Voters: cmp.Or(n.cfg.Voters, votersDefault), ClusterReplaced: n.clusterReplaced,
	})
	n.processors = processor.New(processor.Config{Self: n.self.ID, Log: n.consensus, Jobs: n.Admin, Peers: n.peers, Slog: n.log})
	n.orchestrator = orchestrator.New(orchestrator.Config{
		Self: n.self.ID, Voters: n.cfg.Voters, Members: n.gossip, Ledger: n.consensus, Electorate: n.consensus,
		Reports: n.Reports, Places: n.voterPlaces, Slack: n.slack.extra, Log: n.log,
		Together: n.cfg.Together, MembersChanged: n.gossip.Changed,
	})
	return n.wireRotator()
}

// withCommands lets a runner run what others send, if this node allows that. Nothing else leads to such a program.
func (n *Node) withCommands(cfg runner.Config) runner.Config {
	if n.cfg.AllowExec {
		cfg.Exec, cfg.Receive = n.exec, n.shipping.receive
	}
	return cfg
}

// Addr is the address of the node's UDP port, as the node tells it to others.
func (n *Node) Addr() string { return n.self.Addr }

// Cluster is the name of the cluster: 16 hex digits that follow from its secret, and change with it.
func (n *Node) Cluster() string { return n.mux.ClusterID() }

// ID is the node's name.
func (n *Node) ID() topology.NodeID { return n.self.ID }

// ErrBusy is the error of Submit where the pipeline has no room for the job.
var ErrBusy = api.ErrBusy

// ErrKilled, as the cause of the end of Run's context, stops a node as kill -9 does: the node does not leave and tells nobody.
var ErrKilled = errors.New("the node is killed")

// Run runs the node until ctx is done or somebody has the node drain. The node then finishes what is in flight and leaves the
// cluster, except where the cause is ErrKilled. Run returns with nothing running. Its error says why the node ended early.
func (n *Node) Run(ctx context.Context) (err error) {
	closeDir := sync.OnceValue(n.dir.close)
	defer func() { err = errors.Join(err, closeDir()) }()
	if n.cfg.DataDir == "" {
		n.log.Info("nothing is kept for a restart: there is no --data-dir")
	}
	listeners, err := n.listenAPI()
	if err != nil {
		return errors.Join(err, n.conn.Close())
	}
	// The network ends last: the work needs it to ack what is in flight and to tell the others of the leave. A caller that waits
	// for this node's end, by its network, may start another node in the same data dir at once.
	carrier, stopNetwork := context.WithCancel(context.WithoutCancel(ctx))
	defer stopNetwork()
	net, carrier := errgroup.WithContext(carrier)
	net.Go(func() error { return ended("mux", n.mux.Run(carrier)) })
	net.Go(func() error { return n.slack.run(carrier, n.rests, n.gossip.UntilTick) })
	if err := cmp.Or(n.checkSecret(carrier), n.checkName(ctx), n.findDuplicate(carrier)); err != nil { // before it speaks in another's place
		for _, l := range listeners {
			l.Close()
		}
		stopNetwork()
		return errors.Join(err, net.Wait())
	}
	votes, stopVotes := context.WithCancel(carrier)
	defer stopVotes()
	logs, votes := errgroup.WithContext(votes)
	first := n.consensus.State() // before anything changes it
	logs.Go(func() error { return ended("consensus", n.consensus.Run(votes)) })
	stopStores := n.runStores(votes)
	work, stopWork := context.WithCancel(votes)
	defer stopWork()
	rooms, work := errgroup.WithContext(work)
	n.startRooms(work, rooms, first)
	roles, stopRoles := context.WithCancel(work)
	defer stopRoles()
	rooms.Go(func() error { return ended("runner", n.runner.Run(roles)) })
	table := sync.OnceValue(func() *api.Table { return n.table(work) }) // a node without listeners needs none
	for _, l := range listeners {
		rooms.Go(func() error { return ended("api", api.Serve(work, l, table())) })
	}
	select {
	case <-ctx.Done():
		if errors.Is(context.Cause(ctx), ErrKilled) {
			stopNetwork()
		} else {
			n.leave(work, stopRoles)
		}
	case <-n.leaving:
		n.leave(work, stopRoles)
	case <-work.Done():
		if _, duplicate := errors.AsType[*DuplicateError](context.Cause(work)); duplicate {
			stopNetwork() // the log would take a leave for the other node's
		}
	}
	if carrier.Err() == nil { // the node was not killed
		n.answers.Linger(work)
	}
	n.listens.Store(false) // the API removes its socket as it ends; another node may make one there
	stopWork()
	err = errors.Join(rooms.Wait(), stopStores())
	stopVotes()
	logErr := logs.Wait()
	if logErr == nil && carrier.Err() == nil { // the node was not killed
		logErr = ended("consensus", n.consensus.Save())
	}
	err = errors.Join(err, logErr)
	_ = closeDir() // its error is joined at the return
	stopNetwork()
	return errors.Join(err, net.Wait())
}

// rests looks whether this node rests.
func (n *Node) rests() bool { return n.rest.look(time.Now(), !n.budget.Empty()) }

// startRooms starts all that runs until work is done, except the roles and the API. first is the State that the node has started with.
func (n *Node) startRooms(work context.Context, rooms *errgroup.Group, first *consensus.State) {
	rooms.Go(func() error { return ended("answers", n.answers.Run(work)) })
	rooms.Go(func() error { return ended("gossip", n.gossip.Run(work)) })
	rooms.Go(func() error { return ended("orchestrator", n.orchestrator.Run(work)) })
	rooms.Go(func() error { return ended("announce", n.announce(work)) })
	rooms.Go(func() error { return ended("admission", n.tellAdmitted(work)) })
	rooms.Go(func() error { return ended("join", n.sayWaiting(work)) })
	rooms.Go(func() error { return n.awaitDuplicate(work) })
	rooms.Go(func() error { return n.awaitLaterStart(work) })
	rooms.Go(func() error { return n.awaitLockOut(work) })
	rooms.Go(func() error { return n.checkVoters(work) })
	rooms.Go(func() error { return n.watchForReplacement(work) })
	rooms.Go(func() error { n.rotator.Run(work); return nil })
	rooms.Go(func() error { n.dir.watch(work, n.log); return nil })
	rooms.Go(func() error { return ended("events", n.WatchEvents(work, first)) })
	rooms.Go(func() error { return ended("callbacks", n.CallBack(work)) })
	rooms.Go(func() error { return ended("letters", n.letters.Run(work, n.consensus.Changed)) })
	rooms.Go(func() error { return ended("files", n.shipping.keep(work)) })
	rooms.Go(func() error { return ended("create", n.create(work)) })
	rooms.Go(func() error { return ended("processors", n.processors.Run(work)) })
}

// ended adds the name of a room to the error that ended it. The end of its context is no error.
func ended(room string, err error) error {
	if err == nil || errors.Is(err, context.Canceled) {
		return nil
	}
	return fmt.Errorf("%s: %w", room, err)
}

// table makes the table of what this node answers over HTTP until ctx is done.
func (n *Node) table(ctx context.Context) *api.Table {
	t := api.NewTable(ctx, api.Config{Version: Version, Source: n, TokenOf: n.TokenOf, Log: n.log})
	n.Routes(t)
	n.processors.Routes(t)
	n.rotator.RegisterRoutes(t)
	n.shipping.routes(t)
	for _, pattern := range []string{"GET /{$}", "GET /page/"} {
		t.Plain(pattern, page.Handler(n.graph))
	}
	return t
}

// graph returns the graph of a pipeline, for the page.
func (n *Node) graph(pipeline string) (topology.Graph, bool) {
	p, there := n.consensus.State().Pipeline(pipeline)
	return p.Graph, there
}

func (n *Node) listenAPI() (ls []net.Listener, err error) {
	if tcp := n.cfg.HTTP; tcp.Addr != "" {
		machine, _ := os.Hostname() // without one the node has a name less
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
		n.listens.Store(true)
		ls = append(ls, l)
	}
	return ls, nil
}

// Abandon removes the Unix socket of a node whose process is about to end without Run's return. The node may be nil.
func (n *Node) Abandon() {
	if n != nil && n.listens.Load() {
		_ = os.Remove(n.cfg.Socket) // a missing socket is as good
	}
}

// announce tells gossip whether this node has a log and votes, and where the other nodes are.
func (n *Node) announce(ctx context.Context) error {
	_ = wait.Until(ctx, n.consensus.Changed, func() bool { // the end of ctx is no error
		s := n.consensus.State()
		n.cfg.Hooks.state(s)
		roster := make([]string, len(s.Roster))
		for i, node := range s.Roster {
			roster[i] = node.Addr
		}
		n.gossip.Announce(s.LogID, slices.Contains(s.Servers, n.consensus.Server()), roster) // a vote that it has lost does not count
		return false
	})
	return nil
}

// tellAdmitted calls Config.Admitted.
func (n *Node) tellAdmitted(ctx context.Context) error {
	if n.cfg.Admitted == nil {
		return nil
	}
	err := wait.Until(ctx, n.consensus.Changed, func() bool {
		self, admitted := n.consensus.State().Node(n.self.ID)
		return admitted && self.Boot == n.self.Boot
	})
	if err != nil {
		return nil // The node has ended, and another room says why.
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

// create proposes the pipelines of the config until the log has them.
func (n *Node) create(ctx context.Context) error {
	for _, p := range n.cfg.Pipelines {
		if err := n.awaitRelease(ctx, p); err != nil {
			return err
		}
		has := func(s *consensus.State) bool { _, ok := s.Pipeline(p.Name); return ok }
		if err := n.consensus.ProposeUntil(ctx, consensus.Create(p), has); err != nil {
			return err
		}
	}
	for _, p := range n.cfg.Pipelines { // A pipeline that an older release has made adopts the basis of the same file.
		logged, _ := n.consensus.State().Pipeline(p.Name)
		if logged.Basis == "" && p.Basis != "" && wait.Until(ctx, n.consensus.Moved, n.consensus.Quorum) == nil {
			_ = n.consensus.Propose(ctx, consensus.Create(p)) // The next start or apply tries again.
		}
	}
	return nil
}

// Version is the program's own, as gossip tells it.
const Version = "0.6.0"

package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"

	"weir/internal/assemble"
	"weir/internal/base/wait"
	"weir/internal/cmdchain"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/ship"
	"weir/node/api"
	"weir/node/peers"
	"weir/node/runner"
	"weir/node/spec"
	"weir/node/whole"
	"weir/stream"
	"weir/stream/mux"
	"weir/topology"
)

// A command runs a file on the nodes with AllowExec in these steps:
//
//	s, err := node.Pack(f)       // sets Spec and Bundle in f.Pipeline
//	n, err := node.New(cfg)      // with the roles that have no Spec
//	defer n.Offer(s)()           // before the pipeline is applied
//	f.Pipeline.Owner = n.ID()
//	n.Apply(ctx, api.Revision{Pipeline: f.Pipeline})
//
// It ends the run when s.Err is not nil. The cluster fails the pipeline if no node can start one of its roles.

// variablesWait is how long the owner of a pipeline may take to send the values of variables.
const variablesWait = 10 * time.Second

// Shipment is what the roles of a file need on other nodes and the log does not hold: files, and the values of variables.
type Shipment struct {
	file   *spec.File
	bundle *ship.Bundle // nil: they need no files
}

// Pack makes f a pipeline for the nodes with AllowExec: see spec.File.Ship. It reads and hashes the files that the roles need.
func Pack(f *spec.File) (*Shipment, error) {
	patterns, err := f.Ship()
	s := &Shipment{file: f}
	if err != nil || len(patterns) == 0 {
		return s, err
	}
	if s.bundle, err = ship.Pack(f.Dir, patterns); err != nil {
		return nil, &stream.ConfigError{Err: err}
	}
	f.Pipeline.Bundle = s.bundle.Hash
	return s, nil
}

// Err is not nil once a node has needed a file that has changed since Pack.
func (s *Shipment) Err() error {
	if s.bundle == nil {
		return nil
	}
	return s.bundle.Err()
}

// Offer serves a shipment to the other nodes until withdraw is called. They ask for variables only if this node is the pipeline's Owner.
func (n *Node) Offer(s *Shipment) (withdraw func()) {
	sh, files := n.shipping, func() {}
	if s.bundle != nil {
		files = sh.store.Offer(s.bundle)
	}
	name := topology.FirstPass(s.file.Pipeline.Name)
	sh.offers.Store(name, s.file)
	return func() {
		sh.offers.CompareAndDelete(name, s.file)
		files()
	}
}

// shipping is what a node has of shipped pipelines. Its methods may be called concurrently.
type shipping struct {
	*Node
	store  *ship.Store
	cached *ship.Store // the same cache, without peers
	offers sync.Map    // *spec.File by the name of its pipeline

	warnings warnings

	mu   sync.Mutex
	dirs map[workKey]*workDir
}

// workKey names a working directory. The roles of a pipeline on one node share it, as they do under weir run.
type workKey struct{ pipeline, bundle string }

type workDir struct {
	users   int           // guarded by shipping.mu
	turn    chan struct{} // a lock of path and release
	path    string        // "" = it is not made yet
	release func()
}

func newShipping(n *Node) *shipping {
	cfg := ship.Config{BytesMax: n.cfg.ShipCache, Log: n.log, Patience: time.Millisecond}
	if n.cfg.DataDir != "" {
		cfg.Dir, _ = filepath.Abs(filepath.Join(n.cfg.DataDir, "ship")) // the data dir was found
	}
	cached := ship.New(cfg)
	cfg.Peers, cfg.Patience = n.peers.Roster, 0
	cfg.Open = func(ctx context.Context, id topology.NodeID) (net.Conn, error) {
		return n.mux.Open(ctx, id, n.addrOf(id), mux.KindShip)
	}
	return &shipping{Node: n, store: ship.New(cfg), cached: cached, dirs: make(map[workKey]*workDir)}
}

// receive is runner.Config.Receive.
func (sh *shipping) receive(ctx context.Context, p topology.Pipeline, r topology.Role) (runner.Maker, func(), error) {
	if cmdchain.IsPipeSpec(r.Spec) {
		return sh.receivePipe(ctx, p, r)
	}
	own, release, err := sh.unpack(ctx, p, r)
	if err != nil {
		return nil, nil, err
	}
	env := assemble.Env{Node: sh.self.ID, Log: sh.warnings.logOf(sh.Node, p)}
	if p.Owner == "" { // a command's run leaves no input behind, and its programs never change
		env.DataDir, env.WholeRun = sh.cfg.DataDir, sh.newest(p, r)
	}
	switch own.Kind(r.Name) { // Whether the role can start must show now. One with state opens that only when it starts.
	case plan.KindOperator, plan.KindTotal:
	case plan.KindWhole:
		_, err = assemble.WholeProgramRunner(own, r.Name, env)
	default:
		_, err = assemble.BuildRole(own, r.Name, env)
	}
	if err != nil {
		release()
		return nil, nil, withoutRole(err)
	}
	return func(topology.Pipeline, topology.Role) (Role, error) {
		made, err := assemble.BuildRole(own, p.Name+"/"+r.Name, env)
		made.Premises = assemble.StartupDependencies(own, r.Name)
		return made, err
	}, release, nil
}

// withoutRole returns the cause of an error of assemble.BuildRole: who shows it names the role.
func withoutRole(err error) error {
	if cause, ok := errors.AsType[*stream.ConfigError](err); ok {
		return cause
	}
	return err
}

// unpack returns the plan of a role with a Spec, in the directory of its bundle. Only a node with AllowExec calls it.
func (sh *shipping) unpack(ctx context.Context, p topology.Pipeline, r topology.Role) (*plan.Plan, func(), error) {
	dir, release, err := sh.enter(ctx, workKey{p.Name, p.BundleOf(r)})
	if err != nil {
		return nil, nil, err
	}
	f, err := pipefile.FromShippedRole(p, r.Name, dir, func(names []string) (map[string]string, error) { return sh.variables(ctx, p, r.Name, names) })
	if err != nil {
		release()
		return nil, nil, err
	}
	// Only weir's own commands make files in Go, which have no settings. Their sinks keep the records of each source together.
	way := plan.RunMode{Machine: assemble.ThisMachine(), DataDir: p.Owner == "" && sh.cfg.DataDir != "", Together: r.Settings == nil}
	return plan.New(f, way), release, nil
}

// enter returns a working directory, which stays until leave is called. Without a bundle it is that of the node.
func (sh *shipping) enter(ctx context.Context, key workKey) (dir string, leave func(), err error) {
	if key.bundle == "" {
		dir, err = os.Getwd()
		return dir, func() {}, err
	}
	sh.mu.Lock()
	d := sh.dirs[key]
	if d == nil {
		d = &workDir{turn: make(chan struct{}, 1)}
		sh.dirs[key] = d
	}
	d.users++
	sh.mu.Unlock()
	leave = func() {
		sh.mu.Lock()
		d.users--
		last := d.users == 0
		if last {
			delete(sh.dirs, key)
		}
		sh.mu.Unlock()
		if last && d.path != "" {
			d.release()
		}
	}
	if err = wait.Acquire(ctx, d.turn); err == nil {
		if d.path == "" {
			d.path, d.release, err = sh.store.Fetch(ctx, key.bundle)
		}
		dir = d.path
		<-d.turn
	}
	if err != nil {
		leave()
		return "", nil, err
	}
	return dir, leave, nil
}

// newest returns the Run of a whole role that takes the program which the log has at that time. So a change loses no input.
func (sh *shipping) newest(began topology.Pipeline, as topology.Role) whole.Run {
	return func(ctx context.Context, stdin, stdout *os.File) error {
		stored, _ := sh.consensus.State().Pipeline(began.Name)
		p := stored.Whole()
		r, _ := p.Role(as.Name)
		if r.Spec == "" || r.Kind != as.Kind {
			p, r = began, as
		}
		own, release, err := sh.unpack(ctx, p, r)
		if err != nil {
			return stream.Retry(time.Second, err)
		}
		defer release()
		run, err := assemble.WholeProgramRunner(own, r.Name, assemble.Env{Node: sh.self.ID, Log: sh.log})
		if err != nil {
			return stream.Retry(time.Second, errors.New(err.Error())) // as a ConfigError it would fail the pipeline
		}
		return run(ctx, stdin, stdout)
	}
}

// variables returns the values of a role's variables: those of the pipeline's owner, else those of this node's environment.
func (sh *shipping) variables(ctx context.Context, p topology.Pipeline, role string, names []string) (map[string]string, error) {
	values := make(map[string]string)
	for _, name := range names {
		if value, ok := os.LookupEnv(name); ok && name != "WEIR_SECRET" {
			values[name] = value
		}
	}
	if p.Owner == "" {
		return values, nil
	}
	ctx, cancel := context.WithTimeout(ctx, variablesWait)
	defer cancel()
	owners, err := peers.AskOne[map[string][]byte](ctx, sh.peers, p.Owner, "ship/variables", api.Place{Pipeline: p.Name, Role: role})
	if err != nil {
		return nil, fmt.Errorf("get the values of its variables: %w", err)
	}
	for name, value := range owners {
		values[name] = string(value)
	}
	return values, nil
}

// answerVariables gives values as bytes, since JSON would change those that are not UTF-8.
func (sh *shipping) answerVariables(_ context.Context, of api.Place) (map[string][]byte, error) {
	values := make(map[string][]byte)
	if f, offered := sh.offers.Load(topology.FirstPass(of.Pipeline)); offered {
		for name, value := range f.(*spec.File).Variables(of.Role) {
			values[name] = []byte(value)
		}
	}
	return values, nil
}

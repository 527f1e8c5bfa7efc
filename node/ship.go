package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	"weir/internal/assemble"
	"weir/internal/assemble/cmdchain"
	"weir/internal/base/wait"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/ship"
	"weir/internal/ship/largefile"
	"weir/internal/specfile"
	"weir/internal/whole"
	"weir/node/api"
	"weir/node/internal/peers"
	"weir/node/internal/runner"
	"weir/stream"
	"weir/stream/mux"
	"weir/topology"
)

// Shipping lets a command such as weir run --join execute a pipeline file on nodes that do not have the file, provided
// that they permit it (Config.AllowExec). Three things must reach those nodes:
//
//   - Each role's definition travels in the Raft log, in the role's field Spec.
//   - The files that the roles need travel from node to node as a bundle, which is identified by its hash.
//   - The pipeline file may refer to variables, such as those of the environment, whose values may be secret. Nodes
//     request the values from the pipeline's Owner, which is the command's own node.
//
// Given the parsed pipeline file f, the command takes these steps:
//
//	s, err := node.Pack(f)      // sets Spec and Bundle in f.Pipeline
//	n, err := node.New(cfg)     // with the roles that have no Spec
//	defer n.Offer(s)()          // before the pipeline is applied
//	f.Pipeline.Owner = n.ID()
//	n.Apply(ctx, api.Revision{Pipeline: f.Pipeline})
//
// The command stops the run when s.Err is not nil. The cluster fails the pipeline if no node can start one of its
// roles.

// variablesTimeout is how long the owner of a pipeline may take to send the values of its variables.
const variablesTimeout = 10 * time.Second

// Shipment holds what the roles of a pipeline file need on other nodes beyond the contents of the Raft log: files, and
// the values of variables.
type Shipment struct {
	file   *specfile.File
	bundle *ship.Bundle // nil if the roles need no files
}

// Pack prepares f to run on the nodes with AllowExec. It stores the roles' definitions in f.Pipeline, and reads and
// hashes the files that the roles need.
func Pack(f *specfile.File) (*Shipment, error) {
	assemble.ShipColumnTypes((*pipefile.File)(f))
	patterns, err := f.Ship()
	s := &Shipment{file: f}
	if err != nil {
		return s, err
	}
	if s.bundle, err = assemble.PackBundle((*pipefile.File)(f), patterns); err != nil {
		return nil, &stream.ConfigError{Err: err}
	}
	if s.bundle != nil {
		f.Pipeline.Bundle = s.bundle.Hash
	}
	return s, nil
}

// Warnings returns sentences about files that were left out, but may be needed. s may be nil.
func (s *Shipment) Warnings() []string {
	if s == nil || s.bundle == nil {
		return nil
	}
	return s.bundle.Warnings
}

// Err returns an error once a node has requested a file that has changed since Pack.
func (s *Shipment) Err() error {
	if s.bundle == nil {
		return nil
	}
	return s.bundle.Err()
}

// Offer serves a shipment to the other nodes until withdraw is called. Nodes request variables only from the pipeline's
// Owner, so the shipment's variables are used only if this node is the Owner.
func (n *Node) Offer(s *Shipment) (withdraw func()) {
	sh, withdrawFiles := n.shipping, func() {}
	if s.bundle != nil {
		withdrawFiles = sh.store.Offer(s.bundle)
	}
	// The cluster's name for a run may end in the number of a pass or a repeated run, as in "etl~7". FirstPass strips that,
	// so that the shipment is found under the pipeline's base name.
	name := topology.FirstPass(s.file.Pipeline.Name)
	sh.offers.Store(name, s.file)
	return func() {
		sh.offers.CompareAndDelete(name, s.file)
		withdrawFiles()
	}
}

// shipManager is a node's part in shipping. It serves the node's own shipments, fetches the bundles of other nodes,
// and builds roles from them. It is safe for concurrent use.
type shipManager struct {
	*Node
	store      *ship.Store // the bundle cache, which fetches missing files from peers
	localStore *ship.Store // the same cache, but never fetches; for a node without AllowExec
	offers     sync.Map    // pipeline name -> *spec.File, for each shipment that this node offers

	files *largefile.Service // serves the files above record-max that records refer to

	failedBuilds     sync.Map // buildID -> error, for each build of an environment that has failed recently
	readyVersions    sync.Map // roleconfig.Key -> *roleVersion, the last one that prepareRole has prepared
	loadedCode       sync.Map // roleconfig.Key -> codeID, the last one that checkLoad has loaded
	pendingLoads     singleflight.Group
	reportedWarnings sync.Map               // the set of each recent reportedWarning
	offerUV          func() (string, error) // see newUVOffer

	warnings warningStore // what shipped roles have logged, until the command that shipped them fetches it

	mu   sync.Mutex
	dirs map[workDirKey]*workDir
}

// workDirKey identifies a working directory. All roles of a pipeline on one node share one, as they do under weir run.
type workDirKey struct{ pipeline, bundle string }

// workDir is a reference-counted directory that holds an unpacked bundle.
type workDir struct {
	refs      int           // guarded by shipManager.mu
	fetchLock chan struct{} // a cancelable mutex that guards path and unpin
	path      string        // "" until the bundle has been fetched
	unpin     func()        // allows the cache to evict the bundle
}

func newShipManager(n *Node) *shipManager {
	// This configuration is first used for localStore. Patience is the timeout for a fetch that makes no progress, and is
	// minimal because that store has no peers to wait for.
	cfg := ship.Config{BytesMax: n.cfg.ShipCache, Log: n.log, Patience: time.Millisecond, BuiltFiles: builtFiles}
	if n.cfg.DataDir != "" {
		cfg.Dir, _ = filepath.Abs(filepath.Join(n.cfg.DataDir, "ship")) // the data directory is open, so its path resolves
	}
	local := ship.New(cfg)
	cfg.Peers, cfg.Patience = n.peers.Roster, 0 // 0 selects the default timeout
	cfg.Open = n.dialer(mux.KindShip)
	sh := &shipManager{Node: n, localStore: local, dirs: make(map[workDirKey]*workDir)}
	cfg.OpenFile = func(ctx context.Context, key []byte, from int64) (io.ReadCloser, ship.Location, error) {
		return sh.files.OpenForPeer(ctx, key, from)
	}
	sh.store = ship.New(cfg)
	sh.offerUV = newUVOffer(sh.store)
	sh.files = largefile.NewService(largefile.Config{
		Self: n.self.ID, Store: sh.store, Roster: n.peers.Roster, DeadLetterPath: n.deadLetterFilePath,
	})
	return sh
}

// deadLetterFilePath implements largefile.Config.DeadLetterPath.
func (n *Node) deadLetterFilePath(digest string) string {
	if n.dir.deadLetters == nil {
		return ""
	}
	path, _ := filepath.Abs(n.dir.deadLetters.FilePath(digest)) // the data directory is open, so its path resolves
	return path
}

// prepareRole is the runner's callback for a shipped role r. It fetches what the role needs, and checks that the role
// can start. It returns a factory for the role, and a function that releases the role's working directory.
func (sh *shipManager) prepareRole(ctx context.Context, p topology.Pipeline, r topology.Role) (runner.Maker, func(), error) {
	if cmdchain.IsPipeSpec(r.Spec) { // The role runs the commands of weir pipe, and has no pipeline file.
		return sh.preparePipeRole(ctx, p, r)
	}
	env := assemble.Env{Node: sh.self.ID, Log: sh.warnings.loggerFor(sh.Node, p, false)}
	// A pipeline without an Owner is long-running, unlike one that a command has started. Its roles may therefore store data
	// in the node's data directory, and an update may replace their programs. WholeRun makes a whole-input role run the
	// latest version of its program.
	if p.Owner == "" {
		env.DataDir, env.WholeRun = sh.cfg.DataDir, sh.latestProgramRunner(p, r)
	}
	rolePlan, release, err := sh.loadStartablePlan(ctx, p, r, env)
	if err != nil {
		return nil, nil, err
	}
	version := &roleVersion{p, r}
	forgetVersion := sh.recordReadyVersion(version)
	return func(topology.Pipeline, topology.Role) (Role, error) {
		role, err := assemble.BuildRole(rolePlan, p.Name+"/"+r.Name, env)
		// The runner restarts the role when one of its startup settings changes.
		role.StartupSettings = assemble.StartupDependencies(rolePlan, r.Name)
		if kind := rolePlan.Kind(r.Name); p.Owner == "" && (kind == plan.KindProgram || kind == plan.KindWhole) {
			role.CodeVersion = func() string { return sh.runningCode(version) }
		}
		return role, err
	}, func() { forgetVersion(); sh.forgetLoad(p, r); release() }, nil
}

// loadStartablePlan is like loadShippedPlan, but also builds the role once, so that a role that cannot start is reported
// immediately. A stateful role is not built, because it opens its state only when it really starts. For `mode: whole`, only the
// program is checked.
func (sh *shipManager) loadStartablePlan(ctx context.Context, p topology.Pipeline, r topology.Role, env assemble.Env) (*plan.Plan, func(), error) {
	rolePlan, release, err := sh.loadShippedPlan(ctx, p, r)
	if err != nil {
		return nil, nil, err
	}
	switch rolePlan.Kind(r.Name) {
	case plan.KindOperator, plan.KindTotal: // an operator, or the role that stores and combines an aggregate's partial results
	case plan.KindWhole:
		_, err = assemble.WholeProgramRunner(rolePlan, r.Name, env)
	default:
		_, err = assemble.BuildRole(rolePlan, r.Name, env)
	}
	if err != nil {
		release()
		return nil, nil, unwrapConfigError(err)
	}
	return rolePlan, release, nil
}

// unwrapConfigError strips the role's name from an error of assemble.BuildRole, since the code that displays it adds the
// name.
func unwrapConfigError(err error) error {
	if cause, ok := errors.AsType[*stream.ConfigError](err); ok {
		return cause
	}
	return err
}

// loadShippedPlan returns the plan for a shipped role (one with a Spec), rooted in the working directory of its
// bundle, and a function that releases the directory and the project's environment. It is called only on nodes with AllowExec.
func (sh *shipManager) loadShippedPlan(ctx context.Context, p topology.Pipeline, r topology.Role) (*plan.Plan, func(), error) {
	root, releaseDir, err := sh.acquireWorkDir(ctx, workDirKey{p.Name, p.BundleOf(r)})
	if err != nil {
		return nil, nil, err
	}
	dir := filepath.Join(root, pipefile.ShippedWorkDir(r))
	f, err := pipefile.FromShippedRole(p, r.Name, dir, func(names []string) (map[string]string, error) { return sh.resolveVariables(ctx, p, r.Name, names) })
	if err == nil {
		err = os.MkdirAll(dir, 0o700) // The bundle may have no file there.
	}
	if err != nil {
		releaseDir()
		return nil, nil, err
	}
	// r.Settings holds keys from the pipeline file, such as "output". It is nil if a command such as weir mapreduce has
	// built its pipeline in Go. The sinks of such a pipeline are not in the shipped definition, so the planner must be told
	// how they behave. Together means that they write the records of each source contiguously, without interleaving them.
	mode := plan.RunMode{Machine: assemble.ThisMachine(), DataDir: p.Owner == "" && sh.cfg.DataDir != "", Together: r.Settings == nil}
	for _, other := range p.Roles {
		if other.MissingTag(sh.self) == "" {
			mode.ServedRoles = append(mode.ServedRoles, other.Name)
		}
	}
	rolePlan := plan.New(f, mode)
	releaseEnvironment, err := sh.openEnvironment(ctx, p, r, rolePlan)
	if err != nil {
		releaseDir()
		return nil, nil, err
	}
	return rolePlan, func() { releaseEnvironment(); releaseDir() }, nil
}

// acquireWorkDir returns the working directory for key, and fetches the bundle on first use. The directory remains
// until release is called. If there is no bundle, it is the node's own working directory.
func (sh *shipManager) acquireWorkDir(ctx context.Context, key workDirKey) (dir string, release func(), err error) {
	if key.bundle == "" {
		dir, err = os.Getwd()
		return dir, func() {}, err
	}
	sh.mu.Lock()
	d := sh.dirs[key]
	if d == nil {
		d = &workDir{fetchLock: make(chan struct{}, 1)}
		sh.dirs[key] = d
	}
	d.refs++
	sh.mu.Unlock()
	release = func() {
		sh.mu.Lock()
		d.refs--
		last := d.refs == 0
		if last {
			delete(sh.dirs, key)
		}
		sh.mu.Unlock()
		if last && d.path != "" {
			d.unpin()
		}
	}
	if err = wait.Acquire(ctx, d.fetchLock); err == nil {
		if d.path == "" {
			d.path, d.unpin, err = sh.store.Fetch(ctx, key.bundle)
			if err == nil {
				d.unpin = sh.watchWorkDir(key.pipeline, d.path, d.unpin)
			}
		}
		dir = d.path
		<-d.fetchLock
	}
	if err != nil {
		release()
		return "", nil, err
	}
	return dir, release, nil
}

// latestProgramRunner returns the function that runs the program of a role in `mode: whole`. The function looks up
// the program in the cluster state each time it is called, so the program can change without the role restarting and
// losing its stored input. If the role has been removed or has changed its kind, the initial definition is used.
func (sh *shipManager) latestProgramRunner(initial topology.Pipeline, initialRole topology.Role) whole.Run {
	return func(ctx context.Context, stdin, stdout *os.File) error {
		stored, _ := sh.consensus.State().Pipeline(initial.Name)
		p := stored.WithDraining() // includes removed roles that are still draining; unrelated to `mode: whole`
		r, _ := p.Role(initialRole.Name)
		if r.Spec == "" || r.Kind != initialRole.Kind {
			p, r = initial, initialRole
		}
		rolePlan, release, err := sh.loadBuiltPlan(ctx, p, r)
		if err != nil {
			return stream.Retry(time.Second, err)
		}
		defer release()
		run, err := assemble.WholeProgramRunner(rolePlan, r.Name, assemble.Env{Node: sh.self.ID, Log: sh.log})
		if err != nil {
			return stream.Retry(time.Second, errors.New(err.Error())) // hides a ConfigError, which would fail the pipeline
		}
		return run(ctx, stdin, stdout)
	}
}

// resolveVariables returns the values of a role's variables. Values from the pipeline's owner take precedence over
// this node's environment. WEIR_SECRET, which holds the cluster's secret, is never taken from the environment.
func (sh *shipManager) resolveVariables(ctx context.Context, p topology.Pipeline, role string, names []string) (map[string]string, error) {
	values := make(map[string]string)
	for _, name := range names {
		if value, ok := os.LookupEnv(name); ok && name != "WEIR_SECRET" {
			values[name] = value
		}
	}
	if p.Owner == "" {
		return values, nil
	}
	ctx, cancel := context.WithTimeout(ctx, variablesTimeout)
	defer cancel()
	// Request the values from the owner by RPC. The request, an api.Place, names the pipeline and the role.
	fromOwner, err := peers.AskOne[map[string][]byte](ctx, sh.peers, p.Owner, "ship/variables", api.Place{Pipeline: p.Name, Role: role})
	if err != nil {
		return nil, fmt.Errorf("get the values of its variables: %w", err)
	}
	for name, value := range fromOwner {
		values[name] = string(value)
	}
	return values, nil
}

// handleVariables serves the peer call for a role's variables. The values are sent as bytes, because JSON would
// corrupt strings that are not valid UTF-8.
func (sh *shipManager) handleVariables(_ context.Context, req api.Place) (map[string][]byte, error) {
	values := make(map[string][]byte)
	if f, offered := sh.offers.Load(topology.FirstPass(req.Pipeline)); offered {
		for name, value := range f.(*specfile.File).Variables(req.Role) {
			values[name] = []byte(value)
		}
	}
	return values, nil
}

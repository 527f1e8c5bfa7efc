package node

// A shipped role of a project starts only once this node has the project's environment. The command that owns the pipeline
// lends its own uv to the nodes that have none.

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"sync"
	"time"

	"weir/internal/assemble"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/project"
	"weir/internal/project/environment"
	"weir/internal/roleconfig"
	"weir/internal/ship"
	"weir/internal/specfile"
	"weir/node/api"
	"weir/node/internal/peers"
	"weir/topology"
)

// uvRequestTimeout is how long the owner may take to hash its uv.
const uvRequestTimeout = time.Minute

// buildID identifies the builds that would fail alike: those for the roles of one version of a pipeline.
type buildID struct {
	pipeline, bundle string
	owner            topology.NodeID
	version          uint64
}

// openEnvironment opens the environment of a shipped role's project, which rolePlan then has. The caller must call release.
func (sh *shipManager) openEnvironment(ctx context.Context, p topology.Pipeline, r topology.Role, rolePlan *plan.Plan) (release func(), _ error) {
	f := rolePlan.File()
	if !f.NeedsEnvironment(r.Name) {
		return func() {}, nil
	}
	if err := rolePlan.CheckResources(r.Name); err != nil { // A node that cannot run the role builds nothing.
		return nil, err
	}
	id := buildID{p.Name, p.BundleOf(r), p.Owner, p.Version}
	cfg := environment.Config{Cache: sh.store, HashFiles: func() string { return id.bundle }}
	cfg.Settings, cfg.Dir = f.ProjectSettings()
	cfg.CopyFiles = func(dest string) error {
		if err, hasFailed := sh.failedBuilds.Load(id); hasFailed { // Another role's build has failed while this one has waited.
			return err.(error)
		}
		return os.CopyFS(dest, os.DirFS(cfg.Dir))
	}
	if p.Owner != "" {
		cfg.FetchUV = func(ctx context.Context) (string, func(), error) { return sh.fetchUV(ctx, p) }
	}
	if err, hasFailed := sh.failedBuilds.Load(id); hasFailed {
		return nil, err.(error)
	}
	env, err := f.ProjectEnvironment(func() (*project.Environment, error) { return environment.Open(ctx, cfg) })
	if err == nil {
		sh.warnOfEnvironment(id, p, env)
		return env.Release, nil
	}
	if ctx.Err() == nil {
		err = sh.recordFailedBuild(id, err)
	}
	return nil, err
}

// A roleVersion is one version of a shipped role.
type roleVersion struct {
	pipeline topology.Pipeline
	role     topology.Role
}

// recordReadyVersion makes version the one that loadBuiltPlan falls back on, until another is recorded or forget is called.
func (sh *shipManager) recordReadyVersion(version *roleVersion) (forget func()) {
	key := roleconfig.Key{Pipeline: version.pipeline.Name, Role: version.role.Name}
	sh.readyVersions.Store(key, version)
	return func() { sh.readyVersions.CompareAndDelete(key, version) }
}

// runningCode returns the version of the code of a role that was built from version. A role in `mode: whole` is not built again
// for a new one, and runs the last that is ready.
func (sh *shipManager) runningCode(version *roleVersion) string {
	ready, hasReady := sh.readyVersions.Load(roleconfig.Key{Pipeline: version.pipeline.Name, Role: version.role.Name})
	if hasReady && version.role.Kind == topology.KindWhole {
		version = ready.(*roleVersion)
	}
	return api.ShippedCodePrefix + assemble.CodeHash(version.role.Spec, version.pipeline.BundleOf(version.role))
}

// loadBuiltPlan is like loadShippedPlan, but loads the role's last ready version while r cannot start, as when its
// environment is not built. It leaves that build to prepareRole.
func (sh *shipManager) loadBuiltPlan(ctx context.Context, p topology.Pipeline, r topology.Role) (*plan.Plan, func(), error) {
	stored, _ := sh.readyVersions.Load(roleconfig.Key{Pipeline: p.Name, Role: r.Name})
	ready, hasReady := stored.(*roleVersion)
	if !hasReady || ready.role.Kind != r.Kind {
		return sh.loadShippedPlan(ctx, p, r)
	}
	untilBuild, cancel := context.WithCancel(ctx)
	defer cancel()
	rolePlan, release, err := sh.loadStartablePlan(project.WithBuildListener(untilBuild, cancel), p, r, assemble.Env{Node: sh.self.ID, Log: sh.log})
	if err != nil {
		return sh.loadShippedPlan(ctx, ready.pipeline, ready.role)
	}
	return rolePlan, release, err
}

// warnOfEnvironment passes on the warnings of a build, once for all the roles that open the environment at about the same time.
func (sh *shipManager) warnOfEnvironment(id buildID, p topology.Pipeline, env *project.Environment) {
	for _, warning := range env.Warnings {
		key := reportedWarning{id, warning}
		if _, isReported := sh.reportedWarnings.LoadOrStore(key, nil); !isReported {
			time.AfterFunc(environment.RebuildDelay, func() { sh.reportedWarnings.Delete(key) })
			sh.warnings.loggerFor(sh.Node, p, false).Warn("the project's packages may not be the expected ones", "pipeline", p.Name, "reason", warning)
		}
	}
}

type reportedWarning struct {
	buildID
	text string
}

// recordFailedBuild makes err the result of the same build for environment.RebuildDelay, and passes it on to the pipeline's
// owner. It returns the error that is recorded, which may be an earlier one.
func (sh *shipManager) recordFailedBuild(id buildID, err error) error {
	if earlier, hasFailed := sh.failedBuilds.LoadOrStore(id, err); hasFailed {
		return earlier.(error)
	}
	time.AfterFunc(environment.RebuildDelay, func() { sh.failedBuilds.Delete(id) })
	if buffer := sh.warnings.bufferOf(id.pipeline); buffer != nil { // The runner writes to this node's own log.
		slog.New(warningHandler{buffer: buffer}).Warn("the node is left out", "err", err)
	}
	return err
}

// uvRequest requests the hash of a bundle that holds the owner's uv.
type uvRequest struct {
	Pipeline string `json:"pipeline"`
	Platform string `json:"platform"` // of the requesting node
}

const thisPlatform = runtime.GOOS + "/" + runtime.GOARCH

// fetchUV implements environment.Config.FetchUV.
func (sh *shipManager) fetchUV(ctx context.Context, p topology.Pipeline) (dir string, release func(), err error) {
	requestCtx, cancel := context.WithTimeout(ctx, uvRequestTimeout)
	defer cancel()
	hash, err := peers.AskOne[string](requestCtx, sh.peers, p.Owner, "ship/uv", uvRequest{p.Name, thisPlatform})
	if err != nil {
		return "", nil, err
	}
	return sh.store.Fetch(ctx, hash)
}

// handleUVRequest serves the peer call of fetchUV.
func (sh *shipManager) handleUVRequest(_ context.Context, req uvRequest) (hash string, _ error) {
	f, isOffered := sh.offers.Load(topology.FirstPass(req.Pipeline))
	switch {
	case !isOffered || !(*pipefile.File)(f.(*specfile.File)).HasProject():
		return "", errors.New("the calling command has no such project")
	case req.Platform != thisPlatform:
		return "", fmt.Errorf("the calling machine is %s, and this one is %.40s", thisPlatform, req.Platform)
	}
	return sh.offerUV()
}

// newUVOffer returns a function that offers this machine's uv to the other nodes for as long as store lives, and returns the hash
// of its bundle.
func newUVOffer(store *ship.Store) func() (string, error) {
	return sync.OnceValues(func() (string, error) {
		dir, err := environment.FindUV()
		if err != nil {
			return "", err
		}
		bundle, err := ship.PackWithNames(dir, nil, []string{"uv", "uvx"}, nil)
		if err != nil { // Some packages of uv lack uvx.
			bundle, err = ship.PackWithNames(dir, nil, []string{"uv"}, nil)
		}
		if err != nil {
			return "", err
		}
		store.Offer(bundle)
		return bundle.Hash, nil
	})
}

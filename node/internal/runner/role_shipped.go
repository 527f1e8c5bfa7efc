package runner

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"weir/consensus/state"
	"weir/internal/base/wait"
	"weir/internal/failure/reasoncode"
	"weir/internal/project"
	"weir/internal/roleconfig"
	"weir/node/internal/hotswap"
	"weir/node/internal/report"
	"weir/topology"
)

// A shipped role is one whose definition (its Spec) is in the Raft log, and whose files a node fetches from the cluster
// by calling Config.Receive. The node therefore needs no pipeline file of its own. This file fetches such roles in the
// background, and switches a running role over when a new version is shipped. Each version is tracked by a shipment.
//
// A version takes over only when its project is built and its program has loaded. Until then, and after a failure, its
// shipment holds on to the last one that was ready, from which the role keeps running and restarts. A node that has no such
// version, as after its own restart, leaves the role to the other nodes meanwhile.
//
// Except for Digests, only the goroutine of Runner.Run calls the Runner methods in this file.

// A node that cannot start a shipped role retries with this backoff, because someone may install what is missing.
const minFetchRetryDelay, maxFetchRetryDelay = 500 * time.Millisecond, 10 * time.Second

// Maker is a factory for roles. It turns a topology.Role, the description in the Raft log, into a Role, which has the
// handler, tap or sink that this node runs.
type Maker = func(topology.Pipeline, topology.Role) (roleconfig.Role, error)

var (
	errStillFetching = reasoncode.Errorf(reasoncode.AwaitingFiles, report.Arriving)
	errStillBuilding = reasoncode.Errorf(reasoncode.Building, "it is building the project's environment")
	errStillLoading  = reasoncode.Errorf(reasoncode.AwaitingFiles, "it is checking that the program loads")
)

// shipmentID is everything that a shipped role is built from. When it changes, the role is fetched again.
type shipmentID struct {
	createdIndex          uint64 // log index at which the pipeline was created
	spec, bundle, framing string
}

// shipment is one version of a shipped role that this node is fetching or has fetched.
type shipment struct {
	shipmentID
	cancel context.CancelFunc          // called when the runner no longer wants this version
	result atomic.Pointer[fetchResult] // nil until the first attempt has returned
	refs   atomic.Int32                // held by the runner and by each handler built from it

	isBuilding atomic.Bool // Config.Receive has had to build the environment of a project
	isLoading  atomic.Bool // Config.Receive has succeeded, and Config.CheckLoad has been called

	// previous is the last version that was ready, or nil. releasePrevious drops the reference to it.
	previous        *shipment
	releasePrevious func()
	inUse           *shipment // this shipment or previous: what ensureShipment has last returned
}

// obstacle returns why the shipment will not be ready soon: it waits for the environment of its project, or has failed.
func (sh *shipment) obstacle() error {
	res := sh.result.Load()
	if res == nil && sh.isBuilding.Load() {
		return errStillBuilding
	} else if res != nil {
		return res.err
	}
	return nil
}

// lastReady returns sh if it is ready, and otherwise its previous, which may be nil.
func (sh *shipment) lastReady() *shipment {
	if res := sh.result.Load(); res != nil && res.err == nil {
		return sh
	}
	return sh.previous
}

// isStillPreparing reports whether err only means that a shipped role is still being fetched, built or loaded.
func isStillPreparing(err error) bool {
	return errors.Is(err, errStillFetching) || errors.Is(err, errStillBuilding) || errors.Is(err, errStillLoading)
}

// fetchResult is what Config.Receive returned.
type fetchResult struct {
	maker        Maker  // builds the role from the fetched files
	releaseFiles func() // allows the files to be deleted
	err          error
}

// unref drops one reference. The last one releases the files.
func (sh *shipment) unref() {
	if sh.refs.Add(-1) == 0 && sh.result.Load() != nil && sh.result.Load().err == nil {
		sh.result.Load().releaseFiles()
	}
}

// build builds the role, or returns why that is not possible yet.
func (sh *shipment) build(p topology.Pipeline, r topology.Role) (roleconfig.Role, error) {
	switch res := sh.result.Load(); {
	case res == nil && sh.isBuilding.Load():
		return roleconfig.Role{}, errStillBuilding
	case res == nil && sh.isLoading.Load():
		return roleconfig.Role{}, errStillLoading
	case res == nil:
		return roleconfig.Role{}, errStillFetching
	case res.err != nil:
		return roleconfig.Role{}, res.err
	default:
		return res.maker(p, r)
	}
}

// makeSwappable wraps the handler of a shipped role in a Handler, so that a later version can replace it while
// the role runs. The returned channel is closed when this handler has been replaced and has exited, so that its files are
// no longer needed. makeSwappable leaves cfg unchanged if sh is nil or the role has no handler.
func (sh *shipment) makeSwappable(cfg roleconfig.Role) (_ roleconfig.Role, replaced <-chan struct{}) {
	if sh != nil && cfg.Handler != nil {
		sw := new(hotswap.Handler)
		cfg.Handler, replaced = sw, sw.Swap(cfg.Handler)
	}
	return cfg, replaced
}

// usesShippedRole reports whether this node serves a role from its Spec. That takes precedence over a role of the same
// name in the node's own pipeline file.
func (rn *Runner) usesShippedRole(p state.Pipeline, r topology.Role) bool {
	return r.Spec != "" && rn.Receive != nil && p.PinnedNode == "" && r.MissingTag(rn.Self) == ""
}

// ensureShipment returns the shipment from which a role should run, and starts fetching its current version if that is new. It
// returns nil if the role is not shipped to this node.
func (rn *Runner) ensureShipment(ctx context.Context, p state.Pipeline, r topology.Role) *shipment {
	// r.Records is the role's framing: whether its records are lines or blocks.
	key, wanted := roleconfig.Key{Pipeline: p.Name, Role: r.Name}, shipmentID{p.Created, r.Spec, p.BundleOf(r), r.Records}
	sh := rn.shipments[key]
	if sh != nil && (sh.shipmentID != wanted || !rn.usesShippedRole(p, r)) {
		defer sh.cancel() // The new shipment may first take a reference.
		delete(rn.shipments, key)
	}
	if !rn.usesShippedRole(p, r) {
		rn.setOutdatedReason(key, nil)
		return nil
	}
	if sh == nil || sh.shipmentID != wanted {
		sh = rn.startShipment(ctx, p, r, wanted, sh)
	}
	delay := sh.obstacle()
	if sh.inUse = sh.previous; delay == nil || sh.previous == nil {
		sh.inUse, delay = sh, nil
	}
	if sh.lastReady() == sh {
		sh.releasePrevious()
		sh.previous = nil
	}
	rn.setOutdatedReason(key, delay)
	return sh.inUse
}

// setOutdatedReason records why a role runs an earlier version than the pipeline has. reason is nil if it does not.
func (rn *Runner) setOutdatedReason(key roleconfig.Key, reason error) {
	rn.mu.Lock()
	logged := rn.outdatedReasons[key]
	if rn.outdatedReasons[key] = reason; reason == nil {
		delete(rn.outdatedReasons, key)
	}
	rn.mu.Unlock()
	if reason != nil && !isStillPreparing(reason) && (logged == nil || logged.Error() != reason.Error()) {
		rn.Log.Error("role keeps its previous version", "pipeline", key.Pipeline, "role", key.Role, "err", reason)
	}
}

// startShipment starts fetching the version id of a role. replaced is the shipment of the version before, or nil.
func (rn *Runner) startShipment(ctx context.Context, p state.Pipeline, r topology.Role, id shipmentID, replaced *shipment) *shipment {
	key := roleconfig.Key{Pipeline: p.Name, Role: r.Name}
	sh := &shipment{shipmentID: id, releasePrevious: func() {}}
	if replaced != nil && replaced.createdIndex == id.createdIndex {
		sh.previous = replaced.lastReady()
	}
	hasPrevious := sh.previous != nil
	if hasPrevious {
		sh.previous.refs.Add(1)
		sh.releasePrevious = sync.OnceFunc(sh.previous.unref)
	}
	ctx, sh.cancel = context.WithCancel(ctx)
	sh.refs.Store(1)
	rn.shipments[key] = sh
	// Other nodes take over the keys of a node that builds, unless it runs an earlier version of the role meanwhile.
	replacesRole := hasPrevious || rn.findRole(key) != nil
	yieldsKeys := r.Kind != topology.KindWhole && !replacesRole
	receiveCtx := project.WithBuildListener(ctx, func() {
		sh.isBuilding.Store(true)
		wait.Notify(rn.reconcileDue)
		if yieldsKeys {
			rn.proposeCanStart(ctx, key, false)
		}
	})
	rn.group.Go(func() { // runs until sh.cancel
		defer sh.releasePrevious()
		defer sh.unref()
		for backoff := (wait.Backoff{Min: minFetchRetryDelay, Max: maxFetchRetryDelay}); ctx.Err() == nil; {
			maker, release, err := rn.Receive(receiveCtx, p.WithDraining(), r)
			if err == nil && p.Owner == "" { // A run, which has an Owner, is no service to protect.
				sh.isLoading.Store(true)
				wait.Notify(rn.reconcileDue)
				if err = rn.CheckLoad(ctx, p.WithDraining(), r); err != nil {
					release()
				}
			}
			if err != nil && ctx.Err() != nil {
				return
			}
			if err == nil {
				release = sync.OnceFunc(release)
			}
			sh.result.Store(&fetchResult{maker, release, err})
			wait.Notify(rn.reconcileDue)
			// Other nodes take over the work of a node that cannot start the role. A whole-input role is exempt, because it stays on
			// the nodes that first claimed it.
			if r.Kind != topology.KindWhole {
				rn.proposeCanStart(ctx, key, err == nil || hasPrevious)
			}
			if err == nil {
				<-ctx.Done()
			}
			_ = wait.Sleep(ctx, backoff.Next()) // The loop condition checks ctx.
		}
	})
	return sh
}

// proposeCanStart records in the log whether this node can start a role. It returns when the cluster state agrees, or
// ctx is done.
func (env *nodeEnv) proposeCanStart(ctx context.Context, key roleconfig.Key, canStart bool) {
	_ = env.Consensus.ProposeUntil(ctx, state.CannotStart(key.Pipeline, key.Role, env.Self.ID, !canStart), func(s *state.State) bool {
		p, exists := s.Pipeline(key.Pipeline)
		return !exists || slices.Contains(p.CannotStart, topology.CannotStart{Role: key.Role, Node: env.Self.ID}) != canStart
	})
}

// switchProgram brings a running role up to date with the shipment sh, which may be nil. If that needs a restart, it
// returns the reason, and upstream roles then resend what the role had not acked.
//
// The role keeps running while the new files are being fetched, and usually afterwards too (see tryHotSwap). A
// whole-input role never restarts here, because it has acked its input, and nobody would resend that. It picks up the
// newest program each time that it runs one.
func (rn *Runner) switchProgram(rr *roleRunner, sh *shipment, p state.Pipeline, r topology.Role) error {
	switch {
	case rr.shipment == sh, rr.cfg.Handler == nil, rn.draining.Load():
		return nil
	case sh != nil && sh.previous != nil && sh.obstacle() != nil: // The shipment has failed since ensureShipment.
		return nil
	// The role is no longer shipped, and this node's own pipeline file does not have it either.
	case sh == nil && rn.configuredIndex(p, r) < 0:
		return fmt.Errorf("version %d of pipeline %s does not ship it to this node", p.Version, p.Name)
	case sh == nil, sh.result.Load() != nil && !rr.tryHotSwap(sh, p, r):
		return hotswap.ErrReplaced
	}
	return nil
}

// tryHotSwap directs the role's further records to a handler built from sh, and reports whether it could. It cannot if
// the new handler needs a differently configured inlet. It also declines if the old program keeps crashing: the new one
// may be the fix, so the old one should not be left to finish its records.
func (rr *roleRunner) tryHotSwap(sh *shipment, p state.Pipeline, r topology.Role) bool {
	sw, ok := rr.cfg.Handler.(*hotswap.Handler)
	// sw.Waits returns why the program cannot take records, and is not empty while the program keeps failing.
	if !ok || sw.Waits() != "" {
		return false
	}
	cfg, err := sh.build(p.WithDraining(), r)
	if err != nil || !sameInletConfig(rr.cfg, cfg) || rr.attachResponseCache(rr.key, cfg) != nil {
		return false
	}
	rr.retainShipment(sh, sw.Swap(cfg.Handler))
	rr.codeVersion.Store(cfg.CodeVersion)
	// A slow role journals its outputs under a fingerprint of its program, which cfg.Version computes. Switch to the new one.
	rr.slowCalls = slowCallConfig{fingerprint: cfg.Version}
	rr.configureSlowCalls()
	rr.Log.Info("role continues with the new program", "pipeline", p.Name, "role", r.Name)
	return true
}

// sameInletConfig reports whether two roles with handlers can use the same inlet.
func sameInletConfig(a, b roleconfig.Role) bool {
	return b.Handler != nil && a.Capacity == b.Capacity && a.HandlerLoops == b.HandlerLoops && a.Procs == b.Procs &&
		a.Attempts == b.Attempts && a.Backoff == b.Backoff && a.Outage == b.Outage && a.Deadline == b.Deadline && a.Rate == b.Rate && a.Sharing == b.Sharing &&
		callsSameKindOfService(a.Handler, b.Handler) && consumesFileRefs(a.Handler) == consumesFileRefs(b.Handler) &&
		takesBuffers(a) == takesBuffers(b) && hasGenerator(a) == hasGenerator(b) &&
		hotswap.MaxBlockBytes(a.Handler) == hotswap.MaxBlockBytes(b.Handler) && reflect.DeepEqual(a.Assembly, b.Assembly) && a.NonIdempotent == b.NonIdempotent
}

// retainShipment keeps the files of a shipment until the role exits or replaced is closed.
func (rr *roleRunner) retainShipment(sh *shipment, replaced <-chan struct{}) {
	rr.shipment = sh
	sh.refs.Add(1)
	rr.group.Go(func() { // runs at most until the role exits
		defer sh.unref()
		select {
		case <-replaced:
		case <-rr.exited:
		}
	})
}

// cancelUnusedShipments cancels the shipments of removed roles, and of failed pipelines.
func (rn *Runner) cancelUnusedShipments(s *state.State) {
	maps.DeleteFunc(rn.shipments, func(key roleconfig.Key, sh *shipment) bool {
		p, _ := s.Pipeline(key.Pipeline)
		_, has := p.WithDraining().Role(key.Role)
		if !has || p.Failed != nil {
			sh.cancel()
			rn.setOutdatedReason(key, nil)
		}
		return !has || p.Failed != nil
	})
}

// Digests returns the hashes of the files that a pipeline's programs consist of, by role and then by file name. It covers
// only the roles from this node's own pipeline file, and not shipped ones. Any goroutine may call it.
func (rn *Runner) Digests(pipeline string) map[string]map[string]string {
	all := make(map[string]map[string]string)
	for _, r := range rn.Roles {
		// A name of the form "pipeline/role" belongs to one pipeline, and a plain name to all. Skip those of other pipelines.
		if role := strings.TrimPrefix(r.Name, pipeline+"/"); r.Digests != nil && !strings.Contains(role, "/") {
			all[role] = r.Digests()
		}
	}
	return all
}

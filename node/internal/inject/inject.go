// Package inject sends records into a pipeline from outside its running taps: those of the command "weir put", and replayed
// dead letters.
//
// Each [Injection] is a temporary source with its own outlet and links, and makes no checkpoints. A node has one [Registry],
// which runs them, and lets a drain, a pause or a status report find them.
package inject

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/zeebo/xxh3"

	"weir/consensus"
	"weir/consensus/state"
	"weir/internal/failure/health"
	"weir/internal/roleconfig"
	"weir/node/api"
	"weir/node/internal/checkpoint"
	"weir/node/internal/links"
	"weir/node/internal/quiesce"
	"weir/node/internal/report"
	"weir/stream"
	"weir/stream/datapath"
	"weir/stream/send"
	"weir/topology"
)

const (
	// maxConcurrent is how many injections into one role a node runs concurrently.
	//
	// To keep its edges distinct from those of other injections, each one reserves a port name: "put-1", "put-2" and so on.
	// Receivers remember every source and link for a while, and a new name for each injection would make that memory grow.
	// The names are therefore reused.
	maxConcurrent = 16
	// maxInjectionLinks is the number of a role's nodes to which an injection opens links on an edge without a key.
	maxInjectionLinks = 8
	// finalLowWaterTimeout is how long the links may take to deliver the last low-water mark after all records are acked.
	finalLowWaterTimeout = time.Second
	// replayClaim is the claim number of replayed dead letters. Unlike a real claim, it is not a fencing token. It only has
	// to be nonzero, because a slow role uses its output journal only for records with a claim: it assumes that other
	// records are never delivered again. An interrupted replay does deliver its records again.
	replayClaim = 1
)

// MergeAgain returns the advice that ends an error message about dead letters of p that cannot be replayed. Those come from one
// branch of a fork, and the merge does not have the outputs of the other branches. Starting over would drop all waiting jobs.
func MergeAgain(p topology.Pipeline) string {
	if slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return r.Jobs != nil }) {
		return "run weir jobs retry for a failed job, or drop the letters and give their records to a tap again"
	}
	return "drop the letters and give their records to a tap again, or start over with --from-start"
}

// forkReader is implemented by the Reader of an Injection that replays forked records, which were copied to several
// branches for a later merge. Injection.Role is then that merge. The reader yields one placeholder for each forked
// record. Pieces returns what must be sent in place of the latest placeholder: the dead letters of the branches that
// failed, and the parts that the merge has stored from the other branches.
type forkReader interface{ Pieces() []stream.Letter }

// Injection is one temporary source of records. Registry.Inject runs it.
type Injection struct {
	Pipeline string
	Tap      string // the tap that "weir put" writes to, whose edges the records take; if empty, they enter at Role
	Role     string
	Reader   stream.Reader
	Partial  bool // Reader skips some records, which a later injection with the same ID will send

	// Resumable has the source IDs of interrupted injections, which may be resumed later. A new injection avoids these IDs.
	// Sinks deduplicate only a few generations of each source, so new generations under the same ID could make them forget
	// what the interrupted injection has delivered. Resumable is a pointer so that Injection stays comparable.
	Resumable *map[uint64]bool

	// Port is the port of the injection's edges, and is unique among concurrent injections into a role. Inject sets it.
	Port string
	// ID identifies the injection's source. Inject generates one unless the caller sets it to resume an earlier injection.
	ID stream.ID

	// The remaining fields are protected by Registry.mu. outlet and source are nil until Inject has created them.
	outlet  *send.Outlet
	source  *send.Source
	blocked bool // the records wait at a role that starts no more calls, so the node's drain must not wait for them
}

// Config holds what injections need from their node.
type Config struct {
	Self      topology.NodeID
	Consensus *consensus.Consensus
	Links     *links.Opener
	Holds     *quiesce.Holds
	Budget    *datapath.Budget
	NumRoles  int                  // how many roles of the node share Budget
	Slack     func() time.Duration // how much to add to timeouts, because the machine is overloaded
	// OnHealth returns the function through which an outlet of a pipeline reports unhealthy receivers.
	OnHealth func(pipeline string) func(topology.Edge, health.Finding)
	// ProposeFailure fails a pipeline, and returns when the cluster state shows that.
	ProposeFailure func(ctx context.Context, pipeline string, failure state.Failure)
	Hooks          *datapath.Hooks // for the simulator; may be nil
}

// Registry tracks the injections of a node.
type Registry struct {
	Config
	lineRates sync.Map // roleconfig.Key -> *ratemeter.Meter, for each tap in Report

	// mu protects the fields below.
	mu         sync.Mutex
	portsInUse map[string]bool // by "pipeline/role#port"
	running    map[*Injection]context.CancelFunc
	stopped    bool                           // the node is leaving, and accepts no more injections
	totals     map[roleconfig.Key]report.Role // stats of finished injections, by the pipeline and tap that "weir put" wrote to
}

// NewRegistry returns an empty Registry.
func NewRegistry(cfg Config) *Registry {
	return &Registry{
		Config: cfg, portsInUse: make(map[string]bool), running: make(map[*Injection]context.CancelFunc), totals: make(map[roleconfig.Key]report.Role),
	}
}

// StopReading stops the readers of all injections. Records that were already read keep flowing.
func (reg *Registry) StopReading() {
	reg.mu.Lock()
	defer reg.mu.Unlock()
	reg.stopped = true
	for _, stop := range reg.running {
		stop()
	}
}

// IsBusy reports whether any injection is running and not blocked.
func (reg *Registry) IsBusy() bool {
	return reg.anyRunning(func(in *Injection) bool { return !in.blocked })
}

// ReplaysInto reports whether dead letters are being replayed into a pipeline.
func (reg *Registry) ReplaysInto(pipeline string) bool {
	return reg.anyRunning(func(in *Injection) bool { return in.isReplayInto(pipeline) })
}

// anyRunning reports whether f is true for some running injection. It calls f with mu held.
func (reg *Registry) anyRunning(f func(*Injection) bool) bool {
	reg.mu.Lock()
	defer reg.mu.Unlock()
	return slices.ContainsFunc(slices.Collect(maps.Keys(reg.running)), f)
}

// isReplayInto reports whether the injection replays dead letters into a pipeline.
func (in *Injection) isReplayInto(pipeline string) bool {
	return in.Pipeline == pipeline && in.Tap == ""
}

// MarkBlocked records that the replays which enter at these roles cannot finish.
func (reg *Registry) MarkBlocked(pipeline string, roles map[string]bool) {
	p, _ := reg.Consensus.State().Pipeline(pipeline)
	reg.mu.Lock()
	defer reg.mu.Unlock()
	for in := range reg.running {
		if in.isReplayInto(pipeline) && slices.ContainsFunc(in.entryRoles(p), func(role string) bool { return roles[role] }) {
			in.blocked = true
		}
	}
}

// AckedRecords returns how many records of the running injections are acked.
func (reg *Registry) AckedRecords() (n uint64) {
	for _, in := range reg.Started() {
		n += in.Source.Stats().Acked
	}
	return n
}

// reservePort registers an injection under a free port, and sets its Port and, if needed, its ID. release frees the
// port.
func (reg *Registry) reservePort(in *Injection, stop context.CancelFunc) (release func(), err error) {
	reg.mu.Lock()
	defer reg.mu.Unlock()
	if reg.stopped {
		return nil, api.Unavailable.Errorf("this node is about to leave: use another node")
	}
	role := cmp.Or(in.Tap, in.Role)
	for i := range maxConcurrent {
		name := fmt.Sprintf("put-%d", i+1)
		portKey := in.Pipeline + "/" + role + "#" + name
		if reg.portsInUse[portKey] {
			continue
		}
		reg.portsInUse[portKey], reg.running[in] = true, stop
		in.Port = name
		if in.ID == (stream.ID{}) {
			in.ID = stream.ID{Source: stream.SourceID(in.Pipeline, role, string(reg.Self)+"#"+name), Gen: checkpoint.RandomGeneration()}
			for in.Resumable != nil && (*in.Resumable)[in.ID.Source] {
				in.ID.Source++
			}
		}
		return func() {
			reg.mu.Lock()
			defer reg.mu.Unlock()
			delete(reg.portsInUse, portKey)
			delete(reg.running, in)
		}, nil
	}
	return nil, api.Busy.Errorf(
		"this node is already sending records to %s/%s for %d other clients: try again, or use another node", in.Pipeline, role, maxConcurrent)
}

// edges returns the edges that the records take, with the injection's port.
func (in *Injection) edges(p state.Pipeline) (edges []topology.Edge) {
	if in.Tap == "" {
		for _, role := range in.entryRoles(p) {
			edges = append(edges, topology.Edge{Port: in.Port, To: role})
		}
		return edges
	}
	for _, e := range p.WithDraining().Graph.Out(in.Tap) {
		if !p.Closed(e) { // A closed edge is draining, and takes no new records.
			edges = append(edges, topology.Edge{From: in.Tap, Port: in.Port, To: e.To})
		}
	}
	return edges
}

// entryRoles returns the roles at which the records of a replay enter. Replayed forks can enter at the merge, and at
// any role on the branches that lead to it.
func (in *Injection) entryRoles(p state.Pipeline) []string {
	if _, replaysForks := in.Reader.(forkReader); !replaysForks {
		return []string{in.Role}
	}
	fork := p.ForkOf(in.Role)
	afterFork := p.Index().Downstream(nil, fork)
	branchRoles := slices.DeleteFunc(p.Upstream(in.Role), func(role string) bool { return !afterFork[role] || role == fork })
	return append(branchRoles, in.Role)
}

// routes returns the routes of the injection's edges. A record that enters at a role with a keyed edge goes to the same
// node as it would over that edge.
func (in *Injection) routes(s *state.State, p state.Pipeline) map[topology.Edge]topology.Route {
	routes := make(map[topology.Edge]topology.Route)
	if in.Tap != "" {
		for e, route := range p.Routes(in.Tap, s.Roster) {
			e.Port = in.Port
			routes[e] = route
		}
		return routes
	}
	full := p.WithDraining()
	for _, role := range in.entryRoles(p) {
		route := topology.Route{Compress: full.CompressInto(role)}
		for _, e := range full.Graph.In(role) {
			if key, keyed := full.Key(e); keyed {
				route.Key, route.Owners = key, p.OwnersOf(role, s.Roster)
			}
		}
		routes[topology.Edge{Port: in.Port, To: role}] = route
	}
	return routes
}

// validate returns an error if the pipeline cannot accept the injection's records.
func (in *Injection) validate(p state.Pipeline, exists bool) error {
	role := cmp.Or(in.Tap, in.Role)
	r, has := p.Role(role)
	_, replaysForks := in.Reader.(forkReader)
	switch {
	case !exists:
		return api.NotFound.Errorf("there is no pipeline %s", in.Pipeline)
	case p.Failed != nil:
		return api.NotYet.Errorf("pipeline %s failed: %s: fix that and apply it again first", in.Pipeline, p.Failed.Reason)
	case p.Removed:
		return api.NotYet.Errorf("pipeline %s is being removed", in.Pipeline)
	case !has, (r.Kind == topology.KindTap) != (in.Tap != ""), in.Tap != "" && !r.Put:
		return api.NotFound.Errorf("pipeline %s no longer has a role %s that accepts these records", in.Pipeline, role)
	case in.Tap == "" && !replaysForks && p.MergeOf(role) != "":
		return api.Misplaced.Errorf("merge %s has not kept the other parts of these records: %s", p.MergeOf(role), MergeAgain(p.Pipeline))
	}
	return nil
}

// pipelineFailure is the error of an injection whose records have made the pipeline fail.
type pipelineFailure struct{ failure state.Failure }

func (e *pipelineFailure) Error() string { return e.failure.Reason }

// ExitCode returns the exit code for the command that runs the pipeline.
func (e *pipelineFailure) ExitCode() int { return e.failure.ExitCode }

// Inject reads records and sends them into a pipeline until the reader is exhausted or the node leaves. It returns nil
// when all records that were read are acked. It waits while the pipeline is paused, or no node accepts the records.
func (reg *Registry) Inject(ctx context.Context, in *Injection) error {
	workCtx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	readCtx, stopReading := context.WithCancel(workCtx)
	defer stopReading()
	s := reg.Consensus.State()
	p, known := s.Pipeline(in.Pipeline)
	if err := in.validate(p, known); err != nil {
		return err
	}
	release, err := reg.reservePort(in, stopReading)
	if err != nil {
		return err
	}
	defer release()
	var pieces func() []stream.Letter
	if r, replaysForks := in.Reader.(forkReader); replaysForks {
		pieces = r.Pieces
	}
	// Slack extends timeouts on an overloaded node. Share is the outlet's part of the node's memory budget, computed as if
	// the injection were one more role. A partial injection sends no low-water marks, because a mark would declare the
	// skipped records acked too.
	outlet := send.NewOutlet(send.OutletConfig{
		Slack: reg.Slack, Pieces: pieces,
		Pipeline: in.Pipeline, Role: in.Tap, Budget: reg.Budget, NoLowWater: in.Partial,
		Share: reg.Budget.Max() / int64(reg.NumRoles+1), RecordMax: p.RecordMax, Hooks: reg.Hooks, OnHealth: reg.OnHealth(in.Pipeline),
		Fail: func(role, reason string, exit int) {
			cancel(&pipelineFailure{state.Failure{Reason: reason, ExitCode: exit, Role: role}})
		},
	})
	cfg := send.SourceConfig{ID: in.ID.Source, Gen: in.ID.Gen, Partition: in.Port, Reader: in.Reader, Outlet: outlet, Budget: reg.Budget}
	cfg.ReadsLines = !in.isReplayInto(p.Name) // Releases up to 0.7.0 stored dead letters without the mark of a document.
	if in.isReplayInto(p.Name) {
		cfg.Claim = replayClaim
	}
	source := send.NewSource(cfg)
	source.Pause(true) // until syncLoop has set the outlet's edges and checked whether the pipeline is paused
	reg.markStarted(in, outlet, source)
	defer reg.addToTotals(in)
	linkSet := reg.Links.NewSet()
	syncCtx, stopSync := context.WithCancel(workCtx)
	syncDone := make(chan struct{})
	go func() { // runs until stopSync, or until the pipeline accepts no more records
		defer close(syncDone)
		if err := reg.syncLoop(workCtx, syncCtx, in, linkSet); err != nil {
			cancel(err)
		}
	}()
	err = source.Run(workCtx, readCtx)
	stopSync()
	<-syncDone
	if err == nil { // The links still have to deliver the last low-water mark.
		drainCtx, stop := context.WithTimeout(workCtx, finalLowWaterTimeout)
		linkSet.DrainAll(drainCtx)
		stop()
	}
	if workCtx.Err() != nil {
		err = context.Cause(workCtx)
	}
	cancel(nil)
	linkSet.Wait()
	outlet.Close()
	if stop, ok := errors.AsType[*pipelineFailure](err); ok {
		reg.ProposeFailure(ctx, in.Pipeline, stop.failure)
	}
	return err
}

// syncLoop keeps the injection's edges and links in line with the cluster state, until syncCtx is done or the pipeline
// accepts no more records. The links stay open until linksCtx is done.
func (reg *Registry) syncLoop(linksCtx, syncCtx context.Context, in *Injection, linkSet *links.Set) error {
	for {
		changed := reg.Consensus.Changed()
		s := reg.Consensus.State()
		p, known := s.Pipeline(in.Pipeline)
		if err := in.validate(p, known); err != nil {
			return err
		}
		if !in.updateEdges(s, p) {
			return api.Unavailable.Errorf("%v: send them again", links.ErrUndeliverable)
		}
		held, holdsChanged := reg.Holds.Watch(roleconfig.Key{Pipeline: in.Pipeline, Role: in.Tap})
		in.source.Pause(held || p.Paused || slices.Contains(p.PausedRoles, in.Tap))
		linkSet.Want(linksCtx, in.outlet, reg.wantedLinks(s, p, in)) // opens and closes links to match
		select {
		case <-changed:
		case <-holdsChanged:
		case <-syncCtx.Done():
			return nil
		}
	}
}

// updateEdges gives the outlet the pipeline's current edges. It reports false if records remain on an edge that was
// removed or changed.
func (in *Injection) updateEdges(s *state.State, p state.Pipeline) bool {
	from, _ := p.Role(in.Tap)
	// Tell the outlet which node owns each slot of a keyed edge. If unhealthy nodes cannot be ejected from the downstream
	// role, PinRoutes marks the route so that its slots never move to another node.
	in.outlet.Route(links.PinRoutes(in.routes(s, p), s, p))
	if !in.outlet.Revise(in.edges(p), from.Send) { // replaces the outlet's edges
		return false
	}
	// Closing returns the edges that the outlet has removed, but that still hold records.
	closing := in.outlet.Closing()
	for i := range closing {
		closing[i].Port = "" // The graph has this edge without the injection's port.
	}
	return !links.HasUndeliverable(closing, p)
}

// wantedLinks returns the links that an injection needs. A keyed edge needs one to every node of its role. Other edges
// get at most maxInjectionLinks, chosen by rendezvous hashing.
func (reg *Registry) wantedLinks(s *state.State, p state.Pipeline, in *Injection) map[topology.Link]bool {
	full := p.WithDraining()
	want, routes := make(map[topology.Link]bool), in.routes(s, p)
	for _, st := range in.outlet.Stats() { // includes closing edges, which need links while they hold records
		e := st.Edge
		if in.Tap != "" && !slices.Contains(full.Graph.Edges, topology.Edge{From: e.From, To: e.To}) {
			continue
		}
		var ids []topology.NodeID
		for _, node := range s.Roster {
			// Skip standby links, which Spare reports. Such a link leads to a node that lists the role but does not run it, because
			// the role is assigned to other nodes or cannot start there.
			if full.ServedBy(node, e.To) && !s.Spare(topology.Link{Pipeline: p.Name, Edge: e, To: node.ID}) {
				ids = append(ids, node.ID)
			}
		}
		score := func(id topology.NodeID) uint64 { return xxh3.HashString(string(reg.Self) + " " + string(id)) }
		slices.SortFunc(ids, func(a, b topology.NodeID) int { return cmp.Compare(score(a), score(b)) })
		if routes[e].Owners == nil {
			ids = ids[:min(len(ids), maxInjectionLinks)]
		}
		for _, id := range ids {
			want[topology.Link{Pipeline: p.Name, Edge: e, From: reg.Self, To: id}] = true
		}
	}
	return want
}

// Started is an injection that has begun to send.
type Started struct {
	Pipeline, Tap string // as in Injection
	Outlet        *send.Outlet
	Source        *send.Source
}

// Started returns the injections that have begun to send.
func (reg *Registry) Started() (all []Started) {
	reg.mu.Lock()
	defer reg.mu.Unlock()
	for in := range reg.running {
		if in.source != nil {
			all = append(all, Started{in.Pipeline, in.Tap, in.outlet, in.source})
		}
	}
	return all
}

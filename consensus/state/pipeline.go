package state

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"weir/topology"
)

// The pipelines of a State, and how they change while records flow.

// Pipeline is a pipeline of the cluster.
type Pipeline struct {
	topology.Pipeline

	// Created is the index of the entry that made it. A pipeline that is removed and made again has the same name and versions.
	Created uint64 `json:"created,omitempty"`

	Failed *Failure `json:"failed,omitempty"` // nil = it has not failed

	Paused      bool     `json:"paused,omitempty"`       // all taps are paused
	PausedRoles []string `json:"paused_roles,omitempty"` // sorted
	PausedAt    uint64   `json:"paused_at,omitempty"`    // the last entry that paused or resumed anything here

	// Leaving is the part of earlier versions that this one does not have. It stays until no record is in flight there.
	Leaving Leaving `json:"leaving,omitzero"`

	// Removed says that all roles are leaving. The cluster forgets the pipeline when none of its records is in flight.
	Removed bool `json:"removed,omitempty"`

	// Keepers are the nodes of the roles that keep an order, by role: one each.
	Keepers map[string]topology.NodeID `json:"keepers,omitempty"`

	// Ejected are the nodes that own no slots of a role for now, oldest first.
	Ejected []Ejection `json:"ejected,omitempty"`

	// Opened and Claims begin empty again when a failed pipeline is applied again, unless it goes on (State.GoesOn).
	Opened []Opening `json:"opened,omitempty"` // the files that its sinks have emptied
	Claims []Claim   `json:"claims,omitempty"` // the partitions of its taps, sorted by role and partition

	// Retired has the partitions whose input is gone, and lasts as long as Claims.
	Retired Retired `json:"retired,omitzero"`

	// Shards and Hosts last as long as Claims. The shards of a role are adjacent, and sorted by number.
	Shards []Shard `json:"shards,omitempty"`
	Hosts  []Host  `json:"hosts,omitempty"`

	Jobs *Jobs `json:"jobs,omitempty"` // nil = there was none yet

	Runs Runs `json:"runs,omitzero"` // of its Schedule
}

// Failure is why a pipeline stopped for good.
type Failure struct {
	Reason   string `json:"reason"`
	ExitCode int    `json:"exit_code"`
}

// Whole returns the pipeline together with the part that is leaving. Nodes serve both.
func (p Pipeline) Whole() topology.Pipeline {
	whole := p.Pipeline
	if p.Leaving.IsZero() {
		return whole
	}
	whole.Graph.Edges = slices.Concat(p.Graph.Edges, p.Leaving.Edges)
	whole.Keys = slices.Concat(p.Keys, p.Leaving.Keys)
	whole.Lossy = slices.Concat(p.Lossy, p.Leaving.Lossy)
	whole.Compress = slices.Concat(p.Compress, p.Leaving.Compress)
	whole.Roles = slices.Concat(p.Roles, p.Leaving.Roles)
	slices.SortFunc(whole.Roles, func(a, b topology.Role) int { return cmp.Compare(a.Name, b.Name) })
	return whole
}

// Ends reports whether the pipeline or a part of it is leaving.
func (p Pipeline) Ends() bool { return p.Removed || !p.Leaving.IsZero() }

// Leaves reports whether a role is leaving.
func (p Pipeline) Leaves(role string) bool {
	return p.Removed || slices.ContainsFunc(p.Leaving.Roles, func(r topology.Role) bool { return r.Name == role })
}

// Closed reports whether an edge gets no new records, because the edge began to leave while the role before it stayed.
func (p Pipeline) Closed(e topology.Edge) bool {
	return !p.Leaves(e.From) && slices.Contains(p.Leaving.Edges, e) || slices.Contains(p.Leaving.Closed, e)
}

// Upstream returns the roles from which records may come to a role, sorted.
func (p Pipeline) Upstream(role string) []string {
	// Each whole role asks at each change of the log. Building an Index would cost far more than these few passes.
	edges := p.Whole().Graph.Edges
	found := make(map[string]bool)
	for before := -1; before < len(found); {
		before = len(found)
		for _, e := range slices.Backward(edges) {
			if e.To == role || found[e.To] {
				found[e.From] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(found))
}

// Pauses reports whether a role is paused.
func (p Pipeline) Pauses(r topology.Role) bool {
	return p.Paused && r.Kind == topology.KindTap || slices.Contains(p.PausedRoles, r.Name)
}

// Pipeline returns a pipeline of the cluster.
func (s *State) Pipeline(name string) (Pipeline, bool) {
	i, ok := slices.BinarySearchFunc(s.Pipelines, name, comparePipeline)
	if !ok {
		return Pipeline{}, false
	}
	return s.Pipelines[i], true
}

// editPipeline returns a pipeline to change, or nil. It copies Pipelines, so that the previous State does not change.
func (s *State) editPipeline(name string) *Pipeline {
	i, ok := slices.BinarySearchFunc(s.Pipelines, name, comparePipeline)
	if !ok {
		return nil
	}
	s.Pipelines = slices.Clone(s.Pipelines)
	return &s.Pipelines[i]
}

// Revise returns the pipeline as Apply would make it from p. If p changes nothing, the Version stays the same. Some changes
// are refused while nodes serve the pipeline; the error says what to do instead.
func (s *State) Revise(p topology.Pipeline) (Pipeline, error) {
	old, known := s.Pipeline(p.Name)
	if err := s.mayShip(old, p); err != nil {
		return Pipeline{}, err
	}
	if old.Removed {
		return Pipeline{}, fmt.Errorf("pipeline %s is being removed: apply again when weir status no longer shows it", p.Name)
	}
	before := old.Whole()
	live := s.anyServes(before)
	roles, err := keepCuts(old, p, live, s.GoesOn(old))
	if err != nil {
		return Pipeline{}, err
	}
	p.Version, p.Roles, p.Unfit = 1, roles, stillUnfit(old.Unfit, p)
	if p = s.underRules(p); !known {
		return Pipeline{Pipeline: p, Created: s.Index}, nil
	}
	if old.Failed == nil && samePipeline(old.Pipeline, p) {
		old.Basis = cmp.Or(p.Basis, old.Basis)
		return old, nil
	}
	p.Version = old.Version + 1
	next := Pipeline{Pipeline: p, Created: old.Created, Paused: old.Paused, PausedAt: old.PausedAt, Keepers: old.Keepers, Jobs: old.Jobs}
	next.Runs = old.runsUnder(p.Schedule)
	if old.Failed == nil {
		next.Ejected = old.Ejected
	}
	if s.GoesOn(old) {
		next.Opened, next.Claims = old.Opened, old.Claims
		next.Retired = old.Retired
		next.Shards, next.Hosts = old.Shards, old.Hosts
	}
	if err := next.checkShards(); err != nil {
		return Pipeline{}, err
	}
	for _, role := range old.PausedRoles {
		if _, stays := p.Role(role); stays {
			next.PausedRoles = append(next.PausedRoles, role)
		}
	}
	for _, role := range old.Unfinished() {
		if r, _ := p.Role(role); r.Kind != topology.KindWhole {
			return Pipeline{}, unsafef("pipeline %s: role %s cannot go before its program has run over all lines, or these would be lost: "+
				"wait until the role is done, or start over with --from-start", p.Name, role)
		}
	}
	if !live {
		next.Claims = claimsOf(p, next.Claims)
		return next, nil // no record is in flight
	}
	if old.Failed != nil && s.Rules >= 1 {
		before.RecordMax = p.RecordMax // no record is in flight, and it may be why the pipeline failed
	}
	if err := checkLive(before, p); err != nil {
		return Pipeline{}, err
	}
	if err := checkGathered(old, p); err != nil {
		return Pipeline{}, unsafef("pipeline %s: %v, or %s", p.Name, err, remedy)
	}
	for _, r := range p.Roles {
		if r.Kind.Reads() && old.Leaves(r.Name) {
			return Pipeline{}, fmt.Errorf("pipeline %s: role %s is still ending: apply again when weir status no longer shows it",
				p.Name, r.Name)
		}
	}
	next.Leaving = leaving(before, p)
	keepBundles(next.Leaving.Roles, before)
	next.Leaving.Trails = leavingTrails(old, p)
	for _, e := range next.Leaving.Edges {
		if old.Closed(e) {
			next.Leaving.Closed = append(next.Leaving.Closed, e)
		}
	}
	if err := next.Whole().Graph.Check(); err != nil {
		return Pipeline{}, unsafef("pipeline %s: the new edges and those that end make a loop until nothing is in flight: "+
			"apply a file without the new ones first (%v)", p.Name, err)
	}
	return next, nil
}

// keepBundles lets shipped roles that are leaving go on with their old files, since the new bundle may lack their programs.
func keepBundles(leaving []topology.Role, before topology.Pipeline) {
	for i, r := range leaving {
		if r.Spec != "" {
			leaving[i].Bundle = before.BundleOf(r)
		}
	}
}

// checkGathered returns an error if a role that stays would work for other merges or orders than before. The records that the role
// holds have their places there: an old merge would wait for them for ever, and a new one would get them without their other parts.
func checkGathered(old Pipeline, p topology.Pipeline) error {
	whole, before, after := old.Whole(), waitingFor(old.allTrails()), waitingFor(p.AllTrails())
	for _, r := range p.Roles {
		if _, known := whole.Role(r.Name); !known || r.Kind.Reads() { // a tap gives a record its place when it sends it
			continue
		}
		was, is := before[r.Name], after[r.Name]
		for _, g := range slices.Concat(was, is) {
			switch {
			case !slices.Contains(is, g):
				return fmt.Errorf("role %[1]s may hold records that %[2]s waits for: give %[1]s another name", r.Name, g)
			case !slices.Contains(was, g):
				return fmt.Errorf("role %[1]s may hold records that %[2]s cannot merge or put in order: give %[1]s another name", r.Name, g)
			}
		}
	}
	return nil
}

// waitingFor lists, by role, the gathering roles that wait for its records, sorted.
func waitingFor(trails map[topology.Edge]topology.Trail) map[string][]string {
	roles := make(map[string][]string)
	for e, t := range trails {
		roles[e.From] = append(roles[e.From], strings.Fields(t.For)...)
	}
	for role, list := range roles {
		slices.Sort(list)
		roles[role] = slices.Compact(list)
	}
	return roles
}

// allTrails returns the trails of all edges. An edge that is leaving keeps its trail.
func (p Pipeline) allTrails() map[topology.Edge]topology.Trail {
	trails := p.AllTrails()
	for _, t := range p.Leaving.Trails {
		trails[t.Edge] = t.Trail
	}
	return trails
}

// Unfinished returns the whole roles that have yet to give all results. What they were sent is acked, and lost if they go.
func (p Pipeline) Unfinished() (roles []string) {
	for _, c := range p.Claims {
		r, _ := p.Role(c.Role)
		if p.Failed == nil && !c.Done && r.Kind == topology.KindWhole && !slices.Contains(roles, r.Name) {
			roles = append(roles, r.Name)
		}
	}
	return roles
}

// anyServes reports whether any node serves a role of p. The records of a pipeline with an owner end with that node.
func (s *State) anyServes(p topology.Pipeline) bool {
	if p.Owner != "" {
		_, there := s.Node(p.Owner)
		return there
	}
	return slices.ContainsFunc(s.Roster, func(n topology.Node) bool {
		return slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return n.Serves(p.Name, r.Name) })
	})
}

// UnsafeError is the error of Revise for an edit that the records or the state of a pipeline would not survive. It names the edit,
// what would go wrong, and the remedy.
type UnsafeError string

func (e UnsafeError) Error() string { return string(e) }

func unsafef(format string, args ...any) error { return UnsafeError(fmt.Sprintf(format, args...)) }

const remedy = "stop the nodes that serve the pipeline, apply, and start them again"

// checkLive returns an error if nodes cannot change from old to p while they run.
func checkLive(old, p topology.Pipeline) error {
	if old.RecordMax != p.RecordMax {
		return unsafef("pipeline %s: record-max cannot change while it runs, since nodes with the old limit could refuse records in flight: %s",
			p.Name, remedy)
	}
	for _, r := range p.Roles {
		was, known := old.Role(r.Name)
		if known && endKind(was.Kind) != endKind(r.Kind) {
			return unsafef("pipeline %s: role %s cannot turn from %s to %s while it runs, since its records in flight could be lost: "+
				"give it another name, or %s", p.Name, r.Name, was.Kind, r.Kind, remedy)
		}
		if known && was.Nodes != r.Nodes { // Only a whole role has them.
			return unsafef("pipeline %s: role %s cannot have %d instead of %d nodes while it runs, since keys would move without their earlier lines: %s",
				p.Name, r.Name, r.Nodes, was.Nodes, remedy)
		}
		if known && was.Gather != r.Gather {
			return unsafef("pipeline %s: role %s cannot begin or cease to merge, or to keep an order, while it runs, "+
				"since records in flight would miss their places: give it another name, or %s", p.Name, r.Name, remedy)
		}
	}
	before, after := old.Index(), p.Index()
	for _, e := range p.Graph.Edges {
		if !before.Has(e) {
			continue
		}
		was, _ := before.Key(e)
		if key, _ := after.Key(e); key != was {
			return unsafef("pipeline %s: the key of %s cannot change while it runs, since the lines of one key could go to two nodes: %s", p.Name, e, remedy)
		}
		if after.LossyOf(e) != before.LossyOf(e) {
			return unsafef("pipeline %s: whether %s is lossy cannot change while it runs, since its records in flight could be lost: %s",
				p.Name, e, remedy)
		}
	}
	return nil
}

// endKind returns k for a role that reads or ends records, else "".
func endKind(k topology.Kind) topology.Kind {
	if k.Reads() || k.Ends() {
		return k
	}
	return ""
}

// samePipeline reports whether only versions and the order of edges differ. The order of the branches to a role that gathers counts.
func samePipeline(a, b topology.Pipeline) bool {
	a.Graph.Edges, b.Graph.Edges = sortedEdges(a), sortedEdges(b)
	a.Version, b.Version = 0, 0
	a.Basis = b.Basis
	a.Roles = slices.Clone(a.Roles)
	for i, r := range a.Roles {
		if other, _ := b.Role(r.Name); r.SameSettings(other) { // no settings are as good as unknown ones
			a.Roles[i].Settings = other.Settings
		}
	}
	return reflect.DeepEqual(a, b)
}

func sortedEdges(p topology.Pipeline) []topology.Edge {
	trails := p.AllTrails()
	to := func(e topology.Edge) string {
		if trails[e].Way > 0 {
			return ""
		}
		return e.To
	}
	return slices.SortedStableFunc(slices.Values(p.Graph.Edges), func(a, b topology.Edge) int {
		return cmp.Or(cmp.Compare(a.From, b.From), cmp.Compare(a.Port, b.Port), cmp.Compare(to(a), to(b)))
	})
}

func (s *State) create(p *topology.Pipeline) error {
	if p == nil || p.Name == "" {
		return errors.New("create pipeline: it has no name")
	}
	old, known := s.Pipeline(p.Name)
	if !known {
		return s.applyRevision(p, 0)
	}
	if next, err := s.Revise(*p); old.Basis == "" && err == nil && next.Version == old.Version { // It adopts the plan of the same file.
		s.editPipeline(p.Name).Basis = p.Basis
	}
	return nil
}

// applyRevision carries out Apply.
func (s *State) applyRevision(p *topology.Pipeline, at uint64) error {
	if p == nil || p.Name == "" {
		return errors.New("apply pipeline: it has no name")
	}
	next, err := s.Revise(*p)
	if err != nil {
		return err
	}
	i, known := slices.BinarySearchFunc(s.Pipelines, p.Name, comparePipeline)
	switch {
	case known && s.Pipelines[i].Version == next.Version: // p changes nothing else, perhaps because it is proposed twice
		if s.Pipelines[i].Basis != next.Basis {
			s.editPipeline(p.Name).Basis = next.Basis
		}
		return nil
	case known && s.Pipelines[i].Version != at:
		return fmt.Errorf("pipeline %s was changed meanwhile: it is at version %d, not %d as planned; look at it again with weir plan",
			p.Name, s.Pipelines[i].Version, at)
	case !known && at != 0:
		return fmt.Errorf("pipeline %s is not there any more: look at it again with weir plan", p.Name)
	case !known:
		if err := s.makeRoom(p); err != nil {
			return err
		}
		i, _ = slices.BinarySearchFunc(s.Pipelines, p.Name, comparePipeline)
	}
	s.Pipelines = slices.Clone(s.Pipelines)
	if known {
		s.Pipelines[i] = next
	} else {
		s.Pipelines = slices.Insert(s.Pipelines, i, next)
	}
	s.Epoch++
	return nil
}

// remove carries out Remove. If no record can be in flight, it deletes the pipeline at once.
func (s *State) remove(name string, at uint64) error {
	p := s.editPipeline(name)
	switch {
	case p == nil:
		return fmt.Errorf("there is no pipeline %s", name)
	case p.Version != at:
		return fmt.Errorf("pipeline %s was changed meanwhile: it is at version %d, not %d; look at it again with weir status",
			name, p.Version, at)
	case p.Removed:
		return nil
	}
	p.Removed = true
	if p.Failed != nil || !s.anyServes(p.Whole()) {
		s.deletePipeline(name)
	}
	s.Epoch++
	return nil
}

func (s *State) settle(name string, at uint64) {
	p := s.editPipeline(name)
	if p == nil || p.Version != at || !p.Ends() {
		return
	}
	if p.Removed {
		s.deletePipeline(name)
	} else {
		p.Leaving = Leaving{}
		p.Claims = claimsOf(p.Pipeline, p.Claims)
	}
	s.Epoch++
}

func (s *State) deletePipeline(name string) {
	s.Pipelines = slices.DeleteFunc(slices.Clone(s.Pipelines), func(p Pipeline) bool { return p.Name == name })
}

func (s *State) fail(name string, f *Failure) error {
	p := s.editPipeline(name)
	if p == nil || f == nil {
		return fmt.Errorf("fail pipeline %s: the cluster has none of that name", name)
	}
	if p.Failed == nil {
		p.Failed = f
	}
	return nil
}

func comparePipeline(p Pipeline, name string) int { return strings.Compare(p.Name, name) }

package state

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"weir/topology"
)

// This file defines the replicated state of a pipeline, and applies the commands that create, update and remove one.
//
// A pipeline can change while records flow. The roles and edges that a change removes are not deleted immediately.
// They are moved to Pipeline.Leaving, where they drain. Once they have no records in flight, a command named Settle
// deletes them.

// Pipeline is a pipeline's definition together with its runtime state in the cluster.
type Pipeline struct {
	topology.Pipeline

	// Created is the index of the log entry that created the pipeline. It distinguishes a recreated pipeline from the
	// deleted one, which had the same name and version numbers.
	Created uint64 `json:"created,omitempty"`

	Failed *Failure `json:"failed,omitempty"` // nil unless the pipeline has failed

	Paused      bool     `json:"paused,omitempty"`       // all taps are paused
	PausedRoles []string `json:"paused_roles,omitempty"` // sorted
	PausedAt    uint64   `json:"paused_at,omitempty"`    // not a time, but the log index of the last pause or resume

	// Leaving holds the draining roles and edges of earlier versions.
	Leaving Leaving `json:"leaving,omitzero"`

	// Removed means that all roles are draining. The pipeline is deleted once none of its records is in flight.
	Removed bool `json:"removed,omitempty"`

	// RoleOwners maps each ordered role to its owner, the single node that runs it.
	RoleOwners map[string]topology.NodeID `json:"keepers,omitempty"`

	// Ejected lists the unhealthy nodes that temporarily get no keyed records of a role, oldest first.
	Ejected []Ejection `json:"ejected,omitempty"`

	// Opened lists the output files that the sinks have already truncated, and must append to from now on. Opened and
	// Claims are cleared when a failed pipeline is applied again, unless it can resume from its checkpoints.
	Opened []Opening `json:"opened,omitempty"`
	Claims []Claim   `json:"claims,omitempty"` // partitions of the taps, sorted by role and partition

	// Retired holds the partitions whose input no longer exists. It is cleared together with Claims.
	Retired Retired `json:"retired,omitzero"`

	// Shards are the parts of the state of roles with `mode: whole`, and Hosts are the nodes that can hold them. Both are
	// cleared together with Claims. The shards of a role are adjacent, and sorted by number.
	Shards []Shard `json:"shards,omitempty"`
	Hosts  []Host  `json:"hosts,omitempty"`

	Jobs *Jobs `json:"jobs,omitempty"` // nil until the first job

	Runs Runs `json:"runs,omitzero"` // state and history of the runs that the cron schedule starts
}

// Failure describes why a pipeline has failed.
type Failure struct {
	Reason   string `json:"reason"`
	ExitCode int    `json:"exit_code"`
	// Role is the role that has failed, or "" if that is not known. Only the status reads it, and the hash excludes it.
	Role string `json:"role,omitempty"`
}

// WithDraining returns the pipeline's complete definition: the current roles and edges, plus those that are still draining.
// Nodes serve both. The name has nothing to do with `mode: whole`.
func (p Pipeline) WithDraining() topology.Pipeline {
	full := p.Pipeline
	if p.Leaving.IsZero() {
		return full
	}
	full.Graph.Edges = slices.Concat(p.Graph.Edges, p.Leaving.Edges)
	full.Keys = slices.Concat(p.Keys, p.Leaving.Keys)
	full.Lossy = slices.Concat(p.Lossy, p.Leaving.Lossy)
	full.Compress = slices.Concat(p.Compress, p.Leaving.Compress)
	full.Roles = slices.Concat(p.Roles, p.Leaving.Roles)
	slices.SortFunc(full.Roles, func(a, b topology.Role) int { return cmp.Compare(a.Name, b.Name) })
	return full
}

// IsEnding reports whether the pipeline or any part of it has been removed, and is still draining.
func (p Pipeline) IsEnding() bool { return p.Removed || !p.Leaving.IsZero() }

// IsLeaving reports whether a role has been removed, alone or with its pipeline, and is still draining.
func (p Pipeline) IsLeaving(role string) bool {
	return p.Removed || slices.ContainsFunc(p.Leaving.Roles, func(r topology.Role) bool { return r.Name == role })
}

// Closed reports whether a removed edge accepts no new records. An edge that is removed together with its upstream role
// stays open, so that the role can drain. Any other removed edge is closed. Leaving.Closed lists the edges that an
// earlier update has closed, which stay closed even if their upstream role is removed later.
func (p Pipeline) Closed(e topology.Edge) bool {
	return !p.IsLeaving(e.From) && slices.Contains(p.Leaving.Edges, e) || slices.Contains(p.Leaving.Closed, e)
}

// Upstream returns the sorted names of all roles from which records can reach the given role.
func (p Pipeline) Upstream(role string) []string {
	// Every role with `mode: whole` calls this on each State change. A few passes over the edges, until a fixed point is
	// reached, cost far less than building a topology.Index.
	edges := p.WithDraining().Graph.Edges
	found := make(map[string]bool)
	for prevLen := -1; prevLen < len(found); {
		prevLen = len(found)
		for _, e := range slices.Backward(edges) {
			if e.To == role || found[e.To] {
				found[e.From] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(found))
}

// Pauses reports whether a role is paused, either by name or because it is a tap of a paused pipeline.
func (p Pipeline) Pauses(r topology.Role) bool {
	return p.Paused && r.Kind == topology.KindTap || slices.Contains(p.PausedRoles, r.Name)
}

// Pipeline looks up a pipeline by name.
func (s *State) Pipeline(name string) (Pipeline, bool) {
	i, ok := slices.BinarySearchFunc(s.Pipelines, name, comparePipeline)
	if !ok {
		return Pipeline{}, false
	}
	return s.Pipelines[i], true
}

// mutablePipeline returns a writable pointer to the named pipeline, or nil. It clones s.Pipelines, so that the previous
// State is not modified. The slices within the pipeline are still shared.
func (s *State) mutablePipeline(name string) *Pipeline {
	i, ok := slices.BinarySearchFunc(s.Pipelines, name, comparePipeline)
	if !ok {
		return nil
	}
	s.Pipelines = slices.Clone(s.Pipelines)
	return &s.Pipelines[i]
}

// Unfinished returns the roles with `mode: whole` that have not emitted all their results yet. Their input is already
// acked, so it would be lost if they were removed.
func (p Pipeline) Unfinished() (roles []string) {
	// Such a role reads its stored results like a tap reads a partition, so it has a claim. The claim is marked Done once
	// all results are acked.
	for _, c := range p.Claims {
		r, _ := p.Role(c.Role)
		if p.Failed == nil && !c.Done && r.Kind == topology.KindWhole && !slices.Contains(roles, r.Name) {
			roles = append(roles, r.Name)
		}
	}
	return roles
}

// hasServingNode reports whether any node serves a role of p, in which case records may be in flight.
func (s *State) hasServingNode(p topology.Pipeline) bool {
	// A command such as `weir run --join` starts a temporary node, and a pipeline that belongs to that node, its Owner.
	// Such a pipeline is served exactly as long as that node is in the roster.
	if p.Owner != "" {
		_, inRoster := s.Node(p.Owner)
		return inRoster
	}
	return slices.ContainsFunc(s.Roster, func(n topology.Node) bool {
		return slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return n.Serves(p.Name, r.Name) })
	})
}

// applyCreate applies the Create command. If the pipeline exists, its definition is left unchanged.
func (s *State) applyCreate(p *topology.Pipeline) error {
	if p == nil || p.Name == "" {
		return errors.New("create pipeline: it has no name")
	}
	old, exists := s.Pipeline(p.Name)
	if !exists {
		return s.applyCreateOrUpdate(p, 0)
	}
	// PlanFingerprint is the stored plan: it describes the settings that the pipeline's positions, state and output depend on. If the
	// existing pipeline has none, it adopts that of p, provided that the two definitions are equivalent.
	//
	// To find that out, call Revise, which returns the pipeline as it would be after an update to p. Its version number is
	// the old one only if nothing would change.
	if next, err := s.Revise(*p); old.PlanFingerprint == "" && err == nil && next.Version == old.Version {
		s.mutablePipeline(p.Name).PlanFingerprint = p.PlanFingerprint
	}
	return nil
}

// applyCreateOrUpdate applies the command named Apply. It creates a pipeline, or updates one whose version is still
// baseVersion, the version that the proposer has seen.
func (s *State) applyCreateOrUpdate(p *topology.Pipeline, baseVersion uint64) error {
	if p == nil || p.Name == "" {
		return errors.New("apply pipeline: it has no name")
	}
	next, err := s.Revise(*p)
	if err != nil {
		return err
	}
	i, exists := slices.BinarySearchFunc(s.Pipelines, p.Name, comparePipeline)
	switch {
	case exists && s.Pipelines[i].Version == next.Version: // the definition is unchanged, perhaps a duplicate proposal
		if s.Pipelines[i].PlanFingerprint != next.PlanFingerprint { // The stored plan can change without a new version.
			s.mutablePipeline(p.Name).PlanFingerprint = next.PlanFingerprint
		}
		return nil
	case exists && s.Pipelines[i].Version != baseVersion:
		return fmt.Errorf("pipeline %s was changed meanwhile: it is at version %d, not %d as planned; check it again with weir plan",
			p.Name, s.Pipelines[i].Version, baseVersion)
	case !exists && baseVersion != 0:
		return fmt.Errorf("pipeline %s no longer exists: check it again with weir plan", p.Name)
	case !exists:
		if err := s.ensurePipelineCapacity(p); err != nil {
			return err
		}
		i, _ = slices.BinarySearchFunc(s.Pipelines, p.Name, comparePipeline)
	}
	s.Pipelines = slices.Clone(s.Pipelines)
	if exists {
		s.Pipelines[i] = next
	} else {
		s.Pipelines = slices.Insert(s.Pipelines, i, next)
	}
	s.Epoch++
	return nil
}

// applyRemove applies Remove. If no record can be in flight, it deletes the pipeline immediately.
func (s *State) applyRemove(name string, version uint64) error {
	p := s.mutablePipeline(name)
	switch {
	case p == nil:
		return fmt.Errorf("there is no pipeline %s", name)
	case p.Version != version:
		return fmt.Errorf("pipeline %s was changed meanwhile: it is at version %d, not %d; check it again with weir status",
			name, p.Version, version)
	case p.Removed:
		return nil
	}
	p.Removed = true
	if p.Failed != nil || !s.hasServingNode(p.WithDraining()) {
		s.deletePipeline(name)
	}
	s.Epoch++
	return nil
}

// applyFinishDrain applies the Settle command, which reports that draining has finished. It deletes the draining part
// of a pipeline, or all of a removed pipeline.
func (s *State) applyFinishDrain(name string, version uint64) {
	p := s.mutablePipeline(name)
	if p == nil || p.Version != version || !p.IsEnding() {
		return
	}
	if p.Removed {
		s.deletePipeline(name)
	} else {
		p.Leaving = Leaving{}
		p.Claims = pruneClaims(p.Pipeline, p.Claims)
	}
	s.Epoch++
}

func (s *State) deletePipeline(name string) {
	s.Pipelines = slices.DeleteFunc(slices.Clone(s.Pipelines), func(p Pipeline) bool { return p.Name == name })
}

func (s *State) applyFail(name string, f *Failure) error {
	p := s.mutablePipeline(name)
	if p == nil || f == nil {
		return fmt.Errorf("fail pipeline %s: the cluster has none of that name", name)
	}
	if p.Failed == nil {
		p.Failed = f
	}
	return nil
}

func comparePipeline(p Pipeline, name string) int { return strings.Compare(p.Name, name) }

// Resumes reports whether the next version of a pipeline resumes, which means that it keeps the positions of its taps
// and the files of its sinks. Only a failed pipeline may have to start over instead. That happens if a role with
// `mode: whole` may have lost its stored input: the input is already acked, so resumed taps would not deliver it again.
func (s *State) Resumes(p Pipeline) bool {
	if p.Failed == nil {
		return true
	}
	if slices.ContainsFunc(p.Shards, func(sh Shard) bool { return sh.Lost }) {
		return false
	}
	// Find the roles that still need their stored input. Unfinished lists none for a failed pipeline, so it is called on a
	// copy that is not marked as failed.
	unfinished := Pipeline{Pipeline: p.Pipeline, Claims: p.Claims}.Unfinished()
	// No failed pipeline resumes while the feature version is 0. Otherwise it resumes if the input of all those roles has
	// survived. Without shards, that requires a data directory on the role's node, which Disk reports.
	return s.FeatureVersion >= 1 && !slices.ContainsFunc(p.Claims, func(c Claim) bool {
		holder, _ := s.Node(c.Holder)
		return slices.Contains(unfinished, c.Role) && !holder.Disk
	})
}

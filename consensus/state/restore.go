package state

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/zeebo/xxh3"

	"weir/topology"
)

// This file defines which part of a State goes into a backup, and how a cluster of new nodes continues from it.
//
// A backup has the pipelines, their positions and their jobs. It lacks everything that is stored on the nodes
// themselves, notably the state of whole-input roles (`mode: whole`), which store their input before they emit results.
// A restore must therefore decide for each pipeline whether it can resume, must start over, or has to fail.

// Vacant is the Claim.Heir (successor) of a restored claim that no node has taken over yet. It is not a valid node name.
const Vacant = "*"

// Lasting returns the content of a backup: the part of the State that is independent of its nodes. It excludes
// pipelines that are being removed, and one-off runs, which end with the node that started them (Pipeline.Owner).
func (s *State) Lasting() *State {
	durable := &State{Version: s.Version, Rules: s.Rules, Index: s.Index, Epoch: s.Epoch, Term: s.Term, Processors: s.Processors, Tokens: s.Tokens}
	durable.Pipelines = slices.DeleteFunc(slices.Clone(s.Pipelines), func(p Pipeline) bool { return p.Removed || p.Owner != "" })
	return durable
}

// Empty reports whether the State has no pipelines, no API access tokens, and no processors, which are HTTP workers
// that have registered themselves.
func (s *State) Empty() bool { return len(s.Pipelines)+len(s.Tokens)+len(s.Processors) == 0 }

// Restored converts a backup into a State from which a new Raft log can start, and returns warnings for the user.
//
// Each partition keeps its position, but moves to a new generation: generationOffset, a random number, is added to the
// old one. Otherwise a sink that has written records of the old generation after the backup was taken would drop new
// records with the same sequence numbers as duplicates.
func Restored(backup *State, generationOffset uint64) (s *State, warnings []string) {
	s = backup.Lasting()
	// Lower the feature version (Rules) to the baseline, RulesNow, if the backup needs no more. Only two features lie
	// between the baseline and featureBacklog. Node ejections are not restored, and if there are shards, the loop below
	// raises the version again.
	if s.Rules < featureBacklog {
		s.Rules = RulesNow
	}
	for i := range s.Pipelines {
		p := &s.Pipelines[i]
		warn := func(format string, args ...any) {
			warnings = append(warnings, "pipeline "+p.Name+": "+fmt.Sprintf(format, args...))
		}
		// Forget what refers to the old nodes: draining roles (Leaving), owners of ordered roles (Keepers), ejections and
		// shard hosts.
		p.Leaving, p.Keepers, p.Claims = Leaving{}, nil, pruneClaims(p.Pipeline, p.Claims)
		p.Ejected, p.Hosts = nil, nil
		p.Retired = p.Retired.forRestore(generationOffset) // the claims on partitions whose input has disappeared
		if p.Bundle != "" {
			warn("its shipped files are not in the backup: run weir apply --ship again")
		}
		if warning := p.dropRoleState(); warning != "" {
			warn("%s", warning)
		}
		if len(p.Shards) > 0 {
			s.Rules = max(s.Rules, featureShards)
		}
		for _, r := range p.Roles {
			if owners := p.unassignClaims(r, generationOffset); len(owners) > 1 {
				warn("nodes %s each read their own input of role %s: a node of another name reads it from the start",
					strings.Join(owners, ", "), r.Name)
			}
		}
	}
	s.Version = VersionFirst + s.Rules
	return s, warnings
}

// invalidStoreID matches no shard store, because real store IDs are odd. A node may still have a store for a restored
// shard, but must not use it, because it is newer than the backup.
const invalidStoreID = 2

// dropRoleState adapts a pipeline to nodes that lack the state of its whole-input roles. It returns a warning for the
// user, or "".
func (p *Pipeline) dropRoleState() (warning string) {
	pendingRole, statefulRole := p.roleWithPendingInput(), p.roleWithRetainedState()
	switch {
	// Schedule.Reads means that the taps read only during scheduled runs. Later runs need the lost state, and the input of
	// earlier runs may no longer exist.
	case p.Schedule.Reads() && statefulRole != "" && (pendingRole == "" || p.Runs.SucceededMS > 0):
		warning = fmt.Sprintf("the next run needs the state of role %s, which is not in the backup: read all input again with weir apply --from-start",
			statefulRole)
		p.Failed = &Failure{Reason: warning, ExitCode: 1}
		p.Shards = []Shard{{Role: statefulRole, Lost: true}} // keeps any run from continuing without the state
		return warning
	case pendingRole != "":
		warning = fmt.Sprintf("the lines that role %s held are not in the backup, so the pipeline starts over", pendingRole)
		p.Opened, p.Retired = nil, Retired{} // Sinks truncate their files again, because Opened no longer lists them, and old positions are dropped.
		p.Claims = slices.DeleteFunc(p.Claims, func(c Claim) bool { r, _ := p.Role(c.Role); return r.Jobs == nil })
	case p.Schedule.Reads(): // between scheduled runs: forget the spool files and the output of the whole-input roles
		for _, c := range p.Claims {
			p.Opened = slices.DeleteFunc(slices.Clone(p.Opened), func(o Opening) bool { return o.File == spoolFileHash(c) })
		}
		p.Claims = slices.DeleteFunc(p.Claims, p.isWholeRoleOutput)
	}
	// Keep the shards of a finished run, so that further input cannot be processed against an empty state.
	p.Shards = slices.DeleteFunc(slices.Clone(p.Shards), func(sh Shard) bool { return len(p.Partitions(sh.Role)) == 0 })
	for i := range p.Shards {
		p.Shards[i].Owner.Store = invalidStoreID
		p.Shards[i].Backup = Replica{}
	}
	if len(p.Shards) > 0 {
		return fmt.Sprintf("the state of role %s is not in the backup: for further input, use weir apply --from-start", p.Shards[0].Role)
	}
	return warning
}

// spoolFileHash returns the ID under which the holder of a claim would have recorded its spool files in Pipeline.Opened,
// the list of files that sinks append to instead of truncating them.
func spoolFileHash(c Claim) uint64 { return xxh3.HashString(c.Role + " /input of/" + string(c.Holder)) }

// isWholeRoleOutput reports whether a claim is on the output of a whole-input role, as opposed to a tap's partition.
func (p Pipeline) isWholeRoleOutput(c Claim) bool {
	r, _ := p.Role(c.Role)
	return r.Kind == topology.KindWhole
}

// roleWithPendingInput returns a whole-input role that may hold input whose results it has not emitted, or "".
func (p Pipeline) roleWithPendingInput() string {
	i := slices.IndexFunc(p.Claims, p.isWholeRoleOutput)
	// On a schedule, a fully read partition stays unfinished until the run has ended, which sets Delivered.
	unfinished := func(c Claim) bool { return !c.Done || p.Schedule.Reads() && !c.Delivered && !p.isWholeRoleOutput(c) }
	if i < 0 || !slices.ContainsFunc(p.Claims, unfinished) {
		return ""
	}
	return p.Claims[i].Role
}

// roleWithRetainedState returns a whole-input role that has started, and that needs its state even after it has emitted
// all results. It returns "" if there is none.
func (p Pipeline) roleWithRetainedState() string {
	var storedPlan struct { // a subset of plan.Fingerprint, the stored plan
		Roles map[string]struct{ Keeps string }
	}
	// Basis holds the stored plan. If there is none, the graph decides below.
	_ = json.Unmarshal([]byte(p.Basis), &storedPlan)
	for _, c := range p.Claims {
		if !p.isWholeRoleOutput(c) {
			continue
		}
		// Keeps is the role's retention mode. The modes "pending" and "period" hold input only until its result is emitted.
		retained := storedPlan.Roles[c.Role].Keeps
		if retained == "" && p.feedsOrderedRole(c.Role) || retained != "" && retained != "pending" && retained != "period" {
			return c.Role
		}
	}
	return ""
}

// feedsOrderedRole reports whether a role, or any role downstream of it, is ordered. Stateful steps and upsert sinks are.
func (p Pipeline) feedsOrderedRole(role string) bool {
	downstream := p.Index().Downstream(nil, role)
	return slices.ContainsFunc(p.Roles, func(r topology.Role) bool {
		return (r.Name == role || downstream[r.Name]) && r.Gather == topology.GatherOrder
	})
}

// unassignClaims unassigns the partitions of a tap, and moves them to a new generation. It returns the owners of the
// node-local partitions, whose names begin with "OWNER:". If there is just one owner, any node may take these over.
// With several owners, there is no way to know which new node has whose input.
func (p *Pipeline) unassignClaims(r topology.Role, generationOffset uint64) (owners []string) {
	if r.Kind == topology.KindWhole {
		return nil
	}
	for _, c := range p.Claims {
		// Shared marks a partition that all nodes of the role can read. Any other is node-local.
		if owner, _, _ := strings.Cut(c.Partition, ":"); c.Role == r.Name && !c.Shared && !slices.Contains(owners, owner) {
			owners = append(owners, owner)
		}
	}
	for i := range p.Claims {
		c := &p.Claims[i]
		if c.Role != r.Name {
			continue
		}
		// Clear the holder, its boot number, the number of the previous claim (Before) and the successor (Heir).
		if c.Holder, c.Boot, c.Before, c.Heir = "", 0, 0, ""; !c.Shared && len(owners) == 1 {
			c.Heir = Vacant
		}
		c.Gen += generationOffset
	}
	return owners
}

package state

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/zeebo/xxh3"

	"weir/internal/formatversion"
	"weir/topology"
)

// This file defines which part of a State goes into a backup of the cluster, and how a cluster of new nodes continues
// from it.
//
// A plain backup has the pipelines, their positions and their jobs. It lacks everything that is stored on the nodes
// themselves, notably the state of whole-input roles (`mode: whole`), which store their input before they emit results.
// A restore must therefore decide for each pipeline whether it can resume, must start over, or has to fail.
// A full backup comes with the content of all shards, so each pipeline resumes.

// Vacant is a value for Claim.Successor. It marks a restored claim that any node may take over, and that none has yet. It
// is not a valid node name.
const Vacant = "*"

// BackupContent returns the content of a backup: the part of the State that is independent of its nodes. It excludes
// pipelines that are being removed, and one-off runs, which end with the node that started them (Pipeline.Owner).
func (s *State) BackupContent() *State {
	durable := &State{Version: s.Version, FeatureVersion: s.FeatureVersion, Index: s.Index, Epoch: s.Epoch, Term: s.Term, Processors: s.Processors, Tokens: s.Tokens}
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
	return restored(backup, generationOffset, false)
}

// RestoredInFull is Restored for a full backup. The shards remain, and have one replica each: the one that adopt returns,
// together with the shard's new CreatedIndex index. adopt is called for each shard that has content.
func RestoredInFull(backup *State, generationOffset uint64, adopt func(pipeline string, sh Shard) (Replica, uint64)) (*State, []string) {
	s, warnings := restored(backup, generationOffset, true)
	s.ResponseCache = backup.ResponseCache
	for _, old := range s.Sharded() {
		p := s.mutableShardedPipeline(old.Name)
		if p.Schedule.Reads() { // A role with spool files holds nothing, and may start the next run on any node.
			p.forgetOutputs(func(c Claim) bool { return old.isWholeRoleOutput(c) && old.Spooled(c.Role) })
		}
		p.Hosts, p.Shards, p.Claims = nil, slices.Clone(p.Shards), slices.Clone(p.Claims)
		for i, sh := range p.Shards {
			next := Shard{Role: sh.Role, Number: sh.Number, CreatedIndex: sh.CreatedIndex, Lost: sh.Lost}
			if sh.HasContent() {
				next.Owner, next.CreatedIndex = adopt(p.Name, sh)
			}
			p.Shards[i] = next
			// The shard's output keeps its generation for now. As after any recovery, the role changes it by itself.
			if j, claimed := p.findClaim(sh.Role, sh.Partition()); claimed {
				c := &p.Claims[j]
				c.Holder, c.Boot, c.PreviousNumber = next.Owner.Node, 0, 0
			}
		}
	}
	return s, warnings
}

// HasContent reports whether some node has a store for the shard.
func (sh Shard) HasContent() bool { return sh.Owner.Store != 0 && !sh.Lost }

func restored(backup *State, generationOffset uint64, isFull bool) (s *State, warnings []string) {
	s = backup.BackupContent()
	// Use the lowest feature version that the backup needs, starting from the baseline, BaselineFeatureVersion. The
	// versions between the baseline and formatversion.Backlogs add only node ejections and shards. Ejections are not
	// restored, and if there are shards, the loop below raises the version again.
	if s.FeatureVersion < formatversion.Backlogs {
		s.FeatureVersion = BaselineFeatureVersion
	}
	for i := range s.Pipelines {
		p := &s.Pipelines[i]
		warn := func(format string, args ...any) {
			warnings = append(warnings, "pipeline "+p.Name+": "+fmt.Sprintf(format, args...))
		}
		// Forget what refers to the old nodes: the removed roles that were still draining (Leaving), the nodes that ran ordered
		// roles (RoleOwners), ejections, and the hosts of shards. Keep only the claims of roles that the pipeline still has.
		p.Leaving, p.RoleOwners, p.Claims = Leaving{}, nil, pruneClaims(p.Pipeline, p.Claims)
		p.Ejected, p.Hosts = nil, nil
		p.Retired = p.Retired.forRestore(generationOffset) // Retired holds the positions of partitions whose input has disappeared.
		if p.Bundle != "" && !isFull {
			warn("its shipped files are not in the backup: run weir apply --ship again")
		}
		if !isFull {
			if warning := p.dropRoleState(); warning != "" {
				warn("%s", warning)
			}
		}
		if len(p.Shards) > 0 {
			s.FeatureVersion = max(s.FeatureVersion, formatversion.Shards)
		}
		for _, r := range p.Roles {
			if nodes := p.unassignClaims(r, generationOffset); len(nodes) > 1 {
				warn("nodes %s each read their own input of role %s: a node of another name reads it from the start",
					strings.Join(nodes, ", "), r.Name)
			}
		}
	}
	// The version of the storage format follows from the feature version.
	s.Version = VersionFirst + s.FeatureVersion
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
	// Schedule.Reads means that the taps read only during scheduled runs. The next run needs the lost state, and it cannot be
	// rebuilt, because the input of earlier runs may no longer exist. The exception is a pipeline whose first run is still
	// under way: it has pending input and no successful run (SucceededMS is 0), so the next case lets it start over.
	case p.Schedule.Reads() && statefulRole != "" && (pendingRole == "" || p.Runs.SucceededMS > 0):
		warning = fmt.Sprintf("the next run needs the state of role %s, which is not in the backup: read all input again with weir apply --from-start",
			statefulRole)
		p.Failed = &Failure{Reason: warning, ExitCode: 1}
		p.Shards = []Shard{{Role: statefulRole, Lost: true}} // A lost shard keeps any run from continuing without the state.
		return warning
	case pendingRole != "":
		warning = fmt.Sprintf("the lines that role %s held are not in the backup, so the pipeline starts over", pendingRole)
		// Opened lists the files that sinks append to. Clearing it makes them truncate their files again. All positions are
		// dropped too, except that of the tap of jobs, since the backup has the jobs themselves.
		p.Opened, p.Retired = nil, Retired{}
		p.Claims = slices.DeleteFunc(p.Claims, func(c Claim) bool { r, _ := p.Role(c.Role); return r.Jobs == nil })
	case p.Schedule.Reads(): // between scheduled runs: forget the spool files and the output of the whole-input roles
		p.forgetOutputs(p.isWholeRoleOutput)
	}
	// Keep the shards of a role that still has claims, which means that its run has finished. They get a store that no node
	// has, so that further input cannot be processed against an empty state.
	p.Shards = slices.DeleteFunc(slices.Clone(p.Shards), func(sh Shard) bool { return len(p.Partitions(sh.Role)) == 0 })
	for i := range p.Shards {
		p.Shards[i].Owner.Store = invalidStoreID
		p.Shards[i].Backup = Replica{} // the shard's second replica
	}
	if len(p.Shards) > 0 {
		return fmt.Sprintf("the state of role %s is not in the backup: for further input, use weir apply --from-start", p.Shards[0].Role)
	}
	return warning
}

// forgetOutputs removes the matching claims on the output of whole-input roles, together with their spool files.
func (p *Pipeline) forgetOutputs(matches func(Claim) bool) {
	for _, c := range p.Claims {
		p.Opened = slices.DeleteFunc(slices.Clone(p.Opened), func(o Opening) bool { return matches(c) && o.File == spoolFileHash(c) })
	}
	p.Claims = slices.DeleteFunc(slices.Clone(p.Claims), matches)
}

// NeedsSpool reports whether a role has spool files with input that it still needs, which no backup contains.
func (p Pipeline) NeedsSpool(role string) bool {
	if r, _ := p.Role(role); r.Kind != topology.KindWhole || !p.Spooled(role) {
		return false
	}
	upstream := p.Upstream(role)
	p.Claims = slices.DeleteFunc(slices.Clone(p.Claims), func(c Claim) bool { // Keep those of the role and of its taps.
		return c.Role != role && (p.isWholeRoleOutput(c) || !slices.Contains(upstream, c.Role))
	})
	return p.roleWithPendingInput() != "" || p.roleWithRetainedState() != ""
}

// spoolFileHash returns the hash by which Pipeline.Opened would list the spool files of the node that holds a claim. A
// whole-input role writes its spool through a file sink, which appends to the files in that list instead of truncating them.
func spoolFileHash(c Claim) uint64 { return xxh3.HashString(c.Role + " /input of/" + string(c.Holder)) }

// isWholeRoleOutput reports whether a claim is on the output of a whole-input role, as opposed to a tap's partition.
func (p Pipeline) isWholeRoleOutput(c Claim) bool {
	r, _ := p.Role(c.Role)
	return r.Kind == topology.KindWhole
}

// roleWithPendingInput returns a whole-input role that may hold input whose results it has not emitted, or "".
func (p Pipeline) roleWithPendingInput() string {
	i := slices.IndexFunc(p.Claims, p.isWholeRoleOutput)
	// In a pipeline with a schedule, a tap's partition is Done once it is read. The results for it have been emitted only when
	// the run has ended, which sets Delivered.
	unfinished := func(c Claim) bool { return !c.Done || p.Schedule.Reads() && !c.Delivered && !p.isWholeRoleOutput(c) }
	if i < 0 || !slices.ContainsFunc(p.Claims, unfinished) {
		return ""
	}
	return p.Claims[i].Role
}

// roleWithRetainedState returns a whole-input role that has started, and that needs its state even after it has emitted
// all results. It returns "" if there is none.
func (p Pipeline) roleWithRetainedState() string {
	var storedPlan struct { // a subset of rerun.Fingerprint, the stored plan
		Roles map[string]struct{ Keeps string }
	}
	// Without a fingerprint, Keeps is empty below, and the role's place in the graph decides instead.
	_ = json.Unmarshal([]byte(p.PlanFingerprint), &storedPlan)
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

// feedsOrderedRole reports whether a role, or any role downstream of it, must get its records in order. Stateful steps and
// sinks with "upsert" are such roles, so this is a sign of state that outlasts a run.
func (p Pipeline) feedsOrderedRole(role string) bool {
	downstream := p.Index().Downstream(nil, role)
	return slices.ContainsFunc(p.Roles, func(r topology.Role) bool {
		return (r.Name == role || downstream[r.Name]) && r.Assembly == topology.AssemblyOrder
	})
}

// unassignClaims unassigns the partitions of a tap, and moves them to a new generation.
//
// A node-local partition is input that only one node can read, and its name begins with that node's name and a colon.
// unassignClaims returns the nodes that had such partitions. If there is just one, any new node may take its partitions
// over. With several, there is no way to know which new node has whose input.
func (p *Pipeline) unassignClaims(r topology.Role, generationOffset uint64) (nodes []string) {
	if r.Kind == topology.KindWhole {
		return nil
	}
	for _, c := range p.Claims {
		// Shared marks a partition that all nodes of the role can read. Any other is node-local.
		if node, _, _ := strings.Cut(c.Partition, ":"); c.Role == r.Name && !c.Shared && !slices.Contains(nodes, node) {
			nodes = append(nodes, node)
		}
	}
	for i := range p.Claims {
		c := &p.Claims[i]
		if c.Role != r.Name {
			continue
		}
		// Clear the holder, its boot number, the number of the previous claim and the successor.
		if c.Holder, c.Boot, c.PreviousNumber, c.Successor = "", 0, 0, ""; !c.Shared && len(nodes) == 1 {
			c.Successor = Vacant
		}
		c.Gen += generationOffset
	}
	return nodes
}

package state

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/zeebo/xxh3"

	"weir/topology"
)

// What a backup has of a State, and how a cluster of other nodes goes on from it.

// Vacant is the Heir of a restored claim that no node has taken yet. No node can have this name.
const Vacant = "*"

// Lasting returns the part of the State that outlives its nodes. A pipeline that is ending, or ends with its owner, is no part of it.
func (s *State) Lasting() *State {
	n := &State{Version: s.Version, Rules: s.Rules, Index: s.Index, Epoch: s.Epoch, Term: s.Term, Processors: s.Processors, Tokens: s.Tokens}
	n.Pipelines = slices.DeleteFunc(slices.Clone(s.Pipelines), func(p Pipeline) bool { return p.Removed || p.Owner != "" })
	return n
}

// Empty reports whether nobody has put anything into the State.
func (s *State) Empty() bool { return len(s.Pipelines)+len(s.Tokens)+len(s.Processors) == 0 }

// Restored returns the State from which Recovered begins a log for a backup, and what the user must know of it. Each partition keeps its
// position, in another generation: a sink may have later records of the old one, and would drop other records that have their numbers.
func Restored(backup *State, random uint64) (s *State, notes []string) {
	s = backup.Lasting()
	if s.Rules < rulesQueue { // A backup has no ejections, and perhaps no shards.
		s.Rules = RulesNow
	}
	for i := range s.Pipelines {
		p := &s.Pipelines[i]
		note := func(format string, args ...any) {
			notes = append(notes, "pipeline "+p.Name+": "+fmt.Sprintf(format, args...))
		}
		p.Leaving, p.Keepers, p.Claims = Leaving{}, nil, claimsOf(p.Pipeline, p.Claims)
		p.Ejected, p.Hosts = nil, nil
		p.Retired = p.Retired.restored(random)
		if p.Bundle != "" {
			note("its shipped files are not in the backup: run weir apply --ship again")
		}
		if loss := p.dropState(); loss != "" {
			note("%s", loss)
		}
		if len(p.Shards) > 0 {
			s.Rules = max(s.Rules, rulesShards)
		}
		for _, r := range p.Roles {
			if owners := p.releaseClaims(r, random); len(owners) > 1 {
				note("nodes %s each read their own input of role %s: a node of another name reads it from the start",
					strings.Join(owners, ", "), r.Name)
			}
		}
	}
	s.Version = VersionFirst + s.Rules
	return s, notes
}

// noStore is the ID of no store, since these are odd. A node may have a store of a restored shard, but that is newer than the backup.
const noStore = 2

// dropState readies a pipeline for nodes that lack the state of its roles. It returns what the user must know, or "".
func (p *Pipeline) dropState() (loss string) {
	held, kept := p.spooling(), p.keeping()
	switch {
	case p.Schedule.Reads() && kept != "" && (held == "" || p.Runs.SucceededMS > 0): // The input of earlier runs may be gone.
		loss = fmt.Sprintf("the next run needs the state of role %s, which is not in the backup: read all input again with weir apply --from-start", kept)
		p.Failed = &Failure{Reason: loss, ExitCode: 1}
		p.Shards = []Shard{{Role: kept, Lost: true}} // So no run goes on without it.
		return loss
	case held != "":
		loss = fmt.Sprintf("the lines that role %s held are not in the backup, so the pipeline starts over", held)
		p.Opened, p.Retired = nil, Retired{}
		p.Claims = slices.DeleteFunc(p.Claims, func(c Claim) bool { r, _ := p.Role(c.Role); return r.Jobs == nil })
	case p.Schedule.Reads():
		for _, c := range p.Claims {
			p.Opened = slices.DeleteFunc(slices.Clone(p.Opened), func(o Opening) bool { return o.File == spoolFile(c) })
		}
		p.Claims = slices.DeleteFunc(p.Claims, p.isOutput)
	}
	// The shards of a finished run stay, so that further input cannot meet an empty state.
	p.Shards = slices.DeleteFunc(slices.Clone(p.Shards), func(sh Shard) bool { return len(p.Partitions(sh.Role)) == 0 })
	for i := range p.Shards {
		p.Shards[i].Owner.Store = noStore
		p.Shards[i].Backup = Replica{}
	}
	if len(p.Shards) > 0 {
		return fmt.Sprintf("the state of role %s is not in the backup: for further input, use weir apply --from-start", p.Shards[0].Role)
	}
	return loss
}

// spoolFile returns Opening.File of the spool files that the holder of a claim may have.
func spoolFile(c Claim) uint64 { return xxh3.HashString(c.Role + " /input of/" + string(c.Holder)) }

// isOutput reports whether a claim is on the output of a whole role.
func (p Pipeline) isOutput(c Claim) bool {
	r, _ := p.Role(c.Role)
	return r.Kind == topology.KindWhole
}

// spooling returns a whole role that may hold lines whose results it has not given; "" = none.
func (p Pipeline) spooling() string {
	whole := slices.IndexFunc(p.Claims, p.isOutput)
	unfinished := func(c Claim) bool { return !c.Done || p.Schedule.Reads() && !c.Delivered && !p.isOutput(c) }
	if whole < 0 || !slices.ContainsFunc(p.Claims, unfinished) {
		return ""
	}
	return p.Claims[whole].Role
}

// keeping returns a whole role that has begun, and needs its state even after it has given all results; "" = none.
func (p Pipeline) keeping() string {
	var basis struct { // This is a part of plan.Fingerprint.
		Roles map[string]struct{ Keeps string }
	}
	_ = json.Unmarshal([]byte(p.Basis), &basis) // The graph decides without it.
	for _, c := range p.Claims {
		if !p.isOutput(c) {
			continue
		}
		keeps := basis.Roles[c.Role].Keeps
		if keeps == "" && p.feedsOrder(c.Role) || keeps != "" && keeps != "pending" && keeps != "period" {
			return c.Role
		}
	}
	return ""
}

// feedsOrder reports whether a role or one downstream of it keeps an order, as steps with state and sinks with upsert do.
func (p Pipeline) feedsOrder(role string) bool {
	below := p.Index().Downstream(nil, role)
	return slices.ContainsFunc(p.Roles, func(r topology.Role) bool {
		return (r.Name == role || below[r.Name]) && r.Gather == topology.GatherOrder
	})
}

// releaseClaims takes the partitions of a tap from their holders. It returns the owners of those that are not shared. If there is only
// one, any node may inherit them. With more, nobody knows which new node has whose input.
func (p *Pipeline) releaseClaims(r topology.Role, random uint64) (owners []string) {
	if r.Kind == topology.KindWhole {
		return nil
	}
	for _, c := range p.Claims {
		if owner, _, _ := strings.Cut(c.Partition, ":"); c.Role == r.Name && !c.Shared && !slices.Contains(owners, owner) {
			owners = append(owners, owner)
		}
	}
	for i := range p.Claims {
		c := &p.Claims[i]
		if c.Role != r.Name {
			continue
		}
		if c.Holder, c.Boot, c.Before, c.Heir = "", 0, 0, ""; !c.Shared && len(owners) == 1 {
			c.Heir = Vacant
		}
		c.Gen += random
	}
	return owners
}

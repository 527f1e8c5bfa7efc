package letters

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"weir/consensus"
	"weir/node/dead"
	"weir/node/peers"
	"weir/topology"
)

// Each node stores the pieces of a fork that it makes. Before a replay or a drop, they all move to the one of these nodes that has the
// lowest id. That is the direction in which copies yield, so no two nodes drop the same piece.

// uniteWait is how long a node may take to move its pieces.
const uniteWait = 10 * time.Minute

// uniting asks a node whether it has pieces of forks, and with To has it move them there.
type uniting struct {
	Pipeline string          `json:"pipeline,omitempty"` // "": all
	To       topology.NodeID `json:"to,omitempty"`
}

// uniteForks moves the pieces of a pipeline's forks to one node. name is as in dead.Filter. A replay names the forks that stay apart.
func (ls *Letters) uniteForks(ctx context.Context, name string) {
	pipeline, _, _ := strings.Cut(name, "/")
	merges := func(p consensus.Pipeline) bool {
		meant := pipeline == "" || p.Name == pipeline
		return meant && slices.ContainsFunc(p.Roles, func(r topology.Role) bool { return r.Gather == topology.GatherParts })
	}
	if !slices.ContainsFunc(ls.State().Pipelines, merges) {
		return
	}
	has, _ := peers.AskAll[bool](ctx, ls.Peers, ls.Peers.Roster(), "dead/unite", uniting{Pipeline: pipeline}, lettersWait)
	maps.DeleteFunc(has, func(_ topology.NodeID, some bool) bool { return !some })
	if holders := slices.Sorted(maps.Keys(has)); len(holders) > 1 {
		peers.AskAll[bool](ctx, ls.Peers, holders[1:], "dead/unite", uniting{pipeline, holders[0]}, uniteWait)
	}
}

// answerUnite reports whether this node has pieces. A fork with a ticket stays, since it is complete and its replay has begun here.
func (ls *Letters) answerUnite(ctx context.Context, q uniting) (has bool, _ error) {
	if ls.Store == nil || ls.OwnPipeline != "" {
		return false, nil
	}
	var pieces []lockedLetter
	err := ls.Store.Each(dead.Filter{Name: q.Pipeline, Parts: true}, func(l dead.Letter) {
		if l.Fork != "" {
			pieces = append(pieces, lockedOf(l))
		}
	})
	if err != nil || q.To == "" || q.To >= ls.Self {
		return len(pieces) > 0, err
	}
	pieces, _ = ls.lockAll(pieces)
	defer ls.unlock(pieces)
	tickets, err := ls.Store.Tickets()
	if err != nil {
		return true, err
	}
	begun := make(map[string]bool)
	for _, l := range pieces {
		begun[l.fork] = begun[l.fork] || tickets[l.id] != dead.Ticket{}
	}
	ids := idsOf(slices.DeleteFunc(slices.Clone(pieces), func(l lockedLetter) bool { return begun[l.fork] }))
	for len(ids) > 0 && err == nil {
		ids, err = ls.moveGroup(ctx, q.To, ids)
	}
	return true, err
}

// moveGroup moves the first of some letters to another node, and returns the rest.
func (ls *Letters) moveGroup(ctx context.Context, to topology.NodeID, ids []string) (rest []string, _ error) {
	group, count, err := ls.readGroup(ctx, ids)
	if err != nil {
		return nil, err
	}
	if _, err := ls.askToKeep(ctx, to, group); err != nil {
		return nil, err
	}
	defer ls.note(ids[:count]...)
	_, err = ls.Store.Drop(ids[:count]...)
	return ids[count:], err
}

// readGroup reads the first of some letters, for another node. count is how many of the ids it has used.
func (ls *Letters) readGroup(ctx context.Context, ids []string) (group []encoded, count int, _ error) {
	for bytes := 0; count < min(len(ids), groupLetters) && bytes < groupBytes; count++ {
		b, err := ls.answerGet(ctx, ids[count])
		if errors.Is(err, dead.ErrNone) { // It was a copy, and has yielded.
			continue
		}
		if err != nil {
			return nil, 0, err
		}
		b.Letter.Keeper = ""
		group = append(group, b)
		bytes += len(b.Record) + len(b.Letter.Reason) + len(b.Letter.Stderr)
	}
	return group, count, nil
}

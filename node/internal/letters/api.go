package letters

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"weir/internal/connector/deadrow"
	"weir/internal/dead"
	"weir/node/api"
	"weir/node/internal/names"
	"weir/node/internal/peers"
	"weir/stream"
	"weir/topology"
)

const (
	// requestTimeout is how long other nodes may take to look up or drop dead letters.
	requestTimeout = 3 * time.Second
	// maxListedLetters limits the dead letters in one listing. Each takes at most 20 KiB.
	maxListedLetters = 1000
	// maxRequestIDs limits the IDs in one request.
	maxRequestIDs = 1000
	// maxAmbiguousIDs is how many IDs an error message lists if a prefix matches several dead letters.
	maxAmbiguousIDs = 4
)

// selectionParams holds the HTTP parameters that select the dead letters to drop.
type selectionParams struct {
	api.Place
	IDs         []string `query:"id,explode" doc:"only dead letters whose ids have this prefix; may be repeated"`
	KeptUntilMS int64    `query:"kept_until_ms" minimum:"0" doc:"without id: keep those that may have existed at this time, in Unix milliseconds"`
}

// Routes adds the dead-letter endpoints of the HTTP API to t, each with the permission that a client needs (RightRead or
// RightAdmin). Any node can serve them: it forwards each request to the owners, which are the nodes that store the dead
// letters, and combines their responses.
func (ls *Letters) Routes(t *api.Table) {
	api.Add(t, api.RightRead, "GET /v1/dead", "List dead letters", func(ctx context.Context, in *struct {
		api.Place
		Limit int    `query:"limit" default:"100" minimum:"1" maximum:"1000" doc:"how many at most"`
		After string `query:"after" pattern:"^[0-9a-f]{32}$" doc:"the field next of the previous page"`
	}) (*api.Answer[api.Letters], error) {
		return api.Reply(ls.List(ctx, api.Pick{Name: in.Name(), Limit: in.Limit, After: in.After}))
	})
	api.Add(t, api.RightRead, "GET /v1/dead/{letter}", "Show a dead letter", func(ctx context.Context, in *struct {
		api.Place
		ID string `path:"letter" doc:"the id, or a prefix of it"`
	}) (*api.Answer[api.Letter], error) {
		return api.Reply(ls.Show(ctx, api.Pick{IDs: []string{in.ID}, Name: in.Name()}))
	})
	api.Add(t, api.RightAdmin, "DELETE /v1/dead", "Drop dead letters", func(ctx context.Context, in *selectionParams) (*api.Answer[api.Dropped], error) {
		return api.Reply(ls.dropNewer(ctx, api.Pick{IDs: in.IDs, Name: in.Name()}, in.KeptUntilMS))
	})
	api.AddStream(t, api.RightAdmin, "POST /v1/dead/replay", "Replay dead letters",
		func(ctx context.Context, in *struct {
			api.Place
			IDs       []string `query:"id,explode" doc:"only dead letters whose ids have this prefix; may be repeated"`
			BeforeMS  int64    `query:"before_ms" minimum:"0" doc:"without id: only dead letters that are older than this time, in Unix milliseconds"`
			Overwrite bool     `query:"overwrite_rows" doc:"overwrite the rows of an upsert table that may be newer"`
		}, send func(...api.Replayed) error) error {
			return ls.replayBefore(ctx, api.Pick{IDs: in.IDs, Name: in.Name(), OverwritesRows: in.Overwrite}, in.BeforeMS, send)
		})
}

// List returns the dead letters of the cluster that the filter p selects, newest first. p.Name is PIPELINE or
// PIPELINE/ROLE.
func (ls *Letters) List(ctx context.Context, p api.Pick) (api.Letters, error) {
	out := api.Letters{Letters: []dead.Letter{}}
	limit := min(cmp.Or(p.Limit, maxListedLetters), maxListedLetters)
	lists, unreachable := ls.listOnAllNodes(ctx, dead.Filter{Name: p.Name, Limit: limit, After: p.After})
	out.Silent = nodeNames(unreachable) // the nodes that did not respond
	seen := make(map[string]bool)
	for _, id := range slices.Sorted(maps.Keys(lists)) {
		out.More += lists[id].More // the number of matches beyond the limit
		for _, l := range lists[id].Letters {
			if !seen[l.ID] { // Two nodes may not have removed their duplicates yet.
				seen[l.ID] = true
				out.Letters = append(out.Letters, l)
			}
		}
	}
	slices.SortFunc(out.Letters, func(a, b dead.Letter) int { return cmp.Or(cmp.Compare(b.TimeMS, a.TimeMS), cmp.Compare(b.ID, a.ID)) })
	if excess := len(out.Letters) - limit; excess > 0 {
		out.Letters = out.Letters[:limit]
		out.More += excess
	}
	if out.More > 0 {
		out.Next = out.Letters[len(out.Letters)-1].Cursor()
	}
	if len(out.Letters) == 0 && p.Name != "" { // Check the name only now, because dead letters may outlive their role.
		if err := names.Check(ls.State(), p.Name); err != nil {
			return out, err
		}
	}
	return out, ctx.Err()
}

// NewestTimeMS returns a Unix time in milliseconds that no existing dead letter of a pipeline exceeds, or 0 if it has none.
func (ls *Letters) NewestTimeMS(ctx context.Context, pipeline string) (newestMS int64) {
	list, _ := ls.List(ctx, api.Pick{Name: pipeline, Limit: 1}) // An unknown name is an error only without dead letters.
	if len(list.Letters) > 0 {
		newestMS = list.Letters[0].TimeMS
	}
	if len(list.Silent) > 0 { // A node that did not respond may have newer ones.
		newestMS = max(newestMS, time.Now().UnixMilli())
	}
	return newestMS
}

// listOnAllNodes requests a listing from every node. unreachable has the nodes that may store dead letters and did not
// respond, including those outside the roster.
func (ls *Letters) listOnAllNodes(ctx context.Context, f dead.Filter) (lists map[topology.NodeID]listResponse, unreachable []topology.NodeID) {
	s := ls.State()
	// Send the request to all nodes in the roster. A node that has left the roster may still have dead letters on its disk,
	// and each response lists the nodes of that kind that its sender knows of (Absent).
	lists, unreachable = peers.AskAll[listResponse](ctx, ls.Peers, ls.Peers.Roster(), "dead/list", f, requestTimeout)
	for _, l := range lists {
		unreachable = append(unreachable, l.Absent...)
	}
	// A node that did not respond matters only if it could have dead letters.
	unreachable = slices.DeleteFunc(unreachable, func(id topology.NodeID) bool {
		_, responded := lists[id]
		node, inRoster := s.Node(id)
		diskless := inRoster && !node.Disk
		storesNone := node.Ephemeral() && !ls.Keeps(id)            // Keeps reports whether the node has announced that it stores dead letters.
		return responded || diskless || storesNone || s.GaveUp(id) // GaveUp: the node was declared lost
	})
	slices.Sort(unreachable)
	return lists, slices.Compact(unreachable)
}

// Show returns one dead letter with its body.
func (ls *Letters) Show(ctx context.Context, p api.Pick) (api.Letter, error) {
	owners, err := ls.resolveIDs(ctx, p)
	if err != nil {
		return api.Letter{}, err
	}
	for owner, ids := range owners {
		ctx, cancel := context.WithTimeout(ctx, storeTimeout)
		defer cancel()
		got, err := peers.AskOne[wireLetter](ctx, ls.Peers, owner, "dead/get", ids[0])
		if err != nil {
			return api.Letter{}, err
		}
		c, err := dead.Decode(got.Record) // the key, headers and body
		return api.Letter{Letter: got.Letter, Body: deadrow.ShownBody(c)}, err
	}
	return api.Letter{}, dead.ErrNone // unreachable: resolveIDs returns an error if there is no owner
}

// Drop permanently deletes the dead letters that p selects.
func (ls *Letters) Drop(ctx context.Context, p api.Pick) (out api.Dropped, err error) {
	return ls.dropNewer(ctx, p, 0)
}

// dropNewer is Drop with dead.Filter.KeptUntilMS.
func (ls *Letters) dropNewer(ctx context.Context, p api.Pick, keptUntilMS int64) (out api.Dropped, err error) {
	filter := dead.Filter{Name: p.Name, KeptUntilMS: keptUntilMS}
	owners, unreachable, err := ls.findOwners(ctx, p)
	if err != nil {
		return out, err
	}
	out.Silent = unreachable
	for _, owner := range slices.Sorted(maps.Keys(owners)) {
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		d, err := peers.AskOne[api.Dropped](ctx, ls.Peers, owner, "dead/drop", letterSelector{Filter: filter, IDs: owners[owner]})
		cancel()
		if err != nil {
			ls.Log.Info("dead letters not dropped", "peer", owner, "err", err)
			out.Silent = append(out.Silent, string(owner))
		}
		out.Letters += d.Letters
		out.Busy += d.Busy // not dropped, because a replay or another drop has locked them
	}
	return out, ctx.Err()
}

// findOwners returns the nodes that store the dead letters which p selects, each with the IDs that it stores. If p
// selects by name instead of by ID, the ID lists are nil.
func (ls *Letters) findOwners(ctx context.Context, p api.Pick) (owners map[topology.NodeID][]string, unreachable []string, err error) {
	// When a record fails in one branch of a fork, the merge stores the outputs of the other branches like dead letters,
	// possibly on another node. They must be dropped or replayed together with the dead letter, so collectForks first moves
	// them all to one node.
	ls.collectForks(ctx, p.Name)
	if len(p.IDs) > 0 {
		owners, err = ls.resolveIDs(ctx, p)
		return owners, nil, err
	}
	lists, unresponsive := ls.listOnAllNodes(ctx, dead.Filter{Name: p.Name, Limit: 1})
	owners = make(map[topology.NodeID][]string)
	for id, l := range lists {
		if len(l.Letters) > 0 {
			owners[id] = nil
		}
	}
	if len(owners) == 0 && p.Name != "" {
		err = names.Check(ls.State(), p.Name)
	}
	return owners, nodeNames(unresponsive), err
}

// resolveIDs expands the ID prefixes in p to full IDs, and returns them by the node that stores them.
func (ls *Letters) resolveIDs(ctx context.Context, p api.Pick) (map[topology.NodeID][]string, error) {
	if len(p.IDs) == 0 || len(p.IDs) > maxRequestIDs {
		return nil, api.BadRequest.Errorf("name 1 to %d dead letters, not %d", maxRequestIDs, len(p.IDs))
	}
	owners := make(map[topology.NodeID][]string)
	for _, prefix := range p.IDs {
		if err := dead.CheckPrefix(prefix); err != nil {
			return nil, api.BadRequest.Errorf("%v", err)
		}
		lists, unreachable := ls.listOnAllNodes(ctx, dead.Filter{Name: p.Name, Prefix: prefix, Limit: maxAmbiguousIDs})
		nodesByID := make(map[string][]topology.NodeID)
		for _, node := range slices.Sorted(maps.Keys(lists)) {
			for _, l := range lists[node].Letters {
				nodesByID[l.ID] = append(nodesByID[l.ID], node)
			}
		}
		ids := slices.Sorted(maps.Keys(nodesByID))
		switch {
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case len(ids) == 0 && len(unreachable) > 0:
			// 69 is the command's exit code (EX_UNAVAILABLE).
			return nil, api.Errorf(http.StatusServiceUnavailable, 69,
				"no reachable node has dead letter %s; %s did not respond", prefix, strings.Join(nodeNames(unreachable), ", "))
		case len(ids) == 0:
			return nil, api.NotFound.Errorf("there is no dead letter %s: it was replayed or dropped, or never existed", prefix)
		case len(ids) > 1:
			shown := strings.Join(ids[:min(len(ids), maxAmbiguousIDs)], ", ")
			return nil, api.Misplaced.Errorf("the prefix %s matches several dead letters: %s", prefix, shown) // Misplaced gives HTTP status 409.
		}
		for _, node := range nodesByID[ids[0]] { // Two nodes may store the same dead letter.
			if !slices.Contains(owners[node], ids[0]) {
				owners[node] = append(owners[node], ids[0])
			}
		}
	}
	return owners, nil
}

func nodeNames(ids []topology.NodeID) (names []string) {
	for _, id := range ids {
		names = append(names, string(id))
	}
	return names
}

// Of counts the dead letters in the cluster whose records have the same source and generation as id. The other fields of
// id are ignored.
func (ls *Letters) Of(ctx context.Context, id stream.ID) (count int) {
	lists, _ := ls.listOnAllNodes(ctx, dead.Filter{Record: sourcePrefix(id.Source, id.Gen), Limit: 1})
	for _, l := range lists {
		count += len(l.Letters) + l.More
	}
	return count
}

// Replay has each owner replay the dead letters that p selects, and passes their combined progress to send.
func (ls *Letters) Replay(ctx context.Context, p api.Pick, send func(...api.Replayed) error) error {
	return ls.replayBefore(ctx, p, 0, send)
}

// Replays reports whether this node is coordinating a replay.
func (ls *Letters) Replays() bool { return ls.activeReplays.Load() > 0 }

// replayBefore is Replay for the dead letters that are older than beforeMS, in Unix milliseconds. 0 selects all.
func (ls *Letters) replayBefore(ctx context.Context, p api.Pick, beforeMS int64, send func(...api.Replayed) error) error {
	ls.activeReplays.Add(1)
	defer ls.activeReplays.Add(-1)
	owners, unreachable, err := ls.findOwners(ctx, p)
	if err != nil {
		return err
	}
	var mu sync.Mutex
	progress := make(map[topology.NodeID]api.Replayed)
	sumLocked := func() api.Replayed {
		out := api.Replayed{Silent: slices.Clone(unreachable)}
		for _, owner := range slices.Sorted(maps.Keys(progress)) {
			r := progress[owner]
			// Sum up how many dead letters were replayed (Letters), how many of those failed again (Again), and how many there are to
			// replay in all (Of).
			out.Letters, out.Again, out.Of = out.Letters+r.Letters, out.Again+r.Again, out.Of+r.Of
			// Notes says why some were not replayed. Partial is set if a node stopped or failed during the replay.
			out.Notes, out.Partial = append(out.Notes, r.Notes...), out.Partial || r.Partial
			out.MissingParts, out.Skipped = out.MissingParts || r.MissingParts, out.Skipped+r.Skipped
		}
		return out
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var group sync.WaitGroup
	for owner, ids := range owners {
		group.Go(func() { // runs until the owner's last response, or until ctx is done
			sel := letterSelector{Filter: dead.Filter{Name: p.Name, BeforeMS: beforeMS}, IDs: ids, OverwritesRows: p.OverwritesRows}
			err := ls.Peers.Ask(ctx, owner, "dead/replay", sel, func(b json.RawMessage) error {
				var r api.Replayed
				if err := json.Unmarshal(b, &r); err != nil {
					return err
				}
				mu.Lock()
				defer mu.Unlock()
				progress[owner] = r
				if err := send(sumLocked()); err != nil {
					cancel(err) // The client has disconnected.
				}
				return nil
			})
			if err != nil {
				mu.Lock()
				defer mu.Unlock()
				r := progress[owner]
				r.Partial = true
				r.Notes = append(r.Notes, fmt.Sprintf("the dead letters on %s may be partly replayed; those that were not acked are kept: %v", owner, err))
				progress[owner] = r
			}
		})
	}
	group.Wait()
	if ctx.Err() != nil {
		return api.ErrLeft
	}
	return send(sumLocked()) // No lock is needed, because all goroutines have exited.
}

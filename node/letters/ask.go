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

	"weir/node/api"
	"weir/node/dead"
	"weir/node/names"
	"weir/node/peers"
	"weir/stream"
	"weir/topology"
)

const (
	// lettersWait is how long nodes may take to look up or drop letters.
	lettersWait = 3 * time.Second
	// lettersShown is the most letters of one list. Each has at most 20 KiB.
	lettersShown = 1000
	// lettersNamed is the most ids of one call.
	lettersNamed = 1000
	// candidatesShown is how many letters an error names if a prefix fits several.
	candidatesShown = 4
)

// selected says which letters are meant.
type selected struct {
	api.Place
	IDs []string `query:"id,explode" doc:"only the letters whose ids begin so; may be repeated"`
}

func (s selected) pick() api.Pick { return api.Pick{IDs: s.IDs, Name: s.Name()} }

// Routes adds what people may ask about dead letters to the table. Any node answers, and asks the nodes that keep the letters.
func (ls *Letters) Routes(t *api.Table) {
	api.Add(t, api.RightRead, "GET /v1/dead", "List dead letters", func(ctx context.Context, in *struct {
		api.Place
		Limit int `query:"limit" default:"100" minimum:"1" maximum:"1000" doc:"how many at most"`
	}) (*api.Answer[api.Letters], error) {
		return api.Reply(ls.List(ctx, api.Pick{Name: in.Name(), Limit: in.Limit}))
	})
	api.Add(t, api.RightRead, "GET /v1/dead/{letter}", "Show a dead letter", func(ctx context.Context, in *struct {
		api.Place
		ID string `path:"letter" doc:"the id, or its beginning"`
	}) (*api.Answer[api.Letter], error) {
		return api.Reply(ls.Show(ctx, api.Pick{IDs: []string{in.ID}, Name: in.Name()}))
	})
	api.Add(t, api.RightAdmin, "DELETE /v1/dead", "Drop dead letters", func(ctx context.Context, in *selected) (*api.Answer[api.Dropped], error) {
		return api.Reply(ls.Drop(ctx, in.pick()))
	})
	api.AddStream(t, api.RightAdmin, "POST /v1/dead/replay", "Replay dead letters",
		func(ctx context.Context, in *struct {
			api.Place
			IDs      []string `query:"id,explode" doc:"only the letters whose ids begin so; may be repeated"`
			BeforeMS int64    `query:"before_ms" minimum:"0" doc:"without id: only the letters that are older than this time, in Unix milliseconds"`
		}, tell func(...api.Replayed) error) error {
			return ls.replayBefore(ctx, selected{in.Place, in.IDs}.pick(), in.BeforeMS, tell)
		})
}

// List lists the dead letters of the cluster, the newest first.
func (ls *Letters) List(ctx context.Context, p api.Pick) (api.Letters, error) {
	out := api.Letters{Letters: []dead.Letter{}}
	limit := min(cmp.Or(p.Limit, lettersShown), lettersShown)
	lists, silent := ls.askAll(ctx, dead.Filter{Name: p.Name, Limit: limit})
	out.Silent = texts(silent)
	seen := make(map[string]bool)
	for _, id := range slices.Sorted(maps.Keys(lists)) {
		out.More += lists[id].More
		for _, l := range lists[id].Letters {
			if !seen[l.ID] { // two nodes may not have compared their letters yet
				seen[l.ID] = true
				out.Letters = append(out.Letters, l)
			}
		}
	}
	slices.SortStableFunc(out.Letters, func(a, b dead.Letter) int { return cmp.Compare(b.TimeMS, a.TimeMS) })
	if over := len(out.Letters) - limit; over > 0 {
		out.Letters = out.Letters[:limit]
		out.More += over
	}
	if len(out.Letters) == 0 && p.Name != "" { // letters may outlive their role
		if err := names.Check(ls.State(), p.Name); err != nil {
			return out, err
		}
	}
	return out, ctx.Err()
}

// askAll asks all nodes for their letters. silent has the nodes that may keep some and have not answered, also those outside the roster.
func (ls *Letters) askAll(ctx context.Context, f dead.Filter) (lists map[topology.NodeID]deadList, silent []topology.NodeID) {
	s := ls.State()
	lists, silent = peers.AskAll[deadList](ctx, ls.Peers, ls.Peers.Roster(), "dead/list", f, lettersWait)
	for _, l := range lists {
		silent = append(silent, l.Absent...)
	}
	silent = slices.DeleteFunc(silent, func(id topology.NodeID) bool {
		_, answered := lists[id]
		node, admitted := s.Node(id)
		diskless := admitted && !node.Disk && s.Rules > 0 // Release 0.1.0 does not say whether it has a disk.
		keepsNone := node.Ephemeral() && !ls.Keeps(id)
		return answered || diskless || keepsNone || s.GaveUp(id)
	})
	slices.Sort(silent)
	return lists, slices.Compact(silent)
}

// Show returns one letter with its body.
func (ls *Letters) Show(ctx context.Context, p api.Pick) (api.Letter, error) {
	keepers, err := ls.find(ctx, p)
	if err != nil {
		return api.Letter{}, err
	}
	for keeper, ids := range keepers {
		ctx, cancel := context.WithTimeout(ctx, keepWait)
		defer cancel()
		got, err := peers.AskOne[encoded](ctx, ls.Peers, keeper, "dead/get", ids[0])
		if err != nil {
			return api.Letter{}, err
		}
		c, err := dead.Decode(got.Record)
		return api.Letter{Letter: got.Letter, Body: c.Body}, err
	}
	return api.Letter{}, dead.ErrNone // cannot be: find returns an error then
}

// Drop removes letters for good.
func (ls *Letters) Drop(ctx context.Context, p api.Pick) (out api.Dropped, err error) {
	keepers, silent, err := ls.pick(ctx, p)
	if err != nil {
		return out, err
	}
	out.Silent = silent
	for _, keeper := range slices.Sorted(maps.Keys(keepers)) {
		ctx, cancel := context.WithTimeout(ctx, lettersWait)
		d, err := peers.AskOne[api.Dropped](ctx, ls.Peers, keeper, "dead/drop", selection{dead.Filter{Name: p.Name}, keepers[keeper]})
		cancel()
		if err != nil {
			ls.Log.Info("dead letters not dropped", "peer", keeper, "err", err)
			out.Silent = append(out.Silent, string(keeper))
		}
		out.Letters += d.Letters
		out.Busy += d.Busy
	}
	return out, ctx.Err()
}

// pick finds the nodes that keep the letters of p, each with the ids of its letters. A node without ids has letters of p.Name.
func (ls *Letters) pick(ctx context.Context, p api.Pick) (keepers map[topology.NodeID][]string, silent []string, err error) {
	ls.uniteForks(ctx, p.Name)
	if len(p.IDs) > 0 {
		keepers, err = ls.find(ctx, p)
		return keepers, nil, err
	}
	lists, missing := ls.askAll(ctx, dead.Filter{Name: p.Name, Limit: 1})
	keepers = make(map[topology.NodeID][]string)
	for id, l := range lists {
		if len(l.Letters) > 0 {
			keepers[id] = nil
		}
	}
	if len(keepers) == 0 && p.Name != "" {
		err = names.Check(ls.State(), p.Name)
	}
	return keepers, texts(missing), err
}

// find completes the ids of letters, and returns them by the node that keeps them.
func (ls *Letters) find(ctx context.Context, p api.Pick) (map[topology.NodeID][]string, error) {
	if len(p.IDs) == 0 || len(p.IDs) > lettersNamed {
		return nil, api.BadRequest.Errorf("name 1 to %d dead letters, not %d", lettersNamed, len(p.IDs))
	}
	keepers := make(map[topology.NodeID][]string)
	for _, prefix := range p.IDs {
		if err := dead.CheckPrefix(prefix); err != nil {
			return nil, api.BadRequest.Errorf("%v", err)
		}
		lists, silent := ls.askAll(ctx, dead.Filter{Name: p.Name, Prefix: prefix, Limit: candidatesShown})
		at := make(map[string][]topology.NodeID)
		for _, node := range slices.Sorted(maps.Keys(lists)) {
			for _, l := range lists[node].Letters {
				at[l.ID] = append(at[l.ID], node)
			}
		}
		ids := slices.Sorted(maps.Keys(at))
		switch {
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case len(ids) == 0 && len(silent) > 0:
			return nil, api.Errorf(http.StatusServiceUnavailable, 69,
				"no node that answers keeps dead letter %s; %s did not answer", prefix, strings.Join(texts(silent), ", "))
		case len(ids) == 0:
			return nil, api.NotFound.Errorf("there is no dead letter %s: it was replayed or dropped, or never was", prefix)
		case len(ids) > 1:
			shown := strings.Join(ids[:min(len(ids), candidatesShown)], ", ")
			return nil, api.Misplaced.Errorf("%s begins several dead letters: %s", prefix, shown)
		}
		for _, node := range at[ids[0]] { // two nodes may keep the same letter
			if !slices.Contains(keepers[node], ids[0]) {
				keepers[node] = append(keepers[node], ids[0])
			}
		}
	}
	return keepers, nil
}

func texts(ids []topology.NodeID) (ts []string) {
	for _, id := range ids {
		ts = append(ts, string(id))
	}
	return ts
}

// Of counts the dead letters among the records of one generation of a source.
func (ls *Letters) Of(ctx context.Context, id stream.ID) (count int) {
	lists, _ := ls.askAll(ctx, dead.Filter{Record: sourceName(id.Source, id.Gen), Limit: 1})
	for _, l := range lists {
		count += len(l.Letters) + l.More
	}
	return count
}

// Replay makes each node replay its letters that p selects. It tells the sum of their progress.
func (ls *Letters) Replay(ctx context.Context, p api.Pick, tell func(...api.Replayed) error) error {
	return ls.replayBefore(ctx, p, 0, tell)
}

// Replays reports whether a replay that was asked of this node is under way.
func (ls *Letters) Replays() bool { return ls.replays.Load() > 0 }

// replayBefore is Replay for the letters that are older than a time; 0: for all.
func (ls *Letters) replayBefore(ctx context.Context, p api.Pick, ms int64, tell func(...api.Replayed) error) error {
	ls.replays.Add(1)
	defer ls.replays.Add(-1)
	keepers, silent, err := ls.pick(ctx, p)
	if err != nil {
		return err
	}
	var mu sync.Mutex
	parts := make(map[topology.NodeID]api.Replayed)
	sumLocked := func() api.Replayed {
		out := api.Replayed{Silent: slices.Clone(silent)}
		for _, keeper := range slices.Sorted(maps.Keys(parts)) {
			r := parts[keeper]
			out.Letters, out.Again, out.Of = out.Letters+r.Letters, out.Again+r.Again, out.Of+r.Of
			out.Notes, out.Partial = append(out.Notes, r.Notes...), out.Partial || r.Partial
		}
		return out
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var group sync.WaitGroup
	for keeper, ids := range keepers {
		group.Go(func() { // ended by ctx or the keeper's last answer
			err := ls.Peers.Ask(ctx, keeper, "dead/replay", selection{dead.Filter{Name: p.Name, BeforeMS: ms}, ids}, func(b json.RawMessage) error {
				var r api.Replayed
				if err := json.Unmarshal(b, &r); err != nil {
					return err
				}
				mu.Lock()
				defer mu.Unlock()
				parts[keeper] = r
				if err := tell(sumLocked()); err != nil {
					cancel(err) // the client has gone
				}
				return nil
			})
			if err != nil {
				mu.Lock()
				defer mu.Unlock()
				r := parts[keeper]
				r.Partial = true
				r.Notes = append(r.Notes, fmt.Sprintf("what %s keeps may be replayed in part, and stays where it was not acked: %v", keeper, err))
				parts[keeper] = r
			}
		})
	}
	group.Wait()
	if ctx.Err() != nil {
		return api.ErrLeft
	}
	return tell(sumLocked()) // all goroutines have ended
}

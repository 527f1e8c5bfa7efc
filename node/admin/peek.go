package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"weir/internal/fieldprune"
	"weir/node/api"
	"weir/node/names"
	"weir/node/peers"
)

// peekEvery is how often a node tells the records of a peek. It tells at most 64 each time, so 1,280 a second.
const peekEvery = 50 * time.Millisecond

// follower streams the records of an edge and the log of a role from all nodes to a client. It drops and counts what a slow client misses,
// so a client never slows a pipeline.
type follower struct{ cfg *Config }

// answerPeek tells the records that leave this node on an edge, until the caller has gone or the role ends.
func (f follower) answerPeek(ctx context.Context, in json.RawMessage, tell func(any) error) error {
	var at names.At
	if err := json.Unmarshal(in, &at); err != nil {
		return err
	}
	p, running, err := f.cfg.Runner.Peek(at.Pipeline, at.Edge)
	if p == nil { // the role does not run here, or not yet: Follow asks again
		return err
	}
	defer p.Close()
	pruned := len(stopPruning(f.cfg)) > 0
	for lastTold := time.Now(); ; {
		select {
		case <-time.After(peekEvery):
		case <-ctx.Done():
			return nil
		case <-running.Done():
			return nil
		}
		seen, missed := p.Take()
		if len(seen) == 0 && missed == 0 && time.Since(lastTold) < peers.FollowEvery {
			continue
		}
		lastTold = time.Now()
		told := make([]api.Peeked, 0, len(seen)+1)
		for _, r := range seen {
			if pruned && r.Header[fieldprune.Header] != "" { // It was in flight when the peek began.
				missed++
				continue
			}
			told = append(told, api.Peeked{
				Node: string(f.cfg.Self.ID), ID: fmt.Sprintf("%016x-%016x-%x-%016x", r.ID.Source, r.ID.Gen, r.ID.Seq, r.ID.Path),
				Key: r.Key, Header: r.Header, Body: r.Body, Bytes: r.Bytes,
			})
		}
		if missed > 0 {
			told = append(told, api.Peeked{Node: string(f.cfg.Self.ID), Missed: missed})
		}
		if err := tell(told); err != nil {
			return err
		}
	}
}

// edgeName names an edge.
type edgeName struct {
	Pipeline string `query:"pipeline" doc:"the pipeline; needed where several have such an edge"`
	From     string `query:"from" required:"true" pattern:"^[^/]+$" doc:"the role that sends, or role.port"`
	To       string `query:"to" required:"true" doc:"the role that receives"`
}

// peek tells the records on an edge, from all nodes where it starts, until the caller has gone.
func (f follower) peek(ctx context.Context, in *edgeName, tell func(...api.Peeked) error) error {
	at, err := names.Edge(f.cfg.Consensus.State(), api.Place{Pipeline: in.Pipeline, Role: in.From}.Name(), in.To)
	if err != nil {
		return err
	}
	return peers.Follow(ctx, f.cfg.Peers, "peek", at, true, func(told []api.Peeked, missed uint64) error {
		if missed > 0 {
			told = append(told, api.Peeked{Node: string(f.cfg.Self.ID), Missed: missed})
		}
		return tell(told...)
	})
}

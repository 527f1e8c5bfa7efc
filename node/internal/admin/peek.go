package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"weir/internal/record/fieldprune"
	"weir/node/api"
	"weir/node/internal/names"
	"weir/node/internal/peers"
)

// peekInterval is how often a node sends the records that it has captured for `weir peek`. A batch has at most 64
// records, so a node sends at most 1,280 records per second.
const peekInterval = 50 * time.Millisecond

// tailer serves `weir peek` and `weir logs`, which both work like tail -f. It streams the records on an edge, or the log
// lines of a role, from all nodes to one client. Whatever a slow client cannot keep up with is dropped and counted, so a
// client never slows a pipeline down.
type tailer struct{ cfg *Config }

// handlePeek handles a peer's "peek" request. It streams copies of the records that leave this node on an edge, until
// the caller disconnects or the role stops.
func (t tailer) handlePeek(ctx context.Context, in json.RawMessage, send func(any) error) error {
	var target names.At // a pipeline and one of its edges
	if err := json.Unmarshal(in, &target); err != nil {
		return err
	}
	// capture buffers copies of the records that are sent on the edge. roleCtx is done when the sending role stops.
	capture, roleCtx, err := t.cfg.Runner.Peek(target.Pipeline, target.Edge)
	if capture == nil { // the role does not run here, or not yet; the requesting node will retry
		return err
	}
	defer capture.Close()
	// A tap may prune its lines, that is, omit the fields that no role reads. The user should see complete records, so turn
	// that off. stopPruning returns one element for each tap on this node that can prune. In a data directory, pruning cannot
	// be turned off, so the user sees the lines as they are.
	tapsCanPrune := slices.ContainsFunc(stopPruning(t.cfg), func(g *fieldprune.Gate) bool { return g.Stored() == nil })
	for lastSentAt := time.Now(); ; {
		select {
		case <-time.After(peekInterval):
		case <-ctx.Done():
			return nil
		case <-roleCtx.Done():
			return nil
		}
		captured, missed := capture.Take()
		// If there is nothing to report, send an empty batch only when a keepalive is due. peers.FollowEvery is the interval of
		// those keepalives.
		if len(captured) == 0 && missed == 0 && time.Since(lastSentAt) < peers.FollowEvery {
			continue
		}
		lastSentAt = time.Now()
		batch := make([]api.Peeked, 0, len(captured)+1)
		for _, r := range captured {
			if tapsCanPrune && r.Header[fieldprune.Header] != "" { // The record was pruned before the peek started. Do not show it with fields missing.
				missed++
				continue
			}
			batch = append(batch, api.Peeked{
				Node: string(t.cfg.Self.ID), ID: fmt.Sprintf("%016x-%016x-%x-%016x", r.ID.Source, r.ID.Gen, r.ID.Seq, r.ID.Path),
				Key: r.Key, Header: r.Header, Body: r.Body, Bytes: r.Bytes,
			})
		}
		if missed > 0 {
			batch = append(batch, api.Peeked{Node: string(t.cfg.Self.ID), Missed: missed})
		}
		if err := send(batch); err != nil {
			return err
		}
	}
}

// peekParams holds the parameters of GET /v1/peek, which identify an edge.
type peekParams struct {
	Pipeline string `query:"pipeline" doc:"the pipeline; needed where several have such an edge"`
	From     string `query:"from" required:"true" pattern:"^[^/]+$" doc:"the role that sends, or role.port"`
	To       string `query:"to" required:"true" doc:"the role that receives"`
}

// servePeek serves GET /v1/peek. It merges the records on an edge from all sending nodes into one stream, until the
// client disconnects.
func (t tailer) servePeek(ctx context.Context, in *peekParams, send func(...api.Peeked) error) error {
	// Resolve the names in the request, of which the pipeline is optional, to one edge.
	target, err := names.Edge(t.cfg.Consensus.State(), api.Place{Pipeline: in.Pipeline, Role: in.From}.Name(), in.To)
	if err != nil {
		return err
	}
	// peers.Follow sends the request to every node, and passes on their responses as they arrive. With the argument true it
	// also calls the nodes that join later, and runs until ctx is done. missed counts the records that it has dropped
	// because the client was too slow.
	return peers.Follow(ctx, t.cfg.Peers, "peek", target, true, func(batch []api.Peeked, missed uint64) error {
		if missed > 0 {
			batch = append(batch, api.Peeked{Node: string(t.cfg.Self.ID), Missed: missed})
		}
		return send(batch...)
	})
}

package admin

import (
	"context"
	"encoding/json"
	"slices"

	"weir/internal/cluster/logbuffer"
	"weir/node/api"
	"weir/node/internal/names"
	"weir/node/internal/peers"
)

// logQuery is the "logs" request to a peer, which selects the log lines of one role.
type logQuery struct {
	Role   string `json:"role"`
	Last   int    `json:"last"` // how many retained lines to send
	Follow bool   `json:"follow"`
}

// handleLogs handles a peer's "logs" request. It sends the role's most recent lines on this node. If the request sets
// Follow, it then sends new lines until the peer disconnects. The type tailer is the part of a node that streams log lines
// to clients.
func (t tailer) handleLogs(ctx context.Context, in json.RawMessage, send func(any) error) error {
	var q logQuery
	if err := json.Unmarshal(in, &q); err != nil {
		return err
	}
	if t.cfg.LogBuffer == nil {
		return nil
	}
	filter := func(lines []logbuffer.Line) (matches []api.LogLine) {
		for _, line := range lines {
			if line.Role == q.Role {
				matches = append(matches, api.LogLine{
					Node: string(t.cfg.Self.ID), Time: line.Time, Level: line.Level, Role: line.Role, Text: line.Text,
				})
			}
		}
		return matches
	}
	// Fetch all retained lines. next is the cursor for the following fetch, and added is closed at the next line.
	lines, _, next, added := t.cfg.LogBuffer.Lines().After(0)
	pending := filter(lines)
	pending = pending[max(0, len(pending)-q.Last):]
	for {
		// The requesting node buffers at most peers.FollowedMax lines for its client, and drops any more. Send batches that
		// stay well below that limit.
		for chunk := range slices.Chunk(pending, peers.FollowedMax/4) {
			if err := send(chunk); err != nil {
				return err
			}
		}
		if !q.Follow {
			return nil
		}
		if err := peers.Await(ctx, added, send); err != nil { // sends keepalives while it waits
			return err
		}
		var missed uint64
		lines, missed, next, added = t.cfg.LogBuffer.Lines().After(next)
		pending = filter(lines)
		if missed > 0 {
			pending = append([]api.LogLine{{Node: string(t.cfg.Self.ID), Missed: int(missed)}}, pending...)
		}
	}
}

// logsParams holds the parameters of GET /v1/logs. Roles with the same name share one log across pipelines, so an API
// token that is limited to one pipeline must not be able to read it. The lack of a "pipeline" parameter is deliberate:
// with one, such a token would be accepted.
type logsParams struct {
	Role   string `query:"role" required:"true" doc:"ROLE or PIPELINE/ROLE"`
	Last   int    `query:"last" default:"100" minimum:"0" doc:"how many of the last lines of each node"`
	Follow bool   `query:"follow" doc:"keep streaming new lines"`
}

// serveLogs serves GET /v1/logs. It merges a role's log lines from all nodes into one stream, and reports how many
// lines were dropped because the client was too slow.
func (t tailer) serveLogs(ctx context.Context, in *logsParams, send func(...api.LogLine) error) (err error) {
	q := logQuery{Last: in.Last, Follow: in.Follow}
	if q.Role, err = names.Role(t.cfg.Consensus.State(), in.Role); err != nil { // checks that the role exists, and strips "PIPELINE/"
		return err
	}
	// Send the query to every node, and pass on their lines as they arrive.
	return peers.Follow(ctx, t.cfg.Peers, "logs", q, q.Follow, func(lines []api.LogLine, missed uint64) error {
		if missed > 0 {
			lines = append(lines, api.LogLine{Node: string(t.cfg.Self.ID), Missed: int(missed)})
		}
		return send(lines...)
	})
}

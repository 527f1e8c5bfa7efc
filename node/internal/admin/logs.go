package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"weir/internal/base/plainlog"
	"weir/node/api"
	"weir/node/internal/names"
	"weir/node/internal/peers"
)

const (
	// maxLogLines is the number of lines that a node retains for `weir logs`. Lines are truncated to maxLogLineBytes,
	// so the buffer holds at most 4 MiB.
	maxLogLines     = 2048
	maxLogLineBytes = 2 << 10
)

// Logbook is an in-memory buffer of a node's recent log lines, from which `weir logs` is served. It is a slog.Handler
// that retains lines of level Info and above, and forwards every line to another handler.
type Logbook struct {
	next  slog.Handler
	lines *peers.Journal[api.LogLine] // a ring buffer in memory, not a file
	attrs []slog.Attr                 // accumulated by WithAttrs
}

// NewLogbook returns a Logbook that forwards all lines to next.
func NewLogbook(next slog.Handler) *Logbook {
	return &Logbook{next: next, lines: peers.NewJournal[api.LogLine](maxLogLines)}
}

// Enabled implements slog.Handler.
func (l *Logbook) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelInfo || l.next.Enabled(ctx, level)
}

// Handle implements slog.Handler. The attribute "role" becomes a field of the stored line, "node" is omitted, and all
// other attributes are appended to the text.
func (l *Logbook) Handle(ctx context.Context, r slog.Record) error {
	if r.Level >= slog.LevelInfo {
		line := api.LogLine{Time: r.Time, Level: plainlog.ShownLevel(r.Level).String()}
		var text strings.Builder
		text.WriteString(r.Message)
		add := func(a slog.Attr) bool {
			switch a.Key {
			case "node":
			case "role":
				line.Role = a.Value.String()
			default:
				if text.Len() < maxLogLineBytes {
					fmt.Fprintf(&text, " %s=%v", a.Key, a.Value)
				}
			}
			return true
		}
		for _, a := range l.attrs {
			add(a)
		}
		r.Attrs(add)
		line.Text = text.String()
		line.Text = strings.ToValidUTF8(line.Text[:min(len(line.Text), maxLogLineBytes)], "?")
		l.lines.Add(line)
	}
	if !l.next.Enabled(ctx, r.Level) {
		return nil
	}
	return l.next.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (l *Logbook) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &Logbook{next: l.next.WithAttrs(attrs), lines: l.lines, attrs: append(l.attrs[:len(l.attrs):len(l.attrs)], attrs...)}
}

// WithGroup implements slog.Handler. Stored lines omit group names.
func (l *Logbook) WithGroup(name string) slog.Handler {
	return &Logbook{next: l.next.WithGroup(name), lines: l.lines, attrs: l.attrs}
}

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
	if t.cfg.Logbook == nil {
		return nil
	}
	filter := func(lines []api.LogLine) (matches []api.LogLine) {
		for _, line := range lines {
			if line.Role == q.Role {
				line.Node = string(t.cfg.Self.ID)
				matches = append(matches, line)
			}
		}
		return matches
	}
	// Fetch all retained lines. next is the cursor for the following fetch, and added is closed at the next line.
	lines, _, next, added := t.cfg.Logbook.lines.After(0)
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
		lines, missed, next, added = t.cfg.Logbook.lines.After(next)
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

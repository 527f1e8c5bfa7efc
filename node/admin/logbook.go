package admin

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"weir/node/api"
	"weir/node/names"
	"weir/node/peers"
)

const (
	// logLinesMax is how many lines a node keeps for weir logs. With logLineMax bytes each they take 4 MiB.
	logLinesMax = 2048
	logLineMax  = 2 << 10
)

// Logbook is a slog.Handler that keeps the last lines from level Info up for weir logs. It also hands all lines to another handler.
type Logbook struct {
	next  slog.Handler
	lines *peers.Journal[api.LogLine]
	attrs []slog.Attr // of With
}

// NewLogbook makes a logbook that hands all lines to next.
func NewLogbook(next slog.Handler) *Logbook {
	return &Logbook{next: next, lines: peers.NewJournal[api.LogLine](logLinesMax)}
}

// Enabled is part of slog.Handler.
func (l *Logbook) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelInfo || l.next.Enabled(ctx, level)
}

// Handle is part of slog.Handler.
func (l *Logbook) Handle(ctx context.Context, r slog.Record) error {
	if r.Level >= slog.LevelInfo {
		line := api.LogLine{Time: r.Time, Level: r.Level.String()}
		var text strings.Builder
		text.WriteString(r.Message)
		add := func(a slog.Attr) bool {
			switch a.Key {
			case "node":
			case "role":
				line.Role = a.Value.String()
			default:
				if text.Len() < logLineMax {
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
		line.Text = strings.ToValidUTF8(line.Text[:min(len(line.Text), logLineMax)], "?")
		l.lines.Add(line)
	}
	if !l.next.Enabled(ctx, r.Level) {
		return nil
	}
	return l.next.Handle(ctx, r)
}

// WithAttrs is part of slog.Handler.
func (l *Logbook) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &Logbook{next: l.next.WithAttrs(attrs), lines: l.lines, attrs: append(l.attrs[:len(l.attrs):len(l.attrs)], attrs...)}
}

// WithGroup is part of slog.Handler. The logbook leaves out the names of groups.
func (l *Logbook) WithGroup(name string) slog.Handler {
	return &Logbook{next: l.next.WithGroup(name), lines: l.lines, attrs: l.attrs}
}

// logQuery asks a node for the log of a role.
type logQuery struct {
	Role   string `json:"role"`
	Last   int    `json:"last"` // how many of the kept lines
	Follow bool   `json:"follow"`
}

// answerLogs tells the last lines of a role, and with Follow also new ones, until the caller has gone.
func (f follower) answerLogs(ctx context.Context, in json.RawMessage, tell func(any) error) error {
	var q logQuery
	if err := json.Unmarshal(in, &q); err != nil {
		return err
	}
	if f.cfg.Logbook == nil {
		return nil
	}
	pick := func(lines []api.LogLine) (picked []api.LogLine) {
		for _, line := range lines {
			if line.Role == q.Role {
				line.Node = string(f.cfg.Self.ID)
				picked = append(picked, line)
			}
		}
		return picked
	}
	lines, _, next, more := f.cfg.Logbook.lines.After(0)
	told := pick(lines)
	told = told[max(0, len(told)-q.Last):]
	for {
		for part := range slices.Chunk(told, peers.FollowedMax/4) {
			if err := tell(part); err != nil {
				return err
			}
		}
		if !q.Follow {
			return nil
		}
		if err := peers.Await(ctx, more, tell); err != nil {
			return err
		}
		var missed uint64
		lines, missed, next, more = f.cfg.Logbook.lines.After(next)
		told = pick(lines)
		if missed > 0 {
			told = append([]api.LogLine{{Node: string(f.cfg.Self.ID), Missed: int(missed)}}, told...)
		}
	}
}

// logsOf names the role whose log is asked for. Roles of one name share a log, so a token for one pipeline must not read it.
type logsOf struct {
	Role   string `query:"role" required:"true" doc:"ROLE or PIPELINE/ROLE"`
	Last   int    `query:"last" default:"100" minimum:"0" doc:"how many of the last lines of each node"`
	Follow bool   `query:"follow" doc:"go on with the lines that come"`
}

// logs tells the log of a role from all nodes.
func (f follower) logs(ctx context.Context, in *logsOf, tell func(...api.LogLine) error) (err error) {
	q := logQuery{Last: in.Last, Follow: in.Follow}
	if q.Role, err = names.Role(f.cfg.Consensus.State(), in.Role); err != nil {
		return err
	}
	return peers.Follow(ctx, f.cfg.Peers, "logs", q, q.Follow, func(told []api.LogLine, missed uint64) error {
		if missed > 0 {
			told = append(told, api.LogLine{Node: string(f.cfg.Self.ID), Missed: int(missed)})
		}
		return tell(told...)
	})
}

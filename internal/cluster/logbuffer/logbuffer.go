// Package logbuffer retains the recent log lines of a node in memory, for `weir logs`.
package logbuffer

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"weir/internal/base/plainlog"
	"weir/internal/base/recent"
)

const (
	// maxLines is the number of lines that a node retains for `weir logs`. Lines are truncated to maxLineBytes,
	// so the buffer holds at most 4 MiB.
	maxLines     = 2048
	maxLineBytes = 2 << 10
)

// Line is a retained log line.
type Line struct {
	Time  time.Time
	Level string
	Role  string // "" if the line concerns no role
	Text  string // the message, followed by its key=value attributes
}

// Buffer is an in-memory buffer of a node's recent log lines, from which `weir logs` is served. It is a slog.Handler
// that retains lines of level Info and above, and forwards every line to another handler.
type Buffer struct {
	next  slog.Handler
	lines *recent.Values[Line]
	attrs []slog.Attr // accumulated by WithAttrs
}

// New returns a Buffer that forwards all lines to next.
func New(next slog.Handler) *Buffer {
	return &Buffer{next: next, lines: recent.New[Line](maxLines)}
}

// Lines returns the retained lines.
func (l *Buffer) Lines() *recent.Values[Line] { return l.lines }

// Enabled implements slog.Handler.
func (l *Buffer) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelInfo || l.next.Enabled(ctx, level)
}

// Handle implements slog.Handler. The attribute "role" becomes a field of the stored line, "node" is omitted, and all
// other attributes are appended to the text.
func (l *Buffer) Handle(ctx context.Context, r slog.Record) error {
	if r.Level >= slog.LevelInfo {
		line := Line{Time: r.Time, Level: plainlog.ShownLevel(r.Level).String()}
		var text strings.Builder
		text.WriteString(r.Message)
		add := func(a slog.Attr) bool {
			switch a.Key {
			case "node":
			case "role":
				line.Role = a.Value.String()
			default:
				if text.Len() < maxLineBytes {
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
		line.Text = strings.ToValidUTF8(line.Text[:min(len(line.Text), maxLineBytes)], "?")
		l.lines.Add(line)
	}
	if !l.next.Enabled(ctx, r.Level) {
		return nil
	}
	return l.next.Handle(ctx, r)
}

// WithAttrs implements slog.Handler.
func (l *Buffer) WithAttrs(attrs []slog.Attr) slog.Handler {
	return &Buffer{next: l.next.WithAttrs(attrs), lines: l.lines, attrs: append(l.attrs[:len(l.attrs):len(l.attrs)], attrs...)}
}

// WithGroup implements slog.Handler. Stored lines omit group names.
func (l *Buffer) WithGroup(name string) slog.Handler {
	return &Buffer{next: l.next.WithGroup(name), lines: l.lines, attrs: l.attrs}
}

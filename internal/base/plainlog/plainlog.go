// Package plainlog writes a text log in which an entry can have a passage for people to read, such as a traceback. slog's
// text format would quote that into one line.
package plainlog

import (
	"context"
	"io"
	"log/slog"
	"strings"
)

// Key is the attribute that holds the passage. It takes the place of the entry's attribute "err". Other handlers treat
// it like any other attribute.
const Key = "detail"

// LevelPrint is the level of what the user's own code prints. It is shown wherever warnings are, but is named INFO.
const LevelPrint = slog.LevelWarn + 1

// ShownLevel returns the level under whose name an entry appears.
func ShownLevel(level slog.Level) slog.Level {
	if level == LevelPrint {
		return slog.LevelInfo
	}
	return level
}

// indent starts each line of a passage, so that no text from a program can pass for a log entry or a message of weir.
const indent = "    "

// NewHandler returns a handler like slog.TextHandler, which prints the passage of an entry below it. w must be safe
// for concurrent use.
func NewHandler(w io.Writer, level slog.Leveler) slog.Handler {
	return handler{Handler: slog.NewTextHandler(w, &slog.HandlerOptions{Level: level}), out: w}
}

type handler struct {
	slog.Handler
	out io.Writer
}

func (h handler) Handle(ctx context.Context, r slog.Record) error {
	r.Level = ShownLevel(r.Level)
	var passage string
	for a := range r.Attrs {
		if a.Key == Key {
			passage = a.Value.String()
		}
	}
	if passage == "" {
		return h.Handler.Handle(ctx, r)
	}
	entry := slog.NewRecord(r.Time, r.Level, r.Message, r.PC)
	for a := range r.Attrs {
		if a.Key != Key && a.Key != "err" {
			entry.AddAttrs(a)
		}
	}
	if err := h.Handler.Handle(ctx, entry); err != nil {
		return err
	}
	lines := strings.FieldsFunc(passage, func(c rune) bool { return c == '\n' || c == '\r' })
	_, err := io.WriteString(h.out, indent+strings.Join(lines, "\n"+indent)+"\n")
	return err
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return handler{h.Handler.WithAttrs(attrs), h.out}
}

func (h handler) WithGroup(name string) slog.Handler {
	return handler{h.Handler.WithGroup(name), h.out}
}

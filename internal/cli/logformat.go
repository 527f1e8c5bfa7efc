package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"os"
	"strings"
	"sync"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"weir/internal/base/terminal"
	"weir/internal/run/supervisor"
)

// wrapStderr returns the writer that the subcommand in args should use as stderr. Only the subcommands that run nodes
// have --log-format, and only their stderr is wrapped. Their output goes through stderrQueue, the process-wide
// buffer in front of the real stderr, and through a jsonLogWriter if the format is json. wrapStderr parses that flag
// ahead of cobra, so that errors in other flags have the requested format.
func wrapStderr(root *cobra.Command, args []string, stderr io.Writer) io.Writer {
	cmd, args, err := root.Find(args)
	if err != nil || cmd.Flags().Lookup("log-format") == nil {
		return stderr
	}
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.ParseErrorsAllowlist.UnknownFlags = true
	flags.SetOutput(io.Discard)
	format := flags.String("log-format", os.Getenv("WEIR_LOG_FORMAT"), "")
	helloFD := flags.String("hello-fd", "", "") // Only "weir up" passes this flag, to the nodes that it starts.
	_ = flags.Parse(args)                       // Cobra reports any error later.
	// stderrQueue keeps a slow reader of the process's real stderr from blocking the nodes. "weir sim" does without it,
	// because the queue's timers would disturb a simulation.
	if terminal.Unwrap(stderr) == stderrQueue.Out && cmd.Name() != "sim" {
		stderrQueue.JSON = *format == "json"
		stderr = terminal.WrapIfTerminal(stderrQueue)
	}
	if *format != "json" {
		return stderr
	}
	return &jsonLogWriter{out: terminal.Unwrap(stderr), startedByUp: *helloFD != ""}
}

// A jsonLogWriter is stderr under --log-format json, and ensures that every line of output is a JSON object. It passes
// the lines from newLogHandler through unchanged, and wraps any other message in one object, even if the message has
// several lines. It is safe for concurrent use.
type jsonLogWriter struct {
	out io.Writer
	// startedByUp is true in a node that "weir up" has started. Messages are then passed through as text, because the
	// parent needs a node's final error in that form and does the wrapping itself.
	startedByUp bool

	mu      sync.Mutex
	pending []byte // a message that still lacks its newline; protected by mu
}

func (w *jsonLogWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	message := append(w.pending, p...)
	if w.pending = nil; !bytes.HasSuffix(message, []byte("\n")) {
		w.pending, message = message, nil
	}
	w.mu.Unlock()
	text := strings.TrimRight(string(message), "\n")
	switch {
	case text == "":
	case w.startedByUp, strings.HasPrefix(text, supervisor.JSONLogPrefix) && !strings.Contains(text, "\n") && json.Valid(message):
		if _, err := io.WriteString(w.out, text+"\n"); err != nil {
			return 0, err
		}
	// A message with this prefix is a warning here. Fatal errors have the same prefix, but printFailure logs them directly.
	case strings.HasPrefix(text, supervisor.FatalErrorPrefix):
		w.writeEntry(slog.LevelWarn, strings.TrimPrefix(text[len(supervisor.FatalErrorPrefix):], "warning: "))
	default:
		w.writeEntry(slog.LevelInfo, text)
	}
	return len(p), nil
}

// writeEntry writes one log entry as a JSON object.
func (w *jsonLogWriter) writeEntry(level slog.Level, message string, args ...any) {
	slog.New(slog.NewJSONHandler(w.out, nil)).Log(context.Background(), level, message, args...)
}

// logsJSON reports whether stderr, which may be wrapped in a console, uses --log-format json.
func logsJSON(stderr io.Writer) bool {
	if con, ok := stderr.(*terminal.Console); ok {
		stderr = con.Out
	}
	_, ok := stderr.(*jsonLogWriter)
	return ok
}

// newLogHandler returns a slog handler that writes to stderr in the format of --log-format. stderr may be wrapped in a
// console.
func newLogHandler(stderr io.Writer, level slog.Level) slog.Handler {
	if logsJSON(stderr) {
		return slog.NewJSONHandler(stderr, &slog.HandlerOptions{Level: level, ReplaceAttr: formatAttrAsText})
	}
	return slog.NewTextHandler(stderr, &slog.HandlerOptions{Level: level})
}

// formatAttrAsText makes the JSON log spell a value as the text log does: a duration becomes "1.5s" instead of a number
// of nanoseconds, and a byte slice becomes text instead of base64.
func formatAttrAsText(_ []string, a slog.Attr) slog.Attr {
	if a.Value.Kind() == slog.KindTime {
		return a
	}
	switch v := a.Value.Any().(type) {
	case fmt.Stringer:
		return slog.String(a.Key, fmt.Sprint(v))
	case []byte:
		return slog.String(a.Key, string(v))
	}
	return a
}

// printFailure prints the reason why the process is about to exit with code.
func printFailure(stderr io.Writer, code int, reason string) {
	if w, ok := stderr.(*jsonLogWriter); ok && !w.startedByUp {
		w.writeEntry(slog.LevelError, reason, "exit", code)
		return
	}
	fmt.Fprintf(stderr, "%s%s\n", supervisor.FatalErrorPrefix, reason)
}

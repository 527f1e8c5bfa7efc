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

	"weir/internal/base/plainlog"
	"weir/internal/base/terminal"
	"weir/internal/failure/exitcode"
	"weir/internal/run/supervisor"
)

// wrapStderr returns the writer that the subcommand in args should use as stderr. Only the subcommands that run nodes
// have --log-format, and only their stderr is wrapped, in up to two layers:
//
//   - The global stderrQueue buffers the output, so that a slow reader of the real stderr does not block the nodes.
//   - A jsonLogWriter converts the output, if the format is json.
//
// wrapStderr parses --log-format ahead of cobra, so that errors in other flags have the requested format.
func wrapStderr(root *cobra.Command, args []string, stderr io.Writer) io.Writer {
	cmd, args, err := root.Find(args)
	if err != nil || cmd.Flags().Lookup("log-format") == nil {
		return stderr
	}
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.ParseErrorsAllowlist.UnknownFlags = true
	flags.SetOutput(io.Discard)
	format := flags.String("log-format", os.Getenv("WEIR_LOG_FORMAT"), "")
	// "weir up" passes --hello-fd to each node that it starts, as the descriptor on which the node reports its address. Here
	// the flag only shows that this process is such a node.
	helloFD := flags.String("hello-fd", "", "")
	_ = flags.Parse(args) // Cobra reports any error later.
	// On a terminal, stderr has a filter that replaces control characters. terminal.Unwrap removes that filter, and
	// WrapIfTerminal adds it. Use the queue only if the writer underneath is the real stderr. "weir sim" does without it,
	// because the queue's timers would interfere with the simulator's virtual time.
	if terminal.Unwrap(stderr) == stderrQueue.Out && !isSimCommand(cmd) {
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
	// startedByUp is true in a node that "weir up" has started. Messages are then passed through as text. The parent process
	// reads this node's stderr, recognizes the error of a failed node by its text prefix, and converts to JSON itself.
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
	// FatalErrorPrefix is "weir: ", with which warnings begin too. Only warnings arrive here, because printFailure passes a
	// fatal error straight to writeEntry.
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

// logsJSON reports whether stderr uses --log-format json. stderr may be wrapped in a terminal.Console, the writer that
// keeps progress lines below the log.
func logsJSON(stderr io.Writer) bool {
	if console, ok := stderr.(*terminal.Console); ok {
		stderr = console.Out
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
	return plainlog.NewHandler(stderr, level)
}

// formatAttrAsText makes the JSON log spell a value as the text log does: a duration becomes "1.5s" instead of a number
// of nanoseconds, and a byte slice becomes text instead of base64.
func formatAttrAsText(_ []string, a slog.Attr) slog.Attr {
	if a.Value.Kind() == slog.KindTime {
		return a
	}
	switch v := a.Value.Any().(type) {
	case slog.Level:
		return slog.String(a.Key, plainlog.ShownLevel(v).String())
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
	if code == exitcode.Config && terminal.IsInteractive(stderr) {
		reason = choicesOnOwnLines.Replace(reason)
	}
	fmt.Fprintf(stderr, "%s%s\n", supervisor.FatalErrorPrefix, reason)
}

// choicesOnOwnLines lays out the choices of a rejection for a person. A log keeps each error on one line.
var choicesOnOwnLines = strings.NewReplacer(": to ", ":\n  to ", "; to ", ";\n  to ", "; if ", ";\n  if ")

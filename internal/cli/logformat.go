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

// stderrFor returns stderr in the format that a command line asks for. It looks before cobra parses the line, so that an error in
// another flag has that format too. A verb that runs nodes writes through stderrQueue.
func stderrFor(root *cobra.Command, args []string, stderr io.Writer) io.Writer {
	cmd, args, err := root.Find(args)
	if err != nil || cmd.Flags().Lookup("log-format") == nil {
		return stderr
	}
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.ParseErrorsAllowlist.UnknownFlags = true
	flags.SetOutput(io.Discard)
	format := flags.String("log-format", os.Getenv("WEIR_LOG_FORMAT"), "")
	ofUp := flags.String("hello-fd", "", "")
	_ = flags.Parse(args)                                                  // cobra reports what is wrong
	if terminal.Unwrap(stderr) == stderrQueue.Out && cmd.Name() != "sim" { // The queue's timers would change a simulated run.
		stderrQueue.JSON = *format == "json"
		stderr = terminal.WrapIfTerminal(stderrQueue)
	}
	if *format != "json" {
		return stderr
	}
	return &jsonLog{out: terminal.Unwrap(stderr), ofUp: *ofUp != ""}
}

// jsonLog is stderr under --log-format json. It passes on the lines of logHandler, and makes an object of every other message,
// however many lines that has. Write may be called concurrently.
type jsonLog struct {
	out  io.Writer
	ofUp bool // the reader is weir up, which needs a node's last words as text, and makes the objects itself

	mu      sync.Mutex
	pending []byte // a message whose newline has not come yet
}

func (j *jsonLog) Write(p []byte) (int, error) {
	j.mu.Lock()
	message := append(j.pending, p...)
	if j.pending = nil; !bytes.HasSuffix(message, []byte("\n")) {
		j.pending, message = message, nil
	}
	j.mu.Unlock()
	text := strings.TrimRight(string(message), "\n")
	switch {
	case text == "":
	case j.ofUp, strings.HasPrefix(text, supervisor.JSONLogPrefix) && !strings.Contains(text, "\n") && json.Valid(message):
		if _, err := io.WriteString(j.out, text+"\n"); err != nil {
			return 0, err
		}
	case strings.HasPrefix(text, supervisor.FatalErrorPrefix):
		j.say(slog.LevelWarn, strings.TrimPrefix(text[len(supervisor.FatalErrorPrefix):], "warning: "))
	default:
		j.say(slog.LevelInfo, text)
	}
	return len(p), nil
}

// say writes one object.
func (j *jsonLog) say(level slog.Level, message string, args ...any) {
	slog.New(slog.NewJSONHandler(j.out, nil)).Log(context.Background(), level, message, args...)
}

// logsJSON reports whether stderr, or a console on it, has the format json.
func logsJSON(stderr io.Writer) bool {
	if con, ok := stderr.(*terminal.Console); ok {
		stderr = con.Out
	}
	_, ok := stderr.(*jsonLog)
	return ok
}

// logHandler returns the handler of a log on stderr, or on a console on it.
func logHandler(stderr io.Writer, level slog.Level) slog.Handler {
	if logsJSON(stderr) {
		return slog.NewJSONHandler(stderr, &slog.HandlerOptions{Level: level, ReplaceAttr: asInText})
	}
	return slog.NewTextHandler(stderr, &slog.HandlerOptions{Level: level})
}

// asInText gives a value the spelling that the text log has, such as 1.5s, where JSON would show how it is stored.
func asInText(_ []string, a slog.Attr) slog.Attr {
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

// sayFailure prints why the process is about to exit with code.
func sayFailure(stderr io.Writer, code int, reason string) {
	if j, ok := stderr.(*jsonLog); ok && !j.ofUp {
		j.say(slog.LevelError, reason, "exit", code)
		return
	}
	fmt.Fprintf(stderr, "%s%s\n", supervisor.FatalErrorPrefix, reason)
}

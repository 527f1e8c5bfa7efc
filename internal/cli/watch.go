package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"weir/internal/base/terminal"
	"weir/internal/failure/exitcode"
	"weir/node/api"
)

const (
	// watchInterval is how often a liveView is refreshed.
	watchInterval = time.Second
	// clearScreen is the ANSI sequence that moves the cursor to the top left corner and clears the screen.
	clearScreen = "\x1b[H\x1b[2J"
)

// A liveView is output that is printed once or refreshed every second, as by "weir status --watch" and "weir top".
type liveView struct {
	render func(context.Context) (string, error) // fetches the current data and formats it
	asJSON bool
	addr   string // the value of --addr
}

// printOnce renders the view and writes it to w.
func (v liveView) printOnce(ctx context.Context, w io.Writer) error {
	text, err := v.render(ctx)
	if err == nil {
		_, err = io.WriteString(w, text)
	}
	return err
}

// watch refreshes the view until ctx is done. It keeps polling after transient errors, since a node may come back. The
// error is then shown in place of the view or, if the view is JSON, on stderr. If the node has stopped because its run
// has ended, the outcome is shown instead.
func (v liveView) watch(ctx context.Context, w, stderr io.Writer) error {
	tick := time.NewTicker(watchInterval)
	defer tick.Stop()
	// prefix is written before the first refresh, and separator before each later one.
	prefix, separator := "", "\n"
	switch {
	case v.asJSON:
		separator = ""
	case terminal.IsInteractive(w):
		prefix, separator = clearScreen, clearScreen
	}
	var last api.Status
	for ; ; prefix = separator {
		// If this poll fails, render reports why.
		if st := new(api.Status); !v.asJSON && callNode(ctx, v.addr, "GET /v1/status?watch=true", nil, st) == nil {
			last = *st
		}
		text, err := v.render(ctx)
		apiErr, _ := errors.AsType[*api.Error](err)
		switch {
		case ctx.Err() != nil:
			return exitcode.ErrInterrupted
		// Retrying cannot fix a malformed node address, or a request that the node has rejected.
		case errors.Is(err, api.ErrAddress), apiErr != nil && apiErr.Status < http.StatusInternalServerError && !apiErr.Temporary():
			return err
		case err != nil && v.asJSON:
			fmt.Fprintf(stderr, "weir: %v; retrying\n", err)
		case err != nil && last.HasEnded():
			text = formatEndOfRun(last)
		case err != nil:
			text = fmt.Sprintf("%v; retrying\n", err)
		}
		// If w is a SafeWriter, it replaces control characters so that data cannot manipulate the terminal. That would also
		// destroy clearScreen. The write below therefore bypasses the SafeWriter, and the text is sanitized here instead.
		if _, ok := w.(terminal.SafeWriter); ok {
			text = terminal.Sanitize(text)
		}
		// Each refresh is a single write, so that the reader of a pipe gets it in one piece and a terminal does not flicker.
		if _, err := io.WriteString(terminal.Unwrap(w), prefix+text); err != nil {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return exitcode.ErrInterrupted
		}
	}
}

// formatEndOfRun returns a line with the outcome of each pipeline.
func formatEndOfRun(st api.Status) (text string) {
	for _, p := range st.Pipelines {
		text += strings.TrimSuffix(fmt.Sprintf("%s %s: %s", p.Name, p.State, p.Reason), ": ") + "\n"
	}
	return text
}

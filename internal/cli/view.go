package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"weir/internal/exit"
	"weir/internal/terminal"
	"weir/node/api"
)

const (
	// watchEvery is how often a view is shown.
	watchEvery = time.Second
	// clearScreen moves a terminal's cursor to its first place and wipes all behind it.
	clearScreen = "\x1b[H\x1b[2J"
)

// view is something that is shown once, or each second.
type view struct {
	text func(context.Context) (string, error)
	json bool
}

// show shows the view once.
func (v view) show(ctx context.Context, w io.Writer) error {
	text, err := v.text(ctx)
	if err == nil {
		_, err = io.WriteString(w, text)
	}
	return err
}

// watch shows the view again and again until ctx is done. A node that does not answer may
// come back: what is wrong is shown in place of the view, or beside the JSON.
func (v view) watch(ctx context.Context, w, errs io.Writer) error {
	tick := time.NewTicker(watchEvery)
	defer tick.Stop()
	before, between := "", "\n"
	switch {
	case v.json:
		between = ""
	case terminal.Interactive(w):
		before, between = clearScreen, clearScreen
	}
	for ; ; before = between {
		text, err := v.text(ctx)
		refused, _ := errors.AsType[*api.Error](err)
		switch {
		case ctx.Err() != nil:
			return exit.ErrInterrupted
		case errors.Is(err, api.ErrAddress), refused != nil && refused.Status < http.StatusInternalServerError && !refused.Temporary():
			return err
		case err != nil && v.json:
			fmt.Fprintf(errs, "weir: %v; asking again\n", err)
		case err != nil:
			text = fmt.Sprintf("%v; asking again\n", err)
		}
		if _, ok := w.(terminal.Screen); ok {
			text = terminal.Printable(text)
		}
		// One write for each block: whoever reads a pipe gets it whole, and a terminal does not flicker.
		if _, err := io.WriteString(terminal.Bare(w), before+text); err != nil {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return exit.ErrInterrupted
		}
	}
}

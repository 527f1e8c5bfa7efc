package cli

import (
	"fmt"
	"io"

	"weir/internal/plan"
	"weir/node/api"
)

// writePendingWork adds to a run's summary what the run leaves for the next one. A tap with `until: end` stops at the
// current end of input that is still growing. An unfinished line or multi-line log event, and windows that are still
// open, must then wait for more input.
func writePendingWork(w io.Writer, p *plan.Plan, status api.Pipeline) {
	writeLine := func(format string, args ...any) { fmt.Fprintf(w, "  waits  %s\n", fmt.Sprintf(format, args...)) }
	for _, t := range status.Taps {
		if t.OpenBytes > 0 { // the size of the unfinished line or event
			writeLine("%s of role %s, for the end of a line or an event", api.Size(t.OpenBytes), t.Role)
		}
	}
	for _, watermark := range status.Watermarks {
		// SuspendsAtEnd is true for a role downstream of an `until: end` tap. Only such a role leaves its windows open for the
		// next run. HeldBy names the partition or file that holds the watermark back, and is empty if none does. Time is empty
		// if no window has closed yet.
		switch {
		case !p.SuspendsAtEnd(watermark.Role), watermark.HeldBy == "":
		case watermark.Time == "":
			writeLine("all windows of role %s, for later lines of %s", watermark.Role, watermark.HeldBy)
		default:
			writeLine("the windows of role %s that end after %s, for later lines of %s", watermark.Role, watermark.Time, watermark.HeldBy)
		}
	}
}

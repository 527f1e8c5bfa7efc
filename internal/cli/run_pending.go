package cli

import (
	"fmt"
	"io"

	"weir/internal/plan"
	"weir/node/api"
)

// writePendingWork adds to a run's summary the input that cannot be processed until a later run. A tap with `until: end`
// reads input that is still growing, and stops at its current end. An unfinished line or multi-line log event, and time
// windows that are still open, must then wait for more input.
func writePendingWork(w io.Writer, p *plan.Plan, status api.Pipeline) {
	writeLine := func(format string, args ...any) { fmt.Fprintf(w, "  waits  %s\n", fmt.Sprintf(format, args...)) }
	for _, t := range status.Taps {
		if t.OpenBytes > 0 { // the size of the unfinished line or event
			writeLine("%s of role %s, for the end of a line or an event", api.Size(t.OpenBytes), t.Role)
		}
	}
	for _, watermark := range status.Watermarks {
		// Report a role's open windows only if both of these hold:
		//
		//   - The role is downstream of an `until: end` tap, so that it leaves windows open for the next run (SuspendsAtEnd).
		//   - Some partition or file, which HeldBy names, is furthest behind and keeps the watermark from advancing.
		switch {
		case !p.SuspendsAtEnd(watermark.Role), watermark.HeldBy == "":
		case watermark.Time == "": // No window has closed yet.
			writeLine("all windows of role %s, for later lines of %s", watermark.Role, watermark.HeldBy)
		default:
			writeLine("the windows of role %s that end after %s, for later lines of %s", watermark.Role, watermark.Time, watermark.HeldBy)
		}
	}
}

package cli

import (
	"fmt"
	"io"

	"weir/internal/plan"
	"weir/node/api"
)

// writeWaits says what a run with until: end leaves to the next one.
func writeWaits(w io.Writer, p *plan.Plan, status api.Pipeline) {
	say := func(format string, args ...any) { fmt.Fprintf(w, "  waits  %s\n", fmt.Sprintf(format, args...)) }
	for _, t := range status.Taps {
		if t.OpenBytes > 0 {
			say("%s of role %s, for the end of a line or an event", api.Size(t.OpenBytes), t.Role)
		}
	}
	for _, mark := range status.Watermarks {
		switch {
		case !p.SuspendsAtEnd(mark.Role), mark.HeldBy == "":
		case mark.Time == "":
			say("all windows of role %s, for later lines of %s", mark.Role, mark.HeldBy)
		default:
			say("the windows of role %s that end after %s, for later lines of %s", mark.Role, mark.Time, mark.HeldBy)
		}
	}
}

package cli

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"weir/internal/base/cron"
	"weir/internal/base/terminal"
	"weir/node/api"
)

// runsShown is how many runs of a pipeline the table has. The JSON has all that the cluster keeps.
const runsShown = 5

// writeSchedule shows the next and the last runs of a pipeline, in the zone of its schedule.
func writeSchedule(b *strings.Builder, p api.Pipeline) {
	s := p.Schedule
	if s == nil {
		return
	}
	zone, err := cron.LoadZone(s.Zone)
	if err != nil { // The node knows a newer zone than this program.
		zone = time.UTC
	}
	at := func(ms int64, absent string) string {
		if ms == 0 {
			return absent
		}
		return time.UnixMilli(ms).In(zone).Format(time.DateTime + " MST")
	}
	fmt.Fprintf(b, "\n%s: schedule %q, next run %s, last success %s\n", p.Name, s.Cron, at(s.NextMS, "not set yet"), at(s.LastSuccessMS, "never"))
	t := terminal.NewTable("RUN", "STATE", "DUE", "STARTED", ">TOOK", "NOTE")
	for _, run := range s.Runs[:min(len(s.Runs), runsShown)] {
		took := "-"
		if run.Ended() {
			took = micros((run.EndedMS - run.StartedMS) * 1000)
		}
		note := run.Reason
		if run.Job != "" {
			note = "weir jobs show " + run.Job
		}
		t.AddRow(strconv.FormatUint(run.Number, 10), string(run.State), at(run.DueMS, "triggered"), at(run.StartedMS, "-"), took, oneLine(note, 2*reasonShown))
	}
	if !t.IsEmpty() {
		t.Render(b, "")
	}
}

package cli

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"weir/internal/base/clockskew"
	"weir/internal/base/cron"
	"weir/internal/base/terminal"
	"weir/node/api"
)

// maxRunsShown is how many of a scheduled pipeline's runs "weir status" lists. Its JSON output has all the runs that the
// cluster retains.
const maxRunsShown = 5

// writeSchedule writes the section of "weir status" for a pipeline with a cron schedule: the next run and a table of
// the latest ones. Times are in the schedule's time zone. It writes nothing for a pipeline without a schedule.
func writeSchedule(b *strings.Builder, p api.Pipeline) {
	s := p.Schedule
	if s == nil {
		return
	}
	zone, err := cron.LoadZone(s.Zone)
	if err != nil { // The node knows a time zone that this machine's database lacks.
		zone = time.UTC
	}
	formatTime := func(ms int64, ifZero string) string {
		if ms == 0 {
			return ifZero
		}
		return time.UnixMilli(ms).In(zone).Format(time.DateTime + " MST")
	}
	fmt.Fprintf(b, "\n%s: schedule %q, next run %s, last success %s\n", p.Name, s.Cron,
		formatTime(s.NextMS, "not set yet"), formatTime(s.LastSuccessMS, "never"))
	if len(s.Runs) > 0 && clockskew.InFuture(s.Runs[0].StartedMS) {
		b.WriteString("the last run is in the future: the leader's clock was wrong, or this machine's is\n")
	}
	t := terminal.NewTable("RUN", "STATE", "DUE", "STARTED", ">TOOK", "NOTE") // ">" right-aligns a column.
	for _, run := range s.Runs[:min(len(s.Runs), maxRunsShown)] {
		took := "-"
		if run.Ended() {
			took = formatMicros((run.EndedMS - run.StartedMS) * 1000)
		}
		note := run.Reason // why the run failed, if it did
		if run.Job != "" { // The run submitted a job, so point to the command that shows the details.
			note = "weir jobs show " + run.Job
		}
		// A run that was started manually has no due time, and is shown as "triggered".
		t.AddRow(strconv.FormatUint(run.Number, 10), string(run.State), formatTime(run.DueMS, "triggered"), formatTime(run.StartedMS, "-"),
			took, truncateToLine(note, 2*maxReasonWidth))
	}
	if !t.IsEmpty() {
		t.Render(b, "")
	}
}

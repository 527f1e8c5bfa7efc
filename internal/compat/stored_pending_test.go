package compat

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"weir/internal/tier"
	"weir/node/api"
)

// The fixtures in this file are data directories from earlier releases that hold pending work: queued jobs, and a
// schedule.

// TestStoredBacklog finishes the jobs in a stored backlog file. Every tenth job has a delay of several years.
func TestStoredBacklog(t *testing.T) {
	tier.In(t, tier.Gate, tier.E2E)
	t.Parallel()
	const jobs, delay = 32, 80_000 * time.Hour
	for _, release := range inThisTier(stateReleases) {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			s := unpackFixture(t, release+"-backlog")
			p := s.start(currentBinary, startArgs...)
			s.await("the pipeline to run", func() bool { return pipelineState(s) == "running" })
			var list api.Jobs
			must(t, json.Unmarshal([]byte(s.run(currentBinary, "jobs", "list", "--json")), &list))
			if len(list.Jobs) != jobs {
				t.Fatalf("there are %d jobs, want %d", len(list.Jobs), jobs)
			}
			wait := []string{"jobs", "wait"}
			for _, job := range list.Jobs {
				n, err := strconv.Atoi(strings.TrimPrefix(job.ID, "job"))
				must(t, err)
				if job.Priority != n%3 {
					t.Errorf("%s has the priority %d, want %d", job.ID, job.Priority, n%3)
				}
				if n%10 == 0 {
					due := time.UnixMilli(job.AtMS)
					if got := due.Sub(time.UnixMilli(job.AcceptedMS)).Round(time.Hour); got != delay {
						t.Errorf("%s has the delay %s, want %s", job.ID, got, delay)
					}
					if time.Now().Before(due) && job.State != "scheduled" {
						t.Errorf("%s is %s before its time", job.ID, job.State)
					}
				}
				wait = append(wait, job.ID)
			}
			s.run(currentBinary, "jobs", "retry", "p", "--state", "scheduled")
			checkEachLineOnce(t, s.run(currentBinary, wait...), jobs, func(n int) string { return fmt.Sprintf(`{"held":%d,"text":"%040000d"}`+"\n", n, 0) })
			s.stop(p)
		})
	}
}

// TestStoredSchedule finishes the second run of a stored schedule, and triggers another run.
func TestStoredSchedule(t *testing.T) {
	tier.In(t, tier.Gate, tier.E2E)
	t.Parallel()
	r := storedRun{lines: 60}
	for _, release := range inThisTier(stateReleases) {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			s := unpackFixture(t, release+"-schedule")
			p := s.start(currentBinary, startArgs...)
			var schedule api.Schedule
			s.await("the end of the runs", func() bool {
				st := s.status(currentBinary)
				if !st.Quorum || len(st.Pipelines) != 1 || st.Pipelines[0].Schedule == nil {
					return false
				}
				schedule = *st.Pipelines[0].Schedule
				return schedule.NextMS > time.Now().UnixMilli() && !slices.ContainsFunc(schedule.Runs, func(r api.Run) bool { return !r.Ended() })
			})
			if schedule.Cron != "0 3 29 2 *" || schedule.Zone != "Europe/Berlin" {
				t.Errorf("the schedule is %q in %s", schedule.Cron, schedule.Zone)
			}
			// The schedule may have become due since the fixture was created, which adds a run.
			triggered := slices.DeleteFunc(schedule.Runs, func(r api.Run) bool { return r.DueMS != 0 })
			if len(triggered) != 2 || triggered[0].Number != 2 || triggered[0].State != api.RunDone || triggered[1].State != api.RunDone {
				t.Errorf("the runs are %+v, want the two of the release, both done", triggered)
			}
			checkEachLineOnce(t, s.read("out.txt"), r.lines, r.line)

			s.write("in.txt", s.read("in.txt")+r.line(r.lines+1))
			s.run(currentBinary, "trigger", "p", "--wait")
			s.stop(p)
			checkEachLineOnce(t, s.read("out.txt"), r.lines+1, r.line)
			if slices.Contains(strings.Fields(s.read("worked")), "29") {
				t.Error("line 29 was read again, though the release had come to line 30")
			}
		})
	}
}

package state

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	"weir/topology"
)

// This file tracks the runs of pipelines that have a cron schedule. A run either lets the taps read their new input,
// or, if the schedule has a document, submits that document as a job. Runs never overlap.
//
// The state machine has no clock. Only the leader evaluates the cron expression, and it proposes the commands below.
// Each command names the due time or the run that the leader has seen, and has no effect once that has changed. A
// command can therefore safely be proposed twice, or by two leaders.

const (
	kindSetFirstDueTime Kind = "arm"
	kindStartDueRun     Kind = "start_due"
	kindStartRunNow     Kind = "start_now"
	kindDeferRunFailure Kind = "flaw_run"
	kindEndRun          Kind = "end_run"

	// maxRunHistory is the number of runs that a pipeline remembers, and maxRunReasonChars is the length at which their
	// failure reasons are truncated.
	maxRunHistory     = 10
	maxRunReasonChars = 1000
)

// RunState is the status of a run.
type RunState string

// The states of a run.
const (
	RunRunning RunState = "running"
	RunDone    RunState = "done"
	RunFailed  RunState = "failed"
)

// Run is one run of a schedule. All times are in Unix milliseconds.
type Run struct {
	Number    uint64   `json:"number"`           // counts from 1
	DueMS     int64    `json:"due_ms,omitempty"` // 0 if it was started manually, by StartNow
	StartedMS int64    `json:"started_ms"`
	EndedMS   int64    `json:"ended_ms,omitempty"`
	State     RunState `json:"state"`
	Reason    string   `json:"reason,omitempty"`    // why it failed
	ExitCode  int      `json:"exit_code,omitempty"` // exit code of the failure; 0 if unknown
	Job       string   `json:"job,omitempty"`       // ID of the job that the run submitted, if any
}

// Runs is the state and the recent history of a pipeline's schedule.
type Runs struct {
	NextMS      int64 `json:"next_ms,omitempty"`      // next due time; 0 until the leader sets the first one
	SucceededMS int64 `json:"succeeded_ms,omitempty"` // when the last successful run ended
	Last        []Run `json:"last,omitempty"`         // the most recent runs, oldest first

	// DeferredFailure is an error that does not stop the current run, but makes it count as failed when it ends.
	DeferredFailure Failure `json:"flaw,omitzero"`
}

// Newest returns the most recently started run, or the zero Run.
func (r Runs) Newest() Run {
	if len(r.Last) == 0 {
		return Run{}
	}
	return r.Last[len(r.Last)-1]
}

// Running reports whether a run has started and not ended.
func (r Runs) Running() bool { return r.Newest().State == RunRunning }

// BetweenRuns reports whether the taps are idle until the next scheduled run. That applies only to a schedule that
// lets the taps read (Schedule.Reads), as opposed to one that submits jobs.
func (p Pipeline) BetweenRuns() bool { return p.Schedule.Reads() && !p.Runs.Running() }

// Round returns a number that changes with each run, and when a schedule is added or removed. Nodes restart the
// pipeline's roles whenever it changes, so that each run opens its taps and sinks anew. It is 0 unless the taps read on
// a schedule.
func (p Pipeline) Round() uint64 {
	if !p.Schedule.Reads() {
		return 0
	}
	return p.Runs.Newest().Number + 1
}

// RunChange holds the arguments of the commands that concern runs.
type RunChange struct {
	Created  uint64 `json:"created"`           // log index at which the proposer's pipeline was created
	Number   uint64 `json:"number,omitempty"`  // the newest run that the proposer has seen
	SeenMS   int64  `json:"seen_ms,omitempty"` // the Runs.NextMS that the proposer has seen
	DueMS    int64  `json:"due_ms,omitempty"`  // the due time of the run to start
	NextMS   int64  `json:"next_ms,omitempty"` // the new value of Runs.NextMS
	Reason   string `json:"reason,omitempty"`
	ExitCode int    `json:"exit_code,omitempty"`
}

// runCommand returns a command that is conditional on the state of p that the proposer has seen. Command.At holds the
// version of that pipeline.
func runCommand(kind Kind, p Pipeline, nowMS int64, c RunChange) Command {
	c.Created = p.Created
	c.Number = p.Runs.Newest().Number
	c.SeenMS = p.Runs.NextMS
	return Command{Version: commandVersion, Kind: kind, Name: p.Name, At: p.Version, NowMS: nowMS, Run: &c}
}

// SetFirstDue returns a command that sets the first due time of a new or changed schedule.
func SetFirstDue(p Pipeline, nextMS int64) Command {
	return runCommand(kindSetFirstDueTime, p, 0, RunChange{NextMS: nextMS})
}

// StartDue returns a command that starts the run due at dueMS. Due times between p's Runs.NextMS and dueMS are skipped.
func StartDue(p Pipeline, dueMS, nextMS, nowMS int64) Command {
	return runCommand(kindStartDueRun, p, nowMS, RunChange{DueMS: dueMS, NextMS: nextMS})
}

// StartNow returns a command that starts a run immediately, unless another has started since p was read. The due times
// are unaffected. The command is rejected if MayStart returns an error.
func StartNow(p Pipeline, nowMS int64) Command {
	return runCommand(kindStartRunNow, p, nowMS, RunChange{})
}

// DeferRunFailure returns a command that records a deferred failure: p's newest run continues, but counts as failed when it ends.
func DeferRunFailure(p Pipeline, f Failure) Command {
	return runCommand(kindDeferRunFailure, p, 0, RunChange{Reason: f.Reason, ExitCode: f.ExitCode})
}

// EndRun returns a command that ends p's newest run. The run counts as failed if reason is not empty, if it has a
// deferred failure, or if the pipeline has failed.
func EndRun(p Pipeline, nowMS int64, reason string) Command {
	return runCommand(kindEndRun, p, nowMS, RunChange{Reason: reason})
}

// MayStart returns an error if no run can start now.
func (p Pipeline) MayStart() error {
	switch {
	case p.Schedule.Cron == "":
		return fmt.Errorf("pipeline %s has no schedule", p.Name)
	case p.Removed:
		return fmt.Errorf("pipeline %s is being removed", p.Name)
	case p.Runs.Running():
		return fmt.Errorf("run %d of pipeline %s has not ended, and runs never overlap", p.Runs.Newest().Number, p.Name)
	case p.Paused:
		return fmt.Errorf("pipeline %s is paused: weir resume %[1]s", p.Name)
	}
	return nil
}

// applyRunCommand applies SetFirstDue, StartDue, StartNow, DeferRunFailure or EndRun.
func (s *State) applyRunCommand(c Command) error {
	p := s.mutablePipeline(c.Name)
	if p == nil || c.Run == nil || p.Created != c.Run.Created {
		return fmt.Errorf("there is no pipeline %s", c.Name)
	}
	switch {
	case p.Runs.Newest().Number != c.Run.Number: // stale: another run has started
	case c.Kind == kindStartRunNow:
		return s.startRun(p, Run{StartedMS: c.NowMS})
	case c.Kind == kindDeferRunFailure:
		if p.Runs.Running() {
			p.Runs.DeferredFailure = Failure{Reason: c.Run.Reason, ExitCode: c.Run.ExitCode}
		}
	// The command is stale if the pipeline's version is no longer c.At, the one that the proposer saw, or if the due time
	// has changed.
	case p.Version != c.At || p.Runs.NextMS != c.Run.SeenMS:
	case c.Kind == kindSetFirstDueTime:
		p.Runs.NextMS = c.Run.NextMS
	case c.Kind == kindStartDueRun:
		p.Runs.NextMS = c.Run.NextMS
		return s.startRun(p, Run{DueMS: c.Run.DueMS, StartedMS: c.NowMS})
	case p.Runs.Running(): // the only kind left is kindEndRun
		p.applyEndRun(c.NowMS, Failure{Reason: c.Run.Reason, ExitCode: c.Run.ExitCode})
	}
	return nil
}

// applyEndRun applies EndRun. Unless the pipeline has failed, it sets Delivered in the claim of each partition that was
// read to its end. That records that all whole-input roles have emitted their results for the partition's input.
func (p *Pipeline) applyEndRun(nowMS int64, failure Failure) {
	if p.Failed != nil {
		p.Runs.finishNewest(nowMS, Failure{Reason: cmp.Or(p.Failed.Reason, "the pipeline has failed"), ExitCode: p.Failed.ExitCode})
		return
	}
	p.Runs.finishNewest(nowMS, cmp.Or(failure, p.Runs.DeferredFailure))
	p.Claims = slices.Clone(p.Claims)
	for i := range p.Claims {
		p.Claims[i].Delivered = p.Claims[i].Done
	}
}

// startRun adds a run to the history and starts it. If it cannot start, it is recorded as failed.
func (s *State) startRun(p *Pipeline, run Run) error {
	err := p.MayStart()
	if err != nil {
		return err
	}
	if p.Schedule.Reads() {
		err = s.prepareRun(p)
	} else {
		run.Job, err = s.enqueueRunJob(p, run.StartedMS)
	}
	runs := &s.mutablePipeline(p.Name).Runs
	run.Number, run.State = runs.Newest().Number+1, RunRunning
	runs.Last = append(slices.Clone(runs.Last[max(0, len(runs.Last)+1-maxRunHistory):]), run)
	if err != nil {
		runs.finishNewest(run.StartedMS, Failure{Reason: err.Error()})
	}
	return nil
}

// prepareRun prepares a pipeline for a run in which its taps read. A failed pipeline resumes from its checkpoints if it
// can. It never returns to the start of its input automatically, because its sinks would receive all of that again.
func (s *State) prepareRun(p *Pipeline) error {
	if p.Failed != nil {
		if s.hasLostInput(*p) {
			return fmt.Errorf("the input of a role is lost, and only weir apply starts over: %s", p.Failed.Reason)
		}
		// Clear the failure, and readmit the nodes that were ejected as unhealthy.
		p.Failed, p.Ejected = nil, nil
	}
	// A new epoch lets a node tell that its own State is too old for a link from a sender that is already in the new run.
	s.Epoch++
	return nil
}

// hasLostInput reports whether input that a role with `mode: whole` had stored is permanently lost. A node that is
// merely unreachable does not count, because the run can wait for it.
func (s *State) hasLostInput(p Pipeline) bool {
	// The input is lost in two cases:
	//
	//   - A shard has lost its last replica.
	//   - The pipeline cannot resume from its checkpoints, which Resumes decides, and it has an unfinished partition that
	//     only a node that was declared lost could read.
	return slices.ContainsFunc(p.Shards, func(sh Shard) bool { return sh.Lost }) ||
		!s.Resumes(p) && slices.ContainsFunc(p.Claims, func(c Claim) bool { return !c.Done && !c.Shared && s.GaveUp(c.Holder) })
}

// enqueueRunJob submits the schedule's document as a job, and returns the job's ID.
func (s *State) enqueueRunJob(p *Pipeline, nowMS int64) (string, error) {
	job := Job{ID: "schedule-" + strconv.FormatUint(s.Index, 10), Doc: []byte(p.Schedule.Document), AcceptedMS: nowMS}
	q, err := s.editQueue(p.Name)
	if err != nil {
		return "", err
	}
	// editQueue creates a backlog if there is none, which must not stay in the State if it remains empty.
	defer q.dropEmptyBacklog()
	if q.FindAll([]Job{job})[job.ID] != nil {
		return "", fmt.Errorf("another job has the ID %s", job.ID)
	}
	rejections, err := q.enqueue([]Job{job})
	if err = cmp.Or(err, cmp.Or(rejections...)); err != nil {
		return "", err
	}
	return job.ID, nil
}

// finishRunIfJobEnded ends the current run if its job is among the ended jobs, and reports whether it did.
func (s *State) finishRunIfJobEnded(ended endedJobBatch) bool {
	p, _ := s.Pipeline(ended.pipeline)
	if !p.Runs.Running() {
		return false
	}
	for _, job := range ended.jobs {
		if job.ID != p.Runs.Newest().Job {
			continue
		}
		reason := ""
		if job.State == JobFailed && job.Failure != nil {
			reason = fmt.Sprintf("role %s: %s", job.Failure.Role, job.Failure.Reason)
		} else if job.State != JobDone {
			reason = "job " + string(job.State)
		}
		s.mutablePipeline(p.Name).Runs.finishNewest(job.EndedMS, Failure{Reason: reason})
		return true
	}
	return false
}

// finishNewest ends the newest run, which counts as failed if f has a reason.
func (r *Runs) finishNewest(nowMS int64, f Failure) {
	r.Last, r.DeferredFailure = slices.Clone(r.Last), Failure{}
	run := &r.Last[len(r.Last)-1]
	run.EndedMS = max(nowMS, run.StartedMS)
	run.State, run.Reason = RunFailed, fmt.Sprintf("%.*s", maxRunReasonChars, f.Reason)
	run.ExitCode = f.ExitCode
	if f.Reason == "" {
		run.State, r.SucceededMS = RunDone, run.EndedMS
	}
}

// runsForSchedule returns the run state to carry over into a version of p that has the schedule next. A run in progress
// continues, unless the schedule is removed or switches between reading and submitting a job.
func (p Pipeline) runsForSchedule(next topology.Schedule) Runs {
	if next.Cron == "" || next.Reads() != p.Schedule.Reads() {
		return Runs{}
	}
	if next.Cron != p.Schedule.Cron || next.Zone != p.Schedule.Zone {
		p.Runs.NextMS = 0
	}
	return p.Runs
}

// Schedules reports whether a command involves a schedule. Such a command raises the feature version to 4, so all nodes
// must support that version.
func (c Command) Schedules() bool {
	return c.Run != nil || c.Pipeline != nil && c.Pipeline.Schedule.Cron != ""
}

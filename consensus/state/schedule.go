package state

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	"weir/topology"
)

// The runs of a schedule. Only the leader reads the clock and the cron line. Each of its commands names the due time or the run that it
// has seen, and has no effect after that. So a command may be proposed twice, or by two leaders.

const (
	kindArm      Kind = "arm"
	kindStartDue Kind = "start_due"
	kindStartNow Kind = "start_now"
	kindFlawRun  Kind = "flaw_run"
	kindEndRun   Kind = "end_run"

	// runsKept is how many runs of a pipeline are remembered, and runReasonMax how many characters of each reason.
	runsKept     = 10
	runReasonMax = 1000
)

// RunState says how far a run is.
type RunState string

// The states of a run.
const (
	RunRunning RunState = "running"
	RunDone    RunState = "done"
	RunFailed  RunState = "failed"
)

// Run is one run of a schedule. Its times are Unix milliseconds.
type Run struct {
	Number    uint64   `json:"number"`           // from 1
	DueMS     int64    `json:"due_ms,omitempty"` // 0 = StartNow has started it
	StartedMS int64    `json:"started_ms"`
	EndedMS   int64    `json:"ended_ms,omitempty"`
	State     RunState `json:"state"`
	Reason    string   `json:"reason,omitempty"`    // why it failed
	ExitCode  int      `json:"exit_code,omitempty"` // of its failure; 0 = none is known
	Job       string   `json:"job,omitempty"`       // the ID of the job that it has submitted
}

// Runs is what the schedule of a pipeline has done.
type Runs struct {
	NextMS      int64 `json:"next_ms,omitempty"`      // the first due time that has no run yet; 0 = the leader has yet to Arm it
	SucceededMS int64 `json:"succeeded_ms,omitempty"` // when the last run that is done has ended
	Last        []Run `json:"last,omitempty"`         // oldest first

	Flaw Failure `json:"flaw,omitzero"` // why the run that is going on will count as failed
}

// Newest returns the run that started last, or zero.
func (r Runs) Newest() Run {
	if len(r.Last) == 0 {
		return Run{}
	}
	return r.Last[len(r.Last)-1]
}

// Running reports whether a run has started and not ended.
func (r Runs) Running() bool { return r.Newest().State == RunRunning }

// BetweenRuns reports whether the taps wait for a run of the schedule.
func (p Pipeline) BetweenRuns() bool { return p.Schedule.Reads() && !p.Runs.Running() }

// Round changes whenever all roles are to start again: with each run, and when a schedule comes or goes. Without one it is 0.
func (p Pipeline) Round() uint64 {
	if !p.Schedule.Reads() {
		return 0
	}
	return p.Runs.Newest().Number + 1
}

// RunChange is the part of a Command about runs.
type RunChange struct {
	Created  uint64 `json:"created"`           // of the pipeline
	Number   uint64 `json:"number,omitempty"`  // of the newest run that the proposer has seen
	SeenMS   int64  `json:"seen_ms,omitempty"` // the NextMS that it has seen
	DueMS    int64  `json:"due_ms,omitempty"`
	NextMS   int64  `json:"next_ms,omitempty"`
	Reason   string `json:"reason,omitempty"`
	ExitCode int    `json:"exit_code,omitempty"`
}

func runCommand(kind Kind, p Pipeline, nowMS int64, c RunChange) Command {
	c.Created = p.Created
	c.Number = p.Runs.Newest().Number
	c.SeenMS = p.Runs.NextMS
	return Command{Version: commandVersion, Kind: kind, Name: p.Name, At: p.Version, NowMS: nowMS, Run: &c}
}

// Arm gives a new or changed schedule its first due time.
func Arm(p Pipeline, nextMS int64) Command {
	return runCommand(kindArm, p, 0, RunChange{NextMS: nextMS})
}

// StartDue starts the run of a due time, and skips those between p's NextMS and it.
func StartDue(p Pipeline, dueMS, nextMS, nowMS int64) Command {
	return runCommand(kindStartDue, p, nowMS, RunChange{DueMS: dueMS, NextMS: nextMS})
}

// StartNow starts the run after p's newest, unless that has started already. The due times stay. It is refused as MayStart says.
func StartNow(p Pipeline, nowMS int64) Command {
	return runCommand(kindStartNow, p, nowMS, RunChange{})
}

// FlawRun lets p's newest run go on, and count as failed at its end.
func FlawRun(p Pipeline, f Failure) Command {
	return runCommand(kindFlawRun, p, 0, RunChange{Reason: f.Reason, ExitCode: f.ExitCode})
}

// EndRun ends p's newest run. It has failed if there is a reason, or the pipeline has failed.
func EndRun(p Pipeline, nowMS int64, reason string) Command {
	return runCommand(kindEndRun, p, nowMS, RunChange{Reason: reason})
}

// MayStart returns why no run can start now, or nil.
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

// changeRuns carries out Arm, StartDue, StartNow, FlawRun and EndRun.
func (s *State) changeRuns(c Command) error {
	p := s.editPipeline(c.Name)
	if p == nil || c.Run == nil || p.Created != c.Run.Created {
		return fmt.Errorf("there is no pipeline %s", c.Name)
	}
	switch {
	case p.Runs.Newest().Number != c.Run.Number:
	case c.Kind == kindStartNow:
		return s.startRun(p, Run{StartedMS: c.NowMS})
	case c.Kind == kindFlawRun:
		if p.Runs.Running() {
			p.Runs.Flaw = Failure{c.Run.Reason, c.Run.ExitCode}
		}
	case p.Version != c.At || p.Runs.NextMS != c.Run.SeenMS:
	case c.Kind == kindArm:
		p.Runs.NextMS = c.Run.NextMS
	case c.Kind == kindStartDue:
		p.Runs.NextMS = c.Run.NextMS
		return s.startRun(p, Run{DueMS: c.Run.DueMS, StartedMS: c.NowMS})
	case p.Runs.Running():
		p.endRun(c.NowMS, Failure{c.Run.Reason, c.Run.ExitCode})
	}
	return nil
}

// endRun carries out EndRun.
func (p *Pipeline) endRun(nowMS int64, lack Failure) {
	if p.Failed != nil {
		p.Runs.end(nowMS, Failure{cmp.Or(p.Failed.Reason, "the pipeline has failed"), p.Failed.ExitCode})
		return
	}
	p.Runs.end(nowMS, cmp.Or(lack, p.Runs.Flaw))
	p.Claims = slices.Clone(p.Claims)
	for i := range p.Claims {
		p.Claims[i].Delivered = p.Claims[i].Done
	}
}

// startRun adds a run. One that cannot begin has failed at once.
func (s *State) startRun(p *Pipeline, run Run) error {
	err := p.MayStart()
	if err != nil {
		return err
	}
	if p.Schedule.Reads() {
		err = s.wake(p)
	} else {
		run.Job, err = s.submitDocument(p, run.StartedMS)
	}
	runs := &s.editPipeline(p.Name).Runs
	run.Number, run.State = runs.Newest().Number+1, RunRunning
	runs.Last = append(slices.Clone(runs.Last[max(0, len(runs.Last)+1-runsKept):]), run)
	if err != nil {
		runs.end(run.StartedMS, Failure{Reason: err.Error()})
	}
	return nil
}

// wake readies a pipeline for a run. A failed one goes on, but never starts over unasked: its sinks would get all earlier input again.
func (s *State) wake(p *Pipeline) error {
	if p.Failed != nil {
		if s.hasLostInput(*p) {
			return fmt.Errorf("the input of a role is lost, and only weir apply starts over: %s", p.Failed.Reason)
		}
		p.Failed, p.Ejected = nil, nil
	}
	s.Epoch++
	return nil
}

// hasLostInput reports whether the lines that a whole role held are gone for good. A run waits for a node that is only away.
func (s *State) hasLostInput(p Pipeline) bool {
	return slices.ContainsFunc(p.Shards, func(sh Shard) bool { return sh.Lost }) ||
		!s.GoesOn(p) && slices.ContainsFunc(p.Claims, func(c Claim) bool { return !c.Done && !c.Shared && s.GaveUp(c.Holder) })
}

// submitDocument enqueues the job of a run, and returns its ID.
func (s *State) submitDocument(p *Pipeline, nowMS int64) (string, error) {
	job := Job{ID: "schedule-" + strconv.FormatUint(s.Index, 10), Doc: []byte(p.Schedule.Document), AcceptedMS: nowMS}
	q, err := s.editQueue(p.Name)
	if err != nil {
		return "", err
	}
	defer q.dropEmptyBacklog()
	if q.FindAll([]Job{job})[job.ID] != nil {
		return "", fmt.Errorf("another job has the ID %s", job.ID)
	}
	refusals, err := q.enqueue([]Job{job})
	if err = cmp.Or(err, cmp.Or(refusals...)); err != nil {
		return "", err
	}
	return job.ID, nil
}

// endJobRun ends the run whose job an entry has ended, and reports whether there is one.
func (s *State) endJobRun(ended jobEnds) bool {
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
		s.editPipeline(p.Name).Runs.end(job.EndedMS, Failure{Reason: reason})
		return true
	}
	return false
}

// end ends the newest run. It has failed if there is a reason.
func (r *Runs) end(nowMS int64, f Failure) {
	r.Last, r.Flaw = slices.Clone(r.Last), Failure{}
	run := &r.Last[len(r.Last)-1]
	run.EndedMS = max(nowMS, run.StartedMS)
	run.State, run.Reason = RunFailed, fmt.Sprintf("%.*s", runReasonMax, f.Reason)
	run.ExitCode = f.ExitCode
	if f.Reason == "" {
		run.State, r.SucceededMS = RunDone, run.EndedMS
	}
}

// runsUnder returns the runs of p for a version with this schedule. A run that has started goes on.
func (p Pipeline) runsUnder(next topology.Schedule) Runs {
	if next.Cron == "" || next.Reads() != p.Schedule.Reads() {
		return Runs{}
	}
	if next.Cron != p.Schedule.Cron || next.Zone != p.Schedule.Zone {
		p.Runs.NextMS = 0
	}
	return p.Runs
}

// Schedules reports whether a command is about a schedule. It raises the rules then, so all nodes must know RulesQueue.
func (c Command) Schedules() bool {
	return c.Run != nil || c.Pipeline != nil && c.Pipeline.Schedule.Cron != ""
}

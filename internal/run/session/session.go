// Package session is what `weir run` and `weir up` add to run.Run. Both verbs lock the data dir, judge each status, resume after a
// failure, replay, time out and count in the same way. They differ only in where the nodes run. The package prints nothing.
//
// One goroutine at a time judges the statuses. The job of --submit, the replay and the Watchdog each have another.
package session

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"weir/internal/callerdir"
	"weir/internal/connector/kinds"
	"weir/internal/exitcode"
	"weir/internal/idlereason"
	"weir/internal/plan"
	"weir/internal/run/datadir"
	"weir/internal/run/supervisor"
	"weir/internal/runmonitor"
	"weir/node"
	"weir/node/api"
)

// gapWait is how long a finished run waits to learn of the leader after a kill: three times the longest election that we promise.
const gapWait = 3 * time.Second

// Reporter is told how a run goes.
type Reporter interface {
	// Notify tells the user something that does not end the run. Any goroutine may call it.
	Notify(sentence string)
	// Progress gets a status that has the pipeline p, the number of nodes, and the age of the run.
	Progress(st api.Status, p api.Pipeline, nodes int, took time.Duration)
	// Summary is called when all nodes have ended. It gets the last status.
	Summary(RunStats, api.Status, supervisor.LeaderKill) error
}

// Config says what a verb was asked to do.
type Config struct {
	Plan       *plan.Plan
	Name       string           // The file gives the pipeline this name. On a cluster, the plan has another.
	Nodes      []plan.LocalNode // They are the processes of `up`, or the one node of `run`.
	Began      time.Time
	DataDir    string // If it is "", nothing is kept.
	ReplayDead bool
	FromStart  bool
	Limit      int64    // Each tap reads so many lines. If it is 0, all input is read.
	Forget     []string // These roles lose their remembered answers.
	Watchdog   *Watchdog
	Verb       Reporter

	// Job does the job of --submit, whose end ends the run. If it is nil, the run ends with its taps.
	Job func(context.Context) error
	// FindSecret returns the secret of the run's cluster, which a data dir keeps.
	FindSecret func(*datadir.Dir) ([]byte, error)
}

// Session is one run. Call Open, then one of Here, RunInChildProcesses and RunOnCluster, and then Close.
type Session struct {
	Config
	Dir    *datadir.Dir
	Socket string // It has the API of the first node.

	secret  []byte
	caller  callerdir.Dir // It is the zero value unless a run on a cluster has a data dir.
	replay  *replay       // It is nil without --replay-dead.
	refusal refusal
	resume  resume
	limit   limit

	earlier     outputs
	earlierRows map[string][]string // See rowsBefore.

	end       datadir.RunOutcome // Its Status is the last one so far.
	lookedAt  time.Time          // It is the time of that status, or zero.
	nodeCount int
	heldMax   int64 // One node was seen to hold so many bytes.
	finished  bool  // The last status has said so.
}

// Open locks the data dir, and refuses one in which the file cannot run.
func Open(cfg Config) (s *Session, err error) {
	s = &Session{Config: cfg, nodeCount: len(cfg.Nodes)}
	s.Socket = filepath.Join(api.Dir(), fmt.Sprintf("%s-%d.sock", cfg.Name, os.Getpid()))
	if s.Dir, err = datadir.New(cfg.DataDir, cfg.Plan); err != nil {
		return nil, err
	}
	if err := cmp.Or(s.checkLimit(), s.checkReplay(), s.checkAnswers()); err != nil {
		return nil, err
	}
	cfg.Watchdog.session.Store(s)
	if err := s.Dir.Lock(); err != nil {
		return nil, err
	}
	s.earlierRows = s.rowsBefore()
	err = s.startOver(cfg.FromStart)
	if err == nil {
		err = s.Dir.CheckShardStores(cfg.Nodes)
	}
	if err == nil {
		err = s.Dir.CheckNodes(cfg.Nodes)
	}
	if err == nil && cfg.ReplayDead {
		s.replay, err = newReplay(cfg.DataDir, cfg.Name, cfg.Nodes)
	}
	if err == nil {
		s.secret, err = cfg.FindSecret(s.Dir)
	}
	if err == nil && cfg.Plan.RunMode().Place == plan.RemoteCluster {
		s.caller, err = s.Dir.CreateCallerDir(s.secret)
	}
	if err == nil {
		err = s.Dir.BeginRun(s.replay.due(), cfg.Verb.Notify)
	}
	if err == nil {
		err = s.beginTotals()
	}
	if err == nil {
		err = s.forgetAnswers()
	}
	if err == nil {
		err = s.openLimit()
	}
	if err != nil {
		s.Dir.Unlock()
		return nil, err
	}
	s.Plan = s.Dir.Plan()
	s.earlier = s.earlierOutputs()
	s.end.Unstarted = s.Plan.RunMode().Place == plan.RemoteCluster
	return s, nil
}

// Close notes what the run leaves to the next one, and unlocks the data dir. It gets the error of the run, and returns that of the verb.
func (s *Session) Close(err error) error {
	defer s.Dir.Unlock()
	s.Dir.RecordShardStores()
	return s.leave(err)
}

// note takes in a status that has the pipeline p.
func (s *Session) note(st api.Status, p api.Pipeline) {
	s.end.Status, s.lookedAt = st, time.Now()
	s.noteHeld(st)
	s.Verb.Progress(st, p, s.nodeCount, s.lookedAt.Sub(s.Began))
}

func (s *Session) noteHeld(st api.Status) {
	for _, n := range st.Nodes {
		s.heldMax = max(s.heldMax, n.HeldBytes)
	}
}

// look judges a status of a run on this machine. It is a runmonitor.StatusHandler that always overrules the state of the pipeline.
func (s *Session) look(st api.Status, seen supervisor.ProcessInfo) error {
	p, now := runmonitor.PipelineOf(st, s.Name), time.Now()
	if p.State == "" && s.lookedAt.IsZero() {
		return runmonitor.ErrKeepWatching
	}
	if p.State == "" {
		return fmt.Errorf("pipeline %s was removed", p.Name)
	}
	s.note(st, p)
	refused := s.refusal.check(s.Plan, s.Nodes, st, now)
	switch _, known := leaderGap(st.Elections, seen.Kill); {
	case p.State == "failed":
		return cmp.Or(s.onFailed(p, st.Quorum), runmonitor.ErrKeepWatching)
	case refused != nil:
		return refused
	case s.limit.look(st, p):
		return runmonitor.ErrDone
	case s.replay.busy(s.Socket, st.Quorum && !seen.Missing), p.State != "finished":
		s.finished = false
	case seen.Kill.Node != "" && !known && now.Sub(seen.Kill.At) < gapWait:
	case s.finished:
		return runmonitor.ErrDone
	default:
		s.finished = true // a sink may have counted before the tap did: look once more
	}
	return runmonitor.ErrKeepWatching
}

// conclude tells how a run went whose nodes have all ended, and returns its error.
func (s *Session) conclude(out supervisor.Outcome) error {
	out.Err = cmp.Or(out.Err, s.undelivered())
	if out.Last != nil {
		s.end.Status = *out.Last
	}
	s.end.Cut, s.end.Complete = out.Cut, out.Err == nil && !s.limit.reached
	st, figs := s.end.Status, s.figures(out)
	replayErr := s.replay.end(&figs, s.Verb.Notify)
	if err := s.Verb.Summary(figs, st, out.Kill); err != nil {
		return err
	}
	p := runmonitor.PipelineOf(st, s.Name)
	unread := node.Unreadable(p)
	if unread != nil && s.DataDir != "" {
		unread = fmt.Errorf("%w, and the next run in %s reads what is mended", unread, s.DataDir)
	}
	unchanged := figs.LinesIn == 0 && figs.LinesOut == 0 && figs.DeadLetters > 0
	// Fewer lines may have failed than were read: blank ones are skipped, and a filter or an aggregate may be upstream.
	s.end.AllFailed = s.Dir.AllFailed() && unchanged || allFailed(st, s.Name) || s.Plan.AllPathsPassThrough(p.FailingRoles)
	var useless error
	if s.Job == nil && s.end.AllFailed {
		useless = exitcode.Errorf(exitcode.Data, "every line has failed: weir dead list --data-dir %s says why", s.DataDir)
	}
	var staleRows error
	if s.end.Complete {
		s.sayStale(s.earlier)
		staleRows = s.settleTotals(st)
	}
	return cmp.Or(out.Err, s.misfits(p), replayErr, unread, useless, staleRows, s.sayLimit())
}

// figures returns the figures of a run that has ended.
func (s *Session) figures(out supervisor.Outcome) RunStats {
	figs := StatsFromStatus(s.end.Status, s.Name, out.Kill)
	switch err := s.Watchdog.explain(out.Err); {
	case err == nil:
		figs.State = "finished"
	case errors.Is(err, exitcode.ErrInterrupted):
		figs.State = "interrupted"
	default:
		figs.State, figs.Reason = "failed", err.Error()
	}
	figs.HeldBytesMax = s.heldMax
	figs.Seconds = cmp.Or(out.Ended, time.Now()).Sub(s.Began).Round(time.Millisecond).Seconds()
	figs.Nodes = s.nodeCount
	figs.AtLeast = !out.Exact
	return figs
}

// undelivered returns an error if a sink could not finish its output when it closed.
func (s *Session) undelivered() error {
	for _, name := range s.Plan.Roles() {
		check := kinds.SinkTraits(s.Plan.File().Roles[name].Sink).Delivered
		if check == nil {
			continue
		}
		for _, n := range s.Nodes {
			if err := check(n.ID); err != nil {
				return fmt.Errorf("role %s: %w", name, err)
			}
		}
	}
	return nil
}

// refusalWait is how long a refusal must last. A node that has restarted judges its roles by its saved State until it has heard of a leader.
const refusalWait = 2 * time.Second

// refusal finds a role that all its nodes refuse to run. No other node will come for such a role.
type refusal struct {
	role  string // "" = none
	since time.Time
}

// check takes in a status, and returns an error once a refusal has lasted while the cluster had a quorum.
func (r *refusal) check(p *plan.Plan, own []plan.LocalNode, st api.Status, now time.Time) error {
	role, why := refusedRole(p, own, st.Nodes)
	switch {
	case role == "" || !st.Quorum:
		r.role = ""
	case role != r.role:
		r.role, r.since = role, now
	case now.Sub(r.since) >= refusalWait:
		return exitcode.Errorf(exitcode.Config, "role %s cannot run: %s", role, why)
	}
	return nil
}

// refusedRole returns the first role that all its nodes refuse, and a reason. A node that has joined by hand, such as a
// standby, does not count.
func refusedRole(p *plan.Plan, own []plan.LocalNode, nodes []api.Node) (role, why string) {
	for _, name := range p.Roles() {
		var whys []string
		for _, n := range nodes {
			serves := p.RunMode().Place == plan.SingleNode && n.ID == datadir.RunNodeID || slices.Contains(own, plan.LocalNode{ID: n.ID, Role: name})
			why := n.NotRunning[p.File().Pipeline.Name+"/"+name]
			if serves && idlereason.IsPermanent(why) {
				whys = append(whys, why)
			}
		}
		if len(whys) >= max(p.File().Roles[name].Nodes, 1) {
			return name, whys[0]
		}
	}
	return "", ""
}

// Package session implements what `weir run` and `weir up` add to run.Run. Both subcommands lock the data directory,
// poll the pipeline's status, resume after a failure, replay dead letters, time out and collect statistics in the same
// way. They differ only in where the nodes run. The package prints nothing itself: see Reporter.
//
// Statuses are evaluated by one goroutine at a time. The job of --submit, the dead letter replay and the Watchdog each
// have their own goroutine.
package session

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"weir/internal/cluster/callerdir"
	"weir/internal/connector/kinds"
	"weir/internal/failure/exitcode"
	"weir/internal/failure/reasoncode"
	"weir/internal/plan"
	"weir/internal/plan/rerun"
	"weir/internal/run/datadir"
	"weir/internal/run/runmonitor"
	"weir/internal/run/supervisor"
	"weir/node"
	"weir/node/api"
)

// failoverTimeout is how long a finished run waits for a new leader after --kill-orchestrator, so that it can report
// the failover time. It is three times the longest election that weir promises.
const failoverTimeout = 3 * time.Second

// Reporter receives the messages, progress and results of a run. The command-line interface implements it.
type Reporter interface {
	// Notify prints a message that does not end the run. It may be called from any goroutine.
	Notify(msg string)
	// Warn prints a warning that even a run with --log-level error shows.
	Warn(msg string)
	// Progress is called with each status that includes the pipeline p, the number of nodes, and the age of the run.
	Progress(st api.Status, p api.Pipeline, nodes int, elapsed time.Duration)
	// Summary is called with the last status after all nodes have stopped.
	Summary(RunStats, api.Status, supervisor.LeaderKill) error
}

// Options holds what the user has chosen for a run.
type Options struct {
	rerun.Request // --from-start, --update or --resume, and their confirmations

	DataDir    string   // if "", nothing is persisted
	ReplayDead bool     // --replay-dead: also replay the dead letters of earlier runs
	ReplayIDs  []string // --replay-dead=ID,...: only the dead letters whose IDs have these prefixes
	// OverwriteRows is the flag --overwrite-rows of a replay.
	OverwriteRows bool
	RedoMissing   bool       // --redo-missing: also process the files whose outputs have gone missing
	Limit         int64      // number of lines to read from each tap; 0 means all input
	MaxDead       *uint64    // most lines that the dead letters may have; nil allows none, but does not stop the run
	FailOnDead    bool       // lines that go to a port "dead" count as dead letters
	Forget        []string   // roles whose cached responses are deleted first
	Keep          []string   // roles whose cached responses outlive their last edit
	Funcs         node.Funcs // the code of the roles with the key go
}

// Config describes the run, and connects it to the subcommand.
type Config struct {
	Options

	Plan     *plan.Plan
	Name     string           // the pipeline's name in the file; on a cluster, the plan uses a different one
	Nodes    []plan.LocalNode // the processes of `weir up`, or the single node of `weir run`
	Began    time.Time        // start time of the run
	Watchdog *Watchdog        // stops the run when it times out
	// Verb prints the output of the subcommand ("verb") that the session runs for.
	Verb Reporter

	// Job runs the job of --submit, and the run ends when it returns. If Job is nil, the run ends when its taps do.
	Job func(context.Context) error
	// FindSecret returns the secret of the run's cluster. With a data directory, the secret is stored there.
	FindSecret func(*datadir.Dir) ([]byte, error)
	// WithTarget calls check with a target on which the plan's functions can run.
	WithTarget func(check LoadCheck) error
	// AfterAction, unless nil, is called after each action, and its error ends the run there.
	AfterAction func(rerun.Action) error
}

// Session is one invocation of `weir run` or `weir up`. Call Open, then one of RunInProcess, RunInChildProcesses and
// RunOnCluster, and then Close.
type Session struct {
	Config
	Dir    *datadir.Dir
	Socket string // path of the Unix socket with the first node's API

	secret      []byte
	callerDir   callerdir.Dir      // the directory of the temporary node with which the run joins a cluster; zero without one, or without a data directory
	responses   *datadir.Responses // the versions of the roles with `remember`
	replay      *deadLetterReplay  // nil without --replay-dead
	rejections  rejectionTracker   // detects a role that none of the nodes is able to run
	prevFailure previousFailure    // a pipeline failure that an earlier run has left in the data directory
	limit       limitState         // the progress towards --limit
	tooManyDead atomic.Bool        // a status has exceeded --max-dead

	verdict rerun.Verdict
	pending rerun.PendingUpdate // what is left to the end of the input
	outputs *fileOutputs
	// isFirstRun is set unless an earlier run has used the data directory.
	isFirstRun bool
	// hasPublished is set if this run has ended the rebuild of an update.
	hasPublished bool
	// replayedByFile has the dead letters for which --replay-dead redoes a file, by ID.
	replayedByFile map[string]letterOfFile

	deadPortLines atomic.Uint64 // the lines that went to a port "dead"; only counted with --fail-on-dead

	prevOutputs outputSnapshots     // the output files before the run, to warn later about those that it did not overwrite
	prevRowKeys map[string][]string // by sink, the keys of the rows that were upserted before --from-start

	outcome      datadir.RunOutcome // its Status is the most recent status
	polledAt     time.Time          // when that status was recorded; zero before the first
	nodeCount    int
	maxHeldBytes int64 // highest observed memory use for records on any one node
	sawFinished  bool  // the previous status already showed the pipeline as finished
}

// Open locks the data directory and prepares it for the run. It returns an error if the options conflict, or if the
// pipeline file cannot run in that directory.
func Open(cfg Config) (*Session, error) {
	dir, err := datadir.New(cfg.DataDir, cfg.Plan)
	if err != nil {
		return nil, err
	}
	s := newSession(cfg, dir)
	for _, check := range []func() error{s.checkUpdate, s.checkLimit, s.checkMaxDead, s.checkReplay, s.checkRedoMissing, s.checkResponseCache} {
		if err := check(); err != nil {
			return nil, err
		}
	}
	cfg.Watchdog.session.Store(s)
	if err := dir.Lock(); err != nil {
		return nil, err
	}
	if err := s.start(); err != nil {
		s.unlock()
		return nil, err
	}
	s.Plan = dir.Plan()
	if role := s.Plan.RoleFailingOnBadRequest(); role != "" && cfg.DataDir == "" {
		s.Verb.Notify("warning: the first request that fails in role " + role + " will end this run: add --data-dir to keep it as a dead letter")
	}
	s.prevOutputs = s.snapshotOutputs()
	// A run on a cluster counts as not started until its pipeline is applied there.
	s.outcome.Unstarted = s.Plan.RunMode().Place == plan.RemoteCluster
	return s, nil
}

func newSession(cfg Config, dir *datadir.Dir) *Session {
	return &Session{
		Config: cfg, Dir: dir, Socket: api.SocketOf(fmt.Sprintf("%s-%d", cfg.Name, os.Getpid())), nodeCount: len(cfg.Nodes),
		outputs: &fileOutputs{plan: cfg.Plan, dir: dir, nodes: cfg.Nodes, reporter: cfg.Verb, pipes: datadir.PipesOf(cfg.Plan)},
	}
}

// unlock releases the output and the data directory.
func (s *Session) unlock() {
	s.outputs.unlock()
	s.outputs.removeTemporaryRecords()
	s.Dir.Unlock()
}

// Close saves the state for the next run, and unlocks the data directory. It takes the error of the run, and returns
// the error that the subcommand should report.
func (s *Session) Close(err error) error {
	if err != nil {
		defer s.outputs.removeEmptyNewFiles()
	}
	defer s.unlock()
	s.Dir.RecordShardStores()
	s.removeScratchTables()
	err = s.translateDeadLimit(s.saveResumeState(err))
	// A role's error has lost its code on the way through the Raft log.
	if err != nil && reasoncode.OfStoredFailure(err.Error()) == reasoncode.NeedsFromStart {
		err = reasoncode.Wrap(reasoncode.NeedsFromStart, err)
	}
	err = s.withStartOverCaveats(err)
	responsesErr := s.responses.EndRun(s.outcome.Complete, s.Verb.Notify)
	return cmp.Or(err, responsesErr)
}

// recordStatus stores a status that includes the pipeline p, and reports progress.
func (s *Session) recordStatus(st api.Status, p api.Pipeline) {
	s.outcome.Status, s.polledAt = st, time.Now()
	s.trackHeldBytes(st)
	s.Dir.RecordFilled(st)
	s.Verb.Progress(st, p, s.nodeCount, s.polledAt.Sub(s.Began))
}

// trackHeldBytes updates the peak of the memory that any one node uses for records.
func (s *Session) trackHeldBytes(st api.Status) {
	for _, n := range st.Nodes {
		s.maxHeldBytes = max(s.maxHeldBytes, n.HeldBytes)
	}
}

// checkStatus evaluates a polled status of a run on this machine. It returns ErrKeepWatching to poll again, ErrDone to
// end the run, or the run's error. It never returns nil, which would leave that decision to the polling loop.
func (s *Session) checkStatus(st api.Status, procs supervisor.ProcessInfo) error {
	p, now := runmonitor.PipelineOf(st, s.Name), time.Now()
	if p.State == "" && s.polledAt.IsZero() {
		return runmonitor.ErrKeepWatching
	}
	if p.State == "" {
		return fmt.Errorf("pipeline %s was removed", p.Name)
	}
	s.recordStatus(st, p)
	rejectErr := s.rejections.check(s.Plan, s.Nodes, st, now)
	switch _, hasNewLeader := electionAfterKill(st.Elections, procs.Kill); {
	case p.State == "failed":
		return cmp.Or(s.handleFailure(p, st.Quorum), runmonitor.ErrKeepWatching)
	case rejectErr != nil:
		return rejectErr
	case s.limit.checkReached(st, p):
		return runmonitor.ErrDone
	// The run continues while a replay is pending. The replay starts once there is a leader and every process has joined.
	case s.replay.startOrPoll(s.Socket, st.Quorum && !procs.Missing), p.State != "finished":
		s.sawFinished = false
	// The leader was killed on purpose. Keep polling until its successor is known.
	case procs.Kill.Node != "" && !hasNewLeader && now.Sub(procs.Kill.At) < failoverTimeout:
	case s.sawFinished:
		return runmonitor.ErrDone
	default:
		s.sawFinished = true // Poll once more, because a sink's counts may be older than the tap's.
	}
	return runmonitor.ErrKeepWatching
}

// finishRun prints the summary and the warnings of a run whose nodes have all stopped, and returns the run's error.
func (s *Session) finishRun(out supervisor.Outcome) error {
	if out.Err == nil {
		out.Err = s.checkSinksDelivered()
	}
	if out.Last != nil {
		s.outcome.Status = *out.Last
	}
	s.outcome.Cut, s.outcome.Complete = out.Cut, out.Err == nil && !s.limit.reached
	s.observeDeadLetters(s.outcome.Status)
	st, stats := s.outcome.Status, s.finalStats(out)
	replayErr := s.replay.finish(&stats, s.Verb.Notify)
	p := runmonitor.PipelineOf(st, s.Name)
	unreadErr := runmonitor.Unreadable(p)
	s.outcome.AllFailed = s.hasAllFailed(st, stats) && !s.hasAllowedDead()
	publishErr := s.endRebuild(unreadErr != nil || s.Dir.HasSuspectResults())
	if publishErr == nil && s.outcome.Complete {
		publishErr = s.outputs.closeColumns()
	}
	fileTableErr := s.applyFileTable(&stats)
	withheldErr := s.endWithheldOutputs()
	replayErr = cmp.Or(s.finishReplayByFile(&stats), replayErr)
	var importsErr error
	if s.DataDir != "" { // The directory also knows of different versions on different nodes.
		stats.ChangedCode, importsErr = s.Dir.ChangedCode()
	}
	summaryErr := s.Verb.Summary(stats, st, out.Kill)
	resultsErr := s.endResults(stats)
	if summaryErr != nil {
		return summaryErr
	}
	if unreadErr != nil && s.DataDir != "" {
		unreadErr = fmt.Errorf("%w, and the next run with --data-dir %s reads the input that you fix", unreadErr, s.DataDir)
	}
	var allFailedErr error
	if s.Job == nil && s.outcome.AllFailed {
		allFailedErr = exitcode.Errorf(exitcode.Data, "every line has failed: weir dead list --data-dir %s shows why", s.DataDir)
	}
	var staleFilesErr, staleRowsErr, updateErr error
	if s.outcome.Complete && s.pending.Rebuild == nil {
		staleFilesErr = s.checkStaleOutputs()
		s.outputs.discardAbandonedStaging()
	}
	if s.outcome.Complete {
		staleRowsErr = s.checkStaleRows(st)
		updateErr = s.finishUpdate()
	}
	schemaErr, limitErr, deadErr := s.checkSchemaMismatches(p), s.reportLimit(), s.checkNothingMissing(stats)
	return cmp.Or(out.Err, publishErr, schemaErr, replayErr, importsErr, unreadErr, allFailedErr, staleRowsErr,
		fileTableErr, resultsErr, updateErr, withheldErr, limitErr, deadErr, staleFilesErr)
}

// hasAllFailed reports whether every line has become a dead letter.
func (s *Session) hasAllFailed(st api.Status, stats RunStats) bool {
	// A run without new input also counts as failed if all lines of the previous run failed and are still dead letters.
	onlyOldDeadLetters := stats.LinesIn == 0 && stats.LinesOut == 0 && stats.DeadLetters > 0
	// The number of failed lines may be lower than the number read, because blank lines are skipped, and a filter or an
	// aggregate may be upstream. So also check whether every path to a sink passes through a failing role.
	allFailedNow := allLinesFailed(st, s.Name) || s.Plan.AllPathsPassThrough(runmonitor.PipelineOf(st, s.Name).FailingRoles)
	return s.Dir.AllFailed() && onlyOldDeadLetters || allFailedNow && !s.Dir.PartlySucceeded()
}

// finalStats returns the statistics of a run that has ended.
func (s *Session) finalStats(out supervisor.Outcome) RunStats {
	stats := StatsFromStatus(s.outcome.Status, s.Name, out.Kill)
	stats.RememberingRoles = slices.DeleteFunc(s.Plan.Roles(), func(role string) bool { return s.Plan.File().Roles[role].Remember == nil })
	switch err := s.translateDeadLimit(s.Watchdog.translateError(out.Err)); {
	case err == nil:
		stats.State = "finished"
	case errors.Is(err, exitcode.ErrInterrupted):
		stats.State = "interrupted"
	default:
		stats.State, stats.Reason = "failed", err.Error()
	}
	stats.HeldBytesMax = s.maxHeldBytes
	stats.Seconds = cmp.Or(out.Ended, time.Now()).Sub(s.Began).Round(time.Millisecond).Seconds()
	stats.Nodes = s.nodeCount
	stats.AtLeast = !out.Exact
	return stats
}

// checkSinksDelivered returns an error if a sink failed to complete its output when it was closed. A sink for which that
// can happen provides the check in its Delivered trait.
func (s *Session) checkSinksDelivered() error {
	for _, name := range s.Plan.Roles() {
		traits := kinds.SinkTraits(s.Plan.File().Roles[name].Sink)
		check := traits.Delivered
		if check == nil || traits.File != "" && slices.Contains(s.outputs.staged(), name) { // Publishing checks the staged files.
			continue
		}
		for _, n := range s.Nodes {
			if err := check(n.ID); err != nil {
				return fmt.Errorf("role %s: %w", name, err)
			}
		}
	}
	return s.checkNoHeldRows()
}

package session

// This file starts a run: it collects the facts, lets rerun.Decide decide, and applies the actions of the verdict.

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	"weir/internal/failure/exitcode"
	"weir/internal/failure/reasoncode"
	"weir/internal/plan"
	"weir/internal/plan/rerun"
	"weir/internal/responsecache"
	"weir/internal/run/datadir"
	"weir/internal/state/cachestore"
	"weir/internal/state/upsertcheck"
)

// Preview returns the verdict on a run in dir, and changes nothing.
func Preview(dir *datadir.Dir, options Options) (rerun.Verdict, error) {
	options.DataDir = dir.Path
	s := newSession(Config{Options: options, Plan: dir.Plan(), Name: dir.Plan().File().Pipeline.Name}, dir)
	if err := s.checkUpdate(); err != nil {
		return rerun.Verdict{}, err
	}
	if !dir.Again && !s.Update && len(s.KeepResults) == 0 {
		return rerun.Verdict{}, exitcode.Errorf(exitcode.Usage, "--data-dir %s: neither weir run nor weir up has run there", dir.Path)
	}
	for _, problem := range rerun.ResumeProblems(s.Plan) {
		return rerun.Verdict{Outcome: rerun.Reject, Request: s.Request, Rejection: rerun.Quote(problem.Text)}, nil
	}
	facts, err := s.collectFacts()
	if err != nil {
		return rerun.Verdict{}, err
	}
	return rerun.Decide(facts), nil
}

// start prepares the locked data directory and the output for the run.
func (s *Session) start() error {
	if err := s.finishPublications(); err != nil {
		return err
	}
	s.outputs.findTemporaryRecords()
	if err := s.planReplayByFile(); err != nil {
		return err
	}
	facts, err := s.collectFacts()
	if err != nil {
		return err
	}
	v := rerun.Decide(facts)
	if v.Outcome == rerun.Reject {
		if v.Request.IsPlain && s.Dir.Again { // A damaged secret hides the nodes' progress, and is then the real cause.
			if _, err := s.FindSecret(s.Dir); err != nil {
				return err
			}
		}
		return RejectionError(s.DataDir, v)
	}
	for _, note := range v.NoteTexts() {
		s.notifyRelative(note)
	}
	for _, warning := range v.Warnings {
		s.Verb.Warn(relativeToWorkDir(warning.String()))
	}
	s.verdict, s.Request, s.pending, s.outputs.rebuild = v, v.Request, v.Pending, v.Pending.Rebuild
	s.isFirstRun = !facts.Local.IsUsed
	reset := &reset{session: s, local: facts.Local}
	defer reset.close()
	if err := s.apply(v.Actions, s.startActions(reset, facts.Local)); err != nil {
		return s.withStartOverCaveats(err)
	}
	if err := s.outputs.createOwnerID(); err != nil {
		return err
	}
	return s.openLimit()
}

// collectFacts returns all that the verdict depends on. It changes nothing.
func (s *Session) collectFacts() (facts rerun.Facts, err error) {
	s.responses, err = datadir.InspectResponses(s.DataDir, s.Plan, datadir.ResponseOptions{FromStart: s.FromStart, Keep: s.Keep, Forget: s.Forget})
	if err != nil {
		return facts, err
	}
	local := &rerun.LocalFacts{Flags: s.Request, NowMS: time.Now().UnixMilli(), RedoMissing: s.RedoMissing, ReplaysLetters: s.ReplayDead,
		ReplayedFiles: s.replayedFiles(), Pipes: s.outputs.pipes, HasNoStdin: hasNoStdin(), NumberedFiles: s.numberedFiles(),
		NodesOf: s.outputs.nodesOfSinks()}
	if facts, err = s.Dir.Facts(local, s.responses.Facts, s.ReplayDead || len(s.replayedByFile) > 0); err != nil {
		return facts, err
	}
	local.FilesNamedByID = s.filesNamedByID(facts.IDSinksToCheck())
	needsDetails := facts.NeedsDetails()
	if needsDetails && (facts.Update || s.FromStart) {
		if local.UnmarkedSinks, err = s.outputs.sinksWithUnmarkedObjects(); err != nil {
			return facts, err
		}
	}
	if needsDetails {
		if err := s.Dir.AddDetails(&facts); err != nil {
			return facts, err
		}
	}
	switch outcome := facts.Outcome(); {
	case outcome == rerun.StartOver && s.DataDir != "" && !s.IsPreview:
		local.DeadLines = s.Dir.DroppedLines()
		total, _ := s.countDead() // A start over deletes a store that is damaged.
		for role, lines := range total.sinceResetByRole {
			local.DeadLines[role] += lines
		}
	case outcome == rerun.Continue && facts.Update:
		local.WithheldInputs, err = s.withheldInputs()
	}
	if needsDetails {
		local.FilledSinks = s.outputs.filled(s.Plan.Roles())
	} else if !local.IsUsed {
		local.FilledSinks = s.outputs.filled(s.outputs.fileSinks())
	}
	return facts, err
}

func hasNoStdin() bool {
	stdin, _ := os.Stdin.Stat() // SameFile is false for nil.
	null, _ := os.Stat(os.DevNull)
	return os.SameFile(stdin, null)
}

// apply performs actions in their order, until one fails.
func (s *Session) apply(actions []rerun.Action, perform map[rerun.Action]func() error) error {
	for _, action := range actions {
		if err := perform[action](); err != nil {
			return err
		}
		if s.AfterAction == nil {
			continue
		}
		if err := s.AfterAction(action); err != nil {
			return err
		}
	}
	return nil
}

// startActions returns the implementation of each action that may precede a run.
func (s *Session) startActions(reset *reset, local *rerun.LocalFacts) map[rerun.Action]func() error {
	v := s.verdict
	return map[rerun.Action]func() error{
		rerun.LoadFunctions:       s.checkFunctionsLoad,
		rerun.MarkReplacedLetters: func() error { return s.markReplacedLetters(v.Replaced) },
		rerun.FlushState: func() error {
			err := s.flushState(context.Background(), v.Flush, local.Pending.Rebuild.StagedSinks(s.Plan))
			return CheckFlush(v, err, "first run the earlier file with --from-start", s.notifyRelative)
		},
		rerun.LockOutputs:               s.outputs.lock,
		rerun.SavePublishedProgress:     s.Dir.SavePublishedProgress,
		rerun.BeginReset:                reset.begin,
		rerun.ResetOffsets:              reset.resetOffsets,
		rerun.ResetFiles:                reset.resetFiles,
		rerun.DiscardUnpublished:        reset.discardUnpublished,
		rerun.MarkOutputsObsolete:       func() error { return s.Dir.MarkOutputsObsolete(v.KeptInputs) },
		rerun.DropLettersOfPresentFiles: func() error { return s.dropLettersOfFiles(func(path string) bool { return !isIn(v.KeptInputs)(path) }) },
		rerun.FinishReset:               reset.finish,
		rerun.CheckNodes:                s.checkNodes,
		rerun.SavePending:               func() error { return s.Dir.SavePendingUpdate(s.pending) },
		rerun.PrepareStaging:            func() error { return s.outputs.prepareStaging(s.Update) },
		rerun.RedoNamedFiles:            s.redoNamedFiles,
		rerun.RestartUnfinishedFiles:    s.restartFilesOfEditedRoles,
		rerun.RedoReplayedFiles:         func() error { return s.Dir.RedoPerInputFiles(isIn(local.AllReplayedFiles()), math.MaxInt64) },
		rerun.RetryInputs:               func() error { return s.Dir.RedoPerInputFiles(isIn(v.RetriedInputs), math.MaxInt64) },
		rerun.SettleDeletedInputs:       s.settleDeletedInputs,
		rerun.RedoMissingOutputs:        s.markMissingForRedo,
		rerun.SelectDeadLetters:         s.prepareReplay,
		rerun.BeginRun:                  s.beginRun,
		rerun.UpdateResponses:           s.updateResponseCache,
	}
}

// isIn returns a test for membership in a sorted list.
func isIn(sorted []string) func(string) bool {
	return func(text string) bool {
		_, found := slices.BinarySearch(sorted, text)
		return found
	}
}

// checkNodes takes over the positions of another subcommand, and rejects a run that would wait for a node or its store.
func (s *Session) checkNodes() error {
	if err := s.Dir.TransferPositions(s.Nodes); err != nil {
		return err
	}
	if err := s.Dir.CheckShardStores(s.Nodes); err != nil {
		return err
	}
	return s.Dir.CheckNodes(s.Nodes)
}

func (s *Session) redoNamedFiles() error {
	matches := responsecache.Redo{Files: s.RedoFiles}.HasFile
	if err := s.Dir.MarkFilesForRedo(matches); err != nil {
		return err
	}
	return s.Dir.RedoPerInputFiles(matches, s.verdict.RedoSinceNS)
}

// settleDeletedInputs drops the dead letters first, because the next update finds only the files that the file table still has.
func (s *Session) settleDeletedInputs() error {
	if err := s.dropLettersOfFiles(isIn(s.verdict.DroppedInputs)); err != nil {
		return err
	}
	return s.Dir.SettleDeletedInputs(s.verdict.DroppedInputs, s.verdict.KeptInputs)
}

func (s *Session) prepareReplay() (err error) {
	if _, err := s.dropLettersOfOlderVersions(true); err != nil {
		return err
	}
	if s.replay, err = newDeadLetterReplay(s.DataDir, s.Name, s.Nodes, s.ReplayIDs); err != nil {
		return err
	}
	s.replay.overwritesRows = s.OverwriteRows
	return nil
}

// beginRun stores what the nodes need, and what the next run finds if this one is killed.
func (s *Session) beginRun() (err error) {
	if s.secret, err = s.FindSecret(s.Dir); err != nil || s.DataDir == "" {
		return err
	}
	if err := cachestore.SetRedo(cachestore.DirPath(s.DataDir), s.pending.Redo); err != nil {
		return err
	}
	if err := upsertcheck.RequestRows(upsertcheck.Dir(s.DataDir), s.pending.Tables); err != nil {
		return err
	}
	if err := s.Dir.BeginRun(s.verdict); err != nil {
		return err
	}
	// BeginRun comes first, because it would take the caller's directory for that of an earlier run.
	if s.Plan.RunMode().Place == plan.RemoteCluster {
		if s.callerDir, err = s.Dir.CreateCallerDir(s.secret); err != nil {
			return err
		}
	}
	return s.prepareUpsertCheck()
}

// RejectionError returns the error for a verdict that rejects a run in dataDir.
func RejectionError(dataDir string, verdict rerun.Verdict) error {
	return exitcode.Errorf(exitcode.Config, "%s", relativeToWorkDir(verdict.RejectionText(dataDir)))
}

// withStartOverCaveats completes an error that suggests --from-start. The roles and checks that suggest it cannot know
// what it would do to the rest of the pipeline.
func (s *Session) withStartOverCaveats(err error) error {
	if reasoncode.Of(err) != reasoncode.NeedsFromStart {
		return err
	}
	if caveats := s.Dir.StartOverCaveats(s.responses.Facts); caveats != nil {
		err = fmt.Errorf("%w; %s", err, caveats)
	}
	if coded, ok := errors.AsType[*exitcode.Error](err); ok { // Only the text inside the outermost one is printed.
		return exitcode.Wrap(coded.Code, err)
	}
	return err
}

// notifyRelative prints a message in which paths below the current directory are made relative.
func (s *Session) notifyRelative(msg string) { s.Verb.Notify(relativeToWorkDir(msg)) }

func relativeToWorkDir(msg string) string {
	if cwd, err := os.Getwd(); err == nil {
		msg = strings.NewReplacer(" "+cwd+"/", " ", "("+cwd+"/", "(").Replace(msg)
	}
	return msg
}

package rerun

// This file has the wording of all actions and reasons. TestCodesGetTheirSubjects checks each use of a code against it.

import (
	"fmt"
	"strings"

	"weir/internal/connector"
)

// The actions before a run, in the order in which they may occur.
const (
	LoadFunctions             Action = "check that any programs and functions can be loaded"
	MarkReplacedLetters       Action = "mark the dead letters of replaced files"
	FlushState                Action = "emit the open windows"
	LockOutputs               Action = "lock the output files"
	SavePublishedProgress     Action = "record from which input the present output was made"
	BeginReset                Action = "record that the pipeline starts over"
	ResetOffsets              Action = "reset any offsets that servers store"
	ResetFiles                Action = "reset the output files that are written in place"
	DiscardUnpublished        Action = "discard the output that was never published"
	MarkOutputsObsolete       Action = "mark the outputs of single files as outdated"
	DropLettersOfPresentFiles Action = "drop the dead letters of the files that are read again"
	FinishReset               Action = "delete the read positions and the state"
	CheckNodes                Action = "check the directories of the nodes"
	SavePending               Action = "record the work that is left to the end of the input"
	PrepareStaging            Action = "prepare hidden files for the new output"
	RedoNamedFiles            Action = "mark the files of --redo-file to be read again"
	RestartUnfinishedFiles    Action = "mark the unfinished files to be read again"
	RedoReplayedFiles         Action = "mark the files with dead letters to be read again"
	RetryInputs               Action = "mark the files without a published result to be read again"
	SettleDeletedInputs       Action = "apply the key deleted to the outputs of files that are gone"
	RedoMissingOutputs        Action = "mark the files whose outputs are missing to be read again"
	SelectDeadLetters         Action = "select the dead letters to replay"
	BeginRun                  Action = "record the start of the run"
	UpdateResponses           Action = "record which stored responses apply"
)

// The run itself, and the actions after it.
const (
	RunPipeline     Action = "run the pipeline"
	RecordAllFailed Action = "record that every line has failed"
	Publish         Action = "replace the output files, once all input is read"
)

// reprocessHint ends the notes about something that applies only to new input.
const reprocessHint = "; --from-start processes all input again"

// useFromStart replaces Request.AdviceToUpdate for a pipeline that no update can start over.
const useFromStart = "use --from-start"

// The subjects of the effects of starting over, and the names under which each keeps old files.
const (
	fromStartFlag, shownCopy = "--from-start", "NAME.1"
	theStartOver, hiddenCopy = "starting over", ".NAME.1"
)

// Codes that combine other reasons.
const (
	quoted         Code = "%s"
	concatenated   Code = "%s%s"
	andAlso        Code = "%s; %s"
	andToo         Code = "%s, and %s"
	orFromStart    Code = "%s, or start over with --from-start"
	startOverWould Code = "%s; starting over would %s"
	sentence       Code = "%s %s"
	nextSentence   Code = "%s. It %s"
)

// What an update has decided.
const (
	startingOver        Code = "starting over, because %s"
	readingAll          Code = "reading all input, because there are no earlier results"
	redoingFiles        Code = "redoing single files, because %s"
	filesRevised        Code = "%s changed"
	filesNamed          Code = "--redo-file names them"
	outputsWentMissing  Code = "%s went missing"
	attemptNotPublished Code = "the last attempt at %s was not published"
	resumingUnfinished  Code = "resuming, because the results of the unfinished run are still valid"
	addingResults       Code = "resuming, because the earlier results are still valid, and new ones can be added"
	removingResults     Code = "removing the results of %s, which is gone, and resuming"
	nothingToDo         Code = "nothing to do, because the input, the settings and the code are unchanged"
	nothingElseToDo     Code = "nothing to do, because nothing else has changed"
)

// Why resuming would not give the output of a fresh run. Each completes a sentence after "because".
const (
	unknownVersion       Code = "an older release has not recorded which version made the results"
	responsesForgotten   Code = "--forget repeats the calls of role %s"
	cannotTellNewInput   Code = "role %s cannot tell new input from old"
	cannotCompareStdin   Code = "role %s cannot tell new input from old on stdin"
	inputNotCompared     Code = "role %s could not compare all its input with what it has read"
	linesChanged         Code = "lines of %s have changed since they were read"
	readsOtherFiles      Code = "role %s reads other files than before"
	inputRenamed         Code = "%s had another name when it was read"
	linesOutOfOrder      Code = "role %s depends on the order of its input, and new lines come before old ones"
	otherSchema          Code = "the input of role %s has other columns or types"
	outputMissing        Code = "output of role %s is missing from %s"
	outputModified       Code = "the output of role %s was modified"
	outputOfOtherRun     Code = "another run has written the output of role %s"
	lettersOutOfOrder    Code = "role %s depends on the order of its input, and gets dead letters late"
	totalsEmitted        Code = "role %s has emitted its totals, and cannot add new lines to them"
	fileIsNew            Code = "%s of role %s is new, or counts for the first time"
	fileIsGone           Code = "%s of role %s is gone, or no longer counts"
	fileChanged          Code = "%s of role %s has changed"
	changedDuringRun     Code = "%s of role %s changed during a run"
	filesChanged         Code = "%s of role %s have changed"
	closeFailed          Code = "the close of a function failed"
	auditFailed          Code = "a program in mode: line printed more lines than it read"
	allLinesFailed       Code = "every line of the last update has failed"
	redoWhereRepeats     Code = "--redo-where repeats some calls"
	cannotRedoFiles      Code = "--redo-file cannot replace the results of single files of role %s"
	printsOnlyWhatIsRead Code = "role %s prints only what a run reads"
	inputChanged         Code = "%s has changed"
	notResumable         Code = "the last run cannot be resumed"
	nondeterministic     Code = "a role has given different results for the same input, so lines may be there twice"
	needsAllFiles        Code = "role %s needs all files of role %s"
	otherInputNames      Code = "the new pattern of role %s may give {input} other values"
	needsEntireFile      Code = "%s was changed or renamed, and {input} needs all of it"
	inputDropped         Code = "%s of role %s is gone"
	inputCopied          Code = "%s of role %s has replaced a file that was read"
)

// The harm of starting over, with the remedies. Each completes a sentence after "would".
const (
	replaceEarlierResults Code = "replace the results of earlier runs: to accept that, add --update"
	discardUnfinished     Code = "discard the results of the unfinished run: to accept that, add --update"
	repeatPaidCalls       Code = "repeat all calls of role %s: to accept that, add --update, or give that role remember: " +
		"true, so that it repeats them only this once"
	remakeMovedFiles   Code = "make the numbered files of role %s again, which were moved away or deleted: to accept that, add --update"
	replaceOlderOutput Code = "replace the output of role %s, which the last run has not written: to accept that, add --update"
	replaceUnchecked   Code = "replace the output, and weir cannot check that role %s still has all its input: " +
		"to accept that, add --update"
	remakeAll               Code = "make all results again: to accept that, add --update"
	lackInput               Code = "lack %s: %s"
	repeatEffects           Code = "repeat the side effects of role %s: confirm with --allow-duplicates, or use --from-start"
	repeatEffectsInPlainRun Code = "repeat the side effects of role %s: confirm with --update --allow-duplicates, or use --from-start"
	duplicateMessages       Code = "duplicate what role %s has sent to %s: confirm with --allow-duplicates, or use --from-start"
)

// Input that cannot be read again.
const (
	earlierStream     Code = "the part of the stream that role %s has already read"
	rotatedInput      Code = "%s, which the tap no longer finds"
	deletedInput      Code = "the deleted input %s"
	earlierContent    Code = "the earlier content of %s"
	collectedLines    Code = "the lines that role %s has collected from earlier runs"
	overwrittenInput  Code = "the input that role %s has overwritten"
	receivedLines     Code = "the lines that role %s has received"
	inputOfRemovedTap Code = "the input of the removed role %s"
)

// The effects of starting over. Each completes a sentence after "--from-start" or "starting over".
const (
	cannotReadMissing        Code = "cannot read the input that is missing (%s), so the new results lack its lines"
	keepsOldFiles            Code = "%s, and old output files are kept as %s"
	emitsWindows             Code = "first emits the open windows of role %s, because their input cannot be read again"
	repeatsUnstoredCalls     Code = "repeats the calls of role %s, because it does not store their results"
	repeatsStaleCalls        Code = "repeats the calls of role %s for which no stored response applies"
	keepsNoCopy              Code = "keeps no copy of the files that role %s replaces in its directory"
	replacesUncheckedTotals  Code = "replaces the totals in %s, and cannot check whether role %s still has all its input"
	partialTotalsInDirectory Code = "would replace the totals in the directory of role %s with totals of only part of the input: " +
		"restore the missing input, use another directory, or confirm with --allow-partial"
	partialWindows Code = "would replace the totals in %s with totals of only part of the input, " +
		"if more lines arrive for those windows: confirm with --allow-partial"
	partialTotals Code = "would replace the totals in %s with totals of only part of the input: " +
		"restore the missing input, use another table, empty the table, or confirm with --allow-partial"
	uncheckedTotals Code = "would replace the totals in %s, and cannot check that all their input files still exist: " +
		"use another table, empty the table, or confirm with --allow-partial"
	duplicateWindows Code = "would duplicate rows in %s, even if it is empty, " +
		"because the input that remains may also be in those windows: restore the missing input, or confirm with --allow-duplicates"
	duplicateRows Code = "would duplicate rows in %s: %s"
)

// Edits that a run cannot resume after, each with its first remedy.
const (
	stateOfOtherSettings Code = "role %s has a different %s, and its state was built with the old one: undo that edit"
	stateOfRenamedRole   Code = "role %s was renamed to %s, so its state would be lost: give it its old name"
	removedDedupe        Code = "role %s was removed before the end of its input, and may have lines that it has not passed on yet: " +
		"put it back"
	removedState     Code = "role %s was removed, and the lines that it has not emitted yet would be lost: put it back"
	lostWindows      Code = "role %s no longer aggregates an unbounded input, and its open windows would be lost: undo that edit"
	otherStateFormat Code = "role %s now stores its state differently, and the lines that it has not emitted yet would be lost: " +
		"run the earlier file to its end first"
	stateInShards  Code = "role %s has its state in shards, and would now look for it in spool files: give it its old nodes and copies"
	stateOnOneNode Code = "role %s has its state on one node, and some keys would go to another: set nodes: %d"
	partialUpsert  Code = "%s while role %s continues, so an upsert table would get the result of only a part of the input: " +
		"undo that edit"
	nowUnbounded      Code = "role %s now aggregates an unbounded input, and starts without its sums"
	hasOtherInput     Code = "role %s has a different input"
	hasDiscardedLines Code = "role %s has not kept the lines of earlier runs"
	inputReadAgain    Code = "%s, so its input would be read again, and role %s would have those lines twice: %s"
	otherFraming      Code = "role %s would have records: %s instead of %s, and read its input again: write records: %[3]s there"
	otherSlices       Code = "role %s has a different %s in the middle of its input, and would read a file again: " +
		"undo that edit until the run has finished"
	hasOtherKey       Code = "role %s has a different %s"
	pipelineRenamed   Code = "pipeline %s is now named %s"
	tapReplaced       Code = "role %s has replaced role %s"
	tapLostPosition   Code = "role %s lost its position when it was removed"
	otherOutputFormat Code = "role %s has a different %s, and would add to output of the old format: " +
		"undo that edit, write to another location"
	sinkReplaced    Code = "role %s has replaced role %s, and would replace its file while role %s continues: name the sink %[2]s"
	undoOrRenameTap Code = "undo that edit, rename the role if it now reads only other input"
	restoreName     Code = "give it its old name"
	leaveInputTo    Code = "leave that input to a role named %s"
	keepFromInput   Code = "keep role %s from that input"
	inLocalFile     Code = "in this node's file, %s, or weir apply that file, which may need --from-start"
	needsBlocks     Code = "role %s was started with records: block, and would now need lines: write records: block there"
	editInFlight    Code = "%s while records are in flight, so role %s could get their lines twice: " +
		"run the earlier file until it ends, or until it has caught up with its input and you stop it with Ctrl-C"
	blocksAreSplit   Code = "role %s was started with blocks, but %s, so each block arrives branch by branch"
	editRepeatsCalls Code = "role %s has a different %s while records are in flight, which may repeat calls of role %s, " +
		"which has idempotent: false: finish the run before this edit, or confirm with --allow-duplicates"
	mayRouteDifferently  Code = "role %s may now route a line differently"
	undoEdit             Code = "%s: undo the edit"
	startOverForOrder    Code = "%s; --from-start gives the right order"
	roleIsNew            Code = "role %s is new"
	insertedStepChanged  Code = "role %s was added to an unfinished run, and the graph or the command has changed again"
	hasOtherLockFile     Code = "role %s runs with a different %s"
	scheduleKeepsResults Code = "%s, and a scheduled run does not make the earlier results again: " +
		"to keep them, add --keep-results %s, or start over with --from-start"
	hasOtherEdges   Code = "role %s has different edges"
	hasOtherRecords Code = "role %s has records: %s"
)

// Why a run cannot resume, with the remedies.
const (
	rereadDoubles           Code = "%s, so role %s would get lines twice: %s"
	restartsAfterUnfinished Code = "role %s starts over after an unfinished run"
	restartDoubles          Code = "%s, so role %s may get lines twice: to replace the earlier results, %s; " +
		"if all lines are new, add --allow-duplicates"
	restartRecounts     Code = "role %s starts over, so role %s would count lines twice; give all input to a run with --from-start"
	legacyTotalsChanged Code = "it has partial sums of an aggregate that this file lacks: run the earlier file to its end"
	legacyIDsChanged    Code = "it has ended with records in flight, which another graph or step would deliver twice: " +
		"run the earlier file until it ends or you stop it with Ctrl-C"
	fileAddedInFlight Code = "%s is new, and the folder has moved while records are in flight, so their lines may arrive twice: " +
		"move that file elsewhere until the run has ended"
	fileChangedInFlight Code = "%s has changed while records are in flight, so their lines may arrive twice: " +
		"put it back until the run has ended"
	folderMovedInFlight Code = "the folder of the shared role %s has moved while records are in flight, so their lines may arrive twice: " +
		"move it back until the run has ended"
	wouldOverwrite       Code = "role %s would replace %s with the results of only the new input: set append: true, move that file away"
	rereadDuplicatesRows Code = "role %s would read the replaced %s again, and may duplicate rows in %s: %s"
	rereadsReplaced      Code = "role %s would read the replaced %s again"
	tableHasRows         Code = "%s already has rows, so role %s may store lines twice: " +
		"empty the table, use a new table with upsert, or add --resume to add to those rows"
	leftoverFiles Code = "%s of an earlier run would stay beside the new files of role %s: " +
		"add --from-start to replace that output, or --resume to add to it"
	leftoverObjects Code = "%s of an earlier run would stay beside the new objects of role %s: " +
		"remove that output, or add --resume to add to it; a run with --data-dir replaces its own objects"
	leftoverNamedByID Code = "%s would stay beside the new output of role %s, whose names have {id}: " +
		"remove that output, or add --resume to add to it"
	rebuildHasNoEnd Code = "an unfinished run publishes its output at the end of the input, which now has no end: " +
		"first finish it with the earlier file, or start over with --from-start"
	rebuildLacksInput Code = "the unfinished update would replace the last good output by one that lacks the deleted input %s: " +
		"restore that input, or to accept the loss, use --from-start%s"
	rebuildIsUnchecked Code = "the unfinished update would replace the last good output, " +
		"and weir cannot check that role %s still has all its input: to accept that, %s"
	replayDoublesShared Code = "--replay-dead must redo %s, and role %s has a sink without {input}, which would get those lines twice: " +
		"start over with --update --redo-file and that name"
	replayRepeatsEffects Code = "--replay-dead must redo %s, which would repeat the side effects of role %s: " +
		"confirm with --allow-duplicates"
	cannotListInput    Code = "role %s cannot list its input: %s"
	redoRepeatsEffects Code = "files must be redone, because %s; that would %s"
	cannotKeepResults  Code = "%s cannot accept that %s: %s"
	tableLacksCursor   Code = "role %s has read its table to the end, and has no cursor that shows what has changed since: " +
		"if rows are only added, in the order of the primary key, set cursor: [KEY] to that key, which keeps the position; " +
		"to read the entire table in each run, set cursor: none"
	queryHasRun Code = "role %s has already run a query, whose rows may have changed: " +
		"to replace the output, add --update, or set cursor: none for every run"
	tapHasNoInput  Code = "it would start over, but role %s has no input (%s): update again once it has some"
	foreignOutputs Code = "it would start over and replace %s, which the pipeline has not written: " +
		"move that away, or replace it with --from-start"
	otherDefaults      Code = "an earlier release has made the results, and %s: to make them again, %s"
	keepFormerDefaults Code = "to keep them, write %s"
	dropLacksInput     Code = "role %s has deleted: drop, and cannot find all its input (%s): restore the input, or correct the pattern"
)

// Why an update needs the key "deleted" or "changed".
const (
	inputIsGone         Code = "role %s no longer finds %s, which it has read: give its tap deleted: keep to keep those results"
	orDropDeleted       Code = "%s, or deleted: drop to remove them"
	patternFindsNothing Code = "role %s finds no input with its new pattern (%s): correct the pattern, or run again once it matches"
	findsOtherLines     Code = "role %s finds other lines in %s than it has read"
	hasReadVersions     Code = "role %s has read several versions of %s"
	keepsVersions       Code = "%s, and the output keeps earlier versions of %s"
	setChangedAdd       Code = "%s: give its tap changed: add to keep the results of each version"
	setChangedReplace   Code = "%s: give its tap changed: replace to keep only the results of the last version"
	orChangedReplace    Code = "%s, or changed: replace to keep only those of the last"
	orRestoreAndReplace Code = "%s, or restore the deleted input %s and give it changed: replace"
)

// Remedies.
const (
	restoreInput           Code = "restore it"
	acceptByFromStart      Code = "to accept that, use --from-start"
	resumeForUnread        Code = "to leave the output as it is, and only append the results of unread input, add --resume"
	resumeForNewLines      Code = "if all its lines are new, add %s"
	updateAnyway           Code = "to start over anyway, add --update"
	keepResultsOf          Code = "if the earlier results may stay as they are, add --keep-results %s"
	avoidDuplicates        Code = "%s, use --from-start with a new table that has upsert, or confirm with --allow-duplicates"
	saveRowsFirst          Code = "save the rows of the missing input, then %s"
	emptyTable             Code = "empty the table"
	emptyTableAndStartOver Code = "empty the table and use --from-start"
	emptyTableFirst        Code = "empty the table first"
)

// Why a complete output is not published.
const (
	rebuildHasFailed Code = "the new output is not published, because every line of its start over has failed: start over with --from-start"
	hasMoreDead      Code = "the new output of role %s does not replace the old, because its dead letters have %s, " +
		"and those of the old had %d: %s"
)

// Notes on the edits that a run resumes after.
const (
	lockFileChanged       Code = "the project's %s has changed, which applies only to new calls: stored results and responses stay"
	startHasNoEffect      Code = "role %s has a position, so its new %s has no effect" + reprocessHint
	linesMayRepeat        Code = "role %s has changed while records are in flight, so lines repeat where a result was partly stored" + reprocessHint
	startsWithEmptyState  Code = "role %s starts with empty state, while role %s resumes from its checkpoint" + reprocessHint
	lacksEarlierLines     Code = "role %s lacks the lines that role %s has read so far" + reprocessHint
	getsOnlyNewResults    Code = "role %s gets only the results of new input" + reprocessHint
	appliesToNewInput     Code = "the new %s of role %s applies only to new input" + reprocessHint
	readAppliesToNewInput Code = "%s, which applies only to new input"
)

// Stored responses.
const (
	responsesMayBeStale Code = "%s changed since role %s stored its responses: to use them anyway, add --keep %[3]s; " +
		"to repeat the calls, add --forget %[3]s"
	responsesUncounted Code = "role %s has changed, so its stored responses may no longer apply, " +
		"and lines that are read again would cost new calls"
	bodyChanged    Code = "role %s: its body changed, so lines that are read again cost new calls if their request is different now"
	keptExceptBody Code = "role %s: --keep carries over %s, but those for which the new body builds another request no longer apply"
	responsesKept  Code = "role %s: --keep carries over %s, although %s changed"
	responsesStale Code = "role %s: %s, because %s changed, so lines that are read again cost new calls; " +
		"if the edit does not affect the responses, add --keep %[1]s"
	responsesOlder   Code = "role %s: %s because of earlier edits, so lines that are read again cost new calls"
	responsesSuspect Code = "role %s reuses responses that were stored before %s changed; " +
		"if they depend on that, list it under files or add --forget %[1]s, and otherwise add --keep %[1]s"
)

// Other notes.
const (
	rememberWouldHelp Code = "with remember: true, role %s would repeat only the calls whose input has changed"
	keepHasNoEffect   Code = "--keep-results has no effect, since the update starts over for another reason"
	keepsResults      Code = "%s keeps the earlier results, although %s"
	replayDuplicates  Code = "dead letters were kept when the pipeline started over, " +
		"so the replay duplicates those whose lines were read again"
	replayRedoesFiles Code = "--replay-dead redoes all of %s, which repeats the calls for the other lines too, unless they are remembered"
	tapRestarts       Code = "role %s starts over, and the sinks keep what the unfinished run has written"
	tableGetsOnlyNew  Code = "%s is empty, and gets only new and replaced files" + reprocessHint
	completesReset    Code = "the last run was stopped in the middle of --from-start, so this one starts over"
	retryIsSkipped    Code = "%s, and is not repeated, because role %s would get lines twice: use --redo-file to replace the earlier rows"
	hasNewDefault     Code = "role %s now has %s by default"
	formerDefault     Code = "%s in role %s"
	defaultsWithheld  Code = "%s, but the unfinished run continues without that: to start over with it, %s"
	takenForOutput    Code = "%s changed during the run, so --update takes it for output of role %s; " +
		"if the role only reads it, list it under files"
)

// RejectionText returns the message for a verdict that rejects a run. dataDir is "" if the run has none.
func (v Verdict) RejectionText(dataDir string) string {
	if v.Request.Update || v.Request.FromStart || dataDir == "" {
		return fmt.Sprint("nothing was changed: ", v.Rejection)
	}
	return fmt.Sprintf("cannot resume from data directory %q: %s", dataDir, v.Rejection)
}

// NoteTexts returns the messages for the summary and the notes.
func (v Verdict) NoteTexts() (texts []string) {
	if v.Summary != nil {
		texts = append(texts, fmt.Sprint("update: ", v.Summary))
	}
	for _, note := range v.Notes {
		texts = append(texts, note.NoteText())
	}
	return texts
}

// NoteText returns the message for a note.
func (r *Reason) NoteText() string {
	if r.IsWarning {
		return fmt.Sprint("warning: ", r)
	}
	return r.String()
}

// AdviceOnFlags returns what must follow a message that suggests --from-start, so that the suggestion works with the rest of
// the command. The result may be "".
func (r Request) AdviceOnFlags() string {
	if r.FromStart || len(r.FlagsToDrop) == 0 {
		return ""
	}
	return " (give --from-start instead of " + strings.Join(r.FlagsToDrop, " and ") + ")"
}

// AdviceToUpdate returns the words that tell the user to repeat the command as an update.
func (r Request) AdviceToUpdate() string {
	if r.Resume {
		return "give --update instead of --resume"
	}
	return "add --update"
}

func roleList(names []string) string { return strings.Join(names, " and role ") }

func describeTable(table connector.Inspection) string {
	if table.TableError != "" {
		return table.Table + ", which could not be checked for rows (" + table.TableError + ")"
	}
	return table.Table
}

func plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

func countStaleResponses(n int) string {
	if n == 1 {
		return plural(n, "stored response") + " no longer applies"
	}
	return plural(n, "stored response") + " no longer apply"
}

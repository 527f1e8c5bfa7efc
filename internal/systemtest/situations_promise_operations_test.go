package systemtest

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"syscall"
	"time"

	"weir/internal/cli/clitest"
	"weir/internal/failure/exitcode"
	"weir/node/api"
)

// promiseOperations has what can happen to the pipeline of a promise scenario. Each operation launches the pipeline,
// declares its exemptions, and leaves the pipeline running.
var promiseOperations = map[string]func(*promiseScenario){
	"signal":                 (*promiseScenario).signalDuringCall,
	"hangup":                 (*promiseScenario).hangUpDuringCall,
	"failure":                (*promiseScenario).failDuringCall,
	"tap fails":              (*promiseScenario).failTapProgram,
	"schedule":               (*promiseScenario).triggerTwice,
	"more input":             (*promiseScenario).addInputAndResume,
	"kill":                   (*promiseScenario).killDuringCall,
	"edit":                   (*promiseScenario).editDuringCall,
	"drain":                  (*promiseScenario).drainDuringCall,
	"restore":                (*promiseScenario).backUpAndRestore,
	"dry":                    (*promiseScenario).rehearse,
	"limit":                  (*promiseScenario).runInTwoParts,
	"replay":                 (*promiseScenario).replayDeadLetters,
	"from-start":             (*promiseScenario).runTwice,
	"replace":                (*promiseScenario).replaceAndResume,
	"replace and from-start": (*promiseScenario).replaceAndStartOver,
}

// reactionTime is how long a call stays in progress after an operation has begun. A correct weir waits for the call, so
// there is no state to wait for. This time only gives an incorrect one the chance to abandon it.
const reactionTime = 300 * time.Millisecond

// discardSentItems records that the items from first on are gone, if clients have sent them.
func (s *promiseScenario) discardSentItems(first int) {
	for n := first; n <= s.items; n++ {
		s.lostItems[n] = s.tap.hasClients()
	}
}

// launchAndHold returns when the call for heldItem is in progress, or when all items have ended without a call.
func (s *promiseScenario) launchAndHold() {
	s.witness.hold()
	s.launch("")
	if s.tap.Endless {
		s.settle()
		s.addBatch()
	}
	s.await(s.main, func() error {
		if s.witness.hasSeen(heldItem) {
			return nil
		}
		if s.roleRejectsFormat() && s.hasFaultTap { // That tap keeps the pipeline from finishing.
			return s.missingOutcome()
		}
		if s.roleRejectsFormat() && !s.isBatch() {
			return s.pendingWork()
		}
		return errors.New("the call to hold has not arrived")
	})
	s.logStep("# The witness holds item %d.", heldItem)
}

func (s *promiseScenario) releaseCall() {
	time.Sleep(reactionTime)
	s.logStep("# The witness responds.")
	s.witness.release()
}

func (s *promiseScenario) stopDuringCall() {
	s.launchAndHold()
	s.signal(s.main, syscall.SIGTERM)
	s.releaseCall()
	s.awaitStop()
}

func (s *promiseScenario) signalDuringCall() {
	s.stopDuringCall()
	s.resume("")
}

// hangUpDuringCall sends SIGHUP twice, as a closing terminal and its shell do.
func (s *promiseScenario) hangUpDuringCall() {
	s.launchAndHold()
	s.signal(s.main, syscall.SIGHUP)
	time.Sleep(reactionTime)
	s.signal(s.main, syscall.SIGHUP)
	s.releaseCall()
	s.awaitStop()
	s.resume("")
}

func (s *promiseScenario) failDuringCall() {
	s.launchAndHold()
	s.write("exit-code", "1\n")
	s.await(s.main, func() error {
		if p := s.pipelineStatus(); p.State != "failed" {
			return fmt.Errorf("the pipeline is %s: %s", p.State, p.Reason)
		}
		return nil
	})
	s.releaseCall()
	s.awaitFailure()
	s.write("exit-code", "0\n")
	s.resumeAfterFailure()
}

func (s *promiseScenario) resumeAfterFailure() {
	if s.runMode != "cluster" {
		s.resume("")
		return
	}
	if s.tap.feedsAgain() {
		s.exemptAll(asNewInput)
	}
	s.expectExit(s.startCommand("apply weir.yaml"), exitcode.OK)
}

// failTapProgram makes the tap's program fail once, after it has printed all items.
func (s *promiseScenario) failTapProgram() {
	s.write("fail-once.sh", "cat in.txt; ! mkdir failed 2>/dev/null\n")
	s.shell(`perl -pi -e 's/cat(,?) in.txt/sh$1 fail-once.sh/' weir.yaml`)
	s.launch("")
	switch {
	case s.hasTotal():
		s.awaitFailure()
		s.startOver(false)
	case s.hasSideEffects():
		s.awaitFailure()
		s.must(s.missingOutcome())
		s.resumeAfterFailure()
	default:
		s.exemptAll(withoutSideEffects)
	}
}

// trigger starts a scheduled run, and waits for its end. The status then shows its outcome.
func (s *promiseScenario) trigger() {
	s.await(s.main, func() error {
		if s.pipelineStatus().Schedule == nil {
			return errors.New("the pipeline has no schedule yet")
		}
		return nil
	})
	s.expectExit(s.startCommand("trigger p --wait"), exitcode.OK, exitcode.Data, exitcode.Config)
}

// triggerTwice makes two scheduled runs, and replaces any files in between. If those would repeat side effects, double rows or
// split a total, the second run must fail without any output, and a third gets the earlier files back.
func (s *promiseScenario) triggerTwice() {
	s.launch("")
	s.trigger()
	s.settle()
	switch {
	case s.tap.feedsAgain():
		s.exemptAll(asNewInput)
	case !s.tap.hasFiles():
	case s.hasSideEffects() || s.hasTotal() || s.storesRepeatedRows():
		before := countItems(s.storedTexts()...)
		s.replaceInput()
		s.trigger()
		s.checkPromises()
		s.awaitFailure()
		if after := countItems(s.storedTexts()...); !maps.Equal(before, after) {
			s.t.Fatalf("the failed run has changed the sink's items from %v to %v", before, after)
		}
		s.replaceInput()
	default:
		s.replaceInput()
		s.exemptAll(withoutSideEffects)
	}
	s.trigger()
}

func (s *promiseScenario) addInputAndResume() {
	s.runOnce()
	s.addBatch()
	if !s.upsertsTotals() {
		s.launch("")
		return
	}
	if s.hasSideEffects() {
		s.expectRejectedRun()
	}
	s.exemptAll(onRequest)
	s.launch("--allow-duplicates")
}

// savingTime is how long before a kill a call must have finished, so that it may not be repeated. The manual's
// promise (afterKill) is one of time, so there is no state to wait for.
const savingTime = 2 * time.Second

func (s *promiseScenario) killDuringCall() {
	s.launchAndHold()
	time.Sleep(reactionTime) // Later items may overtake the held one.
	s.savedItems = s.witness.finishedItems()
	if s.role == "line" && !s.hasSideEffects() { // No response of a group counts before the last has arrived.
		for _, n := range s.witness.itemsOfHeldProcess() {
			delete(s.savedItems, n)
		}
	}
	time.Sleep(savingTime)
	s.killPipeline()
	s.callsBeforeKill = len(s.witness.loggedCalls())
	// A tap that cannot resume gets its items again as new input. But a client does not resend what a total has stored and
	// acked, so there weir itself repeats the call that was in progress.
	if s.tap.Resumes || s.tap.Endless && s.hasTotal() {
		s.exempt(afterKill, slices.DeleteFunc(s.allItems(), func(n int) bool { return s.savedItems[n] }), false)
	}
	s.resume("")
}

func (s *promiseScenario) killPipeline() {
	s.signal(s.main, syscall.SIGKILL)
	if s.runMode == "cluster" {
		s.signal(s.worker, syscall.SIGKILL)
		s.wait(s.worker)
	}
	s.wait(s.main)
	s.witness.release()
	if s.runMode != "join" {
		s.must(clitest.AwaitTaggedExit(s.tag, *faultWaitTimeout))
	}
}

func (s *promiseScenario) editDuringCall() {
	const edit = "perl -pi -e 's/backoff: 10ms/backoff: 20ms/' weir.yaml"
	if s.runMode != "cluster" {
		s.stopDuringCall()
		s.shell(edit)
		s.resume("")
		return
	}
	s.launchAndHold()
	s.shell(edit)
	s.expectExit(s.startCommand("apply weir.yaml"), exitcode.OK)
	s.releaseCall()
}

// drainDuringCall drains a node of the role under test. That ends a weir run, which is then resumed.
func (s *promiseScenario) drainDuringCall() {
	s.launchAndHold()
	if drained := s.worker; drained != nil {
		s.must(api.Do(s.t.Context(), s.nodeAPIAddr("worker"), "POST /v1/nodes/worker/drain", nil, nil))
		s.releaseCall()
		s.expectExit(drained, exitcode.OK)
		s.startWorker()
		return
	}
	if s.main.hasExited() { // No item has reached the role.
		return
	}
	st, err := api.Get(s.t.Context(), s.apiAddr())
	s.must(err)
	node := st.Nodes[slices.IndexFunc(st.Nodes, func(n api.Node) bool { return strings.Contains(fmt.Sprint(n.Roles), "work") })]
	s.must(s.request(fmt.Sprintf("POST /v1/nodes/%s/drain", node.ID), nil))
	s.releaseCall()
	if s.runMode == "run" {
		s.expectExit(s.main, append(s.batchExitCodes(), exitcode.Failed)...)
		s.resume("")
	}
}

// backUpAndRestore takes a full backup while a call is in progress and input arrives. It then loses every disk.
func (s *promiseScenario) backUpAndRestore() {
	s.shell("perl -pi -e 's/mode: whole|aggregate:/copies: 2, $&/' weir.yaml") // A backup includes only sharded state.
	s.launchAndHold()
	var first, later map[int]int
	s.await(s.main, func() error {
		first, later = s.stateOutputs()
		if s.stateful && !s.stateRejectsFormat() && first[heldItem]+later[heldItem] == 0 {
			return errors.New("the held item has not passed the stateful branch")
		}
		return nil
	})
	backup := s.startCommand("cluster backup weir.backup --full --timeout 10m")
	if s.tap.Endless {
		s.addBatch()
	}
	s.releaseCall()
	s.expectExit(backup, exitcode.OK)
	s.settle()
	s.killPipeline()
	s.remove("main")
	s.remove("worker")
	s.expectExit(s.start("cluster restore weir.backup --data-dir main"), exitcode.OK)

	// The saved position must be past each item that the saved state has seen.
	s.exempt(afterRestore, slices.DeleteFunc(s.allItems(), func(n int) bool { return first[n]+later[n] > 0 }), true)
	s.discardSentItems(batchItems + 1)
	s.resume("")
}

func (s *promiseScenario) rehearse() {
	s.witness.setBadItems(nil)
	stdin := strings.TrimSuffix(s.redirections(), " >>out.txt")
	s.expectExit(s.start(fmt.Sprint("run weir.yaml --data-dir data --dry --limit ", batchItems, stdin)), s.batchExitCodes()...)
	if calls := s.witness.loggedCalls(); s.hasSideEffects() && len(calls) > 0 {
		s.t.Errorf("%s: --dry has made %d calls", callRepeated, len(calls))
	}
	s.witness.setBadItems(s.badItems())
	s.launch("")
}

func (s *promiseScenario) runInTwoParts() {
	s.launch(fmt.Sprint("--limit ", batchItems-1))
	s.expectExit(s.main, s.batchExitCodes()...)
	s.checkPromises()
	s.launch("")
}

// runOnce processes the input. A run is then stopped, whereas a cluster keeps running.
func (s *promiseScenario) runOnce() {
	s.launch("")
	s.finish()
}

func (s *promiseScenario) replayDeadLetters() {
	s.runOnce()
	s.exempt(onRequest, s.badItems(), s.tap.Jobs != nil)
	s.witness.setBadItems(nil)
	switch {
	case s.tap.Jobs != nil: // Jobs are retried instead, with all their branches.
		if s.runMode != "cluster" {
			s.launch("")
			s.await(s.main, func() error { return s.request("GET /v1/jobs/1", nil) })
		}
		for _, n := range s.badItems() {
			s.expectExit(s.startCommand(fmt.Sprint("jobs retry ", n)), exitcode.OK)
		}
	case s.runMode == "cluster":
		codes := []int{exitcode.OK}
		if s.roleRejectsFormat() || s.sinkRejectsFormat() {
			codes = append(codes, exitcode.Data)
		}
		s.expectExit(s.startCommand("dead replay --all"), codes...)
	default:
		s.resume("--replay-dead")
	}
}

func (s *promiseScenario) runTwice() {
	s.runOnce()
	s.startOver(s.tap.hasFiles()) // weir cannot verify that any other input is still complete.
}

// startOver reads the input again. If replaces is set, the new reading must replace what the previous one has left.
func (s *promiseScenario) startOver(replaces bool) {
	s.exempt(onRequest, s.allItems(), !replaces)
	s.discardSentItems(1)
	const flags = "--from-start --allow-duplicates --allow-partial"
	if s.runMode == "cluster" {
		s.expectExit(s.startCommand("apply weir.yaml "+flags), exitcode.OK)
	} else {
		s.launch(flags)
	}
}

// replaceInput writes the same items to the same names, with different bytes, as a new export would. A second call
// restores the first version.
func (s *promiseScenario) replaceInput() {
	s.shell("rm -f in.txt in-*.log src/*")
	s.isReplaced = !s.isReplaced
	items := s.items
	for s.items = 0; s.items < items; {
		s.addBatch()
	}
}

func (s *promiseScenario) replaceAndResume() {
	s.runOnce()
	isWholeFiles := s.tap.name == "glob of files" // A success drops the dead letters of the earlier versions.
	isReadAgain := s.runMode != "cluster" || s.tap.Endless
	correctsRows := isReadAgain && s.sink.Upserts && s.format == jsonLines && !s.hasTotal() && !s.tap.Follows && !isWholeFiles
	if correctsRows || isWholeFiles && isReadAgain {
		s.witness.setBadItems(nil)
	}
	s.replaceInput()
	switch {
	case !isReadAgain:
	case s.runMode == "cluster":
		if isRejected := s.awaitRunningTap(); isRejected {
			s.startOver(false)
			return
		}
	case s.upsertsTotals():
		s.expectRejectedRun()
		s.startOver(false)
	default:
		if s.hasSideEffects() && !s.tap.Follows {
			s.expectRejectedRun()
		}
		s.exemptAll(onRequest)
		s.launch("--allow-duplicates")
	}
	if correctsRows {
		s.replayAfterCorrection()
	}
}

// awaitRunningTap waits until a running tap has read its replaced input, or has rejected it because of side effects.
func (s *promiseScenario) awaitRunningTap() (isRejected bool) {
	switch {
	case s.tap.Follows:
		s.exemptAll(asNewLog)
	case s.hasSideEffects():
		s.awaitFailure()
		return true
	default:
		s.exemptAll(withoutSideEffects)
	}
	s.catchUp()
	return false
}

// replayAfterCorrection checks that the dead letters of an earlier version outlast a bulk replay, and replays them by ID.
func (s *promiseScenario) replayAfterCorrection() {
	s.finish()
	if s.runMode == "cluster" {
		s.wait(s.startCommand("dead replay --all"))
	} else if s.isBatch() {
		s.launch("--replay-dead")
		s.wait(s.main)
	}
	letters, err := s.listDeadLetters()
	s.must(err)
	if len(letters) == 0 {
		s.t.Fatalf("%s: the dead letters of the earlier version are gone", rowOverwritten)
	}
	var ids []string
	for _, l := range letters {
		ids = append(ids, l.ID)
	}
	s.exempt(onRequest, s.badItems(), false)
	if s.runMode == "cluster" {
		s.expectExit(s.startCommand("dead replay --overwrite-rows "+strings.Join(ids, " ")), exitcode.OK)
	} else {
		s.launch("--overwrite-rows --replay-dead=" + strings.Join(ids, ","))
	}
}

// replaceAndStartOver starts over twice. Only the first time is input missing, so that weir keeps the dead letters.
func (s *promiseScenario) replaceAndStartOver() {
	s.runOnce()
	s.replaceInput()
	if s.runMode == "cluster" && s.tap.Endless {
		s.awaitRunningTap()
	}
	s.startOver(false)
	s.finish()
	s.startOver(true)
}

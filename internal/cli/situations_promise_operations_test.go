package cli

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"weir/internal/failure/exitcode"
	"weir/node/api"
)

// promiseOperations has what can happen to the pipeline of a promise scenario. Each operation launches the pipeline,
// declares which repetitions it justifies, and leaves the pipeline running.
var promiseOperations = map[string]func(*promiseScenario){
	"signal":                 (*promiseScenario).signalDuringCall,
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

// allowReread permits one more delivery of all items so far.
func (s *promiseScenario) allowReread() {
	for n := 1; n <= s.items; n++ {
		s.rereads[n]++
		s.keptRereads[n]++
	}
}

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
	s.launch("")
}

func (s *promiseScenario) killDuringCall() {
	s.launchAndHold()
	s.killPipeline()
	s.allowReread()
	if s.tap.StableIDs {
		clear(s.keptRereads)
	}
	s.launch("")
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
		s.must(awaitTaggedExit(s.tag, *faultWaitTimeout))
	}
}

func (s *promiseScenario) editDuringCall() {
	const edit = "perl -pi -e 's/backoff: 10ms/backoff: 20ms/' weir.yaml"
	if s.runMode != "cluster" {
		s.stopDuringCall()
		s.shell(edit)
		s.launch("")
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
		s.launch("")
	}
}

// backUpAndRestore takes a full backup while a call is in progress and input arrives. It then loses every disk.
func (s *promiseScenario) backUpAndRestore() {
	s.shell("perl -pi -e 's/mode: whole/mode: whole, copies: 2/' weir.yaml") // A backup includes only sharded state.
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

	for n := 1; n <= s.items; n++ {
		if first[n]+later[n] == 0 { // The saved position must be past each item that the saved state has seen.
			s.rereads[n]++
			s.keptRereads[n]++
		}
	}
	s.discardSentItems(batchItems + 1)
	s.launch("")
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
	for _, n := range s.badItems() {
		s.rereads[n]++
	}
	s.witness.setBadItems(nil)
	switch {
	case s.tap.Jobs != nil: // Jobs are retried instead, with all their branches.
		if s.runMode != "cluster" {
			s.launch("")
			s.await(s.main, func() error { return s.request("GET /v1/jobs/1", nil) })
		}
		for _, n := range s.badItems() {
			s.keptRereads[n]++
			s.expectExit(s.startCommand(fmt.Sprint("jobs retry ", n)), exitcode.OK)
		}
	case s.runMode == "cluster":
		s.expectExit(s.startCommand("dead replay --all"), s.batchExitCodes()...)
	default:
		s.launch("--replay-dead")
	}
}

func (s *promiseScenario) runTwice() {
	s.runOnce()
	s.startOver(s.tap.hasFiles()) // weir cannot verify that any other input is still complete.
}

// startOver reads the input again. If replaces is set, the new reading must replace what the previous one has left.
func (s *promiseScenario) startOver(replaces bool) {
	for n := 1; n <= s.items; n++ {
		s.rereads[n]++
		if !replaces {
			s.keptRereads[n]++
		}
	}
	s.discardSentItems(1)
	const flags = "--from-start --allow-duplicates"
	if s.runMode == "cluster" {
		s.expectExit(s.startCommand("apply weir.yaml "+flags), exitcode.OK)
	} else {
		s.launch(flags)
	}
}

// replaceInput writes the same items to the same names, with different bytes, as a new export would.
func (s *promiseScenario) replaceInput() {
	s.shell("rm -f in.txt in-*.log src/*")
	s.isReplaced = true
	items := s.items
	for s.items = 0; s.items < items; {
		s.addBatch()
	}
}

func (s *promiseScenario) replaceAndResume() {
	s.runOnce()
	s.replaceInput()
	if s.hasSideEffects() && s.isBatch() {
		preview := s.wait(s.start("plan weir.yaml --data-dir data"))
		s.launch("")
		if s.wait(s.main).code != exitcode.Config || preview.code != exitcode.Config {
			s.t.Errorf("%s: after a replaced input, plan exits %d and the run %d, want 78", callRepeated, preview.code, s.main.code)
		}
		s.checkPromises()
	}
	s.allowReread()
	if s.runMode == "cluster" {
		return
	}
	if s.tap.name == "glob of files" { // The new versions succeed, so the dead letters of the old ones must go.
		s.witness.setBadItems(nil)
	}
	s.launch("--allow-duplicates")
}

// replaceAndStartOver starts over twice. Only the first time is input missing, so that weir keeps the dead letters.
func (s *promiseScenario) replaceAndStartOver() {
	s.runOnce()
	s.replaceInput()
	if s.runMode == "cluster" && s.tap.Endless { // The running tap reads the new version too.
		s.allowReread()
		s.catchUp()
	}
	s.startOver(false)
	s.finish()
	s.startOver(true)
}

package systemtest

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"weir/internal/cli/clitest"
	"weir/internal/failure/exitcode"
	"weir/internal/run/runmonitor"
	"weir/internal/servertest"
	"weir/node/api"
)

// This file starts and stops the pipeline of a promise scenario, in each run mode.

const (
	batchItems   = 6              // how many items an unbounded tap gets at a time
	boundedItems = 2 * batchItems // the entire input of a bounded tap

	promisePollInterval = 100 * time.Millisecond // reading a sink costs more than the records do
)

// A promiseScenario is a promiseCase in progress.
type promiseScenario struct {
	promiseCase
	*projectDir
	witness *witness
	clients itemClients
	add     func(first, end int)
	read    func() []storedLine

	sockets    string            // XDG_RUNTIME_DIR
	nodeAddrs  map[string]string // by node ID
	main       *loggedProcess    // the run, or the node of a cluster that has all roles but "work"
	worker     *loggedProcess    // the node with the role "work", in a cluster and with --join
	isReplaced bool              // the input has its second version
	shipsWork  bool              // the worker of a cluster gets its role from weir apply --ship

	items     int          // the number of the last item so far
	lostItems map[int]bool // items that need no result, since the user has discarded their only copy
	// rereads counts, by item, the events after which weir may deliver it again. keptRereads counts only those whose
	// outputs and dead letters may exist beside the earlier ones.
	rereads, keptRereads map[int]int

	isSlow          bool         // weir must save the results of the role under test as they arrive
	savedItems      map[int]bool // the items whose calls had finished savingTime before a kill
	callsBeforeKill int
}

func newPromiseScenario(t *testing.T, id uint64, c promiseCase, binary string, pool *serverPool) *promiseScenario {
	s := &promiseScenario{
		promiseCase: c, projectDir: newProjectDir(t, binary), sockets: clitest.ShortTempDir(t),
		isSlow:    pathEnvForSeed(id) == slowPathEnv || c.settings != "default",
		nodeAddrs: make(map[string]string),
		clients:   itemClients{resent: make(map[int]int)},
		lostItems: make(map[int]bool), rereads: make(map[int]int), keptRereads: make(map[int]int),
	}
	t.Cleanup(func() {
		s.clients.running.Wait()
		if t.Failed() {
			t.Logf("the steps were:\n%s", &s.script)
		}
	})
	awaitTaggedOnCleanup(t, s.tag)
	s.witness = startWitness(t)
	s.witness.setBadItems(c.badItems())

	rig := newPooledRig(t, s.dir, pool)
	rig.formatInput = s.inputText
	taps, sinks := s.connectorCases(t)
	var in, out string
	in, s.add = openConnector(rig, "in", id, taps[c.tap.name])
	out, s.read = openConnector(rig, "out", id, sinks[c.sink.name])
	s.env = slices.Concat(s.env, rig.env, []string{pathEnvForSeed(id), "XDG_RUNTIME_DIR=" + s.sockets, "XDG_CACHE_HOME=" + s.sockets})
	s.logStep("export %s", pathEnvForSeed(id))
	rig.writeFile("relay.pl", relayScript)
	rig.writeFile("relay.py", relayFunction)
	if promiseRoles[c.role].inProject {
		s.shell("mkdir testdata && cp relay.py testdata/in_project.py")
	}
	s.write("weir.yaml", c.file(in, out, s.witness.url))

	s.addBatch()
	if !c.tap.Endless {
		s.addBatch()
	}
	if c.runMode == "join" {
		s.startNode("main", "")
		s.startWorker()
	}
	return s
}

// badItems returns the items that the role under test cannot process.
func (p promisePipeline) badItems() []int {
	if p.role == "whole" { // The only call of such a role cannot fail for a single item.
		return nil
	}
	items := []int{failingItem}
	if p.hasSideEffects() {
		items = append(items, unusableItem)
	}
	if p.role == "endpoint" {
		items = append(items, redirectedItem)
	}
	return items
}

func (s *promiseScenario) inputText(n int) string {
	if s.isReplaced {
		return strings.Replace(s.tapFormat().text(n), ":", ": ", 1)
	}
	return s.tapFormat().text(n)
}

func (s *promiseScenario) addBatch() {
	s.logStep("# The tap gets the items %d to %d.", s.items+1, s.items+batchItems)
	s.add(s.items+1, s.items+1+batchItems)
	s.items += batchItems
}

// resume starts the pipeline again. After an unfinished run, weir must not let a tap without a position repeat side effects.
func (s *promiseScenario) resume(flags string) {
	isUnfinished := s.runMode != "cluster" && !slices.Contains(s.batchExitCodes(), s.main.code)
	switch {
	case !s.tap.feedsAgain():
	case !s.hasSideEffects():
		s.exemptAll(withoutSideEffects)
	case isUnfinished:
		s.expectRejectedRun()
		s.exemptAll(onRequest)
		flags += " --allow-duplicates"
	default:
		s.exemptAll(asNewInput)
	}
	s.launch(flags)
}

// expectRejectedRun checks that weir plan and the next run both exit with code 78, and that no call was repeated.
func (s *promiseScenario) expectRejectedRun() {
	s.t.Helper()
	preview := s.wait(s.start("plan weir.yaml --data-dir data --resume"))
	s.launch("")
	if s.wait(s.main).code != exitcode.Config || preview.code != exitcode.Config {
		s.t.Errorf("weir plan exits %d and the run %d, want 78", preview.code, s.main.code)
	}
	s.checkPromises()
}

// awaitFailure waits until the pipeline has stopped, which must be by a failure, and checks the promises.
func (s *promiseScenario) awaitFailure() {
	s.t.Helper()
	var p api.Pipeline
	s.await(s.main, func() error {
		if s.runMode != "cluster" {
			return errors.New("the run has not ended")
		}
		if p = s.pipelineStatus(); !runmonitor.IsTerminal(p) || p.FinishingCalls {
			return fmt.Errorf("the pipeline is %s: %s", p.State, p.Reason)
		}
		return nil
	})
	s.checkPromises()
	if s.runMode != "cluster" {
		s.expectExit(s.main, exitcode.Failed, exitcode.Config)
	} else if p.State != "failed" {
		s.t.Fatalf("the pipeline is %q, want it to fail", p.State)
	}
}

// launch starts the pipeline. flags are for a run, and do not apply to a cluster.
func (s *promiseScenario) launch(flags string) {
	if s.runMode == "cluster" {
		s.main = s.startNode("main", "--file weir.yaml --role "+strings.Join(s.mainRoles(), ",")+s.redirections())
		if s.worker == nil || s.worker.hasExited() {
			s.startWorker()
		}
		if s.shipsWork {
			s.expectExit(s.startCommand("apply weir.yaml --ship"), exitcode.OK)
		}
		return
	}
	command := map[string]string{"run": "run", "up": "up --voters 1", "join": "run --join " + s.nodeAddrs["main"]}[s.runMode]
	if !strings.Contains(flags, "--from-start") {
		flags += " --resume"
	}
	s.main = s.start(command + " weir.yaml --data-dir data " + flags + s.redirections())
}

func (s *promiseScenario) redirections() (text string) {
	if s.tap.Stdin {
		text += " <in.txt"
	}
	if s.sink.Stdout {
		text += " >>out.txt"
	}
	return text
}

func (p promisePipeline) mainRoles() []string {
	file := p.file("", "", "")
	roles := []string{"in", "json", "seen", "first", "later", "documents", "step", "out", "fault", "nowhere"}
	return slices.DeleteFunc(roles, func(role string) bool {
		return !strings.Contains(file, "\n  "+role+": ") || role == "in" && p.tap.Unserved
	})
}

// startNode starts a node, and waits until it is a member of the cluster.
func (s *promiseScenario) startNode(id, flags string) *loggedProcess {
	if s.nodeAddrs[id] == "" {
		s.nodeAddrs[id] = servertest.FreeAddr()
	}
	node := s.start(fmt.Sprintf("start --id %s --data-dir %[1]s --voters 1 --listen %s --socket %s %s",
		id, s.nodeAddrs[id], filepath.Join(s.sockets, id), flags))
	s.await(node, func() error {
		st, err := api.Get(s.t.Context(), s.nodeAPIAddr(id))
		if err == nil && !st.Quorum {
			return fmt.Errorf("node %s has no quorum", id)
		}
		return err
	})
	if node.hasExited() {
		s.t.Fatalf("node %s has exited: %s", id, node.output())
	}
	return node
}

func (s *promiseScenario) startWorker() {
	flags := "--file weir.yaml --role work"
	if s.runMode == "join" || s.shipsWork {
		flags = "--allow-exec"
	}
	s.worker = s.startNode("worker", flags+" --join "+s.nodeAddrs["main"])
}

func (s *promiseScenario) nodeAPIAddr(id string) string {
	return "unix:" + filepath.Join(s.sockets, id)
}

// apiAddr returns the API address of the run, or else that of the node "main".
func (s *promiseScenario) apiAddr() string {
	paths, _ := filepath.Glob(filepath.Join(s.sockets, "weir", "*.sock")) // The pattern is valid.
	for _, path := range paths {
		if _, err := api.PID("unix:" + path); err == nil { // A killed run leaves its socket behind.
			return "unix:" + path
		}
	}
	return s.nodeAPIAddr("main")
}

func (s *promiseScenario) request(route string, response any) error {
	return api.Do(s.t.Context(), s.apiAddr(), route, nil, response)
}

// pipelineStatus returns the zero value if the pipeline has not started.
func (s *promiseScenario) pipelineStatus() api.Pipeline {
	st, err := api.Get(s.t.Context(), s.apiAddr())
	if err != nil || len(st.Pipelines) == 0 {
		return api.Pipeline{}
	}
	return st.Pipelines[0]
}

func (s *promiseScenario) logStatusIfFailed() {
	if s.t.Failed() && s.main != nil && !s.main.hasExited() {
		s.logStep("%s", s.wait(s.startCommand("status")).output())
	}
}

// startCommand starts a subcommand that connects to the running pipeline.
func (s *promiseScenario) startCommand(args string) *loggedProcess {
	return s.start(args + " --addr " + s.apiAddr())
}

func (s *promiseScenario) expectExit(c *loggedProcess, codes ...int) {
	s.t.Helper()
	if !slices.Contains(codes, s.wait(c).code) {
		s.t.Fatalf("exit code %d, want one of %d: %s", c.code, codes, c.output())
	}
}

// isBatch reports whether the main process exits at the end of the input.
func (c promiseCase) isBatch() bool { return !c.tap.Endless && c.runMode != "cluster" }

// settle waits until each item has its outcome, and checks the promises.
func (s *promiseScenario) settle() {
	s.t.Helper()
	if s.isBatch() {
		isFedAgain := !s.tap.Resumes && s.rereads[1] > 0
		if isFedAgain && s.wait(s.main).code == exitcode.Config { // weir cannot tell old lines from new ones.
			s.startOver(false)
		}
		s.expectExit(s.main, s.batchExitCodes()...)
		s.must(s.missingOutcome())
		letters, err := s.listDeadLetters()
		s.must(err)
		if (len(letters) > 0) != (s.main.code == exitcode.Data) {
			s.t.Fatalf("weir has exited with code %d, and has %d dead letters", s.main.code, len(letters))
		}
	} else {
		s.await(s.main, s.pendingWork)
		if s.main.hasExited() {
			s.t.Fatalf("weir has exited with code %d: %s", s.main.code, s.main.output())
		}
	}
	s.checkPromises()
}

// pendingWork returns an error unless the running pipeline has processed all input.
func (s *promiseScenario) pendingWork() error {
	time.Sleep(promisePollInterval)
	p := s.pipelineStatus()
	if p.State == "failed" && s.runMode == "cluster" {
		s.t.Fatalf("the pipeline has failed: %s", p.Reason)
	}
	if !s.tap.Endless && p.State != "finished" && p.State != "scheduled" {
		return fmt.Errorf("the pipeline is %s: %s", p.State, p.Reason)
	}
	return s.missingOutcome()
}

func (s *promiseScenario) batchExitCodes() []int {
	return []int{exitcode.OK, exitcode.Data} // settle checks which of them is right.
}

// catchUp settles a pipeline after an operation. An unbounded tap first gets another batch, whose results show that weir
// has got past any input that it reads again.
func (s *promiseScenario) catchUp() {
	s.t.Helper()
	if s.tap.Endless {
		s.addBatch()
	}
	s.settle()
}

// stop ends the pipeline with SIGTERM, unless it has ended by itself.
func (s *promiseScenario) stop() {
	s.t.Helper()
	if !s.main.hasExited() {
		s.signal(s.main, syscall.SIGTERM)
		s.awaitStop()
	}
}

func (s *promiseScenario) awaitStop() {
	s.t.Helper()
	s.expectExit(s.main, append(s.batchExitCodes(), exitcode.Interrupted, exitSignalled)...)
	if s.runMode != "cluster" { // A cluster's dead letters are on several nodes.
		s.checkPromises()
	}
}

// finish completes the run that an operation has started last.
func (s *promiseScenario) finish() {
	s.catchUp()
	if s.runMode != "cluster" {
		s.stop()
	}
}

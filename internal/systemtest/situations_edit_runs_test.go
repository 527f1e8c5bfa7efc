package systemtest

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"weir/internal/cli/clitest"
	"weir/internal/failure/exitcode"
	"weir/internal/servertest"
)

// This file has the "edits" kind of TestSituations. It runs a generated pipeline several times, with new input and an
// edit between runs, and defines what each run is allowed to do: continue with the result that the model predicts, or
// reject the edit with exit code 78 and leave the output unchanged.

var (
	notableEditOutput = regexp.MustCompile(`(?m)^(weir|panic|  read|  wrote|.*WARN|.*ERROR).*`)
	untilWarning      = regexp.MustCompile(`(?m)^(weir:|.*WARN).*until`)
	emptyStateWarning = regexp.MustCompile(`(?m)^weir: warning: .* starts with empty state`)
	duplicatesWarning = regexp.MustCompile(`(?m)^weir: warning: .*a result was partly stored`)
	upsertWarning     = regexp.MustCompile(`(?m)^(weir:|.*WARN).*upsert`)
)

// An editScenario is the sequence of edits and runs that one seed generates, and its progress so far.
type editScenario struct {
	*projectDir
	editGenerator
	runCommand string // the subcommand that runs the pipeline; "start" means long-running nodes

	design  pipelineDesign
	input   []inputFile
	lines   int // input lines written so far
	history []runPass

	grewInFlight   bool // the input has grown since a kill, which may change its last block
	modelExhausted bool // the model cannot predict further runs

	firstNode *loggedProcess // the first of the long-running nodes
	addr      string         // the address of firstNode
}

// runEditScenario generates a pipeline and runs it a few times, with more input and an edit between the runs.
func runEditScenario(t *testing.T, seed uint64, binary string) {
	s := &editScenario{}
	t.Cleanup(func() { // This cleanup runs last, after the output of all processes is recorded.
		if t.Failed() && s.projectDir != nil {
			fmt.Printf("\n# This script repeats %s, as does -situation-kind edits -situation-draws 1 -situation-seed %d.\n%s\n", t.Name(), seed, &s.script)
		}
	})
	s.projectDir = newProjectDir(t, binary)
	s.env = append(s.env, pathEnvForSeed(seed))
	s.logStep("export %s", pathEnvForSeed(seed))
	awaitTaggedOnCleanup(t, s.tag)
	s.Rand = rand.New(rand.NewPCG(seed, 2))
	s.runCommand = map[int]string{0: "up --voters 1", 1: "start"}[s.IntN(16)]
	if s.runCommand == "" {
		s.runCommand = "run"
	}
	for ok := false; !ok; ok = s.design.hasModel(1) {
		s.design = s.randomDesign()
		if s.runCommand == "start" {
			s.design.readMode = followForever
		}
	}
	if *situationEarlier != "" && s.runCommand != "start" && s.design.suitsEarlierRelease() {
		s.useBinary(*situationEarlier)
		s.runRound(edits[0], s.design, s.oneIn(2))
		s.useBinary(binary)
	}
	s.runRound(edits[0], s.design, s.oneIn(4))
	for left := 1 + s.IntN(3); (left > 0 || s.wasKilled()) && !s.modelExhausted; left-- {
		ed, d := s.randomEdit(s.design, s.requiredEditFlags(), s.canModel)
		s.runRound(ed, d, left > 1 && s.oneIn(4))
	}
}

func (s *editScenario) wasKilled() bool {
	return len(s.history) > 0 && s.history[len(s.history)-1].killed
}

func (s *editScenario) requiredEditFlags() editFlags {
	switch {
	case s.runCommand == "start":
		return appliesLive
	case s.wasKilled():
		return modeledAfterKill
	}
	return 0
}

// canModel reports whether the model can predict the result of changing to d.
func (s *editScenario) canModel(d pipelineDesign) bool {
	if !d.hasModel(len(s.input)) || d.fromEnd && len(s.input) > 1 {
		return false
	}
	if !s.wasKilled() { // A new sink is not a routine edit if it also changes the paths of running roles.
		return s.runCommand != "start" || d.hasJoinRole() == s.design.hasJoinRole()
	}
	// If it is unknown whether a line passed the filter, that line must not affect any other row.
	return d.filter == s.design.filter || !d.hasBranch(func(b sinkBranch) bool { return b.dedupe > 0 || b.function != "" || b.store == inUpsertTable })
}

// runRound applies an edit that results in d, adds input, and runs the pipeline. If kill is set, it kills the run where
// the model allows that.
func (s *editScenario) runRound(ed pipelineEdit, d pipelineDesign, kill bool) {
	s.logStep("\n# Edit: %s", ed.name)
	s.t.Logf("edit: %s, after a kill: %t, %s", ed.name, s.wasKilled(), s.runCommand)
	old := s.design
	s.setDesign(d)
	if ed.name == editMoveFolder {
		s.move(s.oneIn(2))
	}
	if s.runCommand == "start" {
		s.runLiveRound(ed, old)
		return
	}
	// A rejection would come before the kill, and partial lines are modeled only for runs that finish.
	kill = kill && d.mode != "" && ed.name != editFromStart && ed.has(okAfterSuccess) && !s.wasKilled() && !s.endsMidLine() && !s.mayReject(ed, old)
	s.grewInFlight = s.wasKilled() && s.oneIn(3)
	if !s.wasKilled() || s.grewInFlight {
		s.addInput(!kill && s.oneIn(3))
	}
	switch {
	case kill:
		s.runAndKill()
	case ed.name == editFromStart:
		s.runFromStart()
	case s.resume(ed, old):
	case s.oneIn(3) && !s.mayReject(edits[0], d) && old.hasModel(len(s.input)):
		s.logStep("# The edit is taken back.")
		s.setDesign(old)
		s.resume(edits[0], old)
	default:
		s.runFromStart()
	}
}

func (s *editScenario) setDesign(d pipelineDesign) {
	s.design = d
	s.write("weir.yaml", d.yaml())
	if d.mode != "" {
		s.write("sign.pl", d.scriptFile())
	}
}

func (s *editScenario) endsMidLine() bool {
	return slices.ContainsFunc(s.input, func(f inputFile) bool { return f.partial })
}

// addInput completes any partial line, and appends lines to one file that the tap reads. If partial is set, the last
// new line is left incomplete.
func (s *editScenario) addInput(partial bool) {
	s.input = slices.Clone(s.input) // The history still refers to the old slice.
	target := -1
	mustGrow := s.wasKilled() || s.endsMidLine() || s.runCommand == "start"
	for i, file := range s.input {
		if file.partial {
			_, rest := s.design.format.formatLine(file.lines[len(file.lines)-1])
			s.append(file.name, rest)
			s.input[i].partial = false
		}
		if s.design.readsFile(file.name) {
			target = i
		}
	}
	text := ""
	name := fmt.Sprintf("in/%02d.%s", len(s.input)+1, pickAny(&s.editGenerator, "log", "lot"))
	if target < 0 {
		name = firstInput
	}
	if target < 0 || !mustGrow && s.design.readsFile(name) && s.design.hasModel(2) && s.oneIn(2) {
		target = len(s.input)
		s.input = append(s.input, inputFile{name: name})
		text = map[inputFormat]string{asCSV: "n,k,v\n"}[s.design.format]
	}
	file := &s.input[target]
	file.partial = partial
	for left := 7 + s.IntN(12); left > 0; left-- {
		s.lines++
		file.lines = append(slices.Clip(file.lines), s.lines)
		head, rest := s.design.format.formatLine(s.lines)
		text += head
		if left > 1 || !partial {
			text += rest
		}
	}
	s.append(file.name, text)
}

// historyIfResumed returns the history extended by a pass that resumes on the current input.
func (s *editScenario) historyIfResumed() []runPass {
	return append(slices.Clip(s.history), runPass{design: s.design, input: s.input})
}

// historyIfRestarted returns the history extended by a pass with --from-start, which replaces files but keeps the rows
// of tables.
func (s *editScenario) historyIfRestarted() []runPass {
	kept := s.readSinks(s.design)
	for _, b := range s.design.branches {
		if !b.isTable() {
			delete(kept, b.target)
		}
	}
	return append(slices.Clip(s.history), runPass{design: s.design, input: s.input, fromStart: true, tableRows: kept})
}

// runAndKill starts a run, and kills or terminates it while its program is blocked on a line.
func (s *editScenario) runAndKill() {
	line := s.lines - 2 - s.IntN(3)
	if s.design.drops(line) {
		line--
	}
	hold := fmt.Sprint("hold-", line)
	s.append(hold, "")
	before := s.readSinks(s.design)
	c := s.start(s.runCommand + " weir.yaml --data-dir data --resume")
	s.logStep("while [ ! -e held ] && kill -0 $!; do sleep 0.02; done; sleep 0.1")
	s.await(c, func() error {
		_, err := os.Stat(s.path("held"))
		return err
	})
	// Any moment must work, but the test is stronger if the sinks already have some of the lines.
	for latest := time.Now().Add(150 * time.Millisecond); time.Now().Before(latest) && maps.EqualFunc(before, s.readSinks(s.design), slices.Equal); {
		time.Sleep(20 * time.Millisecond) // poll interval
	}
	if c.hasExited() {
		s.t.Fatalf("exit code %d before line %d has come to the program: %s", c.code, line, c.output())
	}
	s.signal(c, pickAny(&s.editGenerator, syscall.SIGKILL, syscall.SIGKILL, syscall.SIGTERM))
	s.remove(hold)
	s.wait(c)
	s.must(clitest.AwaitTaggedExit(s.tag, *faultWaitTimeout))
	s.remove("held")
	if c.code != exitSignalled && c.code != exitcode.Interrupted {
		s.checkRun(c, s.historyIfResumed())
		return
	}
	s.history = s.historyIfResumed()
	s.history[len(s.history)-1].killed = true
}

// runToEnd runs the pipeline until it exits, with --resume unless there are flags.
// An unbounded run is stopped once its output matches one of the candidate
// histories.
func (s *editScenario) runToEnd(flags string, candidates ...[]runPass) *loggedProcess {
	c := s.start(s.runCommand + " weir.yaml --data-dir data" + cmp.Or(flags, " --resume"))
	if s.design.readMode != followForever {
		return s.wait(c)
	}
	s.logStep("sleep 3")
	s.await(c, func() (err error) {
		for _, history := range candidates {
			o := predictOutcome(history)
			err = cmp.Or(s.checkTapProgress(o), s.checkClosedWindows(o), s.checkProgramResults(o))
			if err == nil {
				break
			}
		}
		return err
	})
	if c.hasExited() {
		return s.wait(c)
	}
	s.signal(c, syscall.SIGTERM)
	if s.wait(c).code == exitcode.Interrupted {
		c.code = exitcode.OK
	}
	return c
}

// checkTapProgress returns an error unless the probe branch shows that the tap has read all expected lines.
func (s *editScenario) checkTapProgress(o expectedOutcome) error {
	probe := s.design.branches[slices.IndexFunc(s.design.branches, func(b sinkBranch) bool { return b.isProbe })]
	want := o.sinks[probe.target]
	got := s.readSinks(pipelineDesign{branches: []sinkBranch{probe}})[probe.target]
	for _, f := range want {
		if !slices.Contains(got, f) {
			return fmt.Errorf("%s lacks line %d", probe.target, f.N)
		}
	}
	return nil
}

// checkProgramResults returns an error unless the program's results have reached the sinks. A signal would not wait for
// them, because it halts a slow program.
func (s *editScenario) checkProgramResults(o expectedOutcome) error {
	if s.design.mode == "" {
		return nil
	}
	return o.checkNoneMissing(s.design, s.readSinks(s.design))
}

// checkClosedWindows returns an error unless the sinks have the rows of all closed windows. A signal would not wait for
// them.
func (s *editScenario) checkClosedWindows(o expectedOutcome) error {
	if o.continues == "a window" { // The model cannot predict the rows of such a window.
		return nil
	}
	stored := s.readSinks(s.design)
	for _, b := range s.design.branches {
		for _, want := range o.sinks[b.target] {
			mayRepeat := len(o.signatures) > 0
			fits := func(row dataRow) bool { return row == want || mayRepeat && row.key() == want.key() }
			if b.window > 0 && !slices.ContainsFunc(stored[b.target], fits) {
				return fmt.Errorf("%s lacks the row %v", b.target, want)
			}
		}
	}
	return nil
}

// mayReject reports whether weir is allowed to reject the edit instead of continuing.
func (s *editScenario) mayReject(ed pipelineEdit, old pipelineDesign) bool {
	if len(s.history) == 0 {
		return false
	}
	rowsMayGo := s.design.hasBranch(func(b sinkBranch) bool { return b.having && b.store == inUpsertTable })
	windowsChangeKind := (old.readMode == readOnce) != (s.design.readMode == readOnce) && s.design.hasBranch(func(b sinkBranch) bool { return b.window > 0 })
	// A merge needs individual lines, but an unbounded tap is always in the middle of its input, where it cannot switch
	// away from blocks.
	needsLines := old.readMode == followForever && old.fork != byMerge && s.design.fork == byMerge
	if s.wasKilled() {
		mayTakeOtherPort := (old.fork == byPort || old.fork == byPorts) && (old.yaml() != s.design.yaml() || old.script != s.design.script)
		if !ed.has(okAfterKill) || s.grewInFlight || mayTakeOtherPort {
			return true
		}
	}
	return !ed.has(okAfterSuccess) || rowsMayGo || windowsChangeKind || needsLines
}

// resume runs the edited pipeline on the existing data directory. It returns false if weir has correctly rejected it.
func (s *editScenario) resume(ed pipelineEdit, old pipelineDesign) bool {
	before := s.readSinks(s.design)
	candidates := [][]runPass{s.historyIfResumed()}
	if !ed.has(okAfterSuccess) { // weir may also start over by itself, if that gives the same result as a single run.
		candidates = append(candidates, s.historyIfRestarted())
	}
	var planCmd *loggedProcess
	if len(s.history) > 0 && s.oneIn(3) {
		planCmd = s.wait(s.start("plan weir.yaml --data-dir data --resume"))
	}
	c := s.runToEnd("", candidates...)
	if planCmd != nil && planCmd.code != c.code && len(predictOutcome(s.historyIfResumed()).stale) == 0 {
		s.t.Errorf("weir plan exits %d, but the run %d", planCmd.code, c.code)
	}
	if c.code == exitcode.Config {
		s.checkRejection(c, ed, old, before)
		return false
	}
	s.checkRun(c, candidates...)
	return true
}

func (s *editScenario) checkRejection(c *loggedProcess, ed pipelineEdit, old pipelineDesign, before map[string][]dataRow) {
	s.t.Logf("refused: %s", ed.name)
	if !s.mayReject(ed, old) {
		s.t.Fatalf("weir refuses what it must continue: %s", c.output())
	}
	if c.code != exitcode.Config || !strings.Contains(c.output(), "--from-start") {
		s.t.Fatalf("the refusal has not both exit code 78 and the remedy: %s", c.output())
	}
	// Only the totals reveal that a row should be deleted, and by then other rows may have been written.
	if after := s.readSinks(s.design); !maps.EqualFunc(before, after, slices.Equal) && len(predictOutcome(s.historyIfResumed()).stale) == 0 {
		s.t.Fatalf("weir refuses, but has changed the output from %v to %v", before, after)
	}
}

func (s *editScenario) runFromStart() {
	d := s.design
	d.fromEnd = false
	s.setDesign(d)
	s.emptyTablesAsAdvised(s.runCommand + " weir.yaml --data-dir data --from-start")
	history := s.historyIfRestarted()
	s.checkRun(s.runToEnd(" --from-start", history), history)
}

// emptyTablesAsAdvised prepares for restartArgs, a command with --from-start. If that would double the rows of a table,
// weir must reject it first.
func (s *editScenario) emptyTablesAsAdvised(restartArgs string) {
	before := s.readSinks(s.design)
	wouldDouble := func(b sinkBranch) bool { return b.store == inTable && len(before[b.target]) > 0 }
	if !s.design.hasBranch(wouldDouble) {
		return
	}
	c := s.mustRun(restartArgs, exitcode.Config)
	if !strings.Contains(c.output(), "empty the table") || !maps.EqualFunc(before, s.readSinks(s.design), slices.Equal) {
		s.t.Fatalf("the rejection lacks its remedy, or has changed the output: %s", c.output())
	}
	for _, b := range s.design.branches {
		if wouldDouble(b) {
			s.emptyTable(b)
		}
	}
}

// checkRun checks a run that weir has not rejected. Its result must match one of the candidate histories.
func (s *editScenario) checkRun(c *loggedProcess, candidates ...[]runPass) {
	if c.code != exitcode.OK {
		s.t.Fatalf("exit code %d: %s", c.code, c.output())
	}
	var errs []error
	for _, history := range candidates {
		err := s.matchOutcome(predictOutcome(history), c.output())
		if err == nil {
			s.history = history
			return
		}
		errs = append(errs, err)
	}
	s.t.Fatalf("exit code 0, but %v", errs[0])
}

// matchOutcome returns an error unless the sinks and the run's warnings are consistent with o.
func (s *editScenario) matchOutcome(o expectedOutcome, output string) error {
	isNewWindow := o.continues == "a window" && emptyStateWarning.MatchString(output) // weir cannot know the rows of the old window.
	if o.continues != "" && !untilWarning.MatchString(output) && !isNewWindow {
		return fmt.Errorf("the run continues %s, and no warning names until: end", o.continues)
	}
	if o.continues == "a window" && s.design.readMode != readOnce { // The window's lines may be late, or produce a second row.
		s.modelExhausted = true
		return nil
	}
	stored := s.readSinks(s.design)
	for target, rows := range o.stale {
		s.modelExhausted = true
		isStale := func(f dataRow) bool { return slices.Contains(rows, f) }
		o.sinks[target] = slices.DeleteFunc(o.sinks[target], isStale)
		if upsertWarning.MatchString(output) {
			stored[target] = slices.DeleteFunc(stored[target], isStale)
		}
	}
	if len(o.signatures) > 0 && duplicatesWarning.MatchString(output) { // Only a kill followed by an edit can give a line two results.
		s.modelExhausted = true
		return o.checkNoneMissing(s.design, stored)
	}
	return o.checkEqual(s.design, stored)
}

// runLiveRound applies an edit to long-running nodes while the pipeline is paused, and then adds input.
func (s *editScenario) runLiveRound(ed pipelineEdit, old pipelineDesign) {
	if s.firstNode == nil {
		s.addr = servertest.FreeAddr()
		s.firstNode = s.startNode(s.design.roleNames(), "--listen "+s.addr)
	} else {
		s.applyEdit(ed, old)
	}
	s.addInput(false)
	s.history = s.historyIfResumed()
	s.logStep("sleep 3")
	s.await(s.firstNode, func() error { return predictOutcome(s.history).checkEqual(s.design, s.readSinks(s.design)) })
	s.mustRun("pause p --wait", exitcode.OK)
	s.must(predictOutcome(s.history).checkEqual(s.design, s.readSinks(s.design)))
}

func (s *editScenario) startNode(roles []string, flags string) *loggedProcess {
	id := s.uniqueName("node")
	c := s.start(fmt.Sprintf("start --id %s --data-dir %[1]s --voters 1 --file weir.yaml --role %s %s", id, strings.Join(roles, ","), flags))
	s.logStep("sleep 2")
	s.await(c, func() error {
		status := exec.Command(s.binary, "status", "nodes")
		status.Env = s.env
		if out, err := status.Output(); !regexp.MustCompile(`(?m)^` + id + ` +alive`).Match(out) {
			return fmt.Errorf("%s is not alive: %v: %s", id, err, out)
		}
		return nil
	})
	if c.hasExited() {
		s.t.Fatalf("the node has ended: %s", c.output())
	}
	return c
}

func (s *editScenario) applyEdit(ed pipelineEdit, old pipelineDesign) {
	if roles := multisetDifference(s.design.roleNames(), old.roleNames()); len(roles) > 0 {
		s.startNode(roles, "--listen "+servertest.FreeAddr()+" --join "+s.addr)
	}
	before := s.readSinks(s.design)
	restart := ed.name == editFromStart
	if !restart {
		c := s.mustRun("apply weir.yaml", exitcode.OK, exitcode.Config)
		restart = c.code != exitcode.OK
		// Running roles cannot follow every change to the paths that lead to an ordered role.
		needsRestart := ed.keys != "jq" && strings.Contains(c.output(), "stop the nodes")
		if restart && !needsRestart {
			s.checkRejection(c, ed, old, before)
		}
	}
	s.mustRun("resume p", exitcode.OK)
	if restart {
		s.emptyTablesAsAdvised("apply weir.yaml --from-start")
		s.history = s.historyIfRestarted()
		s.mustRun("apply weir.yaml --from-start", exitcode.OK)
	}
}

// mustRun runs a weir command, and checks that it exits with one of codes.
func (s *editScenario) mustRun(args string, codes ...int) *loggedProcess {
	c := s.wait(s.start(args))
	if !slices.Contains(codes, c.code) {
		s.t.Fatalf("weir %s: exit code %d: %s", args, c.code, c.output())
	}
	return c
}

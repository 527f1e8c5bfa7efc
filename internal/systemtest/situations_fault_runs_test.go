package systemtest

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"weir/internal/connector"
	"weir/internal/failure/exitcode"
)

// This file executes a fault scenario of TestSituations, and defines what each of its runs is allowed to do.

func (s *faultScenario) runRounds() {
	for _, round := range s.rounds {
		if len(s.batches) == 0 || s.resumes() || s.dedupesBeforeTotals() {
			s.batches = append(s.batches, nil)
		}
		line := s.addInput(s.randomInputSize())
		deadLine := -1
		for _, i := range round {
			if i == badLine && s.dataDir {
				deadLine, s.hasBadLine = line, true
				s.sh("touch bad-%d", deadLine)
				s.batches[len(s.batches)-1] = slices.DeleteFunc(s.batches[len(s.batches)-1], func(r modelRow) bool { return r.n == deadLine })
			} else {
				s.runInterrupted(i, line)
			}
			line++
			if s.tap.Endless { // For an unbounded tap, make sure that the next run has an unread line to stop at.
				line = s.addInput(minRoundLines)
			}
		}
		s.runWithLimits()
		s.finishAndCheck()
		if deadLine >= 0 {
			s.sh("rm bad-%d", deadLine)
			s.hasBadLine = false
			s.batches = append(s.batches, inputRows(deadLine, deadLine+1))
			s.finishAndCheck(s.replayFlags()...)
		}
	}
}

// replayFlags returns the flags of a replay. weir cannot know that the rows of a program in "mode: whole" are totals.
func (s *faultScenario) replayFlags() []string {
	file, err := os.ReadFile(s.path("weir.yaml"))
	s.must(err)
	hasWholeProgram := strings.Contains(string(file), "mode: whole") || strings.Contains(string(file), "sort | perl")
	if s.sink.Upserts && hasWholeProgram {
		return []string{"--replay-dead", "--overwrite-rows"}
	}
	return []string{"--replay-dead"}
}

// minRoundLines is enough lines for each key to have one that passes the filter.
const minRoundLines = 21

// randomInputSize returns the number of lines for a round. It is usually small. If the job needs no process or request
// per line, it is sometimes more than a tap reads ahead.
func (s *faultScenario) randomInputSize() int {
	file, err := os.ReadFile(s.path("weir.yaml"))
	s.must(err)
	if s.oneIn(2) && s.sink.Stores != connector.StoresRecords && !strings.Contains(string(file), "mode: each") {
		return minRoundLines + s.IntN(1500)
	}
	return minRoundLines + s.IntN(40)
}

// addInput appends lines to the input. It returns the number of one new line, which is followed by enough lines for
// each further interruption to have its own.
func (s *faultScenario) addInput(lines int) int {
	first := s.lines
	s.lines += lines
	if s.tap.Remote {
		s.logStep("# The tap's server gets: lines %d %d", first, s.lines)
	}
	for from := first; from < s.lines; from += lines/3 + 1 { // A tap that reads many files gets three.
		s.add(from, min(s.lines, from+lines/3+1))
	}
	last := len(s.batches) - 1
	s.batches[last] = append(s.batches[last], inputRows(first, s.lines)...)
	return first + s.IntN(lines-3)
}

// runInterrupted performs a run that is interrupted at line. The run may finish normally instead, if an earlier run has
// already processed that line.
func (s *faultScenario) runInterrupted(i interruption, line int) {
	var p *weirProcess
	switch i {
	case badInput: // A CSV row gets an extra field, and any other line is made to exceed record-max.
		s.sh(`cp in.txt good; perl -pe '$more = /^\d/ ? ",x" : "x" x 2**21, s/$/$more/ if /^\D*%d,/' good >in.txt`, line)
		p = s.startRun(s.lines)
		s.expectExit(p, exitcode.Data)
		s.sh("cat good >in.txt")
	case badLine:
		s.sh("touch bad-%d", line)
		p = s.startRun(s.lines)
		s.expectExit(p, exitcode.Data, exitcode.Failed)
		s.sh("rm bad-%d", line)
	case killedEarly:
		p = s.killEarly()
	case signalled, killedMidway:
		p = s.stopMidway(i, line)
	}
	// Unacked records are sent again. They keep their IDs, and so can be deduplicated, only with a data directory.
	abrupt := p.code == exitKilled || i == badLine
	deduplicated := s.dataDir && s.tap.StableIDs && s.sink.Repeats >= connector.DuplicatesOnOtherNode
	if abrupt && !deduplicated && !s.startsEmpty() {
		s.allowed.copies++
	}
}

// killEarly kills weir once it has created a random number of files, or shortly after it starts if it creates fewer.
func (s *faultScenario) killEarly() *weirProcess {
	files := s.countFiles() + 1 + s.IntN(20)
	latest := time.Duration(1+s.IntN(400)) * time.Millisecond
	p := s.startRun(s.lines)
	if s.dataDir {
		s.awaitOrExit(p, "the data directory", func() bool { return s.fileExists("data") })
	}
	for end := time.Now().Add(latest); !p.hasExited() && s.countFiles() < files && time.Now().Before(end); {
		time.Sleep(time.Millisecond) // poll interval
	}
	s.logStep("sleep %.3f", time.Since(p.startedAt).Seconds())
	s.signal(p, syscall.SIGKILL)
	s.expectExit(p, exitKilled, exitcode.OK)
	return p
}

func (s *faultScenario) stopMidway(i interruption, line int) *weirProcess {
	s.sh("rm -rf held; touch hold-%d", line)
	p := s.startRun(line + 1)
	s.logStep("while [ ! -e held ] && kill -0 $!; do sleep 0.02; done")
	s.awaitOrExit(p, "the gate to hold its line", func() bool { return s.fileExists("held") })
	if s.oneIn(3) { // Let a checkpoint happen before the stop.
		s.sh("sleep 1.2")
	}
	if i == killedMidway {
		s.signal(p, syscall.SIGKILL)
		s.sh("rm hold-%d", line)
		s.expectExit(p, exitKilled, exitcode.OK)
		return p
	}
	s.signal(p, []syscall.Signal{syscall.SIGTERM, syscall.SIGINT}[s.IntN(2)])
	s.sh("rm hold-%d", line)
	s.expectExit(p, exitcode.OK, exitcode.Interrupted, exitSignalled)
	return p
}

// startsEmpty reports whether each run replaces the contents of the sink.
func (s *faultScenario) startsEmpty() bool {
	return !s.dataDir && !s.resumes() && s.sink.File != "" && !s.sink.Rotates
}

// finishAndCheck runs the job to completion, and compares the sink with the model.
func (s *faultScenario) finishAndCheck(flags ...string) {
	if !s.awaitLines(flags...) {
		s.startOver()
		if !s.awaitLines() {
			s.t.Fatal("weir still refuses after the remedy")
		}
	}
	if err := s.allowed.compare(s.storedLines(), s.expectedLines()); err != nil {
		s.t.Fatalf("the job is done, but %v", err)
	}
}

// runToEnd performs a run without interruptions. It returns false if weir has correctly rejected the run.
func (s *faultScenario) awaitLines(flags ...string) bool {
	before := s.storedLines()
	if !s.resumes() && !s.startsEmpty() && !s.sink.Upserts {
		s.allowed.earlier = before
	}
	p := s.startRun(s.lines, flags...)
	codes := []int{exitcode.OK}
	if s.hasBadLine {
		codes = []int{exitcode.Data}
	}
	if s.tap.Endless {
		want := s.expectedLines()
		s.logStep("sleep 5 # until the sink has %d lines", len(want))
		s.awaitOrExit(p, "all lines in the sink", func() bool {
			time.Sleep(100 * time.Millisecond) // Poll slowly: reading the sink costs more than the records do.
			return len(multisetDifference(want, s.storedLines())) == 0
		})
		s.signal(p, syscall.SIGTERM)
		codes = []int{exitcode.Interrupted}
		if len(multisetDifference(want, before)) == 0 { // The replayed line was filtered out, so the signal was sent immediately.
			codes = append(codes, exitSignalled)
		}
	}
	if s.expectExit(p, codes...) {
		return true
	}
	if lost := multisetDifference(before, s.storedLines()); len(lost) > 0 {
		s.t.Fatalf("weir refuses, but has removed %d lines from the sink, such as %.40s", len(lost), lost[0])
	}
	return false
}

// recomputesTotals reports whether the plain command replaces the sink's totals by those of all input. A start over with a new dead
// letter would leave the earlier ones in place.
func (s *faultScenario) recomputesTotals() bool {
	isCompared := s.tap.File != "" || s.tap.Globs != nil || s.tap.Objects != nil
	hasDeadLetter := slices.Contains(slices.Concat(s.rounds...), badLine)
	return s.totals && s.dataDir && isCompared && s.sink.File != "" && !hasDeadLetter
}

// addsTotals reports whether the next run must add the totals of its own input to earlier ones, which takes --resume.
func (s *faultScenario) addsTotals() bool {
	return s.totals && s.dataDir && len(s.batches) > 1 && !s.sink.Upserts && !s.recomputesTotals()
}

// addsToRows reports whether the next run finds rows in a table without upsert or in numbered files, but no record of them, which
// takes --resume too.
func (s *faultScenario) addsToRows() bool {
	file, err := os.ReadFile(s.path("weir.yaml"))
	s.must(err)
	isTable := strings.Contains(string(file), "sink: {postgres:") || strings.Contains(string(file), "sink: {sqlite:")
	hasRecord := s.dataDir && s.fileExists("data")
	keepsRows := isTable && !s.sink.Upserts || s.dataDir && s.sink.Rotates
	return keepsRows && !hasRecord && s.runAndCheckRSS > 0 && len(s.storedLines()) > 0
}

func (s *faultScenario) expectedLines() []string {
	if s.recomputesTotals() {
		return modelLines(s.job, [][]modelRow{slices.Concat(s.batches...)}, false)
	}
	return modelLines(s.job, s.batches, s.sink.Upserts)
}

func (s *faultScenario) storedLines() (lines []string) {
	for _, a := range s.read() {
		lines = append(lines, strings.Split(a.line, "\n")...)
	}
	return lines
}

// remedyPattern matches the advice that startOver follows.
var remedyPattern = regexp.MustCompile(`(?m)^weir: .*(--from-start|--data-dir|cannot tell new input from old.*--update)`)

// expectExit waits for a run, which must exit with one of codes. It returns false if weir has correctly rejected the
// run instead.
func (s *faultScenario) expectExit(p *weirProcess, codes ...int) bool {
	s.t.Helper()
	output := s.waitForRun(p)
	endsIncomplete := s.hasBadLine && p.code == exitcode.Data && slices.Contains(codes, exitcode.OK)
	if slices.Contains(codes, p.code) || endsIncomplete {
		return true
	}
	if p.code == exitcode.OK || !s.mayReject() || !remedyPattern.MatchString(output) {
		s.t.Fatalf("exit code %d, want one of %d", p.code, codes)
	}
	s.t.Logf("refused: %s", output)
	return false
}

// mayReject reports whether weir lacks the information to produce the correct result, and may therefore reject the run.
func (s *faultScenario) mayReject() bool {
	sameOrNewInput := (s.totals || !s.tap.Resumes && !s.sink.Upserts) && s.dataDir && !s.tap.StableIDs && s.runAndCheckRSS > 1
	partOfATotal := s.totals && s.sink.Upserts && len(s.batches) > 1
	positionWithoutState := s.tap.Commits && !s.dataDir && (s.totals || s.sink.File != "")
	return sameOrNewInput || partOfATotal || positionWithoutState
}

// startOver follows the advice in a rejection: it uses a new data directory, and discards positions stored elsewhere.
func (s *faultScenario) startOver() {
	s.sh(`rm -rf data; perl -pi -e 's/group: /group: new-/' weir.yaml`)
	s.dataDir = true
	if s.runMode == "join" {
		s.runMode = "run"
	}
	s.batches = [][]modelRow{slices.Concat(s.batches...)}
	if !s.sink.Upserts {
		s.allowed.earlier = s.storedLines()
	}
}

// reproScriptHeader defines the shell function "lines FIRST END", which prints the same lines as inputLines.
const reproScriptHeader = `cd "$(mktemp -d)"
lines() { perl -MDigest::SHA=sha256_hex -e 'printf qq({"n":%d,"pad":"%s"}\n), $_, sha256_hex($_) x 2 for $ARGV[0] .. $ARGV[1] - 1' "$@"; }
`

// printReproScript prints a shell script that reproduces a failed scenario. If the scenario needs servers, the script
// reruns the test instead, and lists the steps as comments.
func (s *faultScenario) printReproScript() {
	if !s.t.Failed() || s.runAndCheckRSS == 0 {
		return
	}
	rerun := fmt.Sprintf("go test -tags e2e ./internal/systemtest -run TestSituations -situation-kind faults -situation-draws 1 -situation-seed %d -situation-weir=%s", s.seed, *situationWeir)
	script := "# " + rerun + "\n" + reproScriptHeader + s.script.String()
	if s.hasServer || s.runMode == "join" {
		script = rerun + strings.ReplaceAll("\n"+s.script.String(), "\n", "\n# ")
	}
	fmt.Printf("\n# This script repeats %s.\n%s\n\n", s.t.Name(), script) // t.Log would indent it.
}

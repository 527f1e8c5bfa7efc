package cli

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"weir/internal/connector"
	"weir/internal/exitcode"
)

// This file plays a situation, and has the rules for what each run may do.

func (s *situation) play() {
	for _, round := range s.rounds {
		if len(s.batches) == 0 || s.remembers() {
			s.batches = append(s.batches, nil)
		}
		line := s.addInput(s.drawSize())
		letter := -1
		for _, i := range round {
			if i == badLine && s.dataDir {
				letter = line
				s.sh("touch bad-%d", letter)
				s.batches[len(s.batches)-1] = slices.DeleteFunc(s.batches[len(s.batches)-1], func(r modelRow) bool { return r.n == letter })
			} else {
				s.interrupt(i, line)
			}
			line++
			if s.tap.Endless { // A run that never ends must find its line unread.
				line = s.addInput(linesMin)
			}
		}
		s.takePortions()
		s.finish()
		if letter >= 0 {
			s.sh("rm bad-%d", letter)
			s.batches = append(s.batches, inputRows(letter, letter+1))
			s.finish("--replay-dead")
		}
	}
}

// linesMin is so many lines that each key gets one past the filter.
const linesMin = 21

// drawSize mostly returns few lines, and now and then more than a tap reads ahead, if the job needs no process or request for each.
func (s *situation) drawSize() int {
	file, err := os.ReadFile(s.path("weir.yaml"))
	s.must(err)
	if s.oneIn(2) && s.sink.Stores != connector.StoresRecords && !strings.Contains(string(file), "mode: each") {
		return linesMin + s.IntN(1500)
	}
	return linesMin + s.IntN(40)
}

// addInput returns one of the new lines, which is followed by one for each further interruption.
func (s *situation) addInput(lines int) int {
	first := s.lines
	s.lines += lines
	if s.tap.Remote {
		s.note("# The tap's server gets: lines %d %d", first, s.lines)
	}
	for at := first; at < s.lines; at += lines/3 + 1 { // A tap of files gets three.
		s.add(at, min(s.lines, at+lines/3+1))
	}
	last := len(s.batches) - 1
	s.batches[last] = append(s.batches[last], inputRows(first, s.lines)...)
	return first + s.IntN(lines-3)
}

// interrupt plays a run that is interrupted at a line. It may end before that, if an earlier run has done the line.
func (s *situation) interrupt(i interruption, line int) {
	var p *weirProcess
	switch i {
	case badInput: // A row of CSV gets a field too many, and any other line exceeds record-max.
		s.sh(`cp in.txt good; perl -pe '$more = /^\d/ ? ",x" : "x" x 2**21, s/$/$more/ if /^\D*%d,/' good >in.txt`, line)
		p = s.start(s.lines)
		s.expect(p, exitcode.Data)
		s.sh("cat good >in.txt")
	case badLine:
		s.sh("touch bad-%d", line)
		p = s.start(s.lines)
		s.expect(p, exitcode.Data, exitcode.Failed)
		s.sh("rm bad-%d", line)
	case killedEarly:
		p = s.killEarly()
	case signalled, killedMidway:
		p = s.stopMidway(i, line)
	}
	// Records come again that were not acked. Only a data directory lets them keep their IDs.
	abrupt := p.code == exitKilled || i == badLine
	recognized := s.dataDir && s.tap.StableIDs && s.sink.Repeats >= connector.DuplicatesOnOtherNode
	if abrupt && !recognized && !s.startsEmpty() {
		s.allowed.copies++
	}
}

// killEarly kills weir when it has made some files, or soon after its start if it makes fewer.
func (s *situation) killEarly() *weirProcess {
	files := s.countFiles() + 1 + s.IntN(20)
	latest := time.Duration(1+s.IntN(400)) * time.Millisecond
	p := s.start(s.lines)
	if s.dataDir {
		s.whileRuns(p, "the data directory", func() bool { return s.has("data") })
	}
	for end := time.Now().Add(latest); !p.hasEnded() && s.countFiles() < files && time.Now().Before(end); {
		time.Sleep(time.Millisecond) // between two looks
	}
	s.note("sleep %.3f", time.Since(p.began).Seconds())
	s.signal(p, syscall.SIGKILL)
	s.expect(p, exitKilled, exitcode.OK)
	return p
}

func (s *situation) stopMidway(i interruption, line int) *weirProcess {
	s.sh("rm -rf held; touch hold-%d", line)
	p := s.start(line + 1)
	s.note("while [ ! -e held ] && kill -0 $!; do sleep 0.02; done")
	s.whileRuns(p, "the gate to hold its line", func() bool { return s.has("held") })
	if s.oneIn(3) { // The stop then comes after a checkpoint.
		s.sh("sleep 1.2")
	}
	if i == killedMidway {
		s.signal(p, syscall.SIGKILL)
		s.sh("rm hold-%d", line)
		s.expect(p, exitKilled, exitcode.OK)
		return p
	}
	s.signal(p, []syscall.Signal{syscall.SIGTERM, syscall.SIGINT}[s.IntN(2)])
	s.sh("rm hold-%d", line)
	s.expect(p, exitcode.OK, exitcode.Interrupted, exitSignalled)
	return p
}

// startsEmpty reports whether each run replaces what the sink holds.
func (s *situation) startsEmpty() bool {
	return !s.dataDir && !s.remembers() && s.sink.File != "" && !s.sink.Rotates
}

// finish does the job to its end, and compares the sink with the model.
func (s *situation) finish(flags ...string) {
	if !s.complete(flags...) {
		s.startOver()
		if !s.complete() {
			s.t.Fatal("weir still refuses after the remedy")
		}
	}
	if err := s.allowed.compare(s.stored(), s.wanted()); err != nil {
		s.t.Fatalf("the job is done, but %v", err)
	}
}

// complete plays a run that is not interrupted. It returns false if weir has rightly refused.
func (s *situation) complete(flags ...string) bool {
	before := s.stored()
	if !s.remembers() && !s.startsEmpty() && !s.sink.Upserts {
		s.allowed.earlier = before
	}
	p := s.start(s.lines, flags...)
	codes := []int{exitcode.OK}
	if s.tap.Endless {
		want := s.wanted()
		s.note("sleep 5 # until the sink has %d lines", len(want))
		s.whileRuns(p, "all lines in the sink", func() bool {
			time.Sleep(100 * time.Millisecond) // between two looks, which cost more than the records do
			return len(linesBeyond(want, s.stored())) == 0
		})
		s.signal(p, syscall.SIGTERM)
		codes = []int{exitcode.Interrupted}
		if len(linesBeyond(want, before)) == 0 { // A replayed line was filtered out, so the signal came at once.
			codes = append(codes, exitSignalled)
		}
	}
	if s.expect(p, codes...) {
		return true
	}
	if lost := linesBeyond(before, s.stored()); len(lost) > 0 {
		s.t.Fatalf("weir refuses, but has removed %d lines from the sink, such as %.40s", len(lost), lost[0])
	}
	return false
}

func (s *situation) wanted() []string { return modelLines(s.job, s.batches, s.sink.Upserts) }

func (s *situation) stored() (lines []string) {
	for _, a := range s.read() {
		lines = append(lines, strings.Split(a.line, "\n")...)
	}
	return lines
}

// remedy matches the advice that startOver follows.
var remedy = regexp.MustCompile(`(?m)^weir: .*(--from-start|--data-dir)`)

// expect waits for the end of a run, which must have one of the exit codes. It returns false if weir has rightly refused instead.
func (s *situation) expect(p *weirProcess, codes ...int) bool {
	s.t.Helper()
	said := s.wait(p)
	if slices.Contains(codes, p.code) {
		return true
	}
	if p.code == exitcode.OK || !s.cannotKnow() || !remedy.MatchString(said) {
		s.t.Fatalf("exit code %d, want one of %d", p.code, codes)
	}
	s.t.Logf("refused: %s", said)
	return false
}

// cannotKnow reports whether weir lacks what it needs for the right result.
func (s *situation) cannotKnow() bool {
	sameOrNewInput := (s.totals || !s.tap.Resumes && !s.sink.Upserts) && s.dataDir && !s.tap.StableIDs && s.runs > 1
	partOfATotal := s.totals && s.sink.Upserts && len(s.batches) > 1
	positionWithoutState := s.tap.Commits && !s.dataDir && (s.totals || s.sink.File != "")
	return sameOrNewInput || partOfATotal || positionWithoutState
}

// startOver follows the remedy of a refusal: a new data directory, and no position outside it.
func (s *situation) startOver() {
	s.sh(`rm -rf data; perl -pi -e 's/group: /group: new-/' weir.yaml`)
	s.dataDir = true
	if s.way == "join" {
		s.way = "run"
	}
	s.batches = [][]modelRow{slices.Concat(s.batches...)}
	if !s.sink.Upserts {
		s.allowed.earlier = s.stored()
	}
}

// scriptHead defines lines FIRST END, which prints what inputLines returns.
const scriptHead = `cd "$(mktemp -d)"
lines() { perl -MDigest::SHA=sha256_hex -e 'printf qq({"n":%d,"pad":"%s"}\n), $_, sha256_hex($_) x 2 for $ARGV[0] .. $ARGV[1] - 1' "$@"; }
`

// report prints a script that repeats a failure. If it needs servers, the script has the test start them, and the steps are comments.
func (s *situation) report() {
	if !s.t.Failed() || s.runs == 0 {
		return
	}
	again := fmt.Sprintf("go test -tags e2e ./internal/cli -run TestSituations -situation-kind faults -situation-draws 1 -situation-seed %d -situation-weir=%s", s.seed, *situationWeir)
	script := "# " + again + "\n" + scriptHead + s.script.String()
	if s.hasServer || s.way == "join" {
		script = again + strings.ReplaceAll("\n"+s.script.String(), "\n", "\n# ")
	}
	fmt.Printf("\n# This script repeats %s.\n%s\n\n", s.t.Name(), script) // t.Log would indent it.
}

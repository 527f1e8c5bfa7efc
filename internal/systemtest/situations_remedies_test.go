package systemtest

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"weir/internal/failure/exitcode"
)

// This file has the "remedies" kind of TestSituations. A pipeline with a paid program runs every night. Between the
// runs, input is archived, rotated or replaced, the pipeline is edited, and the user changes the command. The test
// follows each remedy that weir prints. Its model has two rules:
//
//  1. No row is lost or doubled. Only the user removes rows, by emptying a table after a rejection.
//  2. No call is repeated, unless that run announces it.

var staleResponsesNote = regexp.MustCompile(`(?m)^(weir:| ) .*no longer appl`)

// A remedyScenario is the sequence of nights that one seed generates, and its progress so far.
type remedyScenario struct {
	*projectDir
	editGenerator
	commands []string // the commands that can run the pipeline
	command  string   // the command of the current night
	callLog  string   // the path of the file in which the program logs each call

	rotatesInput  bool // the tap reads one file that is rotated, instead of a file for each night
	readMode      tapReadMode
	branches      []sinkBranch
	filterVersion int
	scriptVersion int

	lines        int              // input lines written so far
	input        []inputFile      // the files that the tap can still read
	missingFiles []string         // files that were read since the last --from-start, and have left the input
	expected     map[string][]int // for each target, the input lines whose results it must hold
	repeats      int              // calls repeated so far
}

// runRemedyScenario runs a generated pipeline for a few nights. Runs with --join use cluster.
func runRemedyScenario(t *testing.T, seed uint64, binary string, cluster execCluster) {
	s := &remedyScenario{expected: make(map[string][]int), command: "run"}
	t.Cleanup(func() { // This cleanup runs last, after the output of all processes is recorded.
		if t.Failed() && s.projectDir != nil {
			fmt.Printf("\n# These are the steps of %s. To repeat them: -situation-kind remedies -situation-draws 1 -situation-seed %d\n%s\n", t.Name(), seed, &s.script)
		}
	})
	s.projectDir = newProjectDir(t, binary)
	s.env = append(s.env, pathEnvForSeed(seed), cluster.secret)
	s.logStep("export %s", pathEnvForSeed(seed))
	awaitTaggedOnCleanup(t, s.tag)
	s.Rand = rand.New(rand.NewPCG(seed, 3))
	s.callLog = filepath.Join(filepath.Dir(s.dir), "calls")
	s.generatePipeline(cluster)
	for range 3 + s.IntN(3) {
		s.runNight()
	}
}

func (s *remedyScenario) generatePipeline(cluster execCluster) {
	s.rotatesInput = s.oneIn(3)
	s.readMode = pickAny(&s.editGenerator, readOnce, readOnce, followToEnd)
	for range 1 + s.IntN(2) {
		b := s.randomSink()
		b.store = pickAny(&s.editGenerator, inFile, inPartitions, inTable, inUpsertTable)
		if b.store == inUpsertTable {
			b.function, b.groups, b.aggregateName = "sum", 3, s.uniqueName("sum")
		}
		s.branches = append(s.branches, b)
	}
	s.commands = []string{"run", "up --voters 1"}
	if !s.hasStore(inUpsertTable) { // --join with a data directory rejects roles with state.
		s.commands = append(s.commands, "run --join "+cluster.addr)
	}
}

func (s *remedyScenario) hasStore(kind storeKind) bool {
	return slices.ContainsFunc(s.branches, func(b sinkBranch) bool { return b.store == kind })
}

func (s *remedyScenario) writePipeline() {
	source := "glob: 'in/*.log'"
	if s.rotatesInput {
		source = "file: " + firstInput
	}
	f := &fileBuilder{roles: []string{fmt.Sprintf("in: {tap: {%s%s}}", source, s.readMode)}, last: "in"}
	f.appendRole("paid", "exec: [perl, paid.pl], mode: line, procs: 1, remember: true")
	f.appendRole("label", "jq: '.by = %d'", s.filterVersion)
	for _, b := range s.branches {
		f.last = "label"
		f.addBranch(b)
	}
	s.write("weir.yaml", f.yaml("p"))
	s.write("paid.pl", fmt.Sprintf("# version %d\n$| = 1; while (<STDIN>) { open F, '>>', '%s'; print F; close F; print }\n", s.scriptVersion, s.callLog))
}

// runNight changes the input, the pipeline and the command at random, and runs until weir has processed all input.
func (s *remedyScenario) runNight() {
	s.logStep("\n# The next night")
	var mayReject, fromStart bool
	previousCommand := s.command
	if s.oneIn(3) {
		s.command = pickOther(&s.editGenerator, s.command, s.commands...)
		mayReject = s.hasStore(inUpsertTable) // Each command stores an aggregate's state in its own way.
	}
	isFirst := s.lines == 0
	if !isFirst {
		replaced := s.changeInput()
		stateInvalid := s.editPipeline()
		fromStart = s.oneIn(3)
		mayReject = mayReject || replaced || stateInvalid
	}
	s.addInput()
	s.writePipeline()
	if isFirst && s.oneIn(2) && !s.hasStore(inUpsertTable) {
		s.runTrial()
	}
	// weir plan predicts a run of the command that last used the data directory.
	s.runFollowingRemedies(fromStart, mayReject, !isFirst && s.command == previousCommand)
}

// runTrial processes the first few lines with any command, as a user does before paying for all of them.
func (s *remedyScenario) runTrial() {
	const limit = 3
	c := s.wait(s.start(fmt.Sprint(pickAny(&s.editGenerator, s.commands...), " weir.yaml --data-dir data --limit ", limit)))
	if calls := len(s.readCalls()); c.code != exitcode.OK || calls != limit {
		s.t.Fatalf("--limit %d made %d calls, and exited with %d: %s", limit, calls, c.code, c.output())
	}
}

// changeInput may remove or replace the oldest input file. It reports whether a table might get old lines again.
func (s *remedyScenario) changeInput() (replaced bool) {
	oldest := s.input[0]
	if slices.ContainsFunc(s.branches, sinkBranch.isTable) && s.oneIn(5) { // The file is exported again, with a correction.
		s.shell(`sed '1s/,/, /' %s >export; mv export %[1]s`, oldest.name)
		return true
	}
	if s.oneIn(2) {
		return false
	}
	removals := []string{`mkdir -p archive; mv $file archive/$n`, `rm $file`}
	if s.rotatesInput && s.oneIn(2) {
		removals = []string{`mv $file $file.$n`, `cp $file $file.$n; : >$file`}
	} else if s.rotatesInput && s.readMode == readOnce { // The next file with this name looks like a new export of the same rows.
		replaced = slices.ContainsFunc(s.branches, sinkBranch.isTable)
	}
	s.shell("file=%s n=%d; %s", oldest.name, s.lines, pickAny(&s.editGenerator, removals...))
	s.input = s.input[1:]
	s.missingFiles = append(s.missingFiles, oldest.name)
	return replaced
}

// editPipeline may make one edit. It reports whether the edit invalidates an aggregate's state.
func (s *remedyScenario) editPipeline() (stateInvalid bool) {
	switch s.IntN(6) {
	case 0:
		s.filterVersion++
	case 1:
		s.scriptVersion++
	case 2:
		s.move(s.oneIn(2))
	case 3, 4:
		if i := slices.IndexFunc(s.branches, sinkBranch.isTotal); i >= 0 {
			s.branches[i].function = pickOther(&s.editGenerator, s.branches[i].function, "sum", "count")
			return true
		}
	}
	return false
}

func (s *remedyScenario) addInput() {
	if !s.rotatesInput {
		s.input = append(s.input, inputFile{name: fmt.Sprintf("in/%03d.log", s.lines)})
	} else if len(s.input) == 0 {
		s.input = []inputFile{{name: firstInput}}
	}
	file := &s.input[len(s.input)-1]
	var text strings.Builder
	for range 7 + s.IntN(12) {
		s.lines++
		file.lines = append(file.lines, s.lines)
		head, rest := asJSON.formatLine(s.lines)
		text.WriteString(head + rest)
	}
	s.append(file.name, text.String())
}

// runFollowingRemedies runs the pipeline, and does what each rejection advises until a run succeeds.
func (s *remedyScenario) runFollowingRemedies(fromStart, mayReject, checkPlan bool) {
	for tablesEmptied := false; ; {
		args := " weir.yaml --data-dir data --resume"
		if fromStart {
			args = " weir.yaml --data-dir data --from-start"
		}
		before := s.storedRows()
		var preview *loggedProcess
		if checkPlan {
			preview = s.wait(s.start("plan" + args))
		}
		c := s.wait(s.start(s.command + args))
		if checkPlan && (preview.code != c.code || c.code == exitcode.OK && announcesRepeats(preview) != announcesRepeats(c)) {
			s.t.Errorf("weir plan exits %d: %s\nbut the run exits %d: %s", preview.code, preview.output(), c.code, c.output())
		}
		s.checkCalls(c)
		if c.code == exitcode.OK {
			s.checkResult(c, fromStart)
			return
		}

		endangersTable := fromStart && (s.hasStore(inTable) || s.hasStore(inUpsertTable) && len(s.missingFiles) > 0)
		if c.code != exitcode.Config || !mayReject && !endangersTable {
			s.t.Fatalf("weir must continue, but exits %d: %s", c.code, c.output())
		}
		if after := s.storedRows(); !maps.EqualFunc(before, after, slices.Equal) {
			s.t.Fatalf("weir rejects the run, but has changed the output from %v to %v", before, after)
		}
		advisesEmptying := !tablesEmptied && strings.Contains(c.output(), "empty the table")
		advisesRestart := !fromStart && strings.Contains(c.output(), "--from-start")
		if !advisesEmptying && !advisesRestart {
			s.t.Fatalf("the rejection has no remedy that was not followed already: %s", c.output())
		}
		if advisesEmptying {
			s.emptyTables()
			tablesEmptied = true
		}
		fromStart = fromStart || advisesRestart
	}
}

func announcesRepeats(c *loggedProcess) bool { return staleResponsesNote.MatchString(c.output()) }

func (s *remedyScenario) storedRows() map[string][]dataRow {
	return s.readSinks(pipelineDesign{branches: s.branches})
}

func (s *remedyScenario) emptyTables() {
	for _, b := range s.branches {
		if b.isTable() {
			s.emptyTable(b)
			delete(s.expected, b.target)
		}
	}
}

func (s *remedyScenario) readCalls() []string {
	text, err := os.ReadFile(s.callLog)
	if !os.IsNotExist(err) {
		s.must(err)
	}
	return slices.Sorted(strings.Lines(string(text)))
}

// checkCalls fails if the run c has repeated a call without an edit of the script, or without announcing it.
func (s *remedyScenario) checkCalls(c *loggedProcess) {
	calls := s.readCalls()
	repeats := len(calls) - len(slices.Compact(calls))
	if repeats > s.repeats && (s.scriptVersion == 0 || !announcesRepeats(c)) {
		s.t.Fatalf("%d calls were repeated unannounced, or for no reason: %s", repeats-s.repeats, c.output())
	}
	s.repeats = repeats
}

// checkResult compares the sinks with the model after the successful run c.
func (s *remedyScenario) checkResult(c *loggedProcess, fromStart bool) {
	stored := s.storedRows()
	for _, b := range s.branches {
		lines := s.expected[b.target]
		if !b.isTable() {
			s.checkNoLineLost(b)
			if fromStart {
				lines = nil
			}
		}
		for _, file := range s.input {
			lines = append(lines, file.lines...)
		}
		slices.Sort(lines)
		s.expected[b.target] = slices.Compact(lines)
		s.checkRows(b, stored[b.target])
	}
	if fromStart {
		isNamed := func(name string) bool { return strings.Contains(c.output(), path.Base(name)) }
		if len(s.missingFiles) > 0 && !slices.ContainsFunc(s.missingFiles, isNamed) {
			s.t.Fatalf("--from-start does not name the missing input %v: %s", s.missingFiles, c.output())
		}
		s.missingFiles = nil
	}
}

func (s *remedyScenario) checkRows(b sinkBranch, got []dataRow) {
	var want []dataRow
	for _, n := range s.expected[b.target] {
		want = append(want, inputDataRow(n))
	}
	if b.isTotal() {
		want = b.aggregate(want)
	}
	for i := range got {
		got[i].By = 0 // The edit scenarios check which version has processed a line.
	}
	outcome := expectedOutcome{sinks: map[string][]dataRow{b.target: want}}
	s.must(outcome.checkEqual(pipelineDesign{branches: []sinkBranch{b}}, map[string][]dataRow{b.target: got}))
}

// checkNoLineLost fails unless each line that was ever input is in one of b's files, or in a file that weir has renamed.
func (s *remedyScenario) checkNoLineLost(b sinkBranch) {
	text := s.shell(`find . -type f \( -path './%s/*' -o -path './%[1]s.*' \) -name '*.jsonl*' -exec cat {} +`, b.target)
	for n := 1; n <= s.lines; n++ {
		if !strings.Contains(text, fmt.Sprintf(`"n":%d,`, n)) {
			s.t.Fatalf("no file of %s has line %d", b.target, n)
		}
	}
}

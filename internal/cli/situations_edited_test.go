package cli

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

	"weir/internal/exitcode"
	"weir/node/servertest"
)

// This file plays a pipeline that is edited between its runs, and has the rules for what each run may do.

var (
	worthReporting = regexp.MustCompile(`(?m)^(weir|panic|  read|  wrote|.*WARN|.*ERROR).*`)
	warnsOfUntil   = regexp.MustCompile(`(?m)^(weir:|.*WARN).*until`)
	warnsOfState   = regexp.MustCompile(`(?m)^weir: warning: .* begins empty`)
	warnsOfRepeats = regexp.MustCompile(`(?m)^weir: warning: .*a result was half stored`)
	warnsOfUpsert  = regexp.MustCompile(`(?m)^(weir:|.*WARN).*upsert`)
)

// A story is what a seed draws, and how far it has been played.
type story struct {
	*project
	editor
	way string // the command that runs the pipeline; "start" for standing nodes

	design  design
	input   []inputFile
	lines   int // of the input
	history []pass

	grewInFlight bool // The input has grown since a kill, which may change its last block.
	over         bool // The model cannot tell what further runs must give.

	first *command // of the standing nodes
	addr  string   // of that node
}

// playEdits draws a pipeline, and runs it some times with more input and an edit in between.
func playEdits(t *testing.T, seed uint64, binary string) {
	s := &story{}
	t.Cleanup(func() { // It runs last, when the processes have said all.
		if t.Failed() && s.project != nil {
			fmt.Printf("\n# This script repeats %s, as does -situation-kind edits -situation-draws 1 -situation-seed %d.\n%s\n", t.Name(), seed, &s.script)
		}
	})
	s.project = newProject(t, binary)
	s.env = append(s.env, pathOfSeed(seed))
	s.note("export %s", pathOfSeed(seed))
	awaitAtEnd(t, s.mark)
	s.Rand = rand.New(rand.NewPCG(seed, 2))
	s.way = map[int]string{0: "up --voters 1", 1: "start"}[s.IntN(16)]
	if s.way == "" {
		s.way = "run"
	}
	for drawn := false; !drawn; drawn = s.design.hasModel(1) {
		s.design = s.drawDesign()
		if s.way == "start" {
			s.design.reading = forEver
		}
	}
	if *situationEarlier != "" && s.way != "start" && s.design.suitsEarlierRelease() {
		s.use(*situationEarlier)
		s.round(edits[0], s.design, s.oneIn(2))
		s.use(binary)
	}
	s.round(edits[0], s.design, s.oneIn(4))
	for left := 1 + s.IntN(3); (left > 0 || s.wasKilled()) && !s.over; left-- {
		ed, d := s.drawEdit(s.design, s.marksNeeded(), s.allows)
		s.round(ed, d, left > 1 && s.oneIn(4))
	}
}

func (s *story) wasKilled() bool { return len(s.history) > 0 && s.history[len(s.history)-1].killed }

func (s *story) marksNeeded() editMarks {
	switch {
	case s.way == "start":
		return standing
	case s.wasKilled():
		return afterKill
	}
	return 0
}

// allows reports whether the model knows the result of the next design.
func (s *story) allows(d design) bool {
	if !d.hasModel(len(s.input)) || d.fromEnd && len(s.input) > 1 {
		return false
	}
	if !s.wasKilled() { // A new sink is no everyday edit if it also changes the paths of standing roles.
		return s.way != "start" || d.hasMeeting() == s.design.hasMeeting()
	}
	// If it is open whether a line has passed, it must count for itself alone.
	return d.filter == s.design.filter || !d.has(func(b branch) bool { return b.dedupe > 0 || b.function != "" || b.store == inUpsertTable })
}

// round makes an edit, adds input, and runs the pipeline.
func (s *story) round(ed edit, d design, kill bool) {
	s.note("\n# Edit: %s", ed.name)
	s.t.Logf("edit: %s, after a kill: %t, %s", ed.name, s.wasKilled(), s.way)
	old := s.design
	s.setDesign(d)
	if ed.name == moveFolder {
		s.move(s.oneIn(2))
	}
	if s.way == "start" {
		s.standingRound(ed, old)
		return
	}
	// A refusal would come before the kill, and the model of a half line is that of a run which ends.
	kill = kill && d.mode != "" && ed.name != startAnew && ed.is(everyday) && !s.wasKilled() && !s.endsCut() && !s.mayRefuse(ed, old)
	s.grewInFlight = s.wasKilled() && s.oneIn(3)
	if !s.wasKilled() || s.grewInFlight {
		s.addInput(!kill && s.oneIn(3))
	}
	switch {
	case kill:
		s.kill()
	case ed.name == startAnew:
		s.fromStart()
	case s.run(ed, old):
	case s.oneIn(3) && !s.mayRefuse(edits[0], d) && old.hasModel(len(s.input)):
		s.note("# The edit is taken back.")
		s.setDesign(old)
		s.run(edits[0], old)
	default:
		s.fromStart()
	}
}

func (s *story) setDesign(d design) {
	s.design = d
	s.write("weir.yaml", d.file())
	if d.mode != "" {
		s.write("sign.pl", d.scriptFile())
	}
}

func (s *story) endsCut() bool {
	return slices.ContainsFunc(s.input, func(f inputFile) bool { return f.cut })
}

// addInput completes the last line, and adds lines to one file that the tap finds.
func (s *story) addInput(cut bool) {
	s.input = slices.Clone(s.input) // The history has the earlier one.
	at := -1
	mustGrow := s.wasKilled() || s.endsCut() || s.way == "start"
	for i, file := range s.input {
		if file.cut {
			_, rest := s.design.format.spell(file.lines[len(file.lines)-1])
			s.append(file.name, rest)
			s.input[i].cut = false
		}
		if s.design.finds(file.name) {
			at = i
		}
	}
	text := ""
	name := fmt.Sprintf("in/%02d.%s", len(s.input)+1, pick(&s.editor, "log", "lot"))
	if at < 0 {
		name = firstInput
	}
	if at < 0 || !mustGrow && s.design.finds(name) && s.design.hasModel(2) && s.oneIn(2) {
		at = len(s.input)
		s.input = append(s.input, inputFile{name: name})
		text = map[inputFormat]string{asCSV: "n,k,v\n"}[s.design.format]
	}
	file := &s.input[at]
	file.cut = cut
	for left := 7 + s.IntN(12); left > 0; left-- {
		s.lines++
		file.lines = append(slices.Clip(file.lines), s.lines)
		head, rest := s.design.format.spell(s.lines)
		text += head
		if left > 1 || !cut {
			text += rest
		}
	}
	s.append(file.name, text)
}

// next returns the history with a pass over the present input.
func (s *story) next() []pass {
	return append(slices.Clip(s.history), pass{design: s.design, input: s.input})
}

// anew is next for a pass from the start. It replaces files, and leaves the rows of tables.
func (s *story) anew() []pass {
	kept := s.stored(s.design)
	for _, b := range s.design.branches {
		if !b.isTable() {
			delete(kept, b.target)
		}
	}
	return append(slices.Clip(s.history), pass{design: s.design, input: s.input, fromStart: true, kept: kept})
}

// kill kills or stops a run while its program holds a line.
func (s *story) kill() {
	line := s.lines - 2 - s.IntN(3)
	if s.design.drops(line) {
		line--
	}
	hold := fmt.Sprint("hold-", line)
	s.append(hold, "")
	before := s.stored(s.design)
	c := s.start(s.way + " weir.yaml --data-dir data")
	s.note("while [ ! -e held ] && kill -0 $!; do sleep 0.02; done; sleep 0.1")
	s.await(c, func() error {
		_, err := os.Stat(s.path("held"))
		return err
	})
	// Any moment must do, but one at which the sinks have some of the lines shows more.
	for latest := time.Now().Add(150 * time.Millisecond); time.Now().Before(latest) && maps.EqualFunc(before, s.stored(s.design), slices.Equal); {
		time.Sleep(20 * time.Millisecond) // between two looks
	}
	if c.hasEnded() {
		s.t.Fatalf("exit code %d before line %d has come to the program: %s", c.code, line, c.said())
	}
	s.signal(c, pick(&s.editor, syscall.SIGKILL, syscall.SIGKILL, syscall.SIGTERM))
	s.remove(hold)
	s.wait(c)
	s.must(awaitNone(s.mark, *faultPatience))
	s.remove("held")
	if c.code != exitSignalled && c.code != exitcode.Interrupted {
		s.judge(c, s.next())
		return
	}
	s.history = s.next()
	s.history[len(s.history)-1].killed = true
}

// complete plays a run to its end. An endless one is stopped when it has got as far as one of the histories.
func (s *story) complete(flags string, candidates ...[]pass) *command {
	c := s.start(s.way + " weir.yaml --data-dir data" + flags)
	if s.design.reading != forEver {
		return s.wait(c)
	}
	s.note("sleep 3")
	s.await(c, func() (err error) {
		for _, history := range candidates {
			o := outcomeOf(history)
			err = cmp.Or(s.witnessed(o), s.windowsClosed(o), s.signed(o))
			if err == nil {
				break
			}
		}
		return err
	})
	if c.hasEnded() {
		return s.wait(c)
	}
	s.signal(c, syscall.SIGTERM)
	if s.wait(c).code == exitcode.Interrupted {
		c.code = exitcode.OK
	}
	return c
}

// witnessed returns an error unless the tap has read what it must.
func (s *story) witnessed(o outcome) error {
	witness := s.design.branches[slices.IndexFunc(s.design.branches, func(b branch) bool { return b.witness })]
	want := o.sinks[witness.target]
	got := s.stored(design{branches: []branch{witness}})[witness.target]
	for _, f := range want {
		if !slices.Contains(got, f) {
			return fmt.Errorf("%s lacks line %d", witness.target, f.N)
		}
	}
	return nil
}

// signed returns an error unless the program's results have reached the sinks. On the slow path, a signal halts the program.
func (s *story) signed(o outcome) error {
	if s.design.mode == "" {
		return nil
	}
	return o.lacks(s.design, s.stored(s.design))
}

// windowsClosed returns an error unless the sinks have the rows of all closed windows. A signal does not wait for these.
func (s *story) windowsClosed(o outcome) error {
	if o.continues == "a window" { // The model does not know its rows.
		return nil
	}
	stored := s.stored(s.design)
	for _, b := range s.design.branches {
		for _, want := range o.sinks[b.target] {
			mayRepeat := len(o.either) > 0
			fits := func(row fact) bool { return row == want || mayRepeat && row.key() == want.key() }
			if b.window > 0 && !slices.ContainsFunc(stored[b.target], fits) {
				return fmt.Errorf("%s lacks the row %v", b.target, want)
			}
		}
	}
	return nil
}

// mayRefuse reports whether weir may refuse to continue after an edit.
func (s *story) mayRefuse(ed edit, old design) bool {
	if len(s.history) == 0 {
		return false
	}
	rowsMayGo := s.design.has(func(b branch) bool { return b.having && b.store == inUpsertTable })
	windowsChangeKind := (old.reading == plainly) != (s.design.reading == plainly) && s.design.has(func(b branch) bool { return b.window > 0 })
	// A merge needs lines, and an endless tap is always in the middle of its input, where it cannot stop cutting blocks.
	needsLines := old.reading == forEver && old.fork != byMerge && s.design.fork == byMerge
	if s.wasKilled() {
		mayTakeOtherPort := (old.fork == byPort || old.fork == byPorts) && old.file() != s.design.file()
		if !ed.is(mending) || s.grewInFlight || mayTakeOtherPort {
			return true
		}
	}
	return !ed.is(everyday) || rowsMayGo || windowsChangeKind || needsLines
}

// run plays a run that continues. It returns false if weir has rightly refused.
func (s *story) run(ed edit, old design) bool {
	before := s.stored(s.design)
	candidates := [][]pass{s.next()}
	if !ed.is(everyday) { // weir may also start over by itself, if that gives the result of one run.
		candidates = append(candidates, s.anew())
	}
	var verdict *command
	if len(s.history) > 0 && s.oneIn(3) {
		verdict = s.wait(s.start("plan weir.yaml --data-dir data"))
	}
	c := s.complete("", candidates...)
	if verdict != nil && verdict.code != c.code && len(outcomeOf(s.next()).stale) == 0 {
		s.t.Errorf("weir plan exits %d, but the run %d", verdict.code, c.code)
	}
	if c.code == exitcode.Config {
		s.checkRefusal(c, ed, old, before)
		return false
	}
	s.judge(c, candidates...)
	return true
}

func (s *story) checkRefusal(c *command, ed edit, old design, before map[string][]fact) {
	s.t.Logf("refused: %s", ed.name)
	if !s.mayRefuse(ed, old) {
		s.t.Fatalf("weir refuses what it must continue: %s", c.said())
	}
	if c.code != exitcode.Config || !strings.Contains(c.said(), "--from-start") {
		s.t.Fatalf("the refusal has not both exit code 78 and the remedy: %s", c.said())
	}
	// Only the totals show that a row should go, and other rows may be written by then.
	if after := s.stored(s.design); !maps.EqualFunc(before, after, slices.Equal) && len(outcomeOf(s.next()).stale) == 0 {
		s.t.Fatalf("weir refuses, but has changed the output from %v to %v", before, after)
	}
}

func (s *story) fromStart() {
	d := s.design
	d.fromEnd = false
	s.setDesign(d)
	history := s.anew()
	s.judge(s.complete(" --from-start", history), history)
}

// judge checks a run that weir has not refused. Its result must be that of one of the histories.
func (s *story) judge(c *command, candidates ...[]pass) {
	if c.code != exitcode.OK {
		s.t.Fatalf("exit code %d: %s", c.code, c.said())
	}
	var errs []error
	for _, history := range candidates {
		err := s.explains(outcomeOf(history), c.said())
		if err == nil {
			s.history = history
			return
		}
		errs = append(errs, err)
	}
	s.t.Fatalf("exit code 0, but %v", errs[0])
}

// explains returns an error unless the sinks and the words of a run fit an outcome.
func (s *story) explains(o outcome, said string) error {
	isNewWindow := o.continues == "a window" && warnsOfState.MatchString(said) // It cannot know the rows of the old one.
	if o.continues != "" && !warnsOfUntil.MatchString(said) && !isNewWindow {
		return fmt.Errorf("the run continues %s, and no warning names until: end", o.continues)
	}
	if o.continues == "a window" && s.design.reading != plainly { // Its lines may be late, or get a second row.
		s.over = true
		return nil
	}
	stored := s.stored(s.design)
	for target, rows := range o.stale {
		s.over = true
		isStale := func(f fact) bool { return slices.Contains(rows, f) }
		o.sinks[target] = slices.DeleteFunc(o.sinks[target], isStale)
		if warnsOfUpsert.MatchString(said) {
			stored[target] = slices.DeleteFunc(stored[target], isStale)
		}
	}
	if len(o.either) > 0 && warnsOfRepeats.MatchString(said) { // Only a kill before an edit gives a line two results.
		s.over = true
		return o.lacks(s.design, stored)
	}
	return o.differs(s.design, stored)
}

// standingRound applies an edit to standing nodes while the pipeline is paused, and then adds input.
func (s *story) standingRound(ed edit, old design) {
	if s.first == nil {
		s.addr = servertest.FreeAddr()
		s.first = s.startNode(s.design.roleNames(), "--listen "+s.addr)
	} else {
		s.applyEdit(ed, old)
	}
	s.addInput(false)
	s.history = s.next()
	s.note("sleep 3")
	s.await(s.first, func() error { return outcomeOf(s.history).differs(s.design, s.stored(s.design)) })
	s.ask("pause p --wait", exitcode.OK)
	s.must(outcomeOf(s.history).differs(s.design, s.stored(s.design)))
}

func (s *story) startNode(roles []string, flags string) *command {
	id := s.name("node")
	c := s.start(fmt.Sprintf("start --id %s --data-dir %[1]s --voters 1 --file weir.yaml --role %s %s", id, strings.Join(roles, ","), flags))
	s.note("sleep 2")
	s.await(c, func() error {
		status := exec.Command(s.binary, "status", "nodes")
		status.Env = s.env
		if out, err := status.Output(); !regexp.MustCompile(`(?m)^` + id + ` +alive`).Match(out) {
			return fmt.Errorf("%s is not alive: %v: %s", id, err, out)
		}
		return nil
	})
	if c.hasEnded() {
		s.t.Fatalf("the node has ended: %s", c.said())
	}
	return c
}

func (s *story) applyEdit(ed edit, old design) {
	if roles := linesBeyond(s.design.roleNames(), old.roleNames()); len(roles) > 0 {
		s.startNode(roles, "--listen "+servertest.FreeAddr()+" --join "+s.addr)
	}
	before := s.stored(s.design)
	history := s.anew()
	anew := ed.name == startAnew
	if !anew {
		c := s.ask("apply weir.yaml", exitcode.OK, exitcode.Config)
		anew = c.code != exitcode.OK
		// Running roles cannot follow each change of the paths to an order.
		needsRestart := ed.keys != "jq" && strings.Contains(c.said(), "stop the nodes")
		if anew && !needsRestart {
			s.checkRefusal(c, ed, old, before)
		}
	}
	s.ask("resume p", exitcode.OK)
	if anew {
		s.history = history
		s.ask("apply weir.yaml --from-start", exitcode.OK)
	}
}

// ask runs a command against the standing nodes, which must end with one of the exit codes.
func (s *story) ask(words string, codes ...int) *command {
	c := s.wait(s.start(words))
	if !slices.Contains(codes, c.code) {
		s.t.Fatalf("weir %s: exit code %d: %s", words, c.code, c.said())
	}
	return c
}

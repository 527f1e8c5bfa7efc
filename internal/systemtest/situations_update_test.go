package systemtest

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/internal/cli/clitest"
	"weir/internal/failure/exitcode"
	"weir/internal/tier"
)

// updateRounds is how often a scenario changes its project and updates it.
const updateRounds = 4

// An updateScenario changes a project at random, and repeats the plain command, with --resume and kills in between. After each round,
// it compares the outputs with those of a fresh run, whose input also has the files that were deleted after they were read.
type updateScenario struct {
	t       *testing.T
	rng     *rand.Rand
	binary  string
	root    string   // holds the project, the control files of its programs, and the fresh runs
	command []string // the subcommand, with its flags
	env     []string
	// isPerInput puts {input} into the name of each sink.
	isPerInput bool
	// afterResume may plant a bug in the data directory, and afterFailedUpdate in the output.
	afterResume       func(dataDir string)
	afterFailedUpdate func()

	design  updateDesign
	lines   int               // how many input lines were generated
	inputs  map[string]string // the content of each input file, by name
	read    map[string]string // the inputs at the last update
	deleted map[string]string // the inputs that were deleted after they were read
	calls   map[string]bool   // the calls whose responses must be stored
	steps   []string
	// copiesBeforeDrop counts the copies of the output that were kept before the tap got `deleted: drop`.
	copiesBeforeDrop int
	// since has what has happened since the output was last known to be that of a fresh run.
	since struct{ hasResumed, hasReplaced, hasMovedParts bool }
}

// updateViolation is the panic by which a scenario reports that weir has broken a promise.
type updateViolation string

func runUpdateScenarios(t *testing.T, binary string, count uint64) {
	tier.Need(t, "perl")
	tier.Need(t, "python3")
	t.Run("connectors", func(t *testing.T) { runRerunScenarios(t, binary) })
	cluster := startExecCluster(t, binary, fastPathEnv)
	for _, seed := range situationSeeds(t, count) {
		t.Run(fmt.Sprint(seed, ",updates"), func(t *testing.T) {
			parallelWithNodes(t, nodesPerSituation)
			s := newUpdateScenario(t, binary, seed)
			s.isPerInput = seed%5 == 0
			switch seed % 6 {
			case 4:
				s.command = []string{"up", "--voters", "1"}
			case 5:
				s.command, s.env = []string{"run", "--join", cluster.addr}, []string{cluster.secret}
			}
			if violation := s.play(); violation != "" {
				t.Fatalf("%s\nafter these steps:\n  %s\nwith\n%s", violation, strings.Join(s.steps, "\n  "), s.design.files()["p.yaml"])
			}
		})
	}
}

// TestUpdateScenariosFindPlantedBug lets each run with --resume forget the changes that it has seen.
func TestUpdateScenariosFindPlantedBug(t *testing.T) {
	tier.In(t, tier.E2E)
	tier.Need(t, "perl")
	tier.Need(t, "python3")
	parallelUnlessMeasuring(t)
	const firstSeed, maxSeeds = 53, 40 // The first seed finds the bug, until the generator changes.
	for _, seed := range tier.Range(firstSeed, maxSeeds) {
		s := newUpdateScenario(t, "weir", seed)
		s.afterResume = func(dataDir string) {
			path := filepath.Join(dataDir, "unfinished.json")
			text, _ := os.ReadFile(path) // The run may have been rejected.
			s.must(os.WriteFile(path, regexp.MustCompile(`"(defect|doubt)":`).ReplaceAll(text, []byte(`"forgotten_$1":`)), 0o600))
		}
		if violation := s.play(); strings.HasPrefix(violation, "after the ") {
			t.Logf("seed %d: %.200s", seed, violation)
			return
		}
	}
	t.Errorf("%d scenarios have not noticed that --resume hides changes", maxSeeds)
}

func newUpdateScenario(t *testing.T, binary string, seed uint64) *updateScenario {
	return &updateScenario{t: t, rng: rand.New(rand.NewPCG(seed, 1)), binary: binary, root: t.TempDir(), command: []string{"run"},
		inputs: make(map[string]string), deleted: make(map[string]string), calls: make(map[string]bool)}
}

// play returns the first violation, or "".
func (s *updateScenario) play() (violation string) {
	defer func() {
		if cause := recover(); cause != nil {
			violation = string(cause.(updateViolation))
		}
	}()
	s.design = newUpdateDesign(s.rng, slices.Contains(s.command, "--join"), s.isPerInput)
	s.design.deleted = []string{"", "keep", "drop", "drop"}[s.rng.IntN(4)]
	s.writeProject("project", nil)
	s.setInput("50.jsonl", s.newLines(12))
	if s.readsSeveralFiles() {
		s.setInput("60.jsonl", s.newLines(6))
	}
	for round := range updateRounds {
		for range min(round, 1) + s.rng.IntN(2) {
			s.change()
			switch s.rng.IntN(9) {
			case 0, 1:
				s.resume()
			case 2:
				s.since.hasResumed = true
				s.runAndKill("--resume")
			case 3:
				s.checkAllOldOrAllNew(func() string { return s.runAndKill("--update") })
			case 4:
				s.checkAllOldOrAllNew(s.updateWithBrokenSigner)
			case 5:
				s.checkAllOldOrAllNew(s.updateAndKillWhilePublishing)
			}
		}
		if !s.plainRun() {
			s.update()
		}
		s.read, s.since = maps.Clone(s.inputs), updateScenario{}.since
		if copies := s.copiesKept(); s.dropsDeleted() && len(copies) > s.copiesBeforeDrop {
			s.violate("an update with deleted: drop has kept %v", copies)
		}
		if s.rng.IntN(2) == 0 {
			s.idleUpdate()
		}
	}
	return ""
}

func (s *updateScenario) readsSeveralFiles() bool {
	return !strings.Contains(updateTaps[s.design.tap], "in/50")
}

func (s *updateScenario) newLines(count int) (text string) {
	for range count {
		s.lines++
		text += fmt.Sprintf(`{"n":%d,"k":%d}`+"\n", s.lines, s.rng.IntN(5))
	}
	return text
}

func (s *updateScenario) setInput(name, text string) {
	s.logf("in/%s gets %d lines", name, strings.Count(text, "\n"))
	s.inputs[name] = text
	s.write("project/in/"+name, text)
}

func (s *updateScenario) change() {
	names := slices.Sorted(maps.Keys(s.inputs))
	name, d := names[s.rng.IntN(len(names))], &s.design
	unusedName := fmt.Sprintf("%d-%d.jsonl", 40+s.rng.IntN(40), len(s.steps))
	// A followed file is a log, and a program's files are unknown to weir.
	isLog, isCompared := d.tap == "followed", d.tap != "program"
	isRead := isCompared && !isLog && s.readsSeveralFiles() && s.read[name] == s.inputs[name]
	switch roll := s.rng.IntN(18); {
	case roll < 2:
		s.setInput(name, s.inputs[name]+s.newLines(4))
	case roll < 4 && s.readsSeveralFiles():
		s.setInput(unusedName, s.newLines(5))
	case roll == 4 && !isLog: // a corrected export, with fewer lines
		s.since.hasReplaced = true
		_, rest, _ := strings.Cut(s.inputs[name], "\n")
		s.setInput(name, rest[min(len(rest), strings.Index(rest, "\n")+1):]+s.newLines(1))
	case roll == 5 && !isLog:
		s.since.hasReplaced = true
		s.setInput(name, s.newLines(7))
	case roll == 6 && len(names) > 1 && (isRead || s.dropsDeleted()):
		s.deleteInput(name)
	case roll == 15 && s.dropsDeleted(), roll == 15 && isRead && !d.hasOwnOutputs():
		s.renameInput(name, unusedName)
	case roll > 15 && s.dropsDeleted(): // an export under a new name, with or without a change
		s.setInput(unusedName, s.inputs[name]+s.newLines(s.rng.IntN(2)))
		s.deleteInput(name)
	case roll == 7, roll == 8:
		s.damageOutput()
	default:
		*[]*int{&d.minimum, &d.script, &d.module, &d.label}[s.rng.IntN(4)] = s.rng.IntN(3)
		if roll == 9 {
			d.addSink(s.rng)
		}
		s.logf("edit to %+v", *d)
		s.writeProject("project", nil)
	}
}

// damageOutput deletes an output, or all of them, or empties a file of lines. A table is not checked while a run is unfinished.
func (s *updateScenario) damageOutput() {
	names := slices.DeleteFunc(s.outputNames("project"), func(name string) bool { return strings.HasSuffix(name, ".db") })
	if len(names) == 0 {
		return
	}
	name := names[s.rng.IntN(len(names))]
	s.since.hasMovedParts = s.since.hasMovedParts || strings.HasPrefix(name, "part-")
	switch {
	case name == "all.jsonl" && s.rng.IntN(2) == 0 && !strings.Contains(s.steps[len(s.steps)-1], "kill"):
		s.logf("empty out/%s", name)
		s.write("project/out/"+name, "")
	case strings.Contains(name, "/") && s.rng.IntN(3) == 0:
		s.logf("rm -r out/%s", filepath.Dir(name))
		s.must(os.RemoveAll(s.path("project/out/" + filepath.Dir(name))))
	default:
		s.logf("rm out/%s", name)
		s.must(os.Remove(s.path("project/out/" + name)))
	}
}

// writeProject writes the design's files, and the given inputs. It leaves unchanged files alone.
func (s *updateScenario) writeProject(dir string, inputs map[string]string) {
	s.must(errors.Join(os.MkdirAll(s.path(dir+"/out"), 0o700), os.MkdirAll(s.path(dir+"-control"), 0o700)))
	for name, text := range s.design.files() {
		if old, _ := os.ReadFile(s.path(dir + "/" + name)); string(old) != text {
			s.write(dir+"/"+name, text)
		}
	}
	for name, text := range inputs {
		s.write(dir+"/in/"+name, text)
	}
}

func (s *updateScenario) newCommand(ctx context.Context, dir string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, s.binary, args...)
	cmd.Dir = s.path(dir)
	cmd.Env = append(append(os.Environ(), s.env...), "CONTROL_TOKEN="+s.path(dir+"-control"), "XDG_CACHE_HOME="+s.path("cache"),
		"PYTHONDONTWRITEBYTECODE=1", clitest.ProcessTagEnv+"="+s.root)
	return cmd
}

func (s *updateScenario) projectArgs(flags ...string) []string {
	return slices.Concat(s.command, []string{"p.yaml", "--data-dir", "../state", "--timeout", "10m"}, flags)
}

// run runs the project to its end.
func (s *updateScenario) run(flags ...string) (code int, output string) {
	cmd := s.newCommand(s.t.Context(), "project", s.projectArgs(flags...)...)
	text, _ := cmd.CombinedOutput() // The exit code has the error.
	code = cmd.ProcessState.ExitCode()
	s.logf("weir %s %s: exit %d, %q", s.command[0], strings.Join(flags, " "), code, regexp.MustCompile(`(?m)^weir: (update|warning|cannot).*`).FindAll(text, 3))
	for _, call := range s.takeCalls() {
		if s.design.remember && s.calls[call] && !slices.Contains(flags, "--redo-where") {
			s.violate("the remembered call %q was repeated", call)
		}
		s.calls[call] = true
	}
	return code, string(text)
}

func (s *updateScenario) takeCalls() []string {
	text, _ := os.ReadFile(s.path("project-control/calls")) // There may have been none.
	s.must(os.RemoveAll(s.path("project-control/calls")))
	return strings.FieldsFunc(string(text), func(r rune) bool { return r == '\n' })
}

// runAndKill kills a run at its gate, or a few moments after its start, unless it ends first.
func (s *updateScenario) runAndKill(flag string) (output string) {
	s.write("project-control/hold", "")
	cmd, polls := s.newCommand(s.t.Context(), "project", s.projectArgs(flag)...), []int{s.rng.IntN(40), -1, -1}[s.rng.IntN(3)]
	s.logf("weir %s %s, killed after %d polls or at the gate", s.command[0], flag, polls)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	s.must(cmd.Start())
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()
	for ; polls != 0 && len(exited) == 0 && os.Remove(s.path("project-control/held")) != nil; polls-- {
		time.Sleep(5 * time.Millisecond) // poll interval
	}
	_ = cmd.Process.Kill() // The process may have exited.
	<-exited
	s.must(os.Remove(s.path("project-control/hold")))
	s.must(clitest.AwaitTaggedExit(s.root, time.Minute))
	s.must(os.RemoveAll(s.path("project-control/held")))
	s.takeCalls() // The killed run may not have stored the responses of its calls.
	return stderr.String()
}

// update runs an update, and follows weir's advice if that is rejected.
func (s *updateScenario) update() {
	flags := []string{"--update"}
	if s.rng.IntN(4) == 0 && s.design.remember {
		flags = []string{"--redo-where", ".n % 10 >= 8"}
	} else if s.rng.IntN(4) == 0 && s.design.hasOwnOutputs() {
		flags = []string{"--redo-file", "in/" + slices.Min(slices.Collect(maps.Keys(s.inputs)))}
	}
	before := s.outputVersions()
	code, output := s.run(flags...)
	switch {
	case code == 0, code == exitcode.Failed && strings.Contains(output, "matched no input of a role"):
		if s.addsReplacedInput() {
			s.startOver()
		}
	case code == exitcode.Config && s.setDeletedAsAdvised(output):
		s.update()
	case code == exitcode.Config && strings.Contains(output, "nothing was changed"):
		if after := s.outputVersions(); !maps.Equal(before, after) {
			s.violate("a rejected update has changed the output from %v to %v", before, after)
		}
		// Like --from-start, an update protects the totals in a table from a replaced file that lacks earlier lines.
		protectsTotals := !s.dropsDeleted() && s.design.reducer == "aggregate" && slices.Contains(s.design.sinks, "upsert") &&
			strings.Contains(output, "the earlier content of") && strings.Contains(output, "--allow-partial")
		// Rotating files collect the lines of all runs of a program, which may differ.
		collectsRuns := s.design.tap == "program" && slices.Contains(s.design.sinks, "rotating")
		keepsOwnOutputs := s.design.deleted == "keep" && s.design.tap == perFileTap || s.isPerInput
		mayLackInput := collectsRuns || len(s.deleted) > 0 && !keepsOwnOutputs || s.addsReplacedInput()
		if !mayLackInput && !slices.Contains(s.design.sinks, "table") && !protectsTotals {
			s.violate("the update is rejected without a reason:\n%s", output)
		}
		s.startOver()
	case code == exitcode.Config && strings.Contains(output, "since upsert deletes none"):
		s.logf("rm out/upsert.db")
		s.must(os.Remove(s.path("project/out/upsert.db")))
		s.update()
	default:
		s.requireSuccess(code, output)
	}
	s.compareWithFreshRun("after the update")
}

// startOver gives up the earlier output.
func (s *updateScenario) startOver() {
	s.logf("rm -r out/*")
	s.must(errors.Join(os.RemoveAll(s.path("project/out")), os.Mkdir(s.path("project/out"), 0o700)))
	clear(s.deleted)
	s.requireSuccess(s.run("--from-start"))
	s.since = updateScenario{}.since
}

func (s *updateScenario) requireSuccess(code int, output string) {
	if code != 0 {
		s.violate("the run has exited with %d:\n%s", code, output)
	}
}

// idleUpdate makes changes that no result depends on, and checks that the update touches no output.
func (s *updateScenario) idleUpdate() {
	if s.design.tap == "program" { // weir cannot tell that its lines are the same.
		if s.plainRun() {
			s.violate("a plain run has read the lines of a program again without asking")
		}
		return
	}
	s.design.unusedModule, s.design.procs = s.design.unusedModule+1, 3-s.design.procs
	s.logf("edit procs and an unused module, and touch the input")
	s.writeProject("project", s.inputs)
	before := s.outputVersions()
	code, output := s.run()
	s.requireSuccess(code, output)
	if after := s.outputVersions(); !maps.Equal(before, after) || strings.Contains(output, "starting over") {
		s.violate("an update with nothing to do has changed the output from %v to %v:\n%s", before, after, output)
	}
	s.keepResults()
}

// outputNames lists the outputs of the project in dir, without hidden files and the copies that a start over keeps.
func (s *updateScenario) outputNames(dir string) (names []string) {
	isSetAside := regexp.MustCompile(`(^|/)\.|-(wal|shm|journal)$|^[^/]*\.\d+$|^by/.*\.\d+$`)
	s.must(fs.WalkDir(os.DirFS(s.path(dir+"/out")), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() && !isSetAside.MatchString(name) {
			names = append(names, name)
		}
		return err
	}))
	return names
}

// outputVersions returns the size and the modification time of each output file, and the rows of each database.
func (s *updateScenario) outputVersions() map[string]string {
	versions := make(map[string]string)
	for _, name := range s.outputNames("project") {
		info, err := os.Stat(s.path("project/out/" + name))
		s.must(err)
		if versions[name] = fmt.Sprint(info.Size(), info.ModTime()); strings.HasSuffix(name, ".db") {
			versions[name] = fmt.Sprint(s.readOutput("project", name))
		}
	}
	return versions
}

// freshOutputs returns what a fresh run writes.
func (s *updateScenario) freshOutputs() map[string][]string {
	s.must(os.RemoveAll(s.path("fresh")))
	inputs := maps.Clone(s.inputs)
	maps.Copy(inputs, s.deleted)
	s.writeProject("fresh", inputs)
	if output, err := s.newCommand(s.t.Context(), "fresh", "run", "p.yaml", "--data-dir", "state").CombinedOutput(); err != nil {
		s.violate("the fresh run has failed: %v\n%s", err, output)
	}
	return s.readOutputs("fresh")
}

func (s *updateScenario) compareWithFreshRun(when string) {
	got, want := s.readOutputs("project"), s.freshOutputs()
	for name := range maps.Keys(mergeMaps(got, want)) {
		isOfDeletedInput := s.deleted[strings.TrimSuffix(filepath.Base(name), filepath.Ext(name))] != "" // No fresh run can make that output.
		if !slices.Equal(got[name], want[name]) && !isOfDeletedInput {
			s.violate("%s, out/%s has\n%s\nbut a fresh run writes\n%s", when, name, strings.Join(got[name], "\n"), strings.Join(want[name], "\n"))
		}
	}
}

func mergeMaps(a, b map[string][]string) map[string][]string {
	merged := maps.Clone(a)
	maps.Copy(merged, b)
	return merged
}

// readOutputs returns the lines of each output. Rotating files count as one, and only an ordered sink keeps its order.
func (s *updateScenario) readOutputs(dir string) map[string][]string {
	outputs := make(map[string][]string)
	for _, name := range s.outputNames(dir) {
		key := regexp.MustCompile(`^part-\d+`).ReplaceAllString(name, "part-*")
		if outputs[key] = append(outputs[key], s.readOutput(dir, name)...); name != "ordered.jsonl" {
			slices.Sort(outputs[key])
		}
	}
	return outputs
}

func (s *updateScenario) readOutput(dir, name string) (lines []string) {
	path := s.path(dir + "/out/" + name)
	text, err := os.ReadFile(path)
	switch filepath.Ext(name) {
	case ".parquet":
		s.write(dir+"-control/read.yaml", "pipeline: read\ngraph: in -> out\nroles: {in: {tap: {file: '"+path+"'}}, out: {sink: stdout}}\n")
		text, err = s.newCommand(s.t.Context(), dir+"-control", "run", "read.yaml").Output()
	case ".db":
		db, _ := sql.Open("sqlite", path) // The query reports the error.
		defer db.Close()
		var rows sql.NullString
		_ = db.QueryRow(`SELECT group_concat(body, char(10)) FROM t`).Scan(&rows) // A table that does not exist has no rows.
		text = []byte(rows.String)
	}
	s.must(err)
	return strings.FieldsFunc(string(text), func(r rune) bool { return r == '\n' })
}

func (s *updateScenario) path(name string) string { return filepath.Join(s.root, name) }

func (s *updateScenario) write(name, text string) {
	s.must(os.MkdirAll(filepath.Dir(s.path(name)), 0o700))
	s.must(os.WriteFile(s.path(name), []byte(text), 0o600))
}

func (s *updateScenario) logf(format string, args ...any) {
	s.steps = append(s.steps, fmt.Sprintf(format, args...))
}

func (s *updateScenario) must(err error) {
	if err != nil {
		s.violate("%v", err)
	}
}

func (s *updateScenario) violate(format string, args ...any) {
	panic(updateViolation(fmt.Sprintf(format, args...)))
}

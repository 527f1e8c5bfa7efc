package systemtest

import (
	"io/fs"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/internal/base/glob"
	"weir/internal/cli/clitest"
	"weir/internal/failure/exitcode"
	"weir/internal/tier"
)

// This file has the steps of an updateScenario that withdraw input, or stop an update before it has published its output.

// TestUpdateScenariosFindOutputWrittenInPlace empties an output after each update that has failed, as writing in place would.
func TestUpdateScenariosFindOutputWrittenInPlace(t *testing.T) {
	tier.In(t, tier.E2E)
	tier.Need(t, "perl")
	tier.Need(t, "python3")
	parallelUnlessMeasuring(t)
	const firstSeed, maxSeeds = 10, 40 // The first seed finds the bug, until the generator changes.
	for _, seed := range tier.Range(firstSeed, maxSeeds) {
		s := newUpdateScenario(t, "weir", seed)
		s.afterFailedUpdate = func() {
			for _, path := range glob.FindIn(s.path("project/out"), "*.jsonl") {
				s.must(os.Truncate(path, 0))
			}
		}
		if violation := s.play(); strings.HasPrefix(violation, "after a start over that was stopped") {
			t.Logf("seed %d: %.200s", seed, violation)
			return
		}
	}
	t.Errorf("%d scenarios have not noticed that a stopped update harms the output", maxSeeds)
}

func (s *updateScenario) dropsDeleted() bool {
	return s.design.deleted == "drop" && strings.Contains(updateTaps[s.design.tap], "glob:")
}

func (s *updateScenario) deleteInput(name string) {
	s.logf("rm in/%s", name)
	s.must(os.Remove(s.path("project/in/" + name)))
	if !s.dropsDeleted() {
		s.deleted[name] = s.inputs[name]
	}
	delete(s.inputs, name)
}

func (s *updateScenario) renameInput(name, newName string) {
	s.logf("mv in/%s in/%s", name, newName)
	s.must(os.Rename(s.path("project/in/"+name), s.path("project/in/"+newName)))
	s.inputs[newName] = s.inputs[name]
	delete(s.inputs, name)
}

// updateWithBrokenSigner runs an update whose function does not load, or fails on some lines. It then undoes that edit.
func (s *updateScenario) updateWithBrokenSigner() string {
	if s.design.signer != "function" || s.design.tap == perFileTap {
		return s.runAndKill("--update")
	}
	const loadFault, callFault = "def broken(\n", "works = sign\ndef sign(doc):\n    assert doc['n'] % 10 != 7\n    return works(doc)\n"
	s.design.fault = []string{loadFault, callFault}[s.rng.IntN(2)]
	s.logf("append %q to the function", s.design.fault)
	s.writeProject("project", nil)
	stateBefore, _ := os.ReadFile(s.path("state/unfinished.json")) // There may have been no run.
	flags := []string{"--update", "--max-dead=0"}
	cmd := s.newCommand(s.t.Context(), "project", s.projectArgs(flags...)...)
	output, _ := cmd.CombinedOutput() // The exit code has the error.
	code, startsOver := cmd.ProcessState.ExitCode(), strings.Contains(string(output), "update: starting over")
	s.logf("weir %s %v: exit %d", s.command[0], flags, code)
	stateAfter, _ := os.ReadFile(s.path("state/unfinished.json"))
	if s.design.fault == loadFault && startsOver && (code != exitcode.Config || string(stateAfter) != string(stateBefore)) {
		s.violate("an update whose function does not load has exited with %d, or has changed the state:\n%s", code, output)
	}
	if s.afterFailedUpdate != nil && code != exitcode.OK {
		s.afterFailedUpdate()
	}
	s.takeCalls() // Another version has made them.
	s.design.fault = ""
	s.writeProject("project", nil)
	return string(output)
}

// updateAndKillWhilePublishing kills an update as soon as it has stored the list of its renames, unless it ends first.
func (s *updateScenario) updateAndKillWhilePublishing() string {
	var stderr strings.Builder
	cmd := s.newCommand(s.t.Context(), "project", s.projectArgs("--update")...)
	cmd.Stderr = &stderr
	s.must(cmd.Start())
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()
	for len(exited) == 0 && !s.isPublishing() {
		time.Sleep(200 * time.Microsecond) // poll interval
	}
	_ = cmd.Process.Kill() // The process may have exited.
	<-exited
	s.must(clitest.AwaitTaggedExit(s.root, time.Minute))
	s.logf("weir %s --update, killed while publishing: %t", s.command[0], s.isPublishing())
	s.takeCalls() // The killed run may not have stored the responses of its calls.
	return stderr.String()
}

func (s *updateScenario) isPublishing() bool {
	_, err := os.Stat(s.path("state/weir-publication"))
	return err == nil
}

// checkAllOldOrAllNew runs an update that may be stopped, and returns its messages. If that has started over, each file sink must
// show all its old output or all its new.
func (s *updateScenario) checkAllOldOrAllNew(update func() string) {
	wasPublishing, old := s.isPublishing(), linesBySink(s.readOutputs("project"))
	if output := update(); !strings.Contains(output, "update: starting over") || wasPublishing || s.isPublishing() {
		return
	}
	got := linesBySink(s.readOutputs("project"))
	if maps.EqualFunc(got, old, slices.Equal) {
		return
	}
	fresh := linesBySink(s.freshOutputs())
	for sink := range mergeMaps(got, old) {
		if !slices.Equal(got[sink], old[sink]) && !slices.Equal(got[sink], fresh[sink]) {
			s.violate("after a start over that was stopped, out/%s has\n%s\nbut it had\n%s\nand a fresh run writes\n%s", sink,
				strings.Join(got[sink], "\n"), strings.Join(old[sink], "\n"), strings.Join(fresh[sink], "\n"))
		}
	}
}

// linesBySink joins the outputs of each file sink, and leaves out tables and the directory sink.
func linesBySink(outputs map[string][]string) map[string][]string {
	lines := make(map[string][]string)
	for _, name := range slices.Sorted(maps.Keys(outputs)) {
		if sink, _, _ := strings.Cut(name, "/"); sink != "files" && !strings.HasSuffix(name, ".db") {
			lines[sink] = append(lines[sink], outputs[name]...)
		}
	}
	return lines
}

// copiesKept returns the hidden copies that updates have made of the file sinks' output.
func (s *updateScenario) copiesKept() (names []string) {
	isCopy := regexp.MustCompile(`(^|/)\.[^/]*\.(jsonl|csv|parquet)\.\d+$`)
	s.must(fs.WalkDir(os.DirFS(s.path("project/out")), ".", func(name string, _ fs.DirEntry, err error) error {
		if isCopy.MatchString(name) && !strings.Contains(name, "{n}") {
			names = append(names, name)
		}
		return err
	}))
	return names
}

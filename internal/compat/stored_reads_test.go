package compat

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"weir/internal/failure/exitcode"
	"weir/internal/tier"
)

// The fixtures in this file have the results of Python functions, and a record of what each role has read. They use the files
// ".author" and "worked" like those in stored_results_test.go.

// readsReleases are the releases that have such fixtures.
var readsReleases = releases[11:]

func forEachReadsFixture(t *testing.T, name string, test func(*testing.T, *sandbox)) {
	tier.Need(t, "python3", "rev")
	t.Parallel()
	for _, release := range inThisTier(readsReleases) {
		t.Run(release, func(t *testing.T) { test(t, unpackResultFixture(t, release+"-"+name)) })
	}
}

func TestStoredReadsAreNoEdit(t *testing.T) {
	tier.In(t, tier.Default, tier.Gate, tier.E2E)
	tier.Slow(t)
	const lines = 20
	forEachReadsFixture(t, "run-reads", func(t *testing.T, s *sandbox) {
		s.write("in.txt", s.read("in.txt")+fmt.Sprintln(lines+1))
		s.wait(s.start(currentBinary, runArgs...))
		checkEachLineOnce(t, s.read("out.txt"), lines+1, byReleaseExcept(lines+1))
		s.checkCalls(lines + 1)
	})
}

// TestStoredReadsShowAChange changes what only the recorded reads name. The run must stop, and name the change.
func TestStoredReadsShowAChange(t *testing.T) {
	tier.In(t, tier.Default, tier.Gate, tier.E2E)
	tier.Slow(t)
	for name, change := range map[string]func(*sandbox){
		"form":   func(s *sandbox) { s.write("form", "{}: {}\n") },
		"ending": func(s *sandbox) { s.write("ending", "!\n") },
		"SUFFIX": func(s *sandbox) { s.env = []string{"SUFFIX=!"} },
	} {
		t.Run(name, func(t *testing.T) {
			forEachReadsFixture(t, "run-reads", func(t *testing.T, s *sandbox) {
				before := s.read("out.txt")
				change(s)
				log, err := s.command(currentBinary, runArgs...).CombinedOutput()
				exit, hasExited := errors.AsType[*exec.ExitError](err)
				if !hasExited || exit.ExitCode() != exitcode.Config || !strings.Contains(string(log), name) {
					t.Errorf("got %v and %q, want exit code %d and the name %s", err, log, exitcode.Config, name)
				}
				if after := s.read("out.txt"); after != before {
					t.Errorf("the output has changed from %q to %q", before, after)
				}
			})
		})
	}
}

// TestStoredFunctionJournal finishes a run in which two functions had returned all results, but none had reached the sink.
func TestStoredFunctionJournal(t *testing.T) {
	tier.In(t, tier.Default, tier.Gate, tier.E2E)
	tier.Slow(t)
	forEachReadsFixture(t, "run-function-journal", func(_ *testing.T, s *sandbox) { s.finishWithoutCalls() })
}

// TestStoredFunctionsRemember finishes such a run of functions with `remember`, and then starts over, which only their stored
// responses survive.
func TestStoredFunctionsRemember(t *testing.T) {
	tier.In(t, tier.Default, tier.Gate, tier.E2E)
	tier.Slow(t)
	forEachReadsFixture(t, "run-function-remember", func(_ *testing.T, s *sandbox) {
		s.finishWithoutCalls()
		s.finishWithoutCalls("--from-start")
	})
}

// finishWithoutCalls checks that a run leaves the release's results of the functions decode and classify, and calls neither.
func (s *sandbox) finishWithoutCalls(flags ...string) {
	s.t.Helper()
	const lines = 40
	if out := s.read("out.txt"); out != "" && len(flags) == 0 {
		s.t.Fatalf("the fixture's results have reached the sink: it has %q", out)
	}
	s.wait(s.start(currentBinary, slices.Concat(runArgs, flags)...))
	checkEachLineOnce(s.t, s.read("out.txt"), lines, func(i int) string {
		return fmt.Sprintf("%d release [[%[1]d,0],[0.5,255]] %d.5 release\n", i, i+255)
	})
	s.checkCalls()
}

// Release 0.12.0 has a version of a role for each state of its package's data. The responses of the newest must still apply, and
// those of an older one must not pass for them.
func TestStoredPackageData(t *testing.T) {
	tier.In(t, tier.E2E)
	tier.Need(t, "python3")
	t.Parallel()
	s, release := newSandbox(t), releaseBinary(t, "0.12.0")
	must(t, os.Mkdir(s.path("shop"), 0o700))
	s.write("shop/__init__.py", "def ask(n):\n    print(n, file=open('.calls', 'a'))\n    return open('shop/prompt.txt').read()\n")
	s.write("p.yaml", "pipeline: p\ngraph: in -> work -> out\nroles:\n  in: {tap: {file: in.txt}}\n"+
		"  work: {function: 'shop:ask', remember: true, procs: 1}\n  out: {sink: {file: out.txt}}\n")
	for _, run := range []struct{ prompt, input string }{{"old", "1\n2\n"}, {"new", "1\n"}} {
		s.write("shop/prompt.txt", run.prompt)
		s.write("in.txt", run.input)
		s.run(release, append(slices.Clone(runArgs), "--from-start")...)
	}
	s.write(".calls", "")
	s.write("shop/README.md", "notes")
	s.run(currentBinary, runArgs...)
	s.write("in.txt", "1\n2\n1\n")
	s.run(currentBinary, runArgs...)
	if calls, out := s.read(".calls"), s.read("out.txt"); calls != "2\n" || out != strings.Repeat("\"new\"\n", 3) {
		t.Errorf("got the calls %q and the output %q, want one call for 2, and the new prompt three times", calls, out)
	}
	s.write("shop/prompt.txt", "edited")
	if output, err := s.command(currentBinary, runArgs...).CombinedOutput(); err == nil || !strings.Contains(string(output), "shop/prompt.txt") {
		t.Errorf("after an edit of the prompt: got %v and %q, want a rejection that names it", err, output)
	}
}

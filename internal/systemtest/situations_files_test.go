package systemtest

import (
	"context"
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
	"syscall"
	"testing"
	"time"

	"weir/internal/cli/clitest"
)

// fileScenarioPipeline logs each call, and waits at a file whose first line is in the file "stuck". Its result depends on
// both the name and the content of the input.
const fileScenarioPipeline = `pipeline: p
graph: in -> work -> out
roles:
  in: {tap: {glob: 'in/**/*.dat'}, records: file}
  work:
    sh: |
      read -r version <"$WEIR_INPUT"; name=${WEIR_HEADER_PATH#*/in/}
      echo "$name $version" >>"$DIR/calls"
      while grep -qsx "$version" "$DIR/stuck"; do : >"$DIR/waiting"; sleep 0.05; done
      echo "$name $version" >"$WEIR_OUTPUT/$WEIR_HEADER_NAME"
    input: path
    output: files
    procs: 2
  out: {sink: {directory: out}}
`

// fileScenarioFunction does the same as the program of fileScenarioPipeline, and returns the line that it has written.
const fileScenarioFunction = `import os, time
from pathlib import Path

def work(source, directory, context):
    root, version = Path(os.environ["DIR"]), Path(source).read_text().split()[0]
    line = f"{context.headers['path'].split('/in/', 1)[-1]} {version}\n"
    with open(root / "calls", "a") as calls:
        calls.write(line)
    while is_stuck(root, version):
        (root / "waiting").touch()
        time.sleep(0.05)
    Path(directory, Path(source).name).write_text(line)
    return line.strip()

def is_stuck(root, version):
    try:
        return version in (root / "stuck").read_text().split()
    except OSError:
        return False
`

// fileScenario changes the inputs and outputs of a pipeline with `records: file` between runs that stop early.
type fileScenario struct {
	t        *testing.T
	random   *rand.Rand
	dir      string
	command  string // run or up
	pipeline string
	hasList  bool              // the port result leads to the file "list"
	versions int               // how many contents were generated
	finished map[string]string // by input, the version whose result a run has stored before it stopped cleanly
	steps    []string
}

func runFileScenarios(t *testing.T, binary string, count uint64) {
	for _, seed := range situationSeeds(t, count) {
		t.Run(fmt.Sprint(seed, ",files"), func(t *testing.T) {
			parallelWithNodes(t, nodesPerSituation)
			s := &fileScenario{t: t, random: rand.New(rand.NewPCG(seed, 0)), dir: t.TempDir(), command: "run", finished: make(map[string]string)}
			if seed%4 == 3 {
				s.command = "up"
			}
			s.pipeline, s.hasList = fileScenarioPipeline, seed%6 == 5 && *situationEarlier == ""
			if seed%3 == 2 && *situationEarlier == "" {
				s.pipeline = regexp.MustCompile(`sh: \|\n(      .*\n)+`).ReplaceAllString(s.pipeline, "function: work.py:work\n")
				s.must(os.WriteFile(s.path("work.py"), []byte(fileScenarioFunction), 0o600))
			}
			if s.hasList {
				s.pipeline = strings.Replace(s.pipeline, "-> out\n", "-> out; work.result -> list\n", 1) + "  list: {sink: {file: list}}\n"
			}
			s.play(binary)
		})
	}
}

func (s *fileScenario) play(binary string) {
	s.must(os.WriteFile(s.path("p.yaml"), []byte(s.pipeline), 0o600))
	for _, name := range []string{"away/a/1", "away/a/2", "away/z/1", "in/keep", "in/m/1", "in/m/2", "in/m/3", "in/n/1", "in/n/2"} {
		s.writeVersion(name + ".dat")
	}
	if *situationEarlier != "" { // An earlier release does not record its outputs, so none of them is deleted.
		s.runAndCheck(*situationEarlier, "--limit", fmt.Sprint(1+s.random.IntN(5)))
	}
	undeletable := maps.Clone(s.finished)
	for range 4 {
		switch s.random.IntN(5) {
		case 0:
			s.runAndKill(binary)
		case 1:
			s.runAndCheck(binary)
		default:
			s.runAndCheck(binary, "--limit", fmt.Sprint(1+s.random.IntN(3)))
		}
		for range 1 + s.random.IntN(4) {
			s.change(undeletable)
		}
	}
	s.runAndCheck(binary)
	s.checkOutputs(func(name string) bool { return s.firstLine("out/"+name) != "" })
	redoFlags := []string{"--redo-missing"}
	if s.hasList { // The list gets the results of those files again.
		redoFlags = append(redoFlags, "--allow-duplicates")
	}
	s.runAndCheck(binary, redoFlags...)
	s.checkOutputs(func(string) bool { return true })
	if s.hasList {
		s.checkList()
	}
}

// checkList fails unless the list has the result of each input. Those of earlier versions stay, since the sink appends.
func (s *fileScenario) checkList() {
	list, err := os.ReadFile(s.path("list"))
	s.must(err)
	for name, version := range s.inputs() {
		if !slices.Contains(strings.Split(strings.ReplaceAll(string(list), `"`, ""), "\n"), name+" "+version) {
			s.fail("the list lacks the result of %s in version %s:\n%s", name, version, list)
		}
	}
}

// checkOutputs compares the outputs of the selected inputs with those of a fresh run. An output that is not selected must
// have been deleted by the scenario.
func (s *fileScenario) checkOutputs(isSelected func(name string) bool) {
	for name, version := range s.inputs() {
		got := s.firstLine("out/" + name)
		if got != name+" "+version && (isSelected(name) || !slices.Contains(s.steps, "delete out/"+name)) {
			s.fail("the result of %s is %q, want that of %s", name, got, version)
		}
	}
}

func (s *fileScenario) change(undeletable map[string]string) {
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(s.inputs())), func(name string) bool { return name == "keep.dat" })
	newName := fmt.Sprintf("in/%c/%d.dat", "gmn"[s.random.IntN(3)], s.random.IntN(5))
	if len(names) == 0 {
		s.writeVersion(newName)
		return
	}
	name, other := names[s.random.IntN(len(names))], names[s.random.IntN(len(names))]
	switch s.random.IntN(9) {
	case 0:
		s.writeVersion(newName)
	case 1:
		s.writeVersion("in/" + name)
	case 2:
		s.rename("in/"+name, newName)
	case 3:
		if name != other {
			s.rename("in/"+name, "spare")
			s.rename("in/"+other, "in/"+name)
			s.rename("spare", "in/"+other)
		}
	case 4:
		s.remove("in/" + name)
	case 5:
		s.steps = append(s.steps, "touch in/"+name)
		s.must(os.Chtimes(s.path("in/"+name), time.Now(), time.Now()))
	case 6:
		if undeletable[name] == "" {
			s.remove("out/" + name)
			delete(s.finished, name)
		}
	default:
		folder := string("amz"[s.random.IntN(3)])
		from, to := "in/"+folder, "away/"+folder
		if _, err := os.Stat(s.path(to)); err == nil {
			from, to = to, from
		}
		if _, err := os.Stat(s.path(to)); err != nil {
			s.rename(from, to)
		}
	}
}

// writeVersion gives a file a new content. One in five is above record-max.
func (s *fileScenario) writeVersion(name string) {
	s.versions++
	text := fmt.Sprintf("v%d\n", s.versions)
	s.steps = append(s.steps, "write "+name+" "+strings.TrimSpace(text))
	if s.random.IntN(5) == 0 {
		text += strings.Repeat("x", 1<<20)
	}
	s.must(os.MkdirAll(filepath.Dir(s.path(name)), 0o700))
	s.must(os.WriteFile(s.path(name), []byte(text), 0o600))
}

func (s *fileScenario) rename(from, to string) {
	s.steps = append(s.steps, "move "+from+" "+to)
	s.must(os.MkdirAll(filepath.Dir(s.path(to)), 0o700))
	s.must(os.Rename(s.path(from), s.path(to)))
}

func (s *fileScenario) remove(name string) {
	s.steps = append(s.steps, "delete "+name)
	s.must(os.RemoveAll(s.path(name)))
}

// inputs returns the version of each input, by its name below "in".
func (s *fileScenario) inputs() map[string]string {
	versions := make(map[string]string)
	s.must(fs.WalkDir(os.DirFS(s.path("in")), ".", func(name string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			versions[name] = s.firstLine("in/" + name)
		}
		return err
	}))
	return versions
}

func (s *fileScenario) newCommand(ctx context.Context, binary string, flags ...string) *exec.Cmd {
	if binary != *situationEarlier {
		flags = append(flags, "--resume")
	}
	s.steps = append(s.steps, filepath.Base(binary)+" "+s.command+" "+strings.Join(flags, " "))
	cmd := exec.CommandContext(ctx, binary, append([]string{s.command, "p.yaml", "--data-dir", "state", "--timeout", "3m"}, flags...)...)
	cmd.Dir, cmd.Env = s.dir, append(os.Environ(), "DIR="+s.dir, "XDG_CACHE_HOME="+s.path("cache"), clitest.ProcessTagEnv+"="+s.dir)
	return cmd
}

func (s *fileScenario) runAndCheck(binary string, flags ...string) {
	if output, err := s.newCommand(s.t.Context(), binary, flags...).CombinedOutput(); err != nil {
		s.fail("%v\n%s", err, output)
	}
	calls := s.checkCalls()
	for name, version := range s.inputs() {
		if slices.Contains(calls, name+" "+version) && s.firstLine("out/"+name) == name+" "+version {
			s.finished[name] = version
		}
	}
}

// runAndKill adds a file at which the program waits, and kills the run once the program has got there.
func (s *fileScenario) runAndKill(binary string) {
	s.writeVersion(fmt.Sprintf("in/m/%d-stuck.dat", s.random.IntN(4)))
	s.must(os.WriteFile(s.path("stuck"), fmt.Appendf(nil, "v%d\n", s.versions), 0o600))
	cmd := s.newCommand(s.t.Context(), binary)
	s.must(cmd.Start())
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()
	for os.Remove(s.path("waiting")) != nil {
		select {
		case err := <-exited:
			s.fail("the run has ended before the new file: %v", err)
		case <-time.After(20 * time.Millisecond):
		}
	}
	s.steps = append(s.steps, "kill -9")
	s.must(cmd.Process.Signal(syscall.SIGKILL))
	<-exited
	s.must(clitest.AwaitTaggedExit(s.dir, time.Minute))
	s.must(os.Remove(s.path("stuck")))
	s.must(os.RemoveAll(s.path("waiting")))
	s.checkCalls()
}

// checkCalls returns the calls of the last run, and fails if one was for a finished file. A file that the run has seen
// with another content is no longer finished.
func (s *fileScenario) checkCalls() []string {
	text, _ := os.ReadFile(s.path("calls"))
	s.must(os.RemoveAll(s.path("calls")))
	calls := strings.Split(string(text), "\n")
	for name, version := range s.inputs() {
		if s.finished[name] != version {
			delete(s.finished, name)
		} else if slices.Contains(calls, name+" "+version) {
			s.fail("%s was processed again in version %s", name, version)
		}
	}
	return calls
}

func (s *fileScenario) path(name string) string { return filepath.Join(s.dir, name) }

func (s *fileScenario) firstLine(name string) string {
	text, _ := os.ReadFile(s.path(name))
	line, _, _ := strings.Cut(string(text), "\n")
	return line
}

func (s *fileScenario) must(err error) {
	s.t.Helper()
	if err != nil {
		s.fail("%v", err)
	}
}

func (s *fileScenario) fail(format string, args ...any) {
	s.t.Helper()
	s.t.Fatalf("%s\nafter these steps:\n  %s", fmt.Sprintf(format, args...), strings.Join(s.steps, "\n  "))
}

package systemtest

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"weir/internal/cli/clitest"
	"weir/internal/servertest"
	"weir/internal/tier"
	"weir/node/api"
)

// fileBehavior is something that a program does with its file, and the result that it must have at every size.
type fileBehavior struct {
	name string
	// roles has the keys and the script of each program. In a script, $original is the file that the tap has read.
	roles []fileRole
	// want describes each output as "NAME MODE TIME CONTENT", or else is part of the dead letter's reason. TIME is a year, or
	// "now". In CONTENT, "input" stands for the content of the input.
	want string
}

type fileRole struct{ keys, script string }

const (
	byPath      = ", input: path"
	toFiles     = ", output: files"
	pathToFiles = byPath + toFiles
)

var fileBehaviors = []fileBehavior{
	{"has a regular file with name and time", []fileRole{{pathToFiles, `test ! -h "$WEIR_INPUT"; cp -p "$WEIR_INPUT" "$WEIR_OUTPUT"`}}, "f 666 2019 input"},
	{"edits its copy", []fileRole{{pathToFiles, `printf + >>"$WEIR_INPUT"; mv "$WEIR_INPUT" "$WEIR_OUTPUT"; test -z "$(grep + "$original")"`}}, "f 666 now input+"},
	{"gets a new copy for each attempt", []fileRole{{byPath, `printf + >>"$WEIR_INPUT"; test $WEIR_ATTEMPT = 2; cat "$WEIR_INPUT"`}}, "f 644 now input+"},
	{"removes the original", []fileRole{{byPath, `rm -f "$original"; cat "$WEIR_INPUT"`}}, "f 644 now input"},
	{"empties the original", []fileRole{{byPath, `: >"$original"; cat "$WEIR_INPUT"`}}, "f 644 now input"},
	{"empties the original after reading stdin", []fileRole{{"", `test -p /dev/stdin; cat; : >"$original"`}}, "f 644 now input"},
	{"empties the original and ignores stdin", []fileRole{{toFiles, `cp "$original" "$WEIR_OUTPUT"; : >"$original"`}}, "f 644 now input"},
	{"sets modes and times", []fileRole{{pathToFiles, `cd "$WEIR_OUTPUT"; for m in 400 6755; do cp "$WEIR_INPUT" $m; chmod $m $m; done; touch -t 200106010000 400`}},
		"400 400 2001 input, 6755 755 now input"},
	{"passes mode and time to the next program", []fileRole{
		{toFiles, `cd "$WEIR_OUTPUT"; cat >g; chmod 510 g; touch -t 200106010000 g`}, {pathToFiles, `cp -p "$WEIR_INPUT" "$WEIR_OUTPUT"`}}, "g 710 2001 input"},
	{"does not pass them on through stdout", []fileRole{
		{toFiles, `cd "$WEIR_OUTPUT"; cat >g; chmod 500 g; touch -t 200106010000 g`}, {"", `cat`}}, "g 644 now input"},
	{"only reads", []fileRole{{pathToFiles, `cat "$WEIR_INPUT" >/dev/null`}}, ""},
	{"moves its copy away", []fileRole{{pathToFiles, `mv "$WEIR_INPUT" "$original"`}}, ""},
	{"writes beside its copy, and has a result", []fileRole{{byPath, `: >"$WEIR_INPUT.index"; cat "$WEIR_INPUT"`}}, "f 644 now input"},
	{"only writes beside its copy", []fileRole{{byPath, `cp "$WEIR_INPUT" "$WEIR_INPUT.new"`}},
		`written "f.new" beside $WEIR_INPUT, a temporary copy, but gave no output: print the result, or set output: files`},
	{"only changes its copy, and restores size and time", []fileRole{{pathToFiles, `printf + 1<>"$WEIR_INPUT"; touch -r "$original" "$WEIR_INPUT"`}},
		"changed $WEIR_INPUT, a temporary copy, but gave no output: move the result into $WEIR_OUTPUT"},
}

// inputSizes has the lines of each input. The large one exceeds record-max, and the capacity of a pipe.
var inputSizes = map[string]int{"small": 10, "large": 400_000}

// TestFilesBehaveAlikeAtEverySize runs each behavior on a small and a large file, on the caller's node and on one that must
// download the files. No process runs as root.
func TestFilesBehaveAlikeAtEverySize(t *testing.T) {
	tier.In(t, tier.E2E)
	for _, location := range []string{"local", "remote"} {
		t.Run(location, func(t *testing.T) {
			lab := newFileLab(t)
			if location == "remote" {
				lab.startWorker(t)
			}
			for i, behavior := range fileBehaviors {
				t.Run(behavior.name, func(t *testing.T) {
					got, log := lab.run(t, fmt.Sprint("p", i), behavior)
					for size := range inputSizes {
						isDeadLetter := strings.HasPrefix(got[size], "dead letter: ") && strings.Contains(behavior.want, "$")
						if got[size] != behavior.want && !(isDeadLetter && strings.Contains(got[size], behavior.want)) {
							t.Errorf("the %s file: got %.300q, want %q\n%s", size, got[size], behavior.want, log)
						}
					}
				})
			}
		})
	}
}

// If the tests run as root, the caller and the worker are these users. Neither can read the other's home, as if they were on
// different machines.
const callerUID, workerUID = 65534, 65533

// fileLab is a directory that all users can reach. It has a copy of weir, the homes, and the inputs.
type fileLab struct {
	dir    string
	secret string // "" without a worker
	addr   string
}

func newFileLab(t *testing.T) *fileLab {
	lab := &fileLab{dir: clitest.ShortTempDir(t)}
	const prepare = `cd "$0"; chmod 755 .; cp "$(command -v weir)" .; mkdir -m 777 originals; mkdir -m 700 $1 $2
		if [ "$(id -u)" = 0 ]; then chown $1 $1; chown $2 $2; fi`
	if out, err := exec.Command("sh", "-ec", prepare, lab.dir, fmt.Sprint(callerUID), fmt.Sprint(workerUID)).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return lab
}

func (lab *fileLab) home(uid uint32) string { return filepath.Join(lab.dir, fmt.Sprint(uid)) }

// command returns a script that runs in a user's home.
func (lab *fileLab) command(ctx context.Context, uid uint32, script string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "sh", "-ec", "umask 022; "+script)
	cmd.Dir = lab.home(uid)
	cmd.Env = append(os.Environ(), "PATH="+lab.dir+":"+os.Getenv("PATH"), "HOME="+cmd.Dir, "XDG_CACHE_HOME="+cmd.Dir,
		"XDG_RUNTIME_DIR="+cmd.Dir, "TMPDIR="+cmd.Dir, "WEIR_SECRET="+lab.secret, "LAB="+lab.dir)
	if os.Geteuid() == 0 {
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uid, Gid: uid}}
	}
	return cmd
}

func (lab *fileLab) mustRun(t *testing.T, uid uint32, script string) []byte {
	t.Helper()
	cmd, stderr := lab.command(t.Context(), uid, script), new(bytes.Buffer)
	cmd.Stderr = stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, stderr)
	}
	return out
}

func (lab *fileLab) startWorker(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can start a node as another user")
	}
	lab.secret, lab.addr = strings.TrimSpace(string(lab.mustRun(t, workerUID, "weir cluster secret"))), servertest.FreeAddr()
	worker := lab.command(t.Context(), workerUID, "IS_REMOTE=1 exec weir start --allow-exec --voters 1 --listen "+lab.addr)
	if err := worker.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = worker.Wait() }) // The test's context has killed it.
	if !clitest.Eventually(func() bool { return lab.command(t.Context(), workerUID, "weir status | grep -q leads").Run() == nil }) {
		t.Fatal("the worker does not start")
	}
}

// fileScriptPrelude sets $original, and checks that the program runs where the test says.
const fileScriptPrelude = `set -e; original=$LAB/originals/$JOB/$WEIR_HEADER_DIR/f
	test "$(id -u)" != 0; if [ "$IS_REMOTE" ]; then test ! -e "$WEIR_HEADER_PATH"; else test -z "$WANTS_REMOTE"; fi; `

func (b fileBehavior) pipeline(name string, isRemote bool) string {
	graph, roles, wantsRemote := "in", "", ""
	if isRemote {
		wantsRemote = "yes"
	}
	for i, role := range b.roles {
		graph += fmt.Sprintf(" -> work%d", i)
		roles += fmt.Sprintf("  work%d: {sh: %q, env: {JOB: %s, WANTS_REMOTE: %q}%s}\n", i, fileScriptPrelude+role.script, name, wantsRemote, role.keys)
	}
	return fmt.Sprintf("pipeline: %s\ngraph: %s -> out\nroles:\n  in: {tap: {glob: 'in/*/f'}, records: file}\n%s  out: {sink: {directory: out}}\n",
		name, graph, roles)
}

// run runs a behavior in a new directory, and describes the result for each size.
func (lab *fileLab) run(t *testing.T, name string, behavior fileBehavior) (results map[string]string, log []byte) {
	dir := filepath.Join(lab.home(callerUID), name)
	inputs := make(map[string]string)
	for size, lines := range inputSizes {
		inputs[size] = string(lab.mustRun(t, callerUID, fmt.Sprintf(
			`umask 0; mkdir -p $LAB/originals/%s/%s; cd $LAB/originals/%[1]s/%[2]s; seq %d | tee f; touch -t 201906010000 f`, name, size, lines)))
	}
	lab.mustRun(t, callerUID, fmt.Sprintf("mkdir %s; ln -s $LAB/originals/%[1]s %[1]s/in", name))
	if err := os.WriteFile(filepath.Join(dir, "p.yaml"), []byte(behavior.pipeline(name, lab.addr != "")), 0o644); err != nil {
		t.Fatal(err)
	}
	script := "cd " + name + "; exec weir run p.yaml --data-dir d"
	if lab.addr != "" {
		script += " --join " + lab.addr
	}
	ctx, cancel := context.WithTimeout(t.Context(), clitest.WaitTimeout)
	defer cancel()
	log, runErr := lab.command(ctx, callerUID, script).CombinedOutput()

	var dead api.Letters
	if err := json.Unmarshal(lab.mustRun(t, callerUID, "weir dead list --json --data-dir "+name+"/d"), &dead); err != nil {
		t.Fatal(err)
	}
	if (runErr != nil) != (len(dead.Letters) > 0) {
		t.Errorf("the run has ended with %v and %d dead letters\n%s", runErr, len(dead.Letters), log)
	}
	results = make(map[string]string)
	for _, letter := range dead.Letters {
		results[letter.Header["dir"]] = "dead letter: " + letter.Reason
	}
	for size, input := range inputs {
		results[size] = cmp.Or(describeOutputs(t, filepath.Join(dir, "out", size), input), results[size])
	}
	return results, log
}

// describeOutputs describes the files in dir as fileBehavior.want does.
func describeOutputs(t *testing.T, dir, input string) string {
	entries, _ := os.ReadDir(dir) // Without outputs, there is no directory.
	var outputs []string
	for _, e := range entries {
		info, statErr := e.Info()
		content, err := os.ReadFile(filepath.Join(dir, e.Name()))
		if err := cmp.Or(statErr, err); err != nil {
			t.Fatal(err)
		}
		modified := info.ModTime().Format("2006")
		if time.Since(info.ModTime()) < time.Hour {
			modified = "now"
		}
		outputs = append(outputs, fmt.Sprintf("%s %o %s %s", e.Name(), uint32(info.Mode()), modified, strings.Replace(string(content), input, "input", 1)))
	}
	return strings.Join(outputs, ", ")
}

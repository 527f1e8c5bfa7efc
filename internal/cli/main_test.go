package cli

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"
	"github.com/spf13/cobra"

	"weir/internal/responsecache"
	"weir/internal/run/supervisor"
	"weir/internal/tier"
)

// Environment variables that make the test binary something else. They do not begin with WEIR_,
// so that they reach children.
const (
	fakeEnv   = "TEST_FAKE_NODES"  // `weir start` is a fake node (fake_test.go)
	markEnv   = "TEST_MARK"        // marks a test's processes and all that come from them
	sampleEnv = "TEST_SAMPLE_ROWS" // the table of kinds has the connector sample
	slowEnv   = "TEST_SLOW_LINE"   // replaces responsecache.SlowLineThreshold, as a duration
)

// A role that takes responsecache.SlowLineThreshold for a line has a journal, and halts at a signal. Many programs of the tests take about that long, so
// the machine's load would choose their code path. Tests therefore take the quick path, unless they put slowPath into weir's environment.
// On the quick path a role is still slow until its first measurement, and if it has a rate, remember or --limit.
const (
	quickLine = "1m" // longer than any line that a test waits for
	quickPath = slowEnv + "=" + quickLine
	slowPath  = slowEnv + "=0"
)

// pathOfSeed gives odd seeds the slow path. It uses no random number, so a seed keeps its other choices.
func pathOfSeed(seed uint64) string {
	if seed%2 == 1 {
		return slowPath
	}
	return quickPath
}

// setSlowLine sets the threshold of this process. Figures are measured with the product's own.
func setSlowLine() {
	text := os.Getenv(slowEnv)
	if text == "" && tier.Running == tier.Figures {
		return
	}
	threshold, err := time.ParseDuration(cmp.Or(text, quickLine))
	if err != nil {
		panic(fmt.Sprintf("%s: %v", slowEnv, err))
	}
	responsecache.SlowLineThreshold = threshold
}

func TestMain(m *testing.M) {
	setSlowLine()
	if os.Getenv(sampleEnv) != "" {
		addSampleRows()
	}
	testscript.Main(tests{m}, map[string]func(){
		"weir": func() {
			if os.Getenv(fakeEnv) != "" && len(os.Args) > 1 && os.Args[1] == "start" {
				os.Exit(fakeNode(os.Args[2:]))
			}
			Main()
		},
		"twist": twistMain,
	})
}

// tests are the tests of this package, with a runtime folder that all of them share: a socket there has the name of
// its process.
type tests struct{ *testing.M }

func (m tests) Run() int {
	dir, err := os.MkdirTemp("", "weir-run") // short, as the paths of sockets must be
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	os.Setenv("XDG_RUNTIME_DIR", dir)
	for _, s := range []os.Signal{syscall.SIGHUP, syscall.SIGINT} {
		if signal.Ignored(s) { // as below nohup: children inherit a signal that is ignored, but not one that is caught
			signal.Notify(make(chan os.Signal, 1), s)
		}
	}
	killAtTimeout()
	return m.M.Run()
}

// killAtTimeout kills all processes of the tests a moment before go test gives up. go test runs no cleanup then, so nodes would live on.
func killAtTimeout() {
	flag.Parse()
	if limit := flag.Lookup("test.timeout").Value.(flag.Getter).Get().(time.Duration); limit > 0 {
		time.AfterFunc(limit-time.Second, func() {
			syscall.ForkLock.Lock() // nothing new is started
			supervisor.KillDescendants(os.Getpid())
		})
	}
}

// mark makes all processes that come from this test known and returns their mark.
func mark(t *testing.T) string {
	t.Helper()
	m := rand.Text()
	t.Setenv(markEnv, m)
	return m
}

// marked lists the processes with a mark, less our own. Without /proc it finds none.
func marked(mark string) []string {
	var found []string
	environs, _ := filepath.Glob("/proc/[0-9]*/environ")
	for _, path := range environs {
		env, err := os.ReadFile(path)
		dir := filepath.Dir(path)
		if err != nil || filepath.Base(dir) == strconv.Itoa(os.Getpid()) {
			continue // it has ended
		}
		if slices.Contains(strings.Split(string(env), "\x00"), markEnv+"="+mark) {
			cmdline, _ := os.ReadFile(filepath.Join(dir, "cmdline"))
			found = append(found, fmt.Sprintf("%s: %q", filepath.Base(dir), bytes.ReplaceAll(cmdline, []byte{0}, []byte{' '})))
		}
	}
	return found
}

// awaitNone waits until no process has the mark: the kernel ends orphans when it gets to them.
func awaitNone(mark string, within time.Duration) error {
	deadline := time.Now().Add(within)
	for {
		found := marked(mark)
		if len(found) == 0 {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("still running after %s: %s", within, strings.Join(found, ", "))
		}
		time.Sleep(10 * time.Millisecond) // between two looks
	}
}

// awaitAtEnd has the test wait for the processes with a mark before it removes its directories: the nodes of a killed up still write there.
func awaitAtEnd(t *testing.T, mark string) {
	t.Cleanup(func() {
		if err := awaitNone(mark, patience); err != nil {
			t.Error(err)
		}
	})
}

// runtimeDir gives the test a runtime folder whose path is short enough for sockets.
func runtimeDir(t *testing.T) string {
	t.Helper()
	dir := shortDir(t)
	t.Setenv("XDG_RUNTIME_DIR", dir)
	return dir
}

// built builds the program as users have it. The weir on the PATH is the test program, which takes twice as long to start.
func built(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "weir")
	if out, err := exec.Command("go", "build", "-o", path, "weir/cmd/weir").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return path
}

// shortDir is a directory for sockets, whose paths must be short.
func shortDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "weir-run")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// newRoot is the command as cmd/weir has it.
func newRoot() *cobra.Command { return newWeir(nil) }

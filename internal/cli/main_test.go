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

// Environment variables that change what the test binary does when it runs as weir. They do not begin with WEIR_, so
// that child processes inherit them.
const (
	fakeNodesEnv       = "TEST_FAKE_NODES"  // makes "weir start" run fakeNodeMain
	processTagEnv      = "TEST_MARK"        // tags a test's processes and all their descendants
	sampleConnectorEnv = "TEST_SAMPLE_ROWS" // registers the connector "sample"
	slowThresholdEnv   = "TEST_SLOW_LINE"   // overrides responsecache.SlowLineThreshold with a duration
)

// A role that needs at least responsecache.SlowLineThreshold per line takes the slow path: it journals its output, and halts on a
// signal instead of draining. Many test programs take about that long, so the machine's load would decide which path is
// tested. Tests therefore use the fast path unless they add slowPathEnv to weir's environment. Even on the fast path, a
// role counts as slow until it is first measured, and if it has a rate, `remember` or --limit.
const (
	highSlowThreshold = "1m" // longer than any test waits for a line
	fastPathEnv       = slowThresholdEnv + "=" + highSlowThreshold
	slowPathEnv       = slowThresholdEnv + "=0"
)

// pathEnvForSeed selects the slow path for odd seeds. It consumes no random number, so the seed's other choices are
// unaffected.
func pathEnvForSeed(seed uint64) string {
	if seed%2 == 1 {
		return slowPathEnv
	}
	return fastPathEnv
}

// setSlowThreshold sets responsecache.SlowLineThreshold for this process. The figures tier keeps the production value by default.
func setSlowThreshold() {
	text := os.Getenv(slowThresholdEnv)
	if text == "" && tier.Running == tier.Figures {
		return
	}
	threshold, err := time.ParseDuration(cmp.Or(text, highSlowThreshold))
	if err != nil {
		panic(fmt.Sprintf("%s: %v", slowThresholdEnv, err))
	}
	responsecache.SlowLineThreshold = threshold
}

func TestMain(m *testing.M) {
	setSlowThreshold()
	if os.Getenv(sampleConnectorEnv) != "" {
		registerSampleConnector()
	}
	testscript.Main(testSuite{m}, map[string]func(){
		"weir": func() {
			if os.Getenv(fakeNodesEnv) != "" && len(os.Args) > 1 && os.Args[1] == "start" {
				os.Exit(fakeNodeMain(os.Args[2:]))
			}
			installStopAfterAction()
			Main()
		},
		"twist": twistMain,
	})
}

// A testSuite runs the tests of this package with a private XDG_RUNTIME_DIR. The tests can share that directory, since
// each socket in it is named after its process.
type testSuite struct{ *testing.M }

func (m testSuite) Run() int {
	tier.UseShortTempDir()
	dir, err := os.MkdirTemp("", "weir-run") // Socket paths must be short.
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	os.Setenv("XDG_RUNTIME_DIR", dir)
	for _, s := range []os.Signal{syscall.SIGHUP, syscall.SIGINT} {
		if signal.Ignored(s) { // As under nohup. Children inherit an ignored signal, but not a caught one.
			signal.Notify(make(chan os.Signal, 1), s)
		}
	}
	killAtTimeout()
	return m.M.Run()
}

// killAtTimeout kills all child processes just before "go test" times out. No cleanup runs after that timeout, so the
// nodes would otherwise survive.
func killAtTimeout() {
	flag.Parse()
	if limit := flag.Lookup("test.timeout").Value.(flag.Getter).Get().(time.Duration); limit > 0 {
		time.AfterFunc(limit-time.Second, func() {
			syscall.ForkLock.Lock() // Prevent new processes from starting.
			supervisor.KillDescendants(os.Getpid())
		})
	}
}

// tagProcesses puts a random tag into the environment, by which taggedProcesses finds all descendants of this test. It
// returns the tag.
func tagProcesses(t *testing.T) string {
	t.Helper()
	tag := rand.Text()
	t.Setenv(processTagEnv, tag)
	return tag
}

// taggedProcesses lists the other processes that have tag in their environment. Without /proc it finds none.
func taggedProcesses(tag string) []string {
	var found []string
	environs, _ := filepath.Glob("/proc/[0-9]*/environ")
	for _, path := range environs {
		env, err := os.ReadFile(path)
		dir := filepath.Dir(path)
		if err != nil || filepath.Base(dir) == strconv.Itoa(os.Getpid()) {
			continue // The process has exited, or is this one.
		}
		if slices.Contains(strings.Split(string(env), "\x00"), processTagEnv+"="+tag) {
			cmdline, _ := os.ReadFile(filepath.Join(dir, "cmdline"))
			found = append(found, fmt.Sprintf("%s: %q", filepath.Base(dir), bytes.ReplaceAll(cmdline, []byte{0}, []byte{' '})))
		}
	}
	return found
}

// awaitTaggedExit waits until no process has tag. The kernel may take a moment to terminate orphans.
func awaitTaggedExit(tag string, timeout time.Duration) error {
	deadline := time.Now().Add(timeout)
	for {
		found := taggedProcesses(tag)
		if len(found) == 0 {
			return nil
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("still running after %s: %s", timeout, strings.Join(found, ", "))
		}
		time.Sleep(10 * time.Millisecond) // poll interval
	}
}

// awaitTaggedOnCleanup makes the test wait for the processes with tag before it removes its directories, to which the
// nodes of a killed "weir up" may still be writing.
func awaitTaggedOnCleanup(t *testing.T, tag string) {
	t.Cleanup(func() {
		if err := awaitTaggedExit(tag, testWaitTimeout); err != nil {
			t.Error(err)
		}
	})
}

// setRuntimeDir gives the test its own XDG_RUNTIME_DIR, with a path that is short enough for sockets.
func setRuntimeDir(t *testing.T) string {
	t.Helper()
	dir := shortTempDir(t)
	t.Setenv("XDG_RUNTIME_DIR", dir)
	return dir
}

// buildWeir builds the real weir binary and returns its path. The weir on the PATH is the test binary, which takes
// twice as long to start.
func buildWeir(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "weir")
	if out, err := exec.Command("go", "build", "-o", path, "weir/cmd/weir").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return path
}

// shortTempDir returns a temporary directory whose path is short enough for Unix sockets.
func shortTempDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "weir-run")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// newTestRootCommand returns the root command as cmd/weir has it, without Go roles.
func newTestRootCommand() *cobra.Command { return newRootCommand(nil) }

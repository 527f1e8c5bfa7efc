// Package clitest has what the tests of package cli share with those of the whole system: a test binary that also runs as weir,
// and ways to wait for its processes.
package clitest

import (
	"cmp"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"weir/internal/responsecache"
	"weir/internal/run/supervisor"
	"weir/internal/tier"
)

const (
	// SlowThresholdEnv overrides responsecache.SlowLineThreshold with a duration. It does not begin with WEIR_, so that child
	// processes inherit it.
	SlowThresholdEnv = "TEST_SLOW_LINE"
	// HighSlowThreshold is longer than any test waits for a line.
	HighSlowThreshold = "1m"
)

// Main implements TestMain. It puts the commands on the PATH, each as a link to the test binary.
func Main(m *testing.M, commands map[string]func()) {
	setSlowThreshold()
	testscript.Main(testSuite{m}, commands)
}

// setSlowThreshold sets responsecache.SlowLineThreshold for this process. The figures tier keeps the production value by default.
func setSlowThreshold() {
	text := os.Getenv(SlowThresholdEnv)
	if text == "" && tier.Running == tier.Figures {
		return
	}
	threshold, err := time.ParseDuration(cmp.Or(text, HighSlowThreshold))
	if err != nil {
		panic(fmt.Sprintf("%s: %v", SlowThresholdEnv, err))
	}
	responsecache.SlowLineThreshold = threshold
}

// A testSuite runs the tests of a package with a private XDG_RUNTIME_DIR. The tests can share that directory, since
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

// SetRuntimeDir gives the test its own XDG_RUNTIME_DIR, with a path that is short enough for sockets.
func SetRuntimeDir(t *testing.T) string {
	t.Helper()
	dir := ShortTempDir(t)
	t.Setenv("XDG_RUNTIME_DIR", dir)
	return dir
}

// ShortTempDir returns a temporary directory whose path is short enough for Unix sockets.
func ShortTempDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "weir-run")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	return dir
}

// Package systemtest tests weir as a whole: real processes, clusters under faults, the web page, the examples and the manual.
// It uses the command line and the API, as a user does.
package systemtest

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"weir/internal/cli"
	"weir/internal/cli/clitest"
)

// sampleConnectorEnv makes weir register the connector "sample". It does not begin with WEIR_, so that child processes inherit it.
const sampleConnectorEnv = "TEST_SAMPLE_ROWS"

// These settings of the command line are part of its contract, so the tests spell them out.
const (
	secretEnv   = "WEIR_SECRET"
	secretBytes = 32
)

var update = flag.Bool("update", false, "rewrite the expected output of the scripts, and the routes in the manual")

// A role that needs at least responsecache.SlowLineThreshold per line takes the slow path: it journals its output, and halts on a
// signal instead of draining. Many test programs take about that long, so the machine's load would decide which path is
// tested. Tests therefore use the fast path unless they add slowPathEnv to weir's environment. Even on the fast path, a
// role counts as slow until it is first measured, and if it has a rate, `remember` or --limit.
const (
	fastPathEnv = clitest.SlowThresholdEnv + "=" + clitest.HighSlowThreshold
	slowPathEnv = clitest.SlowThresholdEnv + "=0"
)

// pathEnvForSeed selects the slow path for odd seeds. It consumes no random number, so the seed's other choices are
// unaffected.
func pathEnvForSeed(seed uint64) string {
	if seed%2 == 1 {
		return slowPathEnv
	}
	return fastPathEnv
}

func TestMain(m *testing.M) {
	if os.Getenv(sampleConnectorEnv) != "" {
		registerSampleConnector()
	}
	clitest.Main(m, map[string]func(){"weir": cli.Main, "twist": twistMain})
}

// awaitTaggedOnCleanup makes the test wait for the processes with tag before it removes its directories, to which the
// nodes of a killed "weir up" may still be writing.
func awaitTaggedOnCleanup(t *testing.T, tag string) {
	t.Cleanup(func() {
		if err := clitest.AwaitTaggedExit(tag, clitest.WaitTimeout); err != nil {
			t.Error(err)
		}
	})
}

// buildWeir builds the real weir binary and returns its path. The weir on the PATH is the test binary, which takes
// twice as long to start.
func buildWeir(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "weir")
	if out, err := exec.Command("go", "build", "-ldflags=-w", "-o", path, "weir/cmd/weir").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return path
}

package cli

import (
	"os"
	"path/filepath"
	"testing"

	"weir/internal/cli/clitest"
)

// fakeNodesEnv makes "weir start" run fakeNodeMain. It does not begin with WEIR_, so that child processes inherit it.
const fakeNodesEnv = "TEST_FAKE_NODES"

var repoRoot = filepath.Join("..", "..")

func TestMain(m *testing.M) {
	clitest.Main(m, map[string]func(){"weir": func() {
		if os.Getenv(fakeNodesEnv) != "" && len(os.Args) > 1 && os.Args[1] == "start" {
			os.Exit(fakeNodeMain(os.Args[2:]))
		}
		installStopAfterAction()
		Main()
	}})
}

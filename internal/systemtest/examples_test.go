package systemtest

import (
	"crypto/rand"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"weir/internal/cli/clitest"
	"weir/internal/servertest"
	"weir/internal/tier"
)

// modelExamples run a real model on all cores. Beside other tests they exceed their time limit, so they reserve all nodes.
var modelExamples = []string{"classify", "embed"}

// TestExamples runs each example's run.sh, which checks its own result.
func TestExamples(t *testing.T) {
	tier.In(t, tier.E2E)
	parallelUnlessMeasuring(t)
	scripts, err := filepath.Glob(filepath.Join(repoRoot, "examples", "*", "run.sh"))
	if err != nil || len(scripts) == 0 {
		t.Fatalf("no example has a run.sh: %v", err)
	}
	tier.Need(t, "bash", "timeout")
	weir := buildWeir(t)
	for _, script := range scripts {
		t.Run(filepath.Base(filepath.Dir(script)), func(t *testing.T) {
			text, err := os.ReadFile(script)
			if err != nil {
				t.Fatal(err)
			}
			needTools(t, string(text))
			nodes := nodesInScript(string(text))
			if slices.Contains(modelExamples, filepath.Base(filepath.Dir(script))) {
				nodes = math.MaxInt
			}
			parallelWithNodes(t, nodes)
			tag := rand.Text()
			awaitTaggedOnCleanup(t, tag)
			_, port, _ := strings.Cut(servertest.FreeAddr(), ":")
			cmd := exec.Command("timeout", "5m", script) // timeout(1) stops all processes of a script that hangs.
			cmd.Env = append(os.Environ(), "WEIR="+weir, "PORT="+port, clitest.ProcessTagEnv+"="+tag)
			cmd.WaitDelay = clitest.WaitTimeout
			out, err := cmd.CombinedOutput()
			if err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
			if reason := regexp.MustCompile(`(?m)^not run: .*`).Find(out); reason != nil {
				t.Skipf("%s", reason) // The example needs root or a kernel feature.
			}
		})
	}
}

// TestExamplesPassTheirOwnTests runs "weir test" on a copy of each example pipeline. A pipeline without test cases
// fails.
func TestExamplesPassTheirOwnTests(t *testing.T) {
	tier.In(t, tier.E2E)
	runExampleTests(t, repoRoot)
}

func runExampleTests(t *testing.T, root string) {
	tier.Need(t, "factor", "jq", "perl", "python3", "shuf")
	runInSeparateShells(t, root, []snippet{{script: "weir test --timeout 5m $(grep -l '^pipeline:' examples/*/*.yaml)\n"}})
}

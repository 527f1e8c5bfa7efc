package cli

import (
	"crypto/rand"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"weir/internal/tier"
	"weir/node/servertest"
)

// TestExamples runs the run.sh of each example, which checks its own result.
func TestExamples(t *testing.T) {
	tier.In(t, tier.E2E)
	sideBySide(t)
	scripts, err := filepath.Glob(filepath.Join(root, "examples", "*", "run.sh"))
	if err != nil || len(scripts) == 0 {
		t.Fatalf("no example has a run.sh: %v", err)
	}
	tier.Need(t, "bash", "timeout")
	weir := built(t)
	for _, script := range scripts {
		t.Run(filepath.Base(filepath.Dir(script)), func(t *testing.T) {
			text, err := os.ReadFile(script)
			if err != nil {
				t.Fatal(err)
			}
			needTools(t, string(text))
			sideBySide(t)
			m := rand.Text()
			awaitAtEnd(t, m)
			_, port, _ := strings.Cut(servertest.FreeAddr(), ":")
			cmd := exec.Command("timeout", "5m", script) // it ends all processes of a script that hangs
			cmd.Env = append(os.Environ(), "WEIR="+weir, "PORT="+port, markEnv+"="+m)
			cmd.WaitDelay = patience
			out, err := cmd.CombinedOutput()
			if err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
			if why := regexp.MustCompile(`(?m)^not run: .*`).Find(out); why != nil {
				t.Skipf("%s", why) // for lack of root, or of a facility of the kernel
			}
		})
	}
}

// TestCasesOfExamples runs weir test on a copy of each example's pipeline. That fails for a pipeline without cases.
func TestCasesOfExamples(t *testing.T) {
	tier.In(t, tier.E2E)
	tier.Need(t, "factor", "jq", "perl", "python3", "shuf")
	pasteApart(t, []snippet{{script: "weir test --timeout 5m $(grep -l '^pipeline:' examples/*/*.yaml)\n"}})
}

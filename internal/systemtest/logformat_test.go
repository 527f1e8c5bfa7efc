package systemtest

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"weir/internal/cli/clitest"
	"weir/internal/tier"
)

// TestJSONLogOfRuns checks that a program's stderr is logged as a JSON object with its role, by every subcommand that
// runs programs to completion.
func TestJSONLogOfRuns(t *testing.T) {
	tier.In(t, tier.E2E)
	parallelWithNodes(t, nodesOfUp)
	const program = "echo said >&2; cat"
	dir := t.TempDir()
	for name, text := range map[string]string{
		"in": "a\n",
		"p.yaml": "pipeline: p\ngraph: in -> work -> out\nroles:\n  in: {tap: {file: in}}\n" +
			"  work: {sh: '" + program + "'}\n  out: {sink: discard}\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, args := range [][]string{
		{"run", "p.yaml"}, {"up", "p.yaml", "--voters", "1"}, {"pipe", "--each", "1", program}, {"mapreduce", "--map", program, "--reduce", "cat", "in"},
	} {
		var stderr bytes.Buffer
		cmd := exec.Command("weir", append(args, "--log-format", "json", "--log-level", "debug")...)
		cmd.Dir, cmd.Stdin, cmd.Stderr = dir, strings.NewReader("a\n"), &stderr
		err := cmd.Run()
		fromProgram := func(o map[string]any) bool { return o["role"] != nil && strings.Contains(fmt.Sprint(o), "said") }
		if err != nil || !slices.ContainsFunc(clitest.ParseJSONLog(t, stderr.String()), fromProgram) {
			t.Errorf("%s: %v; want an object with a role and the program's line:\n%s", args[0], err, &stderr)
		}
	}
}

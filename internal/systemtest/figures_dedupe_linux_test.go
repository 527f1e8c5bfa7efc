package systemtest

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"weir/internal/run/session"
	"weir/internal/tier"
)

// largeDedupePipeline deduplicates 20 million keys of 36 bytes. A further million lines repeat keys from all over the
// input.
const largeDedupePipeline = `
pipeline: keys
graph: in -> fresh -> out
roles:
  in:
    tap: {sh: '{ seq 20000000; seq 1 20 20000000; } | awk ''{ printf "{\"id\":\"%036d\"}\n", $1 }'''}
    records: block
  fresh: {dedupe: {key: .id}}
  out:   {sink: discard}
`

func TestDedupeFigure(t *testing.T) {
	tier.In(t, tier.Figures)
	path := filepath.Join(t.TempDir(), "keys.yaml")
	if err := os.WriteFile(path, []byte(largeDedupePipeline), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command("weir", "run", "--json", path)
	cmd.Stderr = t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	var stats session.RunStats
	if err := json.Unmarshal(out, &stats); err != nil || stats.LinesOut != 20_000_000 {
		t.Fatalf("%d lines have passed: %v", stats.LinesOut, err)
	}
	t.Logf("figure: dedupe of 21 million lines: %.0f s, %v of CPU", stats.Seconds, cmd.ProcessState.UserTime()+cmd.ProcessState.SystemTime())
	tier.AtMost(t, "peak RSS with 20 million keys of dedupe, in MiB", cmd.ProcessState.SysUsage().(*syscall.Rusage).Maxrss>>10, 300)
}

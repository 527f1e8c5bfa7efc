package systemtest

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"weir/internal/tier"
)

// TestCostOfAWindow measures the CPU time of a windowed aggregate relative to the same aggregate without windows. Both
// count and sum a million lines, which span 17 minutes, grouped by 1,000 URLs.
func TestCostOfAWindow(t *testing.T) {
	tier.In(t, tier.Figures)
	dir := t.TempDir()
	write := func(name string, text []byte) {
		if err := os.WriteFile(filepath.Join(dir, name), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	var lines []byte
	rng := rand.New(rand.NewPCG(1, 1))
	for i := range int64(1_000_000) {
		lines = fmt.Appendf(lines, `{"id":%d,"time":%q,"method":"GET","url":"/api/v1/items/%d","status":200,"bytes":%d,"user":"user-%d"}`+"\n",
			i, time.UnixMilli(1_790_000_000_000+i).UTC().Format(time.RFC3339Nano), rng.IntN(1000), rng.IntN(100_000), rng.IntN(100_000))
	}
	write("in.jsonl", lines)
	cpuSeconds := func(window string) float64 {
		write("weir.yaml", fmt.Appendf(nil, `
pipeline: cost
graph: in -> perurl -> out
roles:
  in:     {tap: {file: in.jsonl}}
  perurl: {aggregate: {by: {url: .url}, into: {hits: count, bytes: sum(.bytes)}%s}}
  out:    {sink: stdout}
`, window))
		cmd := exec.Command("weir", "run", filepath.Join(dir, "weir.yaml"))
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v: %.500s", err, out)
		}
		return (cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()).Seconds()
	}
	var ratios []float64
	for range 9 {
		ratios = append(ratios, cpuSeconds(", window: {size: 1m, time: .time}")/cpuSeconds(""))
	}
	slices.Sort(ratios)
	t.Logf("ratios: %.2f", ratios)
	tier.AtMost(t, "CPU time of a window by one key, over that of the plain aggregate", ratios[len(ratios)/2], 1.2)
}

package systemtest

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"weir/internal/tier"
)

// TestIdleUpdateFigure compares an update that has nothing to do with --resume.
func TestIdleUpdateFigure(t *testing.T) {
	tier.In(t, tier.Figures)
	for _, c := range []struct {
		name, tap, sink string
		files           int
	}{
		{"one file", "{tap: {glob: 'in/*'}}", "{file: out.txt}", 1},
		{"20,000 files of lines", "{tap: {glob: 'in/*'}}", "{file: out.txt}", 20_000},
		{"20,000 whole files", "{tap: {glob: 'in/*'}, records: file}", "{directory: out}", 20_000},
	} {
		dir := t.TempDir()
		files := map[string]string{"p.yaml": fmt.Sprintf("pipeline: p\ngraph: in -> out\nroles: {in: %s, out: {sink: %s}}\n", c.tap, c.sink)}
		for i := range c.files {
			files[fmt.Sprint("in/", i)] = fmt.Sprintln(i)
		}
		for name, text := range files {
			if err := cmp.Or(os.MkdirAll(filepath.Join(dir, "in"), 0o700), os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		run := func(flag string) time.Duration {
			cmd, startedAt := exec.Command("weir", "run", "p.yaml", "--data-dir", "state", flag), time.Now()
			cmd.Dir = dir
			if output, err := cmd.CombinedOutput(); err != nil {
				t.Fatalf("%v\n%s", err, output)
			}
			return time.Since(startedAt).Round(time.Millisecond)
		}
		run("--update")
		var resumed, update []time.Duration
		for range 7 {
			resumed, update = append(resumed, run("--resume")), append(update, run("--update"))
		}
		tier.AtMost(t, "an update with nothing to do, of "+c.name+", beside 1.2 runs with --resume", slices.Min(update), slices.Min(resumed)*12/10)
	}
}

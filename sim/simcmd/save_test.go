package simcmd

import (
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"weir/internal/base/terminal"
	"weir/sim"
	"weir/sim/internal/check"
	"weir/sim/internal/timeline"
)

const hostileMarkup = `</script></title><!--<img src=x>`

// newViolatedRun returns a run with a violation at a merge. The offending record contains HTML markup.
func newViolatedRun(seed uint64) *sim.Result {
	h := new(check.History)
	h.Add(check.Event{At: time.Second, Kind: check.EventRead, Node: "work-1", Record: 7})
	h.Add(check.Event{At: 2 * time.Second, Kind: check.EventParts, Node: "work-200", Record: 7, Text: hostileMarkup})
	h.Add(check.Event{At: 8 * time.Second, Kind: check.EventOver})
	res := &sim.Result{Seed: seed, History: h, Timeline: timeline.Timeline{End: 8 * time.Second}}
	res.Violations, res.Properties = check.Verify(h, check.Expect{})
	return res
}

// reportRuns passes runs to a new reporter. Any rerun of a failed seed succeeds.
func reportRuns(t *testing.T, cfg config, runs ...*sim.Result) *reporter {
	t.Helper()
	r := &reporter{cfg: cfg, w: io.Discard, console: terminal.NewConsole(io.Discard)}
	t.Cleanup(func() { _ = os.RemoveAll(r.files.tempDir) })
	for _, next := range runs {
		err := r.addSeed(sim.Scenario{Name: hostileMarkup, About: hostileMarkup}, func() *sim.Result {
			res := next
			next = new(sim.Result)
			return res
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	return r
}

func TestSimSavesEachViolation(t *testing.T) {
	const violation = `{"seconds":2,"kind":"violation","record":"0:7","text":"I20: work-200 was given ` + hostileMarkup + "\"}\n" + `{"seconds":8,`
	checkFile := func(dir, name, want string) {
		t.Helper()
		text, err := os.ReadFile(filepath.Join(dir, name))
		if zr, gzipErr := gzip.NewReader(bytes.NewReader(text)); gzipErr == nil {
			text, err = io.ReadAll(zr)
		}
		if err != nil || !strings.Contains(string(text), want) {
			t.Errorf("%s lacks %s: %v", name, want, err)
		}
	}
	dir := t.TempDir()
	r := reportRuns(t, config{HTML: filepath.Join(dir, "run.html")},
		&sim.Result{Seed: 1}, newViolatedRun(2), newViolatedRun(3), &sim.Result{Seed: 4, Err: errors.New("stuck")}, &sim.Result{Seed: 5})
	checkFile(dir, "run.html", `"seed":"2"`)
	checkFile(r.files.tempDir, "seed-2.jsonl", violation)
	checkFile(r.files.tempDir, "seed-3.jsonl.gz", violation)
	checkFile(r.files.tempDir, "seed-3.html", `"seed":"3"`)
	checkFile(r.files.tempDir, "seed-4.jsonl.gz", `"kind":"error","text":"stuck"`)

	r = reportRuns(t, config{History: filepath.Join(dir, "gone", "run.jsonl")}, newViolatedRun(1))
	checkFile(r.files.tempDir, "seed-1.jsonl", violation)
	if err := r.files.finalError(nil); err == nil {
		t.Error("a file that cannot be written is not reported")
	}
	if r = reportRuns(t, config{}, new(sim.Result)); r.files.tempDir != "" {
		t.Error("a run that held was saved")
	}
}

package cli

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"weir/internal/base/terminal"
	"weir/sim"
	"weir/sim/check"
	"weir/topology"
)

const markup = `</script></title><!--<img src=x>`

// violatedRun has 300 nodes, and a merge that was given a record with markup in it.
func violatedRun(seed uint64) *sim.Result {
	h := new(check.History)
	for n := range 300 {
		h.Add(check.Event{Kind: check.EventStarted, Node: topology.NodeID(fmt.Sprint("work-", n+1))})
	}
	h.Add(check.Event{At: time.Second, Kind: check.EventRead, Node: "work-1", Record: 7})
	h.Add(check.Event{At: 2 * time.Second, Kind: check.EventParts, Node: "work-200", Record: 7, Text: markup})
	h.Add(check.Event{At: 8 * time.Second, Kind: check.EventOver})
	res := &sim.Result{Seed: seed, History: h, Timeline: sim.Timeline{End: 8 * time.Second}}
	res.Violations, res.Properties = check.Verify(h, check.Expect{})
	return res
}

// reportOf reports runs. Each holds when it is run again.
func reportOf(t *testing.T, cfg simConfig, runs ...*sim.Result) *simReport {
	t.Helper()
	r := &simReport{cfg: cfg, w: io.Discard, con: terminal.NewConsole(io.Discard)}
	t.Cleanup(func() { _ = os.RemoveAll(r.saved.dir) })
	for _, next := range runs {
		err := r.add(sim.Scenario{Name: markup, About: markup}, func() *sim.Result {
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
	const violation = `{"seconds":2,"kind":"violation","record":"0:7","text":"I20: work-200 was given ` + markup + "\"}\n" + `{"seconds":8,`
	has := func(dir, name, want string) {
		t.Helper()
		text, err := os.ReadFile(filepath.Join(dir, name))
		if packed, not := gzip.NewReader(bytes.NewReader(text)); not == nil {
			text, err = io.ReadAll(packed)
		}
		if err != nil || !strings.Contains(string(text), want) {
			t.Errorf("%s lacks %s: %v", name, want, err)
		}
	}
	dir := t.TempDir()
	r := reportOf(t, simConfig{HTML: filepath.Join(dir, "run.html")},
		&sim.Result{Seed: 1}, violatedRun(2), violatedRun(3), &sim.Result{Seed: 4, Err: errors.New("stuck")}, &sim.Result{Seed: 5})
	has(dir, "run.html", `"seed":"2"`)
	has(r.saved.dir, "seed-2.jsonl", violation)
	has(r.saved.dir, "seed-3.jsonl.gz", violation)
	has(r.saved.dir, "seed-3.html", `"seed":"3"`)
	has(r.saved.dir, "seed-4.jsonl.gz", `"kind":"error","text":"stuck"`)

	r = reportOf(t, simConfig{History: filepath.Join(dir, "gone", "run.jsonl")}, violatedRun(1))
	has(r.saved.dir, "seed-1.jsonl", violation)
	if err := r.saved.outcome(nil); err == nil {
		t.Error("a file that cannot be written is not reported")
	}
	if r = reportOf(t, simConfig{}, new(sim.Result)); r.saved.dir != "" {
		t.Error("a run that held was saved")
	}
}

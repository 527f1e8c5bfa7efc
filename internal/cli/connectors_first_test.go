package cli

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"strings"
	"testing"

	"weir/internal/tier"
	"weir/node/servertest"
)

// mended has a second branch that stands still in the first run. So the sink stores records that the tap cannot count as acked.
const mended = `
pipeline: p
graph: |
  in -> work -> out
  in -> brake -> drop
roles:
  in:    {tap: {file: in.txt}, records: %[1]s}
  work:  {exec: [perl, work.pl], procs: 1, mode: %[2]s}
  out:   {sink: %[3]s}
  brake: {exec: [perl, brake.pl], procs: 1, capacity: 1000, mode: %[2]s}
  drop:  {sink: discard}
`

// brakeScript passes lines on unless the file "brake" exists. It ends with weir.
const brakeScript = `$| = 1; $weir = getppid; while (<STDIN>) { select undef, undef, undef, 0.02 while -e "brake" && getppid == $weir; print }`

// mendedScript writes its version into each line, and notes the line in the file "calls".
const mendedScript = `$| = 1; open C, ">>calls"; while (<STDIN>) { syswrite C, $_; s/"pad":"\w+"/"pad":"version %d"/; print }`

// TestFirstResultWins kills a run whose lines are stored but not acked, and edits its script. The next run computes each line again.
// Each sink that drops duplicates must keep the first result only.
func TestFirstResultWins(t *testing.T) {
	tier.In(t, tier.E2E)
	sideBySide(t)
	sinks := map[string]sinkCase{"s3 by time": s3TimeSink}
	for _, name := range []string{"file", "file by field", "sqlite", "postgres", "redis", "s3"} {
		sinks[name] = sinkCases[name]
	}
	pool := &serverPool{owner: t, servers: make(map[string]*servertest.Server)}
	cases := 0
	for name, open := range sinks {
		for records, mode := range map[string]string{"line": "line", "block": "each"} {
			cases++
			suffix := fmt.Sprint(cases)
			t.Run(name+" "+records, func(t *testing.T) {
				r := newRig(t, "unused")
				r.pool, r.suffix = pool, suffix
				sink, read := open(r)
				r.writeFile("weir.yaml", fmt.Sprintf(mended, records, mode, sink))
				r.checkFirstWins(read, 20, 2)
			})
		}
	}
}

// TestS3RemembersManyRecords has more unacked records in an object than its metadata can list with their results. Their IDs still fit.
func TestS3RemembersManyRecords(t *testing.T) {
	tier.In(t, tier.E2E)
	r := newRig(t, "unused")
	sink, read := s3Sink(r)
	r.writeFile("weir.yaml", fmt.Sprintf(mended, "line", "line", sink))
	r.checkFirstWins(read, 200, 1)
}

// checkFirstWins kills a run of version 1 of the script when all lines are stored, and runs another version.
func (r *rig) checkFirstWins(read func() []arrival, lines, version int) {
	r.t.Helper()
	r.env = append(r.env, slowPath) // The journal has the first results, and must not replay them for the edited script.
	r.appendLines("in.txt", inputLines(0, lines))
	r.writeFile("work.pl", fmt.Sprintf(mendedScript, 1))
	r.writeFile("brake.pl", brakeScript)
	touch(r.t, r.path("brake"))
	r.killRun(func() bool { return len(read()) >= lines })

	r.must(os.Remove(r.path("brake")))
	r.must(os.Remove(r.path("calls")))
	r.writeFile("work.pl", fmt.Sprintf(mendedScript, version)+" # edited")
	said, code := r.weir("run", "weir.yaml", "--data-dir", "d")
	if code != 0 || strings.Contains(said, "twice") {
		r.t.Errorf("the second run has exit code %d:\n%s", code, said)
	}
	if again := len(r.fileArrivals("calls")); again != lines {
		r.t.Fatalf("the second run has computed %d lines, want %d", again, lines)
	}
	want := make(map[int]string)
	for n := range lines {
		want[n] = "version 1"
	}
	if got := r.results(read()); !maps.Equal(got, want) {
		r.t.Errorf("the lines have the results %v, want version 1 for each of %d", got, lines)
	}
}

// killRun starts weir run, and kills it when it has reached a state.
func (r *rig) killRun(there func() bool) {
	r.t.Helper()
	cmd := exec.Command("weir", "run", "weir.yaml", "--data-dir", "d")
	cmd.Dir, cmd.Env = r.dir, append(os.Environ(), r.env...)
	r.must(cmd.Start())
	defer func() {
		_ = cmd.Process.Kill() // It may have ended.
		_ = cmd.Wait()         // It was killed.
	}()
	r.waitFor("the first results", there)
}

// results joins the results of each line, by its number.
func (r *rig) results(all []arrival) map[int]string {
	results := make(map[int]string)
	for _, a := range all {
		var row struct {
			N   int
			Pad string
		}
		r.must(json.Unmarshal([]byte(a.line), &row))
		results[row.N] += row.Pad
	}
	return results
}

package systemtest

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"strings"
	"testing"

	"weir/internal/servertest"
	"weir/internal/tier"
)

// editedScriptPipeline has a second branch, "brake", which is blocked during the first run. The sink therefore stores
// records that the tap cannot count as acked.
const editedScriptPipeline = `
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

// brakeScript copies lines, but blocks while the file "brake" exists. It stops blocking when weir exits.
const brakeScript = `$| = 1; $weir = getppid; while (<STDIN>) { select undef, undef, undef, 0.02 while -e "brake" && getppid == $weir; print }`

// versionedScript writes its version into each line, and appends the line to the file "calls".
const versionedScript = `$| = 1; open C, ">>calls"; while (<STDIN>) { syswrite C, $_; s/"pad":"\w+"/"pad":"version %d"/; print }`

// TestFirstResultWins kills a run whose lines are stored but not acked, and then edits its script. The next run
// computes each line again, and every sink that deduplicates must keep only the first result.
func TestFirstResultWins(t *testing.T) {
	tier.In(t, tier.E2E)
	parallelUnlessMeasuring(t)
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
				r := newConnectorRig(t, "unused")
				r.pool, r.suffix = pool, suffix
				sink, read := open(r)
				r.writeFile("weir.yaml", fmt.Sprintf(editedScriptPipeline, records, mode, sink))
				r.checkFirstWins(read, 20, 2)
			})
		}
	}
}

// TestS3DeduplicatesManyUnackedRecords stores more unacked records in one object than its metadata can list together
// with their results. Their IDs alone still fit, so the sink must still drop the duplicates.
func TestS3DeduplicatesManyUnackedRecords(t *testing.T) {
	tier.In(t, tier.E2E)
	r := newConnectorRig(t, "unused")
	sink, read := s3Sink(r)
	r.writeFile("weir.yaml", fmt.Sprintf(editedScriptPipeline, "line", "line", sink))
	r.checkFirstWins(read, 200, 1)
}

// checkFirstWins runs version 1 of the script and kills it once all lines are stored. It then runs the given version,
// and checks that the sink has only the results of version 1.
func (r *connectorRig) checkFirstWins(read func() []storedLine, lines, version int) {
	r.t.Helper()
	r.env = append(r.env, slowPathEnv) // The output journal then has the first results, and must not replay them for the edited script.
	r.appendLines("in.txt", inputLines(0, lines))
	r.writeFile("work.pl", fmt.Sprintf(versionedScript, 1))
	r.writeFile("brake.pl", brakeScript)
	touch(r.t, r.path("brake"))
	r.runAndKill(func() bool { return len(read()) >= lines })

	r.must(os.Remove(r.path("brake")))
	r.must(os.Remove(r.path("calls")))
	r.writeFile("work.pl", fmt.Sprintf(versionedScript, version)+" # edited")
	output, code := r.runWeir("run", "weir.yaml", "--data-dir", "d", "--resume")
	if code != 0 || strings.Contains(output, "twice") {
		r.t.Errorf("the second run has exit code %d:\n%s", code, output)
	}
	if again := len(r.readStoredLines("calls")); again != lines {
		r.t.Fatalf("the second run has computed %d lines, want %d", again, lines)
	}
	want := make(map[int]string)
	for n := range lines {
		want[n] = "version 1"
	}
	if got := r.resultsByLine(read()); !maps.Equal(got, want) {
		r.t.Errorf("the lines have the results %v, want version 1 for each of %d", got, lines)
	}
}

// runAndKill starts "weir run" and kills it as soon as ready returns true.
func (r *connectorRig) runAndKill(ready func() bool) {
	r.t.Helper()
	cmd := exec.Command("weir", "run", "weir.yaml", "--data-dir", "d")
	cmd.Dir, cmd.Env = r.dir, append(os.Environ(), r.env...)
	r.must(cmd.Start())
	defer func() {
		_ = cmd.Process.Kill() // The process may have exited already.
		_ = cmd.Wait()         // fails, since the process was killed
	}()
	r.waitFor("the first results", ready)
}

// resultsByLine concatenates all stored results of each input line, keyed by the line's number.
func (r *connectorRig) resultsByLine(all []storedLine) map[int]string {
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

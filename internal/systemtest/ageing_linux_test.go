package systemtest

import (
	"flag"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"weir/internal/cli/clitest"
	"weir/internal/step"
	"weir/internal/tier"
)

var ageingProgram = flag.String("ageing-weir", "weir", "the program whose writes TestWritesDoNotGrow counts")

const (
	// maxAgeingRatio is how much more a unit of work may write after ten times the history.
	maxAgeingRatio = 1.5
	// settledAfter exceeds the intervals of checkpoints and of saving the State, so a unit's delayed writes count for it.
	settledAfter = 1500 * time.Millisecond
	// idleAfter is how long an idle pipeline must leave all files alone.
	idleAfter = 5 * time.Second
	// flushedAfter exceeds the time after which the state store flushes a burst of input.
	flushedAfter = 11 * time.Second
)

// An ageingCase is a pipeline from the role in to the role out. A unit of its work is one line of input.
type ageingCase struct {
	tap     tapCase
	sink    sinkCase
	branch  string // a role that also gets the input, or ""
	history int    // N, in units
	// oneAtATime means that each unit of history is added on its own, as a file or an object.
	oneAtATime bool
	// runEach means that each unit of history has a run of its own.
	runEach bool
	// onlyAdds means that the runs have --resume, since a plain one would start over.
	onlyAdds bool
	// delaysHistory means that the tap stores its read history only at intervals of 30 s or more.
	delaysHistory bool
}

const (
	followedFile = "{tap: {file: in.txt, follow: true}, records: block}"
	resumedFile  = "{tap: {file: in.txt, follow: true, until: end}, records: block}"
)

// ageingSteps has the roles with state. Each name begins with the kind of the step, if the role is one.
var ageingSteps = map[string]string{
	"dedupe":             "{dedupe: {key: .n}}",
	"dedupe within":      "{dedupe: {key: .n, within: 1h, time: .t}}",
	"aggregate window":   "{aggregate: {by: {n: .n}, into: {c: count}, window: {size: 365d, time: .t, idle: 1s}}}",
	"aggregate sessions": "{aggregate: {by: {n: .n}, into: {c: count}, window: {gap: 365d, time: .t, late: 1h, idle: 1s}}}",
	"remember":           "{exec: [cat], remember: true}",
}

// ageingCases returns cases for all kinds in the registries, and for the settings that give them a history.
func ageingCases(t *testing.T) map[string]ageingCase {
	toFile, fromFile := sinkCases["file"], singleFileTap(followedFile)
	cases := map[string]ageingCase{
		"short runs":                 {tap: singleFileTap(resumedFile), sink: toFile, history: 10, runEach: true},
		"sink file for each value":   {tap: fromFile, sink: filesSink("{file: 'files/{json:n}-{date}'}"), history: 300},
		"sink file, rotated by size": {tap: fromFile, sink: filesSink("{file: 'files/{n}', rotate: {size: 1KiB}}"), history: 300},
	}
	cases["step aggregate of finite input"] = ageingCase{
		tap: timedTap("{tap: {file: in.txt}}"), sink: toFile, history: 4000, onlyAdds: true,
		branch: "{aggregate: {by: {n: .n}, into: {c: count}, window: {gap: 1m, time: .t}}}",
	}
	taps := allTapCases(t)
	delete(taps, "postgres query") // Only the first run reads it.
	taps["glob watched"] = filePerLineTap("{tap: {glob: 'src/*', watch: true}}")
	taps["glob followed"] = filePerLineTap("{tap: {glob: 'src/*', follow: true}}")
	taps["glob followed to the end"] = filePerLineTap("{tap: {glob: 'src/*', follow: true, until: end}}")
	taps["glob of whole files"] = filePerLineTap("{tap: {glob: 'src/*'}, records: file}")
	for name, tap := range taps {
		c := ageingCase{tap: tap, sink: toFile, history: 1500} // A read history this large is stored as changes.
		c.oneAtATime = slices.Contains([]string{"glob", "directory", "s3"}, strings.Fields(name)[0])
		if strings.HasPrefix(name, "s3") {
			c.history = 150 // Uploads are slow, so only the aged history is that large.
		}
		if strings.HasPrefix(name, "glob followed") {
			c.history = 900 // A tap follows at most 10,000 files.
		}
		c.delaysHistory = name == "glob followed"
		cases["tap "+name] = c
	}
	for name, sink := range allSinkCases(t) {
		cases["sink "+name] = ageingCase{tap: tapCases["file followed"], sink: sink, history: 200}
	}
	for name, role := range ageingSteps {
		c := ageingCase{tap: timedTap(followedFile), sink: toFile, branch: role, history: 2000}
		if name == "remember" {
			c.history = 100 // Calls are slow.
		}
		cases["step "+name] = c
		c.tap = timedTap(resumedFile)
		cases["step "+name+" in runs"] = c
	}
	for _, kind := range step.Kinds {
		isOfKind := func(name string) bool { return strings.Fields(name)[0] == kind.Name }
		if kind.Keeps != "" && !slices.ContainsFunc(slices.Collect(maps.Keys(ageingSteps)), isOfKind) {
			t.Errorf("the step %s has state, and needs a row in ageingSteps", kind.Name)
		}
	}
	return cases
}

// TestWritesDoNotGrow counts the bytes that weir writes for one more unit of work, after N and after 10 N units. With a
// tap that ends, each unit is a short run. With any other, weir must also stop writing when the input does.
func TestWritesDoNotGrow(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	parallelUnlessMeasuring(t)
	if _, err := os.Stat("/proc/self/io"); err != nil {
		t.Skip("this kernel does not count writes")
	}
	const shares = 8
	cases := ageingCases(t)
	for _, name := range tier.Share(t, shares, slices.Sorted(maps.Keys(cases))) {
		c := cases[name]
		t.Run(name, func(t *testing.T) {
			r := newAgeingRig(t, c)
			young, aged := r.bytesPerUnitAfter(c.history), r.bytesPerUnitAfter(10*c.history)
			t.Logf("a unit writes %.0f bytes after %d units, and %.0f after %d", young, c.history, aged, 10*c.history)
			if aged > maxAgeingRatio*young {
				t.Errorf("that is %.2f times as much, want at most %v", aged/young, maxAgeingRatio)
			}
			if r.process != nil {
				r.awaitNoWrites(idleAfter)
			}
		})
	}
}

// An ageingRig runs one ageingCase.
type ageingRig struct {
	*connectorRig
	ageingCase
	add     func(first, end int)
	read    func() []storedLine
	units   int       // added so far
	process *exec.Cmd // nil if the tap ends
	written int       // bytes, by all processes so far
}

func newAgeingRig(t *testing.T, c ageingCase) *ageingRig {
	r := &ageingRig{connectorRig: newConnectorRig(t, "run"), ageingCase: c}
	r.env = append(r.env, "XDG_RUNTIME_DIR="+clitest.ShortTempDir(t)) // A backup must find only this node.
	var tap, sink string
	tap, r.add = c.tap(r.connectorRig)
	sink, r.read = c.sink(r.connectorRig)
	tapTraits, sinkTraits := r.traits(tap, sink)
	if !tapTraits.Resumes || sinkTraits.Stdout {
		t.Skip("it keeps nothing")
	}
	graph, roles := "in -> out", fmt.Sprintf("in: %s, out: {sink: %s}", tap, sink)
	if c.branch != "" {
		graph, roles = graph+"; in -> step -> drop", roles+", drop: {sink: discard}, step: "+c.branch
	}
	r.writeFile("weir.yaml", fmt.Sprintf("pipeline: p\ngraph: %s\nroles: {%s}\n", graph, roles))
	r.add(0, 1)
	r.units = 1
	if tapTraits.Endless {
		r.process = r.command(`exec "$@" 2>>run.log`)
		r.must(r.process.Start())
		t.Cleanup(func() {
			_ = r.process.Process.Kill()
			_ = r.process.Wait()
		})
	}
	return r
}

// command returns a shell whose script gets the command line of the run as its arguments.
func (r *ageingRig) command(script string) *exec.Cmd {
	cmd := exec.Command("sh", "-c", script, "sh", *ageingProgram, "run", "weir.yaml", "--data-dir", "data",
		fmt.Sprint("--resume=", r.onlyAdds))
	cmd.Dir, cmd.Env = r.dir, append(os.Environ(), r.env...)
	return cmd
}

// bytesPerUnitAfter extends the history to the given number of units, and returns the mean cost of the next ones.
func (r *ageingRig) bytesPerUnitAfter(history int) float64 {
	for r.runEach && r.units < history {
		r.work(1)
	}
	for ; r.oneAtATime && r.units < history; r.units++ {
		r.add(r.units, r.units+1)
	}
	r.work(max(history-r.units, 1))
	if r.process != nil && r.branch != "" {
		r.awaitNoWrites(flushedAfter)
	}
	// The first units still pay for the history that came all at once. Short runs need more, to span compactions.
	warmUp, samples := 3, 5
	if r.delaysHistory {
		r.awaitStoredHistory()
		warmUp = 5 // bbolt rewrites the page of that large log entry until the page has five entries.
	}
	if r.process == nil {
		warmUp, samples = 4, 10
		if r.oneAtATime {
			warmUp = 12 // The log entry with all those files lasts until the second compaction.
		}
	}
	for range warmUp {
		r.work(1)
	}
	before := r.written
	for range samples {
		r.work(1)
	}
	return float64(r.written-before) / float64(samples)
}

// awaitStoredHistory waits until the Raft log has the read history of all units so far, so that no sample pays for them.
// A full backup waits for just that, and makes the tap store it without delay.
func (r *ageingRig) awaitStoredHistory() {
	if output, code := r.runWeir("cluster", "backup", "--full", filepath.Join(r.t.TempDir(), "backup")); code != 0 {
		r.t.Fatalf("the backup has exited with %d:\n%s", code, output)
	}
}

// work adds units, waits until they are stored, and updates r.written.
func (r *ageingRig) work(units int) {
	r.add(r.units, r.units+units)
	r.units += units
	if r.process == nil {
		counters, err := r.command(`"$@" 2>>run.log && cat /proc/$$/io`).Output() // The counters include the finished child.
		if err != nil {
			r.failWithLogs("a run to succeed")
		}
		r.written += r.parseWrittenBytes(counters)
	}
	r.waitFor("the output", func() bool {
		if r.process != nil {
			r.awaitNoWrites(settledAfter)
		}
		return len(r.read()) >= r.units
	})
	if r.process != nil {
		counters, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", r.process.Process.Pid))
		r.must(err)
		r.written = r.parseWrittenBytes(counters)
	}
}

func (r *ageingRig) parseWrittenBytes(counters []byte) int {
	n, err := strconv.Atoi(string(regexp.MustCompile(`wchar: (\d+)`).FindSubmatch(counters)[1]))
	r.must(err)
	return n
}

// awaitNoWrites waits until no file has changed for a period. The kernel's counter cannot show that, since it includes
// sockets and the runtime's own wakeups.
func (r *ageingRig) awaitNoWrites(period time.Duration) {
	for deadline := time.Now().Add(r.waitTimeout); ; {
		scannedAt := time.Now()
		path, modifiedAt := r.newestFile()
		if scannedAt.Sub(modifiedAt) >= period {
			return
		}
		if scannedAt.After(deadline) {
			r.t.Fatalf("%s is still being written without any input", path)
		}
		time.Sleep(time.Until(modifiedAt.Add(period)))
	}
}

func (r *ageingRig) newestFile() (newest string, modifiedAt time.Time) {
	_ = filepath.Walk(r.dir, func(path string, info fs.FileInfo, err error) error {
		if err == nil && info.ModTime().After(modifiedAt) { // A file that has vanished has modified its directory.
			newest, modifiedAt = path, info.ModTime()
		}
		if path == r.path("src") {
			return filepath.SkipDir
		}
		return nil
	})
	return newest, modifiedAt
}

func filePerLineTap(role string) tapCase {
	return func(r *connectorRig) (string, func(int, int)) {
		r.must(os.Mkdir(r.path("src"), 0o700))
		return role, func(first, end int) { r.appendLines(fmt.Sprintf("src/%06d.log", first), r.input(first, end)) }
	}
}

// timedTap is a singleFileTap whose lines have the current time in the field t.
func timedTap(role string) tapCase {
	return func(r *connectorRig) (string, func(int, int)) {
		r.formatInput = func(n int) string { return fmt.Sprintf(`{"n":%d,"t":%d}`, n, time.Now().Unix()) }
		return singleFileTap(role)(r)
	}
}

// filesSink returns the case for a sink that writes to the directory "files".
func filesSink(sink string) sinkCase {
	return func(r *connectorRig) (string, func() []storedLine) {
		return sink, func() (all []storedLine) {
			paths, err := filepath.Glob(r.path("files/[^.]*"))
			r.must(err)
			for _, path := range paths {
				all = append(all, r.readStoredLines("files/"+filepath.Base(path))...)
			}
			return all
		}
	}
}

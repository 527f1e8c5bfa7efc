package compat

import (
	"archive/tar"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"weir/internal/dead"
	"weir/internal/servertest"
	"weir/internal/tier"
)

// The fixtures in testdata/stored are the files that an earlier release left behind when it was killed. The tests
// have the current program finish those runs. The script make.sh in that directory generates the fixtures, and
// describes each.

// pipelineFile is the path under which the releases were given the pipeline file. The Raft log names files by absolute
// path, and paths under /proc/self/cwd are the same in every directory.
const pipelineFile = "/proc/self/cwd/p.yaml"

// inputTime is the modification time that make.sh sets on the input of weir run and weir up, which reject a file whose
// time has changed. The times of other files are restored only if the archive has not truncated them to seconds.
var inputTime = time.Unix(1_700_000_000, 0)

// startArgs is the command line of a fixture's single node.
var startArgs = []string{
	"start", "--listen", "127.0.0.1:0", "--secret-file", "secret", "--data-dir", "d", "--file", pipelineFile,
	"--role", "in", "--role", "work", "--role", "out",
}

// runArgs is the command line for a fixture of weir run.
var runArgs = []string{"run", pipelineFile, "--data-dir", "d"}

// resumeArgs replace runArgs where a test releases a program by changing a file that the program names, which is an edit.
var resumeArgs = append(slices.Clip(runArgs), "--resume")

// storedRun describes a run over numbered lines that was killed halfway. Two lines are dead letters. The tap's
// position is before the middle line, and some lines after that one have already arrived, unless the run is stalled.
type storedRun struct {
	name      string
	releases  []string
	lines     int
	spooled   bool           // the arrived lines are in the spool of a `mode: whole` role or an aggregate, not in out.txt
	unbounded bool           // the tap waits for more input
	stalled   bool           // no line after the position has arrived, since weir does not promise to deduplicate those here
	rows      bool           // each line is a table row, which the tap emits as JSON
	roles     []string       // in addition to those in startArgs
	prepare   func(*sandbox) // runs before the node starts; may be nil
}

var storedRuns = []storedRun{
	{name: "start", releases: releases, lines: 60},
	{name: "follow", releases: releases, lines: 60, unbounded: true},
	{name: "glob", releases: releases, lines: 60},
	{name: "whole", releases: releases[1:], lines: 60, spooled: true, roles: []string{"all"}},
	{name: "ledger", releases: releases[2:], lines: 60, unbounded: true, stalled: true},
	{name: "backup", releases: releases[2:], lines: 60, stalled: true, prepare: restoreBackup},
	{name: "sums", releases: releases[2:], lines: 60, spooled: true, roles: []string{"fields", "sums", "text"}},
}

// restoreBackup builds a data directory from the fixture's backup and dead letters.
func restoreBackup(s *sandbox) {
	s.run(currentBinary, "cluster", "restore", "backup", "--data-dir", "d")
	must(s.t, os.Rename(s.path("dead.db"), s.path("d/dead.db")))
}

// line returns line i as make.sh generates it.
func (r storedRun) line(i int) string {
	word := "good"
	switch {
	case i == r.lines/10, i == r.lines/4:
		word = "bad"
	case i == r.lines/2:
		word = "held"
	case i > r.lines*8/10, r.stalled && i > r.lines/2:
		word = "late"
	}
	line := fmt.Sprintf("%d %s %0400d", i, word, 0)
	if r.rows {
		line = fmt.Sprintf(`{"i":%d,"line":%q}`, i, line)
	}
	return line + "\n"
}

func TestStoredRuns(t *testing.T) {
	tier.In(t, tier.Default, tier.Gate, tier.E2E)
	tier.Slow(t)
	t.Parallel()
	finishAll(t, storedRuns)
}

func finishAll(t *testing.T, runs []storedRun) {
	for _, r := range runs {
		for _, release := range inThisTier(r.releases) {
			t.Run(release+"-"+r.name, func(t *testing.T) {
				t.Parallel()
				r.finish(unpackFixture(t, release+"-"+r.name))
			})
		}
	}
}

// finish has the current program finish the run, and checks the output.
func (r storedRun) finish(s *sandbox) {
	t := s.t
	before, position := r.storedProgress(s)
	if r.prepare != nil {
		r.prepare(s)
	}
	args := slices.Clone(startArgs)
	for _, role := range r.roles {
		args = append(args, "--role", role)
	}

	s.write("held", "") // keeps the run from finishing before the dead letters are replayed
	p := s.start(currentBinary, args...)
	s.await("the pipeline to run", func() bool { return pipelineState(s) == "running" && s.read("worked") != "" })
	r.checkDeadLetters(s)
	s.run(currentBinary, "dead", "replay", "--all", "p")
	if left := listDeadLetters(s); len(left) > 0 {
		t.Errorf("letters are left after the replay: %+v", left)
	}
	must(t, os.Remove(s.path("held")))
	if r.unbounded {
		s.await("the last line", func() bool { return strings.Contains(s.read("out.txt"), r.line(r.lines)) })
	} else {
		s.await("the pipeline to finish", func() bool { return pipelineState(s) == "finished" })
	}
	s.stop(p)

	out := s.read("out.txt")
	checkEachLineOnce(t, out, r.lines, r.line)
	if !r.spooled && !strings.HasPrefix(out, before) {
		t.Error("the sink did not write on behind what the release had written")
	}
	for _, field := range strings.Fields(s.read("worked")) {
		i, err := strconv.Atoi(field[strings.LastIndex(field, `"`)+1:]) // In a row, the number follows a quote.
		must(t, err)
		if i < position && !strings.Contains(r.line(i), "bad") {
			t.Fatalf("line %d was read again, though the release had come to line %d", i, position)
		}
	}
}

// TestStoredUp finishes a run of weir up, whose records are blocks. The tap's node is not a voter, so it may start
// from an older position while the voters elect a leader. Only the sink's journal then prevents duplicate lines.
func TestStoredUp(t *testing.T) {
	tier.In(t, tier.Gate, tier.E2E)
	t.Parallel()
	r := storedRun{lines: 1000}
	for _, release := range inThisTier(releases) {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			s := unpackFixture(t, release+"-up")
			before, _ := r.storedProgress(s)
			r.checkDeadLetters(s, "--data-dir", "d")
			s.write("bad", "")
			s.wait(s.start(currentBinary, "up", pipelineFile, "--data-dir", "d", "--resume", "--max-dead", "2"))
			out := s.read("out.txt")
			checkEachLineOnce(t, out+r.checkDeadLetters(s, "--data-dir", "d"), r.lines, r.line)
			if !strings.HasPrefix(out, before) {
				t.Error("the sink did not write on behind what the release had written")
			}
		})
	}
}

// storedProgress returns the output that had arrived when the release was killed, and the first line that was not
// acked.
func (r storedRun) storedProgress(s *sandbox) (arrived string, position int) {
	pattern := "out.txt"
	if r.spooled {
		pattern = "d/whole/p/*/input.0"
	}
	paths, _ := filepath.Glob(s.path(pattern))
	if len(paths) != 1 {
		s.t.Fatalf("the fixture has %d files %s", len(paths), pattern)
	}
	text, err := os.ReadFile(paths[0])
	must(s.t, err)
	has := func(i int) bool {
		return regexp.MustCompile(`(^|\D)` + regexp.QuoteMeta(strings.TrimSpace(r.line(i)))).Match(text)
	}
	position = r.lines/4 + 1
	for has(position) {
		position++
	}
	// Lines after the position are sent again, and only the sink's journal prevents duplicates.
	if position > r.lines/2 || has(r.lines*7/10) == r.stalled || has(r.lines) {
		s.t.Fatalf("the fixture is not of a run that was killed half way: line %d is the first that it lacks", position)
	}
	return string(text), position
}

// checkDeadLetters checks the two dead letters, and returns their lines.
func (r storedRun) checkDeadLetters(s *sandbox, flags ...string) string {
	var bodies, want []string
	for _, l := range listDeadLetters(s, flags...) {
		if l.Pipeline != "p" || l.Role != "work" || l.Reason != "sh: exit 65: a bad line" {
			s.t.Errorf("letter %+v is not one that role work refused", l)
		}
		bodies = append(bodies, strings.TrimSpace(s.run(currentBinary, append([]string{"dead", "show", l.ID, "--body"}, flags...)...)))
	}
	for _, i := range []int{r.lines / 10, r.lines / 4} {
		want = append(want, strings.TrimSpace(r.line(i)))
	}
	slices.Sort(bodies)
	slices.Sort(want)
	if !slices.Equal(bodies, want) {
		s.t.Fatalf("the dead letters are %.12q, want %.12q", bodies, want)
	}
	return strings.Join(bodies, "\n") + "\n"
}

// TestStoredJobs reads stored jobs and tokens. Those whose names end in 1 are in a Raft snapshot, and the others are
// in log entries after it.
func TestStoredJobs(t *testing.T) {
	tier.In(t, tier.Default, tier.Gate, tier.E2E)
	tier.Slow(t)
	t.Parallel()
	for _, release := range inThisTier(releases[1:]) {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			s := unpackFixture(t, release+"-jobs")
			addr := servertest.FreeAddr()
			p := s.start(currentBinary, slices.Concat(startArgs, []string{"--http", addr})...)
			s.await("the pipeline to run", func() bool { return pipelineState(s) == "running" })
			if got := listDeadLetters(s); len(got) != 2 {
				t.Errorf("the letters of the two failed jobs are %+v", got)
			}
			for _, n := range []string{"1", "2"} {
				checkJobs(s, addr, n)
			}
			s.await("the retries to drop their dead letters", func() bool { return len(listDeadLetters(s)) == 0 })
			worked := strings.Fields(s.read("worked"))
			slices.Sort(worked)
			if want := []string{`{"bad":1}`, `{"bad":2}`, `{"held":1}`, `{"held":2}`}; !slices.Equal(worked, want) {
				t.Errorf("the role worked on %q, want only the open and the retried jobs, %q", worked, want)
			}
			s.stop(p)
		})
	}
}

func checkJobs(s *sandbox, addr, n string) {
	result := func(name string) {
		if got, want := s.run(currentBinary, "jobs", "wait", name+n), fmt.Sprintf("{%q:%s}\n", name, n); got != want {
			s.t.Errorf("job %s%s has the result %q, want %q", name, n, got, want)
		}
	}
	result("held")
	result("good")
	if failed := s.run(currentBinary, "jobs", "show", "bad"+n); !strings.Contains(failed, "failed") || !strings.Contains(failed, "a bad line") {
		s.t.Errorf("job bad%s has lost its failure:\n%s", n, failed)
	}
	s.run(currentBinary, "jobs", "retry", "bad"+n)
	result("bad")

	for token, want := range map[string]int{"kept": 0, "revoked": 77} {
		cmd := s.command(currentBinary, "jobs", "show", "good"+n, "--addr", addr)
		cmd.Env = append(cmd.Env, "WEIR_TOKEN="+strings.TrimSpace(s.read(token+n+".token")))
		if out, err := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != want {
			s.t.Errorf("with token %s%s: %v, want exit code %d\n%s", token, n, err, want, out)
		}
	}
}

// pipelineState returns the state of the only pipeline, or "" until the cluster has a leader.
func pipelineState(s *sandbox) string {
	s.t.Helper()
	if st := s.status(currentBinary); st.Quorum && len(st.Pipelines) == 1 {
		return st.Pipelines[0].State
	}
	return ""
}

func listDeadLetters(s *sandbox, flags ...string) []dead.Letter {
	s.t.Helper()
	var list struct{ Letters []dead.Letter }
	must(s.t, json.Unmarshal([]byte(s.run(currentBinary, append([]string{"dead", "list", "--json"}, flags...)...)), &list))
	return list.Letters
}

// unpackFixture unpacks a fixture into a new sandbox, and deletes its ack receipts, as a user may do. With the
// receipts, the tap would skip the acked records after its checkpoint, and no test would notice a sink or stateful
// role that no longer recognizes those records.
func unpackFixture(t *testing.T, name string) *sandbox {
	s := unpackWithReceipts(t, name)
	for _, pattern := range []string{"d/receipts", "d/*/receipts"} {
		dirs, err := filepath.Glob(s.path(pattern))
		must(t, err)
		for _, dir := range dirs {
			must(t, os.RemoveAll(dir))
		}
	}
	return s
}

// unpackWithReceipts unpacks all files of a fixture into a new sandbox.
func unpackWithReceipts(t *testing.T, name string) *sandbox {
	if _, err := os.Stat(filepath.Dir(pipelineFile)); err != nil {
		t.Skipf("the fixtures name their files by a path of Linux: %v", err)
	}
	s := newSandbox(t)
	f, err := os.Open(filepath.Join("testdata", "stored", name+".tar.gz"))
	must(t, err)
	defer f.Close()
	packed, err := gzip.NewReader(f)
	must(t, err)
	for r := tar.NewReader(packed); ; {
		h, err := r.Next()
		if err == io.EOF {
			return s
		}
		must(t, err)
		if h.Typeflag == tar.TypeDir {
			must(t, os.MkdirAll(s.path(h.Name), 0o700))
			continue
		}
		text, err := io.ReadAll(r)
		must(t, err)
		s.write(h.Name, string(text))
		if h.ModTime.Equal(inputTime) || h.ModTime.Nanosecond() != 0 {
			must(t, os.Chtimes(s.path(h.Name), h.ModTime, h.ModTime))
		}
	}
}

package compat

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"weir/internal/tier"
)

// The fixtures in this file are interrupted runs of earlier releases over numbered documents, in which either the role
// step keeps state or the sink has a manifest. testdata/stored/make.sh generates them.

// stateReleases are the releases that have such fixtures.
var stateReleases = releases[3:]

// numDocuments is the number of input documents in a fixture of weir run or weir up.
const numDocuments = 1000

// document returns document i as make.sh generates it, without its newline.
func document(i int) string {
	_, text, _ := strings.Cut(strings.TrimSpace(storedRun{lines: numDocuments}.line(i)), " ")
	return fmt.Sprintf(`{"i":%d, "text":%q}`, i, text)
}

// stateRun describes a run of weir run or weir up that was killed. Its fixtures are named SUBCOMMAND-NAME.
type stateRun struct {
	name string
	want map[string][]string // the final lines of each output file
}

var stateRuns = []stateRun{
	{name: "sums", want: sumRows()},
	{name: "result", want: sumRows()},
	{name: "dedupe", want: firstDocuments()},
}

// sumRows returns the expected result of the aggregate in make.sh.
func sumRows() map[string][]string {
	var rows []string
	for k := range 7 {
		var group []int
		sum, kinds := 0, make(map[int]bool)
		for i := numDocuments; i > 0; i-- {
			if i%7 == k {
				group = append(group, i)
				sum += i
				kinds[i%100] = true
			}
		}
		rows = append(rows, fmt.Sprintf(`{"k":%d,"n":%d,"sum":%d,"kinds":%d,"top":[%d,%d]}`, k, len(group), sum, len(kinds), group[0], group[1]))
	}
	return map[string][]string{"out.txt": rows}
}

// firstDocuments returns the expected result of the dedupe step in make.sh.
func firstDocuments() map[string][]string {
	var firsts []string
	seen := make(map[int]bool)
	for i := 1; i <= numDocuments; i++ {
		if key := i * i * i % 1999; !seen[key] {
			seen[key] = true
			firsts = append(firsts, document(i))
		}
	}
	return map[string][]string{"out.txt": firsts}
}

// partitions returns the files that the sink of the fixture run-parts should write.
func partitions() map[string][]string {
	files := make(map[string][]string)
	for i := 1; i <= numDocuments; i++ {
		name := fmt.Sprintf("out/%d.txt", i%3)
		files[name] = append(files[name], fmt.Sprintf(`{"i":%d,"k":%d}`, i, i%3))
	}
	return files
}

// TestStoredStateOfRun finishes runs of weir run. A third run must then find nothing to do.
func TestStoredStateOfRun(t *testing.T) {
	tier.In(t, tier.Default, tier.Gate, tier.E2E)
	tier.Slow(t)
	t.Parallel()
	for _, release := range inThisTier(stateReleases) {
		for _, r := range append(slices.Clone(stateRuns), stateRun{name: "parts", want: partitions()}) {
			t.Run(release+"-"+r.name, func(t *testing.T) {
				t.Parallel()
				s := unpackFixture(t, release+"-run-"+r.name)
				args := runArgs
				if r.name == "result" || r.name == "dedupe" {
					args = resumeArgs
				}
				for range 2 {
					s.wait(s.start(currentBinary, args...))
					s.checkFileLines(r.want)
				}
				s.checkNotReread(numDocuments / 4)
			})
		}
	}
}

// TestStoredStateOfUp finishes runs of weir up whose state is in shards on the nodes step-1 and step-2. Each shard
// has a backup, so either node may have lost its store.
func TestStoredStateOfUp(t *testing.T) {
	tier.In(t, tier.Gate, tier.E2E, tier.Soak)
	t.Parallel()
	for _, release := range inThisTier(stateReleases) {
		for _, r := range stateRuns {
			for _, lost := range tier.Size([]string{"step-1"}, []string{"none", "step-1", "step-2"}) {
				t.Run(release+"-"+r.name+"-lost-"+lost, func(t *testing.T) {
					t.Parallel()
					s := unpackFixture(t, release+"-up-"+r.name)
					for _, dir := range []string{"state", "whole"} {
						must(t, os.RemoveAll(s.path(filepath.Join("d", lost, dir))))
					}
					s.wait(s.start(currentBinary, "up", pipelineFile, "--data-dir", "d", "--resume"))
					s.checkFileLines(r.want)
				})
			}
		}
	}
}

// TestStoredWindow continues an open window. The 60 documents are one second apart, and one more closes their last
// window.
func TestStoredWindow(t *testing.T) {
	tier.In(t, tier.Gate, tier.E2E)
	t.Parallel()
	var rows []string
	for start := 0; start <= 60; start += 11 {
		first, last := max(start, 1), min(start+10, 60)
		n := last - first + 1
		rows = append(rows, fmt.Sprintf(`{"window_start":"1970-01-01T00:00:%02dZ","window_end":"1970-01-01T00:%02d:%02dZ","n":%d,"sum":%d}`,
			start, (start+11)/60, (start+11)%60, n, n*(first+last)/2))
	}
	for _, release := range inThisTier(stateReleases) {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			s := unpackFixture(t, release+"-window")
			s.write("in.txt", s.read("in.txt")+`{"i":100}`+"\n")
			p := s.start(currentBinary, slices.Concat(startArgs, []string{"--role", "step", "--role", "gate"})...)
			s.await("the last window", func() bool {
				return pipelineState(s) == "running" && strings.Contains(s.read("out.txt"), `"window_start":"1970-01-01T00:00:55Z"`)
			})
			s.stop(p)
			s.checkFileLines(map[string][]string{"out.txt": rows})
			s.checkNotReread(30)
		})
	}
}

// checkFileLines checks that each file consists of the given lines, each exactly once, in any order.
func (s *sandbox) checkFileLines(files map[string][]string) {
	s.t.Helper()
	for name, lines := range files {
		checkEachLineOnce(s.t, s.read(name), len(lines), func(i int) string { return lines[i-1] + "\n" })
	}
}

// checkNotReread checks that the role work received no document up to number last. A run that started over would
// produce the right output without using the stored state.
func (s *sandbox) checkNotReread(last int) {
	s.t.Helper()
	worked := s.read("worked")
	for i := 1; i <= last; i++ {
		if strings.Contains(worked, fmt.Sprintf(`{"i":%d,`, i)) {
			s.t.Fatalf("document %d was read again, though the release had come beyond %d", i, last)
		}
	}
}

package compat

import (
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"weir/internal/base/delta"
	"weir/internal/tier"
)

// The fixtures in this file have read so many files that their read histories are stored as patches. Each input file in/N
// holds the number N, which the role work signs as stored_results_test.go describes.

// patchReleases are the releases that have such fixtures.
var patchReleases = releases[8:]

// TestStoredPatchesOfCluster adds a file to those that a node has read. Only that file may be read.
func TestStoredPatchesOfCluster(t *testing.T) {
	tier.In(t, tier.Gate, tier.E2E)
	t.Parallel()
	for _, release := range inThisTier(patchReleases) {
		for name, c := range map[string]struct {
			files     int
			localCopy string // the node's own copy of the history, or of the offsets
		}{
			"watch":  {1530, "d/ledgers/p/in/*.versions"},
			"follow": {2030, "d/ledgers/p/in/*.follow/offsets"},
		} {
			t.Run(release+"-"+name, func(t *testing.T) {
				t.Parallel()
				s := unpackResultFixture(t, release+"-"+name+"-patches")
				if name == "watch" { // A followed glob does not propose a history for each new file.
					s.checkHasPatchEntry("d/log")
				} else {
					// Unpacking changes the inodes, so the tap searches all files for each that it has followed. Only one of the
					// first files and one of the last remain, to keep that short.
					for i := 2; i < c.files; i++ {
						must(t, os.Remove(s.path(fmt.Sprint("in/", i))))
					}
				}
				s.checkHasVersions("d/log.histories", 2)
				s.checkHasVersions(c.localCopy, 1)
				added := c.files + 1
				s.write(fmt.Sprint("in/", added), fmt.Sprintln(added))
				p := s.start(currentBinary, startArgs...)
				s.await("the new line", func() bool { return strings.Contains(s.read("out.txt"), byCurrent(added)) })
				s.stop(p)
				checkEachLineOnce(t, s.read("out.txt"), added, byReleaseExcept(added))
				s.checkCalls(added)
			})
		}
	}
}

// TestStoredPatchesOfRun finishes a third run, whose only new input is file 1. Its sink has an output file for each number.
func TestStoredPatchesOfRun(t *testing.T) {
	tier.In(t, tier.Gate, tier.E2E)
	t.Parallel()
	const files = 1510
	for _, release := range inThisTier(patchReleases) {
		t.Run(release, func(t *testing.T) {
			s := unpackResultFixture(t, release+"-run-patches")
			s.checkHasPatchEntry("d/run/log")
			s.checkHasVersions("d/run/log.histories", 1)
			s.checkHasVersions("d/run/ledgers/p/in/*.versions", 2)
			s.checkHasVersions("d/unfinished.files", 2)
			if logs, _ := filepath.Glob(s.path("out/.weir.*.seen-log?")); len(logs) == 0 { // A manifest alternates between two.
				t.Fatal("the fixture lacks the log of the sink's manifest")
			}
			s.wait(s.start(currentBinary, runArgs...))
			s.checkCalls(1)
			for i := 1; i <= files; i++ {
				author := "release"
				if i == 1 {
					author = "current"
				}
				got, want := s.read(fmt.Sprintf("out/%d.txt", i)), fmt.Sprintf(`{"n":"%d","by":%q}`+"\n", i, author)
				if got != want {
					t.Fatalf("out/%d.txt has %q, want %q", i, got, want)
				}
			}
		})
	}
}

// onlyMatch returns the path of the one file that matches a pattern.
func (s *sandbox) onlyMatch(pattern string) string {
	s.t.Helper()
	paths, err := filepath.Glob(s.path(pattern))
	if err != nil || len(paths) != 1 {
		s.t.Fatalf("the fixture has %d files %s, want one (%v)", len(paths), pattern, err)
	}
	return paths[0]
}

// checkHasVersions checks that the delta.File that matches a pattern has at least n versions.
func (s *sandbox) checkHasVersions(pattern string, n int) {
	s.t.Helper()
	f, err := delta.ReadFile(s.onlyMatch(pattern))
	must(s.t, err)
	if got := len(f.IDs()); got < n {
		s.t.Fatalf("the fixture's file %s has %d versions, want at least %d", pattern, got, n)
	}
}

// checkHasPatchEntry checks that a Raft log, which stores its commands in base64, has one with a patched history.
func (s *sandbox) checkHasPatchEntry(log string) {
	s.t.Helper()
	const prefix = `{"version":1,"kind":"patch_` // 27 bytes, so base64 encodes them independently of the rest
	if !strings.Contains(s.read(log), base64.StdEncoding.EncodeToString([]byte(prefix))) {
		s.t.Fatalf("the fixture's log %s has no command with patches", log)
	}
}

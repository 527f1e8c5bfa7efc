package compat

import (
	"fmt"
	"regexp"
	"slices"
	"testing"

	"weir/internal/tier"
)

// The fixtures in this file are data directories of --update, with the provenance of their results and the import lists of
// a function. They use the files "author" and "worked" like those in stored_results_test.go. Only the import lists show
// that the function uses wording.py.

// updateReleases are the releases that have such fixtures.
var updateReleases = releases[9:]

const updateFixtureLines = 20

func (s *sandbox) update() {
	s.t.Helper()
	s.wait(s.start(currentBinary, append(slices.Clone(runArgs), "--update")...))
}

// forEachUpdateFixture runs a parallel subtest on that fixture of each release.
func forEachUpdateFixture(t *testing.T, name string, test func(*testing.T, *sandbox)) {
	tier.Need(t, "python3")
	t.Parallel()
	for _, release := range inThisTier(updateReleases) {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			test(t, unpackResultFixture(t, release+"-"+name))
		})
	}
}

// TestStoredProvenanceIsNoEdit adds a line. A start over would replace the output file, and lose the mark in it.
func TestStoredProvenanceIsNoEdit(t *testing.T) {
	tier.In(t, tier.Default, tier.Gate, tier.E2E)
	tier.Slow(t)
	forEachUpdateFixture(t, "run-update", func(t *testing.T, s *sandbox) {
		const mark = "9 RELEASE\n" // An edit that keeps the size of the output is not noticed.
		s.write("out.txt", regexp.MustCompile(`(?m)^9 release\n`).ReplaceAllString(s.read("out.txt"), mark))
		s.write("in.txt", s.read("in.txt")+fmt.Sprintln(updateFixtureLines+1))
		s.update()
		checkEachLineOnce(t, s.read("out.txt"), updateFixtureLines+1, func(i int) string {
			if i == 9 {
				return mark
			}
			return byReleaseExcept(updateFixtureLines + 1)(i)
		})
		s.checkCalls(updateFixtureLines + 1)
	})
}

func TestStoredImportListShowsAnEdit(t *testing.T) {
	tier.In(t, tier.Default, tier.Gate, tier.E2E)
	tier.Slow(t)
	forEachUpdateFixture(t, "run-update", func(t *testing.T, s *sandbox) {
		s.write("wording.py", s.read("wording.py")+"# edited\n")
		s.update()
		checkEachLineOnce(t, s.read("out.txt"), updateFixtureLines, byCurrent)
	})
}

// TestStoredProvenanceShowsStaleOutput updates a directory in which a run that only adds has followed the edit of a later role.
func TestStoredProvenanceShowsStaleOutput(t *testing.T) {
	tier.In(t, tier.Default, tier.Gate, tier.E2E)
	tier.Slow(t)
	forEachUpdateFixture(t, "run-stale", func(t *testing.T, s *sandbox) {
		checkEachLineOnce(t, s.read("out.txt"), updateFixtureLines, func(i int) string { return fmt.Sprintln(i, "release?") })
		s.update()
		checkEachLineOnce(t, s.read("out.txt"), updateFixtureLines, byRelease)
		s.checkCalls()
	})
}

// TestStoredStartOver finishes an update that was killed while it started over, with only the call for line 1 open.
func TestStoredStartOver(t *testing.T) {
	tier.In(t, tier.Default, tier.Gate, tier.E2E)
	tier.Slow(t)
	forEachUpdateFixture(t, "run-restart", func(t *testing.T, s *sandbox) {
		s.update()
		checkEachLineOnce(t, s.read("out.txt"), updateFixtureLines, byReleaseExcept(1))
		s.checkCalls(1)
	})
}

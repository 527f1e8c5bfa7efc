package compat

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"weir/internal/tier"
)

// The fixtures in this file have the bytes and arrays that two JavaScript functions have returned. A third function describes
// those as text. The fixtures use the files ".author" and "worked" like those in stored_results_test.go.

// bufferReleases are the releases that have such fixtures.
var bufferReleases = releases[12:]

// TestStoredBuffersInJournal finishes a run in which no result had reached the third function.
func TestStoredBuffersInJournal(t *testing.T) {
	tier.In(t, tier.Gate, tier.E2E)
	tier.Need(t, "node")
	t.Parallel()
	for _, release := range inThisTier(bufferReleases) {
		t.Run(release, func(t *testing.T) {
			s := unpackResultFixture(t, release+"-run-buffers-journal")
			if out := s.read("out.txt"); out != "" {
				t.Fatalf("the fixture's results have reached the sink: it has %q", out)
			}
			s.describeStoredBuffers()
		})
	}
}

// TestStoredBuffersInDeadLetterAndResponses replays a dead letter of the third function. It then starts over, which only the
// stored responses survive.
func TestStoredBuffersInDeadLetterAndResponses(t *testing.T) {
	tier.In(t, tier.Gate, tier.E2E)
	tier.Need(t, "node")
	t.Parallel()
	for _, release := range inThisTier(bufferReleases) {
		t.Run(release, func(t *testing.T) {
			s := unpackResultFixture(t, release+"-run-buffers-remember")
			if letters := listDeadLetters(s, "--data-dir", "d"); len(letters) != 1 || !strings.Contains(letters[0].Reason, "a bad row") {
				t.Fatalf("the dead letters are %+v, want that of the bad row", letters)
			}
			s.describeStoredBuffers("--replay-dead")
			s.describeStoredBuffers("--from-start")
		})
	}
}

// describeStoredBuffers checks that a run gets the release's values with their kinds and shapes, and makes none of them again.
func (s *sandbox) describeStoredBuffers(flags ...string) {
	s.t.Helper()
	const lines = 20
	s.wait(s.start(currentBinary, slices.Concat(runArgs, flags)...))
	checkEachLineOnce(s.t, s.read("out.txt"), lines, func(i int) string {
		return fmt.Sprintf("%d release release Buffer()[255,0,%[1]d] Float32Array(2,2)[%[1]d,0,0.5,255] Int16Array(4)[%d,0,1,510]\n", i, 2*i)
	})
	s.checkCalls()
}

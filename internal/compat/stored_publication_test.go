package compat

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"weir/internal/tier"
)

// The fixtures in this file have slices of a table, an output for each input, and publications that a kill has interrupted.
// They use the files "author" and "worked" like those in stored_results_test.go.

// publicationReleases are the releases that have such fixtures.
var publicationReleases = releases[10:]

// TestStoredPublication finishes runs with four output files, of which the release had published only some.
func TestStoredPublication(t *testing.T) {
	tier.In(t, tier.Default, tier.Gate, tier.E2E)
	tier.Slow(t)
	t.Parallel()
	const files = 4
	for fixture, c := range map[string]struct {
		unpublished int // an output that is old or missing in the fixture
		calls       []int
	}{
		"run-publication":       {unpublished: 3},
		"run-input-publication": {unpublished: 4},
		"run-inputs":            {unpublished: 1, calls: []int{1}},
	} {
		for _, release := range inThisTier(publicationReleases) {
			t.Run(release+"-"+fixture, func(t *testing.T) {
				t.Parallel()
				s := unpackResultFixture(t, release+"-"+fixture)
				output := func(i int) string { return s.read(fmt.Sprintf("out/%d.txt", i)) }
				if text := output(c.unpublished); strings.Contains(text, "release") {
					t.Fatalf("the fixture has already published %q", text)
				}
				s.wait(s.start(currentBinary, runArgs...))
				for i := 1; i <= files; i++ {
					want := byRelease(i)
					if slices.Contains(c.calls, i) {
						want = byCurrent(i)
					} else if fixture == "run-publication" {
						want = fmt.Sprintf(`{"n":"%d","by":"release"}`+"\n", i)
					}
					if got := output(i); got != want {
						t.Errorf("output %d has %q, want %q", i, got, want)
					}
				}
				if names, _ := filepath.Glob(s.path("out/*.txt")); len(names) != files {
					t.Errorf("the outputs are %q, want %d", names, files)
				}
				s.checkCalls(c.calls...)
			})
		}
	}
}

// TestStoredSlices finishes a run over four slices of ten rows. Only the last two are in the journal, and row 15 is a dead letter.
func TestStoredSlices(t *testing.T) {
	if _, err := exec.LookPath("python-with-pyarrow"); err != nil {
		t.Skip("python-with-pyarrow is missing: run .ci/tables")
	}
	const rows, unfinishedRows = 40, 20
	for _, release := range publicationReleases {
		t.Run(release, func(t *testing.T) {
			s := unpackResultFixture(t, release+"-run-slices")
			s.write("bad", "")
			s.wait(s.start(currentBinary, append(slices.Clone(runArgs), "--max-dead=1")...))
			must(t, os.Remove(s.path("bad")))
			s.wait(s.start(currentBinary, append(slices.Clone(runArgs), "--replay-dead")...))
			s.write("read.yaml", "pipeline: read\ngraph: in -> out\nroles: {in: {tap: {file: out.parquet}}, out: {sink: stdout}}\n")
			checkEachLineOnce(t, s.run(currentBinary, "run", "read.yaml"), rows, func(i int) string {
				author := "release"
				if i <= unfinishedRows {
					author = "current"
				}
				return fmt.Sprintf(`{"n":%d,"by":%q}`+"\n", i, author)
			})
		})
	}
}

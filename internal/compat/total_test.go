package compat

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"weir/internal/tier"
	"weir/node/api"
)

// The second run of these fixtures was killed half way, with lines in a file and totals in a table. Those of 0.4.0 have no stored plan.

const (
	// rejectedByPlan is a reason that only a stored plan can give.
	rejectedByPlan = "role sums has another aggregate.by"
	// rejectedByHashes is the reason in a data directory without a stored plan.
	rejectedByHashes = "run the earlier file"
)

// TestStoredTotalOfRun finishes the second run of weir run, and adds a third.
func TestStoredTotalOfRun(t *testing.T) {
	tier.Slow(t)
	tier.Need(t, "sqlite3")
	t.Parallel()
	for _, release := range stateReleases {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			s := unpack(t, release+"-run-total")
			s.checkInFlight()
			if !slices.Contains(resultReleases, release) {
				s.refusesOtherSums(rejectedByHashes, "run", "other.yaml", "--data-dir", "d")
			}
			s.wait(s.start(current, runPipeline...))
			s.hasTotals(documents)
			s.readNoneAgain(documents / 4)

			s.refusesOtherSums(rejectedByPlan, "run", "other.yaml", "--data-dir", "d")
			s.write("in.txt", s.read("in.txt")+document(documents+1)+"\n")
			s.wait(s.start(current, runPipeline...))
			s.hasTotals(documents + 1)
		})
	}
}

// TestStoredTotalOfCluster finishes the second run of a schedule, and triggers a third.
func TestStoredTotalOfCluster(t *testing.T) {
	tier.Slow(t)
	tier.Need(t, "sqlite3")
	t.Parallel()
	for _, release := range stateReleases {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			s := unpack(t, release+"-start-total")
			s.checkInFlight()
			p := s.start(current, slices.Concat(startNode, []string{"--role", "sums", "--role", "table"})...)
			s.awaitScheduledRuns()
			s.hasTotals(documents)
			s.readNoneAgain(documents / 4)

			s.refusesOtherSums(rejectedByPlan, "apply", "other.yaml")
			s.write("in.txt", s.read("in.txt")+document(documents+1)+"\n")
			s.run(current, "trigger", "p", "--wait")
			s.stop(p)
			s.hasTotals(documents + 1)
		})
	}
}

// TestStoredPlan gives the current program an edited file before it has seen the original, of which it would store a plan itself.
// So only the release's plan can name the edit.
func TestStoredPlan(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	for _, release := range resultReleases {
		t.Run(release+"-run", func(t *testing.T) {
			t.Parallel()
			s := unpack(t, release+"-run-total")
			s.refusesOtherSums(rejectedByPlan, "run", "other.yaml", "--data-dir", "d")
		})
		t.Run(release+"-start", func(t *testing.T) {
			t.Parallel()
			s := unpack(t, release+"-start-total")
			p := s.start(current, "start", "--listen", "127.0.0.1:0", "--secret-file", "secret", "--data-dir", "d")
			s.await("a leader", func() bool { return state(s) != "" })
			s.refusesOtherSums(rejectedByPlan, "apply", "other.yaml")
			s.stop(p)
		})
	}
}

// awaitScheduledRuns waits until the cluster has a leader, and all runs of the one pipeline have ended.
func (s *site) awaitScheduledRuns() {
	s.t.Helper()
	s.await("the end of the scheduled runs", func() bool {
		st := s.status(current)
		return st.Quorum && len(st.Pipelines) == 1 && st.Pipelines[0].Schedule != nil &&
			!slices.ContainsFunc(st.Pipelines[0].Schedule.Runs, func(r api.Run) bool { return !r.Ended() })
	})
}

// checkInFlight checks that the file has lines behind the tap's position, and that the table has only the first run.
func (s *site) checkInFlight() {
	s.t.Helper()
	out := s.read("out.txt")
	if strings.Contains(out, document(documents/2)) || !strings.Contains(out, document(documents*7/10)) {
		s.t.Fatal("the fixture is not of a run that was killed half way")
	}
	s.hasRows(documents / 5)
}

// hasTotals checks that the file and the table are those of one run over so many documents.
func (s *site) hasTotals(n int) {
	s.t.Helper()
	eachOnce(s.t, s.read("out.txt"), n, func(i int) string { return document(i) + "\n" })
	s.hasRows(n)
}

func (s *site) hasRows(n int) {
	s.t.Helper()
	var counts, sums [7]int
	for i := 1; i <= n; i++ {
		counts[i%7]++
		sums[i%7] += i
	}
	var want strings.Builder
	for k := range counts {
		fmt.Fprintf(&want, "%d|%d|%d\n", k, counts[k], sums[k])
	}
	if got := s.run("sqlite3", "out.db", "SELECT k, n, sum FROM t ORDER BY k"); got != want.String() {
		s.t.Errorf("the table has\n%swant the totals of %d documents:\n%s", got, n, &want)
	}
}

// refusesOtherSums checks that a command refuses the file other.yaml, which has another aggregate.
func (s *site) refusesOtherSums(words string, args ...string) {
	s.t.Helper()
	s.write("other.yaml", strings.Replace(s.read("p.yaml"), ".i % 7", ".i % 8", 1))
	cmd := s.command(current, args...)
	out, _ := cmd.CombinedOutput() // The exit code tells more.
	if code := cmd.ProcessState.ExitCode(); code != 78 || !strings.Contains(string(out), words) {
		s.t.Errorf("%s has exit code %d, want 78 and %q:\n%s", cmd, code, words, out)
	}
}

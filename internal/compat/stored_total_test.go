package compat

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"weir/internal/tier"
	"weir/node/api"
)

// In the fixtures of this file, an earlier release was killed halfway through its second run, with lines in a file and
// totals in a table. The fixtures of release 0.4.0 have no stored plan.

const (
	// rejectedByPlan is an error message that requires a stored plan.
	rejectedByPlan = "role sums has a different aggregate.by"
	// rejectedByHashes is the error message for a data directory without a stored plan.
	rejectedByHashes = "run the earlier file"
)

// TestStoredTotalOfRun finishes the second run of weir run, and adds a third.
func TestStoredTotalOfRun(t *testing.T) {
	tier.In(t, tier.Gate, tier.E2E)
	tier.Need(t, "sqlite3")
	t.Parallel()
	for _, release := range inThisTier(stateReleases) {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			s := unpackFixture(t, release+"-run-total")
			s.checkInFlight()
			if !slices.Contains(resultReleases, release) {
				s.checkOtherSumsRejected(rejectedByHashes, "run", "other.yaml", "--data-dir", "d", "--resume")
			}
			s.wait(s.start(currentBinary, runArgs...))
			s.checkTotals(numDocuments)
			s.checkNotReread(numDocuments / 4)

			s.checkOtherSumsRejected(rejectedByPlan, "run", "other.yaml", "--data-dir", "d", "--resume")
			s.write("in.txt", s.read("in.txt")+document(numDocuments+1)+"\n")
			s.wait(s.start(currentBinary, runArgs...))
			s.checkTotals(numDocuments + 1)
		})
	}
}

// TestStoredTotalOfCluster finishes the second run of a schedule, and triggers a third.
func TestStoredTotalOfCluster(t *testing.T) {
	tier.In(t, tier.Gate, tier.E2E)
	tier.Need(t, "sqlite3")
	t.Parallel()
	for _, release := range inThisTier(stateReleases) {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			s := unpackFixture(t, release+"-start-total")
			s.checkInFlight()
			p := s.start(currentBinary, slices.Concat(startArgs, []string{"--role", "sums", "--role", "table"})...)
			s.awaitScheduledRuns()
			s.checkTotals(numDocuments)
			s.checkNotReread(numDocuments / 4)

			s.checkOtherSumsRejected(rejectedByPlan, "apply", "other.yaml")
			s.write("in.txt", s.read("in.txt")+document(numDocuments+1)+"\n")
			s.run(currentBinary, "trigger", "p", "--wait")
			s.stop(p)
			s.checkTotals(numDocuments + 1)
		})
	}
}

// TestStoredPlan gives the current program an edited file first. Had it seen the original, it would have stored a
// plan of its own. So only the release's stored plan can identify the edit.
func TestStoredPlan(t *testing.T) {
	tier.In(t, tier.Default, tier.Gate, tier.E2E)
	tier.Slow(t)
	t.Parallel()
	for _, release := range inThisTier(resultReleases) {
		t.Run(release+"-run", func(t *testing.T) {
			t.Parallel()
			s := unpackFixture(t, release+"-run-total")
			s.checkOtherSumsRejected(rejectedByPlan, "run", "other.yaml", "--data-dir", "d", "--resume")
		})
		t.Run(release+"-start", func(t *testing.T) {
			t.Parallel()
			s := unpackFixture(t, release+"-start-total")
			p := s.start(currentBinary, "start", "--listen", "127.0.0.1:0", "--secret-file", "secret", "--data-dir", "d")
			s.await("a leader", func() bool { return pipelineState(s) != "" })
			s.checkOtherSumsRejected(rejectedByPlan, "apply", "other.yaml")
			s.stop(p)
		})
	}
}

// awaitScheduledRuns waits until the cluster has a leader, and all runs of the only pipeline have ended.
func (s *sandbox) awaitScheduledRuns() {
	s.t.Helper()
	s.await("the end of the scheduled runs", func() bool {
		st := s.status(currentBinary)
		return st.Quorum && len(st.Pipelines) == 1 && st.Pipelines[0].Schedule != nil &&
			!slices.ContainsFunc(st.Pipelines[0].Schedule.Runs, func(r api.Run) bool { return !r.Ended() })
	})
}

// checkInFlight checks that the file has lines after the tap's position, and that the table reflects only the first
// run.
func (s *sandbox) checkInFlight() {
	s.t.Helper()
	out := s.read("out.txt")
	if strings.Contains(out, document(numDocuments/2)) || !strings.Contains(out, document(numDocuments*7/10)) {
		s.t.Fatal("the fixture is not of a run that was killed half way")
	}
	s.checkRows(numDocuments / 5)
}

// checkTotals checks that the file and the table equal the result of a single run over n documents.
func (s *sandbox) checkTotals(n int) {
	s.t.Helper()
	checkEachLineOnce(s.t, s.read("out.txt"), n, func(i int) string { return document(i) + "\n" })
	s.checkRows(n)
}

func (s *sandbox) checkRows(n int) {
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

// checkOtherSumsRejected checks that a command rejects the file other.yaml, which has a different aggregate.
func (s *sandbox) checkOtherSumsRejected(reason string, args ...string) {
	s.t.Helper()
	s.write("other.yaml", strings.Replace(s.read("p.yaml"), ".i % 7", ".i % 8", 1))
	cmd := s.command(currentBinary, args...)
	out, _ := cmd.CombinedOutput() // The exit code is checked instead.
	if code := cmd.ProcessState.ExitCode(); code != 78 || !strings.Contains(string(out), reason) {
		s.t.Errorf("%s has exit code %d, want 78 and %q:\n%s", cmd, code, reason, out)
	}
}

package compat

import (
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"weir/internal/tier"
)

// The fixtures of this file store results that must not be computed, or written, a second time. Their input is the numbers from 1 on.
// The role work appends the word in the file author to each number, and logs the number in the file worked. The release had the word
// "release", and the current program gets "current", so each output shows which of them has computed it.

// resultReleases are those that have such fixtures, and a stored plan.
var resultReleases = releases[4:]

// TestStoredAnswers appends the release's input once more, and one new line. Only the new line may cost a call. The appended records
// have new IDs, so neither a journal nor a receipt can stand in for the remembered answers.
func TestStoredAnswers(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const lines = 20
	readNewInput := map[string]func(*site){
		"run": func(s *site) { s.wait(s.start(current, runPipeline...)) },
		"start": func(s *site) {
			p := s.start(current, startNode...)
			s.awaitScheduledRuns()
			s.run(current, "trigger", "p", "--wait")
			s.stop(p)
		},
	}
	for _, release := range resultReleases {
		for subcommand, read := range readNewInput {
			t.Run(release+"-"+subcommand, func(t *testing.T) {
				t.Parallel()
				s := unpackSigned(t, release+"-"+subcommand+"-answers")
				before := s.read("out.txt")
				eachOnce(t, before, lines, byRelease)
				s.write("in.txt", strings.Repeat(s.read("in.txt"), 2)+fmt.Sprintln(lines+1))
				read(s)
				eachOnce(t, strings.TrimPrefix(s.read("out.txt"), before), lines+1, byReleaseExcept(lines+1))
				s.checkCalls(lines + 1)
			})
		}
	}
}

// TestStoredJournal finishes runs in which a slow role had computed all outputs, and none had reached the sink.
func TestStoredJournal(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const lines = 40
	finishRun := map[string]func(*site){
		"run": func(s *site) { s.wait(s.start(current, runPipeline...)) },
		"start": func(s *site) {
			p := s.start(current, slices.Concat(startNode, []string{"--role", "gate"})...)
			s.await("the pipeline to finish", func() bool { return state(s) == "finished" })
			s.stop(p)
		},
	}
	for _, release := range resultReleases {
		for subcommand, finish := range finishRun {
			t.Run(release+"-"+subcommand, func(t *testing.T) {
				t.Parallel()
				s := unpackSigned(t, release+"-"+subcommand+"-journal")
				if out := s.read("out.txt"); out != "" {
					t.Fatalf("the fixture's outputs are not only in its journal: the sink has %q", out)
				}
				finish(s)
				eachOnce(t, s.read("out.txt"), lines, byRelease)
				s.checkCalls()
			})
		}
	}
}

// TestStoredReceipts finishes a run whose checkpoint is before line 1, and whose other lines are acked. The tap must send only line 1.
func TestStoredReceipts(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	const lines = 20
	for _, release := range resultReleases {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			s := unpackSigned(t, release+"-run-receipts")
			eachOnce(t, s.read("out.txt"), lines-1, func(i int) string { return byRelease(i + 1) })
			must(t, os.RemoveAll(s.path("d/answers"))) // The journal would hide a line that is sent again.
			s.wait(s.start(current, runPipeline...))
			eachOnce(t, s.read("out.txt"), lines, byReleaseExcept(1))
			s.checkCalls(1)
		})
	}
}

// TestStoredProgressChain finishes a run whose table sink has its progress in a chain of rows. The fixture has neither receipts nor a
// journal, so every line gets a second result. The table's unique key would accept that, and only the chain makes the sink drop it.
func TestStoredProgressChain(t *testing.T) {
	tier.Slow(t)
	tier.Need(t, "sqlite3")
	t.Parallel()
	const lines, minChainRows = 4000, 3
	for _, release := range resultReleases {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			s := unpackSigned(t, release+"-run-chain")
			query := func(sql string) string { return s.run("sqlite3", "out.db", sql) }
			if chain := strings.Fields(query("SELECT source FROM weir_seen WHERE length(seen) > 0")); len(chain) < minChainRows {
				t.Fatalf("the fixture has the progress rows %q, want at least %d", chain, minChainRows)
			}
			stored := make(map[string]bool)
			for row := range strings.Lines(query("SELECT body FROM t")) {
				stored[row] = true
			}
			s.wait(s.start(current, runPipeline...))
			eachOnce(t, query("SELECT body FROM t"), lines, func(i int) string {
				if stored[byRelease(i)] {
					return byRelease(i)
				}
				return byCurrent(i)
			})
			eachOnce(t, s.read("worked"), lines, func(i int) string { return fmt.Sprintln(i) })
		})
	}
}

// unpackSigned unpacks a fixture of this file for the current program.
func unpackSigned(t *testing.T, name string) *site {
	s := unpackWithReceipts(t, name)
	s.write("author", "current\n")
	return s
}

func byRelease(i int) string { return fmt.Sprintln(i, "release") }
func byCurrent(i int) string { return fmt.Sprintln(i, "current") }

// byReleaseExcept returns the outputs of a run in which the current program has computed only one line.
func byReleaseExcept(computed int) func(int) string {
	return func(i int) string {
		if i == computed {
			return byCurrent(i)
		}
		return byRelease(i)
	}
}

// checkCalls checks that the role work was called for exactly these lines.
func (s *site) checkCalls(lines ...int) {
	s.t.Helper()
	var want []string
	for _, i := range lines {
		want = append(want, strconv.Itoa(i))
	}
	if got := strings.Fields(s.read("worked")); !slices.Equal(got, want) {
		s.t.Errorf("role work was called for the lines %v, want %v", got, want)
	}
}

package compat

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"

	"weir/internal/tier"
)

// The fixtures in this file are data directories from earlier releases with results that must not be computed or
// written again. Their input is the numbers from 1 up. The role work appends the word in the file "author" to each
// number, and logs the number in the file "worked". That word was "release" for the release, and is "current" for the
// current program, so each output shows which of the two computed it. From 0.12.0 on the file is ".author", because a change to a
// visible file that a role has read is an edit.

// resultReleases are the releases that have such fixtures, and that store a plan.
var resultReleases = releases[4:]

// TestStoredResponseCache appends the release's input a second time, plus one new line. Only the new line may cause a
// call. The appended records have new IDs, so neither an output journal nor an ack receipt can substitute for the
// cached responses.
func TestStoredResponseCache(t *testing.T) {
	tier.In(t, tier.Default, tier.Gate, tier.E2E)
	tier.Slow(t)
	t.Parallel()
	const lines = 20
	readNewInput := map[string]func(*sandbox){
		"run": func(s *sandbox) { s.wait(s.start(currentBinary, runArgs...)) },
		"start": func(s *sandbox) {
			p := s.start(currentBinary, startArgs...)
			s.awaitScheduledRuns()
			s.run(currentBinary, "trigger", "p", "--wait")
			s.stop(p)
		},
	}
	for _, release := range inThisTier(resultReleases) {
		for subcommand, read := range readNewInput {
			t.Run(release+"-"+subcommand, func(t *testing.T) {
				t.Parallel()
				s := unpackResultFixture(t, release+"-"+subcommand+"-answers")
				before := s.read("out.txt")
				checkEachLineOnce(t, before, lines, byRelease)
				s.write("in.txt", strings.Repeat(s.read("in.txt"), 2)+fmt.Sprintln(lines+1))
				read(s)
				checkEachLineOnce(t, strings.TrimPrefix(s.read("out.txt"), before), lines+1, byReleaseExcept(lines+1))
				s.checkCalls(lines + 1)
			})
		}
	}
}

// TestStoredFunctionResponses starts over with one more line. The release has stored the responses of a Python function
// and of a JavaScript function, so only the new line may reach them, even if their runners and an interpreter
// have changed.
func TestStoredFunctionResponses(t *testing.T) {
	tier.In(t, tier.Default, tier.Gate, tier.E2E)
	tier.Slow(t)
	tier.Need(t, "python3", "node")
	t.Parallel()
	const lines = 20
	for _, release := range inThisTier(releases[8:]) {
		t.Run(release, func(t *testing.T) {
			s := unpackResultFixture(t, release+"-run-function")
			s.write("p.yaml", strings.Replace(s.read("p.yaml"), "work.py:sign',", "work.py:sign', interpreter: [python3, -B],", 1))
			s.write("in.txt", s.read("in.txt")+fmt.Sprintln(lines+1))
			s.wait(s.start(currentBinary, append(slices.Clone(runArgs), "--from-start")...))
			outputs := make(map[string]string)
			for line := range strings.Lines(s.read("out.txt")) {
				language, output, _ := strings.Cut(line, " ")
				outputs[language] += output
			}
			checkEachLineOnce(t, outputs["python"], lines+1, byReleaseExcept(lines+1))
			checkEachLineOnce(t, outputs["js"], lines+1, byReleaseExcept(lines+1))
		})
	}
}

// TestStoredEndpointResponses starts over with one more document. The release has stored the responses to requests
// that it built with `body`, so only the new document may get a response from the current server.
func TestStoredEndpointResponses(t *testing.T) {
	tier.In(t, tier.Gate, tier.E2E)
	t.Parallel()
	const lines, endpointAddr = 20, "127.0.7.1:17480" // The address is fixed, because the keys of the responses cover it.
	for _, release := range inThisTier(releases[6:]) {
		t.Run(release, func(t *testing.T) {
			s := unpackResultFixture(t, release+"-run-endpoint")
			listener, err := net.Listen("tcp", endpointAddr)
			must(t, err)
			server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(respondAsCurrent)}}
			server.Start()
			defer server.Close()
			s.write("in.txt", s.read("in.txt")+fmt.Sprintf("{\"i\":%d}\n", lines+1))
			s.wait(s.start(currentBinary, append(slices.Clone(runArgs), "--from-start")...))
			checkEachLineOnce(t, s.read("out.txt"), lines+1, byReleaseExcept(lines+1))
		})
	}
}

func respondAsCurrent(w http.ResponseWriter, r *http.Request) {
	var request struct{ Number int }
	if err := json.NewDecoder(r.Body).Decode(&request); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	fmt.Fprintf(w, `{"text":"%d current"}`, request.Number)
}

// TestStoredFullBackup restores a full backup, and appends the release's input a second time, plus one new line. The output
// of role work shows the restored position and responses. That of a dedupe shows its keys, and the dead letter.
func TestStoredFullBackup(t *testing.T) {
	tier.In(t, tier.Gate, tier.E2E)
	t.Parallel()
	const lines = 20
	for _, release := range inThisTier(releases[6:]) {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			s := unpackResultFixture(t, release+"-full-backup")
			before := s.read("out.txt")
			s.run(currentBinary, "cluster", "restore", "backup", "--data-dir", "d")
			s.write("in.txt", strings.Repeat(s.read("in.txt"), 2)+fmt.Sprintln(lines+1))
			p := s.start(currentBinary, slices.Concat(startArgs, []string{"--role", "step", "--role", "check", "--role", "unique"})...)
			s.await("the last line", func() bool { return strings.Contains(s.read("out.txt"), byCurrent(lines+1)) })
			s.run(currentBinary, "dead", "replay", "--all", "p")
			s.stop(p)
			checkEachLineOnce(t, strings.TrimPrefix(s.read("out.txt"), before), lines+1, byReleaseExcept(lines+1))
			s.checkCalls(lines + 1)
			checkEachLineOnce(t, s.read("unique.txt"), lines+1, func(i int) string { return fmt.Sprintln(i) })
		})
	}
}

// TestStoredReadHistory restores the full backup of a followed glob. Only the line of a new file may be read.
func TestStoredReadHistory(t *testing.T) {
	tier.In(t, tier.Gate, tier.E2E)
	t.Parallel()
	const lines = 20
	for _, release := range inThisTier(releases[7:]) {
		t.Run(release, func(t *testing.T) {
			s := unpackResultFixture(t, release+"-glob-backup")
			s.run(currentBinary, "cluster", "restore", "backup", "--data-dir", "d")
			s.write("part.ac", fmt.Sprintln(lines+1))
			p := s.start(currentBinary, startArgs...)
			s.await("the last line", func() bool { return strings.Contains(s.read("out.txt"), byCurrent(lines+1)) })
			s.stop(p)
			checkEachLineOnce(t, s.read("out.txt"), lines+1, byReleaseExcept(lines+1))
			s.checkCalls(lines + 1)
		})
	}
}

// TestStoredDocument replays a dead letter that is a marked document, to a role that would call its program for each line
// of other text.
func TestStoredDocument(t *testing.T) {
	tier.In(t, tier.Gate, tier.E2E)
	tier.Need(t, "jq")
	t.Parallel()
	for _, release := range inThisTier(releases[7:]) {
		t.Run(release, func(t *testing.T) {
			s := unpackResultFixture(t, release+"-run-document")
			s.wait(s.start(currentBinary, append(slices.Clone(runArgs), "--replay-dead")...))
			if got := strings.TrimSpace(s.read("out.txt")); got != "2" {
				t.Errorf("the calls had %q lines, want one call with 2", got)
			}
		})
	}
}

// TestStoredSideEffects resumes a run with `idempotent: false`, in which all calls but the first had finished, and no
// output had reached the sink. Even an edit of the program must not repeat those calls.
func TestStoredSideEffects(t *testing.T) {
	tier.In(t, tier.Gate, tier.E2E)
	t.Parallel()
	const lines = 20
	for _, release := range inThisTier(releases[6:]) {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			s := unpackResultFixture(t, release+"-run-side-effects")
			if out := s.read("out.txt"); out != "" {
				t.Fatalf("the fixture's sink has %q, want nothing", out)
			}
			s.write("work.sh", s.read("work.sh")+"# edited\n")
			s.wait(s.start(currentBinary, resumeArgs...))
			checkEachLineOnce(t, s.read("out.txt"), lines, byReleaseExcept(1))
			s.checkCalls(1)
		})
	}
}

// TestStoredJournal finishes runs in which a slow role had journaled all its outputs, but none had reached the sink.
func TestStoredJournal(t *testing.T) {
	tier.In(t, tier.Gate, tier.E2E)
	t.Parallel()
	const lines = 40
	finishRun := map[string]func(*sandbox){
		"run": func(s *sandbox) { s.wait(s.start(currentBinary, resumeArgs...)) },
		"start": func(s *sandbox) {
			p := s.start(currentBinary, slices.Concat(startArgs, []string{"--role", "gate"})...)
			s.await("the pipeline to finish", func() bool { return pipelineState(s) == "finished" })
			s.stop(p)
		},
	}
	for _, release := range inThisTier(resultReleases) {
		for subcommand, finish := range finishRun {
			t.Run(release+"-"+subcommand, func(t *testing.T) {
				t.Parallel()
				s := unpackResultFixture(t, release+"-"+subcommand+"-journal")
				if out := s.read("out.txt"); out != "" {
					t.Fatalf("the fixture's outputs are not only in its journal: the sink has %q", out)
				}
				finish(s)
				checkEachLineOnce(t, s.read("out.txt"), lines, byRelease)
				s.checkCalls()
			})
		}
	}
}

// TestStoredReceipts finishes a run whose checkpoint is before line 1, while all other lines have ack receipts. The
// tap must send only line 1.
func TestStoredReceipts(t *testing.T) {
	tier.In(t, tier.Gate, tier.E2E)
	t.Parallel()
	const lines = 20
	for _, release := range inThisTier(resultReleases) {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			s := unpackResultFixture(t, release+"-run-receipts")
			checkEachLineOnce(t, s.read("out.txt"), lines-1, func(i int) string { return byRelease(i + 1) })
			must(t, os.RemoveAll(s.path("d/answers"))) // The output journal would hide a line that is sent again.
			s.wait(s.start(currentBinary, runArgs...))
			checkEachLineOnce(t, s.read("out.txt"), lines, byReleaseExcept(1))
			s.checkCalls(1)
		})
	}
}

// TestStoredProgressChain finishes a run whose table sink stores its progress in a chain of rows. The fixture has
// neither ack receipts nor an output journal, so every line gets a second result. The table's unique key would accept
// that result, so only the chain can make the sink drop it.
func TestStoredProgressChain(t *testing.T) {
	tier.In(t, tier.Gate, tier.E2E)
	tier.Need(t, "sqlite3")
	t.Parallel()
	const lines, minChainRows = 4000, 3
	for _, release := range inThisTier(resultReleases) {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			s := unpackResultFixture(t, release+"-run-chain")
			query := func(sql string) string { return s.run("sqlite3", "out.db", sql) }
			if chain := strings.Fields(query("SELECT source FROM weir_seen WHERE length(seen) > 0")); len(chain) < minChainRows {
				t.Fatalf("the fixture has the progress rows %q, want at least %d", chain, minChainRows)
			}
			stored := make(map[string]bool)
			for row := range strings.Lines(query("SELECT body FROM t")) {
				stored[row] = true
			}
			s.wait(s.start(currentBinary, runArgs...))
			checkEachLineOnce(t, query("SELECT body FROM t"), lines, func(i int) string {
				if stored[byRelease(i)] {
					return byRelease(i)
				}
				return byCurrent(i)
			})
			checkEachLineOnce(t, s.read("worked"), lines, func(i int) string { return fmt.Sprintln(i) })
		})
	}
}

// TestStoredFileBatch finishes a batch of six files above record-max, which travel by reference. The release had
// finished the odd ones, and made a dead letter of the second. The output of the third is then deleted.
func TestStoredFileBatch(t *testing.T) {
	tier.In(t, tier.Gate, tier.E2E)
	t.Parallel()
	for _, release := range inThisTier(releases[5:]) {
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			wantCalls := []string{"2", "3", "4", "6"}
			// Release 0.6.0 has no file table. Its tap position contains a digest of the files' inodes, which unpacking changes, so
			// the batch is read again. The second file is processed both as input and as a dead letter.
			if release == "0.6.0" {
				wantCalls = []string{"1", "2", "2", "3", "4", "5", "6"}
			}
			s := unpackResultFixture(t, release+"-run-files")
			if letters := listDeadLetters(s, "--data-dir", "d"); len(letters) != 1 || !strings.Contains(letters[0].Reason, "a bad file") {
				t.Fatalf("the dead letters are %+v, want that of the bad file", letters)
			}
			must(t, os.Remove(s.path("out/3.txt")))
			s.wait(s.start(currentBinary, append(slices.Clone(runArgs), "--replay-dead", "--redo-missing")...))
			for i := 1; i <= 6; i++ {
				name, firstLine := fmt.Sprintf("%d.txt", i), byRelease(i)
				if slices.Contains(wantCalls, strconv.Itoa(i)) {
					firstLine = byCurrent(i)
				}
				if got, want := s.read("out/"+name), firstLine+s.read("in/"+name); got != want {
					t.Errorf("out/%s has %d bytes and starts with %.12q, want %d and %.12q", name, len(got), got, len(want), want)
				}
			}
			if worked := slices.Sorted(strings.FieldsSeq(s.read("worked"))); !slices.Equal(worked, wantCalls) {
				t.Errorf("role work was called for the files %v, want %v", worked, wantCalls)
			}
			if left := listDeadLetters(s, "--data-dir", "d"); len(left) > 0 {
				t.Errorf("dead letters are left after the replay: %+v", left)
			}
		})
	}
}

// TestStoredBreakerState finishes a run that was killed during an outage, after its first ten lines. Release 0.6.0 stored
// the breaker's state in a file, which must not turn any line into a dead letter now that the outage is over.
func TestStoredBreakerState(t *testing.T) {
	tier.In(t, tier.E2E)
	t.Parallel()
	const lines, linesBeforeOutage = 40, 10
	s := unpackResultFixture(t, "0.6.0-run-breaker")
	if s.read("d/run/breaker-p.work.json") == "" {
		t.Fatal("the fixture lacks the breaker's state file")
	}
	s.wait(s.start(currentBinary, runArgs...))
	checkEachLineOnce(t, s.read("out.txt"), lines, func(i int) string {
		if i <= linesBeforeOutage {
			return byRelease(i)
		}
		return byCurrent(i)
	})
}

// unpackResultFixture unpacks a fixture of this file, and prepares it for the current program.
func unpackResultFixture(t *testing.T, name string) *sandbox {
	s := unpackWithReceipts(t, name)
	s.write("author", "current\n")
	s.write(".author", "current\n")
	return s
}

func byRelease(i int) string { return fmt.Sprintln(i, "release") }
func byCurrent(i int) string { return fmt.Sprintln(i, "current") }

// byReleaseExcept returns the expected outputs of a run in which the current program computed only one line.
func byReleaseExcept(computed int) func(int) string {
	return func(i int) string {
		if i == computed {
			return byCurrent(i)
		}
		return byRelease(i)
	}
}

// checkCalls checks that the role work was called for exactly these lines.
func (s *sandbox) checkCalls(lines ...int) {
	s.t.Helper()
	var want []string
	for _, i := range lines {
		want = append(want, strconv.Itoa(i))
	}
	if got := strings.Fields(s.read("worked")); !slices.Equal(got, want) {
		s.t.Errorf("role work was called for the lines %v, want %v", got, want)
	}
}

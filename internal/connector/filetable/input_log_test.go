package filetable

import (
	"errors"
	"os"
	"testing"
)

// TestInputLogAfterTruncation cuts a log at each byte, as a power failure might. What remains must be a prefix of the entries, and a
// later entry must be readable.
func TestInputLogAfterTruncation(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	table := New(t.TempDir(), "p", "")
	log, err := table.CreateLog("in", LogHeader{Gen: 1, Sinks: []string{"out"}})
	must(err)
	header, err := os.ReadFile(table.logPath("in"))
	must(err)
	const path = "in/\xff\n.jsonl"
	must(errors.Join(log.AppendBegin(LoggedInput{Path: path, FirstSeq: 5}, nil), log.AppendEnd(0, 10, 1), log.AppendAck(0),
		log.AppendFinish(0, "out", false), log.Close()))
	complete, err := os.ReadFile(table.logPath("in"))
	must(err)

	previous := 0
	for size := len(header); size <= len(complete); size++ {
		must(os.WriteFile(table.logPath("in"), complete[:size], 0o600))
		log, err := table.OpenLog("in")
		must(err)
		must(errors.Join(log.AppendSource(7), log.Refresh(), log.Close()))
		entries := 0
		if in := log.InputOf(5); in != nil {
			for _, isApplied := range []bool{in.Path == path, in.IsRead, in.IsAcked, log.IsFinished(in)} {
				if isApplied {
					entries++
				}
			}
		}
		if entries < previous || entries > previous+1 || len(log.Sources) != 1 {
			t.Fatalf("%d bytes give %d entries and the sources %v, want %d or one more, and [7]", size, entries, log.Sources, previous)
		}
		previous = entries
	}
	if previous != 4 {
		t.Errorf("the complete log has %d entries, want 4", previous)
	}
}

package perinput

import (
	"errors"
	"os"
	"testing"

	"weir/internal/connector/filetable"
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
	table := filetable.New(t.TempDir(), "p", "")
	log, err := createLog(table, "in", logHeader{Gen: 1, Sinks: []string{"out"}})
	must(err)
	header, err := os.ReadFile(logPath(table, "in"))
	must(err)
	const path = "in/\xff\n.jsonl"
	must(errors.Join(log.appendBegin(loggedInput{File: File{Path: path}, firstSeq: 5}, nil), log.append(logEntry{Kind: kindEnd, Size: 10, CRC: 1}),
		log.append(logEntry{Kind: kindAck}), log.append(logEntry{Kind: kindFinish, Sink: "out"}), log.close()))
	complete, err := os.ReadFile(logPath(table, "in"))
	must(err)

	previous := 0
	for size := len(header); size <= len(complete); size++ {
		must(os.WriteFile(logPath(table, "in"), complete[:size], 0o600))
		log, err := openLog(table, "in")
		must(err)
		must(errors.Join(log.append(logEntry{Kind: kindSource, Source: 7}), log.refresh(), log.close()))
		entries := 0
		if in := log.inputOf(5); in != nil {
			for _, isApplied := range []bool{in.Path == path, in.isRead, in.isAcked, log.isFinished(in)} {
				if isApplied {
					entries++
				}
			}
		}
		if entries < previous || entries > previous+1 || len(log.sources) != 1 {
			t.Fatalf("%d bytes give %d entries and the sources %v, want %d or one more, and [7]", size, entries, log.sources, previous)
		}
		previous = entries
	}
	if previous != 4 {
		t.Errorf("the complete log has %d entries, want 4", previous)
	}
}

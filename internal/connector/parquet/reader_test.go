package parquet

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"weir/internal/record/fieldprune"
	"weir/stream"
)

func TestReaderSelectsColumns(t *testing.T) {
	file := encodeFile(t, inferredEncoding(nestedRows...).NewRowBuffer(), nestedRows[1])
	if got, err := readLines(file, "m", "n", "m"); err != nil || got != `{"m":[],"n":null}`+"\n" {
		t.Errorf("got %s, %v", got, err)
	}
	if _, err := readLines(file, "x"); stream.ExitCode(err) != 65 || err.Error() != `f has no column "x": choose columns from "n, s, o, m, j"` {
		t.Errorf("an unknown column: %v", err)
	}
}

func TestMergeableObjectsDisablePruning(t *testing.T) {
	file := encodeFile(t, inferredEncoding(nestedRows...).NewRowBuffer(), nestedRows...)
	for name, prunes := range map[string]bool{"n": true, "s": true, "o": false, "m": false, "j": false} {
		pruning := fieldprune.Columns{Gate: fieldprune.NewGate(), Fields: []string{name}, Merges: true}
		r := NewReader(Input{File: bytes.NewReader(file), Size: int64(len(file)), Pruning: pruning})
		if r.ensureOpen(); r.err != nil || (r.prunedRoot != r.fullRoot) != prunes {
			t.Errorf("%s: want pruning %v, %v", name, prunes, r.err)
		}
	}
}

func TestTruncatedFileIsRejected(t *testing.T) {
	file := encodeFile(t, inferredEncoding(nestedRows...).NewRowBuffer(), nestedRows...)
	for size := range len(file) {
		if got, err := readLines(file[:size]); got != "" || stream.ExitCode(err) != 65 || !strings.Contains(err.Error(), "is truncated") {
			t.Fatalf("%d bytes: %q, %v", size, got, err)
		}
	}
}

// checkReadsSafely checks that arbitrary bytes yield only valid lines of JSON, and no error other than one for bad
// data.
func checkReadsSafely(t *testing.T, file []byte) {
	text, err := readLines(file)
	if err != nil && stream.ExitCode(err) != 65 {
		t.Fatal(err)
	}
	for line := range strings.Lines(text) {
		if !json.Valid([]byte(line)) {
			t.Fatalf("no JSON: %q", line)
		}
	}
}

func checkEachByteDamaged(t *testing.T, file []byte) {
	for i := range file {
		for _, flip := range []byte{0x02, 0xff} {
			damaged := bytes.Clone(file)
			damaged[i] ^= flip
			checkReadsSafely(t, damaged)
		}
	}
}

func TestDamagedFileIsReadSafely(t *testing.T) {
	checkEachByteDamaged(t, encodeFile(t, inferredEncoding(nestedRows...).NewRowBuffer(), nestedRows...))
}

func FuzzReader(f *testing.F) {
	f.Add(encodeFile(f, inferredEncoding(nestedRows...).NewRowBuffer(), nestedRows...))
	f.Fuzz(checkReadsSafely)
}

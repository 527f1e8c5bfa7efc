package parquet

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"weir/internal/fieldprune"
	"weir/stream"
)

func TestColumns(t *testing.T) {
	file := finish(t, learned(nested...).NewRowBuffer(), nested[1])
	if got, err := linesOf(file, "m", "n", "m"); err != nil || got != `{"m":[],"n":null}`+"\n" {
		t.Errorf("got %s, %v", got, err)
	}
	if _, err := linesOf(file, "x"); stream.ExitCode(err) != 65 || err.Error() != `f has no column "x": choose columns from "n, s, o, m, j"` {
		t.Errorf("an unknown column: %v", err)
	}
}

func TestObjectsThatMayBeMergedKeepRowsWhole(t *testing.T) {
	file := finish(t, learned(nested...).NewRowBuffer(), nested...)
	for name, prunes := range map[string]bool{"n": true, "s": true, "o": false, "m": false, "j": false} {
		pruning := fieldprune.Columns{Gate: fieldprune.NewGate(), Fields: []string{name}, Merges: true}
		r := NewReader(Input{File: bytes.NewReader(file), Size: int64(len(file)), Pruning: pruning})
		if r.open(); r.err != nil || (r.narrow != r.whole) != prunes {
			t.Errorf("%s: want pruning %v, %v", name, prunes, r.err)
		}
	}
}

func TestCutFile(t *testing.T) {
	file := finish(t, learned(nested...).NewRowBuffer(), nested...)
	for size := range len(file) {
		if got, err := linesOf(file[:size]); got != "" || stream.ExitCode(err) != 65 || !strings.Contains(err.Error(), "cut short") {
			t.Fatalf("%d bytes: %q, %v", size, got, err)
		}
	}
}

// survives checks that any bytes give whole lines of JSON, and at most an error of the data.
func survives(t *testing.T, file []byte) {
	text, err := linesOf(file)
	if err != nil && stream.ExitCode(err) != 65 {
		t.Fatal(err)
	}
	for line := range strings.Lines(text) {
		if !json.Valid([]byte(line)) {
			t.Fatalf("no JSON: %q", line)
		}
	}
}

func survivesDamage(t *testing.T, file []byte) {
	for i := range file {
		for _, flip := range []byte{0x02, 0xff} {
			damaged := bytes.Clone(file)
			damaged[i] ^= flip
			survives(t, damaged)
		}
	}
}

func TestDamagedFile(t *testing.T) {
	survivesDamage(t, finish(t, learned(nested...).NewRowBuffer(), nested...))
}

func FuzzReader(f *testing.F) {
	f.Add(finish(f, learned(nested...).NewRowBuffer(), nested...))
	f.Fuzz(survives)
}

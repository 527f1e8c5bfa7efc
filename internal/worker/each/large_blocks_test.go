package each

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"weir/internal/tier"
	"weir/internal/worker/workerconfig"
	"weir/internal/worker/workertest"
	"weir/stream"
)

// A block above the record limit runs in one process, and all its outputs are within that limit.
func TestLargeBlock(t *testing.T) {
	tier.Slow(t)
	line := strings.Repeat("x", 1023)
	block := strings.Repeat(line+"\n", 2047) + line
	for _, tc := range []struct {
		name, sh string
		want     string // the outputs, joined
		runs     int
	}{
		{"as it is", "cat", block, 1},
		{"less", "tail -n 1", line, 1},
		{"reads nothing", "echo a", "a", 1},
		{"more than twice", "sed 'p;p'", strings.Repeat(block+"\n", 2) + block, 3},
		{"one line for all", "tr -d '\\n'", strings.Repeat(line, 1024) + "\n" + strings.Repeat(line, 1024), 3},
	} {
		t.Run(tc.name, func(t *testing.T) {
			runs := filepath.Join(t.TempDir(), "runs")
			p, ctx := newTestProgram(t, workerconfig.Config{Sh: "echo >>" + runs + "; " + tc.sh, BlockMax: 4 << 20})
			r := workertest.Record(block)
			r.Header = map[string]string{"host": "h"}
			var em workertest.Emitter
			if err := p.handle(ctx, r, &em); err != nil {
				t.Fatal(err)
			}
			var got [][]byte
			for _, o := range em.Outs {
				if got = append(got, o.Body); len(o.Body) > stream.RecordBytesMax || o.Port != "" || len(o.Header) != 1 || o.Header["host"] != "h" {
					t.Errorf("an output of %d bytes on port %q with the headers %v", len(o.Body), o.Port, o.Header)
				}
			}
			ran, _ := os.ReadFile(runs)
			if text := bytes.Join(got, newline); string(text) != tc.want || len(ran) != tc.runs {
				t.Errorf("%d bytes in %d runs, want %d in %d", len(text), len(ran), len(tc.want), tc.runs)
			}
		})
	}
}

// The dead letters of a large block that fails entirely are small enough to be replayed.
func TestFailedLargeBlockBecomesSeveralDeadLetters(t *testing.T) {
	p, ctx := newTestProgram(t, workerconfig.Config{Sh: "exit 3", RecordMax: 4, BlockMax: 100, Attempts: 1})
	var em workertest.Emitter
	if err := p.handle(ctx, workertest.Record("a\nb\ncde\n\n"), &em); err != nil || workertest.Format(&em) != `dead1-2:"a\nb"dead3-4:"cde\n"dead5:""` {
		t.Errorf("%s, %v", workertest.Format(&em), err)
	}
	if err := p.handle(ctx, workertest.Record("a\nb\ncde"), &workertest.Emitter{NoDeadLetterStore: true}); workertest.ErrText(err) != "sh: exit 3" {
		t.Errorf("where nobody keeps letters: %v", err)
	}
}

// For a large block, port err has the same raised limit as the output.
func TestStderrOfALargeBlock(t *testing.T) {
	const lines = 2048
	block := strings.Repeat(strings.Repeat("x", 1023)+"\n", lines-1) + "last"
	for _, sh := range []string{"cat >&2", `[ "$(tee /dev/stderr | wc -l)" -lt 2048 ] || exit 65`} {
		p, ctx := newTestProgram(t, workerconfig.Config{Sh: sh, BlockMax: 4 << 20})
		em := workertest.Emitter{HasErrEdge: true}
		if err := p.handle(ctx, workertest.Record(block), &em); err != nil || len(em.Outs) != lines {
			t.Errorf("%s: %d lines at the port err, %v; want %d", sh, len(em.Outs), err, lines)
		}
	}
}

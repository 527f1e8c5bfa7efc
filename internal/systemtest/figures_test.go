package systemtest

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/internal/run/session"
	"weir/internal/tier"
)

// measurements produce performance figures for docs/figures.md. Each one measures one thing on this machine and returns
// the result as readable text. A measurement that has a target also reports that.
var measurements = []struct {
	name    string
	measure func(t *testing.T) string
}{
	{"`up examples/gosrc/weir.yaml`", measureGosrc},
	{"the same programs in a shell pipeline", measureGosrcShell},
	{"kill -9 of the orchestrator to the next one's first commit, median of 10", measureLeaderGap},
	{"1 GiB of 1 KiB lines through `weir pipe cat cat`", measurePipe},
	{"the same through `cat | cat | cat`", measureShellPipe},
	{"first line out of `weir pipe cat`, from its start", measureFirstLine},
	{"`weir pipe cat` of nothing", measureEmptyPipe},
	{"lines at the sink while the orchestrator is killed, at 30 % load", measureLeaderOutage},
	{"a sink that stops for 60 s", measureStalledSink},
}

// TestFigures runs all measurements. It is a test so that it can find the binary and the example as other tests do.
func TestFigures(t *testing.T) {
	tier.In(t, tier.Figures)
	t.Logf("%s, %d CPUs", runtime.Version(), runtime.NumCPU())
	for _, row := range measurements {
		t.Run(row.name, func(t *testing.T) {
			t.Logf("figure: %s: %s", row.name, row.measure(t))
		})
	}
}

// runUpForStats runs "weir up --json" with args and returns the statistics that it prints.
func runUpForStats(t *testing.T, args ...string) session.RunStats {
	t.Helper()
	cmd := exec.Command("weir", append([]string{"up", "--json"}, args...)...)
	stderr := new(bytes.Buffer)
	cmd.Stderr = stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("weir up %q: %v\n%s", args, err, stderr)
	}
	lines := strings.Split(strings.TrimSpace(string(out)), "\n")
	var stats session.RunStats
	if err := json.Unmarshal([]byte(lines[len(lines)-1]), &stats); err != nil {
		t.Fatalf("weir up %q: %v", args, err)
	}
	return stats
}

// copyGosrcExample copies examples/gosrc to a temporary directory, since it writes its output next to the pipeline
// file. It returns the path of the copy.
func copyGosrcExample(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "..", "examples", "gosrc", "weir.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "weir.yaml")
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// goSourceDir returns the source directory of Go's standard library.
func goSourceDir(t *testing.T) string {
	t.Helper()
	out, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		t.Fatal(err)
	}
	return filepath.Join(strings.TrimSpace(string(out)), "src")
}

// gosrcShell computes the same result as examples/gosrc in a shell pipeline, and sorts it.
const gosrcShell = `find "$1" -name '*.go' -type f -print0 | LC_ALL=C sort -z | xargs -0 cat |
	sed 's,//.*,,' | grep -aoE '[[:alpha:]_][[:alnum:]_]{15,}' | awk '{ print length($0), $0 }' | LC_ALL=C sort`

func measureGosrc(t *testing.T) string {
	stats := runUpForStats(t, copyGosrcExample(t), "--set", "src="+goSourceDir(t))
	return fmt.Sprintf("%.1f s, %d lines in, %d out, %d nodes", stats.Seconds, stats.LinesIn, stats.LinesOut, stats.Nodes)
}

func measureGosrcShell(t *testing.T) string {
	startedAt := time.Now()
	if err := exec.Command("sh", "-c", gosrcShell, "sh", goSourceDir(t)).Run(); err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("%.1f s", time.Since(startedAt).Seconds())
}

// leaderPipeline runs for a few seconds at a fixed rate.
const leaderPipeline = `
pipeline: kill
graph: in -> work -> out
roles:
  in:   {tap: {generate: {records: 6000, rate: 1000}}}
  work: {exec: [cat], nodes: 4}
  out:  {sink: {discard: true}}
`

func measureLeaderGap(t *testing.T) string {
	path := filepath.Join(t.TempDir(), "kill.yaml")
	if err := os.WriteFile(path, []byte(leaderPipeline), 0o600); err != nil {
		t.Fatal(err)
	}
	var gaps []int64
	for len(gaps) < 10 {
		stats := runUpForStats(t, path, "--data-dir", t.TempDir(), "--kill-orchestrator", "1s")
		if stats.LeaderGapMS == nil || stats.LinesOut < 6000 {
			t.Fatalf("run %d: gap %v, %d of 6000 lines", len(gaps), stats.LeaderGapMS, stats.LinesOut)
		}
		gaps = append(gaps, *stats.LeaderGapMS)
	}
	slices.Sort(gaps)
	tier.AtMost(t, "the slowest election", time.Duration(gaps[9])*time.Millisecond, 2*time.Second)
	return fmt.Sprintf("%d ms (%d to %d)", (gaps[4]+gaps[5])/2, gaps[0], gaps[9])
}

// gibibyte is the size of the input for the throughput measurements, in bytes.
const gibibyte = 1 << 30

// measureThroughput pipes a gibibyte of lines through a command.
func measureThroughput(t *testing.T, name string, args ...string) string {
	cmd := exec.Command(name, args...)
	cmd.Stderr = os.Stderr
	line := append(bytes.Repeat([]byte{'x'}, 1023), '\n')
	block := bytes.Repeat(line, 512)
	cmd.Stdin = io.LimitReader(&repeatingReader{block: block}, gibibyte)
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	startedAt := time.Now()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	n, err := io.CopyBuffer(io.Discard, struct{ io.Reader }{stdout}, make([]byte, 1<<20))
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); err != nil || n != gibibyte {
		t.Fatalf("%s %q: %v, %d bytes", name, args, err, n)
	}
	took := time.Since(startedAt).Seconds()
	return fmt.Sprintf("%.1f s, %.0f MB/s", took, float64(n)/1e6/took)
}

// A repeatingReader yields the same block endlessly.
type repeatingReader struct {
	block  []byte
	offset int
}

func (r *repeatingReader) Read(p []byte) (int, error) {
	n := copy(p, r.block[r.offset:])
	r.offset = (r.offset + n) % len(r.block)
	return n, nil
}

func measurePipe(t *testing.T) string { return measureThroughput(t, "weir", "pipe", "cat", "cat") }
func measureShellPipe(t *testing.T) string {
	return measureThroughput(t, "sh", "-c", "cat | cat | cat")
}

// measureFirstLine measures how soon "weir pipe" prints its first line while stdin remains open.
func measureFirstLine(t *testing.T) string {
	cmd := exec.Command("weir", "pipe", "cat")
	stdin, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	startedAt := time.Now()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	fmt.Fprintln(stdin, "hello")
	line, err := bufio.NewReader(stdout).ReadString('\n')
	took := time.Since(startedAt)
	if err != nil || line != "hello\n" {
		t.Fatalf("read %q, %v", line, err)
	}
	stdin.Close()
	if err := cmd.Wait(); err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("%d ms", took.Milliseconds())
}

func measureEmptyPipe(t *testing.T) string {
	startedAt := time.Now()
	if err := exec.Command("weir", "pipe", "cat").Run(); err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("%d ms", time.Since(startedAt).Milliseconds())
}

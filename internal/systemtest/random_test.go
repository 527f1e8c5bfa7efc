package systemtest

import (
	"bytes"
	"compress/gzip"
	"database/sql"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"weir/internal/run/session"
	"weir/internal/tier"
)

var (
	randomSeed = flag.Uint64("random-seed", tier.Size(1, uint64(time.Now().Unix())), "the first seed of TestRandomPipelines")
	randomRuns = flag.Int("random-runs", tier.Size(10, 2000), "how many pipelines TestRandomPipelines draws and runs")
)

// randomRunTimeout limits the run of one pipeline. The longest run observed on a busy machine took 20 s.
const randomRunTimeout = 2 * time.Minute

// TestRandomPipelines generates small pipelines from seeds, runs each with "weir up", and compares the output with what
// a simple loop computes from the same lines. No line may be lost or duplicated. The order must be preserved if every
// role has one worker or if the sink requests it. The exit code may be 0 only if all that holds. "make soak" runs
// thousands of seeds.
func TestRandomPipelines(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	parallelUnlessMeasuring(t)
	const shares = 2
	for _, seed := range tier.Share(t, shares, tier.Range(*randomSeed, uint64(*randomRuns))) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			parallelWithNodes(t, 1)
			p := generatePipeline(t, seed)
			if err := p.runAndCheck(pathEnvForSeed(seed)); err != nil {
				t.Errorf("%v\n%s\nrun it again: go test -tags soak ./internal/systemtest -run TestRandomPipelines -random-runs 1 -random-seed %d", err, p.yaml, seed)
			}
		})
	}
}

// A randomPipeline is a pipeline that was generated from a seed, together with its expected result.
type randomPipeline struct {
	*rand.Rand
	dir     string
	yaml    string
	stdin   []byte
	want    [][]byte // the expected lines, in input order
	bad     int      // how many lines become dead letters
	ordered bool     // every role has one worker and nothing fails, or the sink restores the order
	large   bool     // the next role may receive large blocks of lines
	blocks  bool     // the next role may receive blocks of lines
	auto    bool     // the framing depends on the next role
	skips   bool     // a program omits the output for some lines, so the run must fail
	output  func(stdout []byte) ([]byte, error)
}

// generatePipeline writes the input and the pipeline file for seed to a temporary directory.
func generatePipeline(t *testing.T, seed uint64) *randomPipeline {
	p := &randomPipeline{Rand: rand.New(rand.NewPCG(seed, 0)), dir: t.TempDir(), ordered: true}
	lines := p.generateLines()
	workers, fork, merge := p.IntN(4), p.IntN(4) == 0, p.IntN(5) == 0
	framing := p.pickOne(", records: line", ", records: block", "")
	if merge { // two roles directly downstream of the tap
		workers, fork, framing = 0, true, ", records: line"
	}
	if framing == "" && workers == 0 && fork { // The default framing would depend on both roles.
		framing = ", records: block"
	}
	roles := "  in: {tap: " + p.generateTap(t, lines) + framing + "}\n"
	p.large, p.auto = framing != ", records: line", framing == ""
	p.blocks = p.large
	last, graph := "in", ""
	p.want = lines
	add := func(name, from string) (op string) {
		role, op := p.generateWorker(t)
		roles += "  " + name + ": {" + role + "}\n"
		graph += "  " + from + " -> " + name + "\n"
		p.applyToModel(op)
		return op
	}
	for i := range workers {
		name := fmt.Sprint("work", i)
		add(name, last)
		last = name
	}
	if fork { // Two roles each get a copy of every record.
		before, large, blocks := p.want, p.large, p.blocks
		leftOp := add("left", last)
		left := p.want
		p.want, p.large, p.blocks = before, large, blocks
		rightOp := add("right", last)
		p.want, p.ordered = slices.Concat(left, p.want), false
		if merge {
			p.want = nil
			for _, line := range before {
				a, _ := transformLine(leftOp, line)
				b, _ := transformLine(rightOp, line)
				p.want = append(append(p.want, a...), b...)
			}
			roles += "  merge: {merge: text, wait: any, nodes: 2}\n"
			graph += "  left, right -> merge -> out\n"
		} else {
			graph += "  left, right -> out\n"
		}
	} else {
		graph += "  " + last + " -> out\n"
	}
	sink := p.generateSink()
	if (!fork || merge) && !strings.Contains(sink, "nodes") && p.IntN(2) == 0 {
		sink += ", order: source"
		p.ordered = true
	}
	roles += "  out: {sink: " + sink + "}\n"
	p.yaml = "pipeline: random\ngraph: |\n" + graph + "record-max: 4MiB\nroles:\n" + roles
	if err := os.WriteFile(filepath.Join(p.dir, "weir.yaml"), []byte(p.yaml), 0o600); err != nil {
		t.Fatal(err)
	}
	return p
}

// pickOne returns one of texts at random.
func (p *randomPipeline) pickOne(texts ...string) string { return texts[p.IntN(len(texts))] }

// generateLines generates the input. The number of lines and their lengths vary over orders of magnitude.
func (p *randomPipeline) generateLines() [][]byte {
	lines := make([][]byte, p.IntN(1<<p.IntN(14)))
	long := p.IntN(10)
	for i := range lines {
		line := fmt.Appendf(nil, "%d %x", i, p.Uint64())
		switch p.IntN(40) {
		case 0:
			line = nil
		case 1:
			line = append(line, "\xff\xfe \u00fc\t\\\"\r"...)
		case 2:
			line = append(line, bytes.Repeat([]byte(" long"), p.IntN(1<<long))...)
		}
		lines[i] = line
	}
	return lines
}

// applyToModel updates the expected lines for a role that performs op.
func (p *randomPipeline) applyToModel(op string) {
	var out [][]byte
	for _, line := range p.want {
		outputs, good := transformLine(op, line)
		if !good {
			p.bad++
		}
		out = append(out, outputs...)
	}
	p.want = out
}

// generateTap picks a tap, writes lines to where it reads them, and returns its YAML.
func (p *randomPipeline) generateTap(t *testing.T, lines [][]byte) string {
	text := joinLines(lines)
	if len(lines) > 0 && len(lines[len(lines)-1]) > 0 && p.IntN(4) == 0 {
		text = text[:len(text)-1] // The last line has no newline.
	}
	write := func(name string, text []byte) {
		if strings.HasSuffix(name, ".gz") {
			b := new(bytes.Buffer)
			z := gzip.NewWriter(b)
			_, _ = z.Write(text) // Writes to a buffer cannot fail.
			_ = z.Close()
			text = b.Bytes()
		}
		if err := os.WriteFile(filepath.Join(p.dir, name), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	switch name := p.pickOne("in.txt", "in.txt.gz"); p.IntN(5) {
	case 0:
		write(name, text)
		return "{file: " + name + "}"
	case 1: // The lines are divided among several files.
		parts := 1 + p.IntN(5)
		for i := range parts {
			write(fmt.Sprint("part", i, p.pickOne(".txt", ".txt.gz")), joinLines(lines[len(lines)*i/parts:len(lines)*(i+1)/parts]))
		}
		return "{glob: 'part*'}"
	case 2:
		p.stdin = text
		return "stdin"
	case 3:
		write("in.txt", text)
		return "{exec: [cat, in.txt]}"
	default: // The input arrives in two parts, with a pause between them.
		write("in.txt", text)
		return fmt.Sprintf("{sh: 'head -c %d in.txt; sleep 0.3; tail -c +%[2]d in.txt'}", len(text)/2, len(text)/2+1)
	}
}

// generateWorker picks a role. It returns the role's YAML and the operation that it performs on each line.
func (p *randomPipeline) generateWorker(t *testing.T) (role, op string) {
	mode, op := p.pickOne("each", "line", "frame", "http"), twistOps[p.IntN(len(twistOps))]
	p.large = p.large && (!p.auto || mode == "each")
	p.blocks, p.auto = p.blocks && (!p.auto || mode == "each"), false
	if mode == "each" && !p.large && len(p.want) > 60 { // That would start a process for every line or two.
		mode = "line"
	}
	if mode == "line" || op == "refuse" && mode != "each" && p.blocks { // Line mode needs one output per line, and a block can only be rejected entirely.
		op = "mark"
	}
	p.large = mode != "frame" && p.large
	p.blocks = mode != "frame" && (p.blocks || op == "double")
	fault := p.pickOne("", "", "", "slow", "fails", "dies")
	if op == "refuse" { // Isolating a bad line takes many executions, none of which may fail.
		fault = p.pickOne("", "slow")
	}
	if mode == "line" && p.IntN(6) == 0 {
		fault, p.skips = "skips", true
	}
	nodes, procs := 1+p.IntN(2), 1+p.IntN(2)
	if nodes > 1 || procs > 1 || mode == "frame" || mode == "http" || fault != "" && fault != "slow" {
		p.ordered = false
	}
	tail := fmt.Sprintf(", nodes: %d", nodes)
	if fault != "skips" {
		tail += ", attempts: 100, backoff: 1ms" // Random failures must not end the run.
	}
	if mode == "http" {
		server := httptest.NewServer(twistHandler{op, fault})
		t.Cleanup(server.Close)
		return "http: '" + server.URL + "'" + tail, op
	}
	return fmt.Sprintf("exec: [twist, %s, %s, '%s'], mode: %s, procs: %d", mode, op, fault, mode, procs) + tail, op
}

// generateSink picks a sink, sets the function that reads its output, and returns its YAML.
func (p *randomPipeline) generateSink() string {
	read := func(name string) func([]byte) ([]byte, error) {
		return func([]byte) ([]byte, error) { return os.ReadFile(filepath.Join(p.dir, name)) }
	}
	switch p.IntN(5) {
	case 4: // Two nodes write to one table.
		p.output = p.readTable
		return "{sqlite: {file: out.db, table: lines}}, nodes: 2"
	case 0:
		p.output = func(stdout []byte) ([]byte, error) { return stdout, nil }
		return "stdout"
	case 1:
		p.output = func([]byte) ([]byte, error) {
			f, err := os.Open(filepath.Join(p.dir, "out.gz"))
			if err != nil {
				return nil, err
			}
			defer f.Close()
			z, err := gzip.NewReader(f)
			if errors.Is(err, io.EOF) {
				return nil, nil // Nothing was written.
			} else if err != nil {
				return nil, err
			}
			return io.ReadAll(z)
		}
		return "{file: out.gz}"
	default:
		p.output = read("out.txt")
		return "{file: out.txt}"
	}
}

// readTable returns the lines in the sink's table, in no particular order.
func (p *randomPipeline) readTable([]byte) ([]byte, error) {
	p.ordered = false
	db, err := sql.Open("sqlite", filepath.Join(p.dir, "out.db"))
	if err != nil {
		return nil, err
	}
	defer db.Close()
	rows, err := db.Query("SELECT body FROM lines")
	if err != nil && len(p.want) == 0 {
		return nil, nil // The table is created with the first line.
	} else if err != nil {
		return nil, err
	}
	defer rows.Close()
	var lines [][]byte
	for rows.Next() {
		var line []byte
		if err := rows.Scan(&line); err != nil {
			return nil, err
		}
		lines = append(lines, line)
	}
	return joinLines(lines), rows.Err()
}

// runAndCheck runs the pipeline with pathEnv in its environment, and returns an error if the output is wrong.
func (p *randomPipeline) runAndCheck(pathEnv string) error {
	args := []string{"up", "weir.yaml", "--json"}
	if p.bad > 0 || p.IntN(4) == 0 {
		args = append(args, "--data-dir", "data") // Otherwise the first dead letter ends the run.
	}
	cmd := exec.Command("weir", args...)
	cmd.Dir = p.dir
	cmd.Env = append(os.Environ(), pathEnv)
	cmd.Stdin = bytes.NewReader(p.stdin)
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Start(); err != nil {
		return err
	}
	timer := time.AfterFunc(randomRunTimeout, func() { _ = cmd.Process.Kill() }) // The exit status reports the timeout.
	err := cmd.Wait()
	timer.Stop()
	if p.bad > 0 && err == nil {
		return fmt.Errorf("weir %q exits 0 despite %d dead letters", args, p.bad)
	} else if p.bad > 0 && strings.Contains(stderr.String(), "weir: the output is incomplete") {
		err = nil
	}
	if err != nil && !p.skips {
		return fmt.Errorf("weir %q: %w\n%s", args, err, &stderr)
	}
	text := stdout.Bytes()
	statsAt := bytes.LastIndexByte(bytes.TrimSuffix(text, []byte("\n")), '\n') + 1
	var stats session.RunStats
	if err := json.Unmarshal(text[statsAt:], &stats); err != nil {
		return fmt.Errorf("figures %q: %w", text[statsAt:], err)
	}
	got, outErr := p.output(text[:statsAt])
	if outErr != nil {
		return outErr
	}
	return p.compare(splitLines(got), stats, err != nil)
}

// compare returns an error that describes how got differs from the expected lines, or nil.
func (p *randomPipeline) compare(got [][]byte, stats session.RunStats, failed bool) error {
	want := slices.Clone(p.want)
	inOrder := slices.EqualFunc(got, want, bytes.Equal)
	slices.SortFunc(got, bytes.Compare)
	slices.SortFunc(want, bytes.Compare)
	missing, surplus := sortedDifference(want, got), sortedDifference(got, want)
	switch {
	case len(surplus) > 0:
		return fmt.Errorf("%d lines too many, the first is %.200q", len(surplus), surplus[0])
	case failed: // A run that reports its failure may be incomplete.
		return nil
	case len(missing) > 0:
		return fmt.Errorf("%d of %d lines are missing, the first is %.200q", len(missing), len(want), missing[0])
	case p.ordered && !inOrder:
		return errors.New("the lines are not in order")
	case stats.DeadLetters != p.bad:
		return fmt.Errorf("%d dead letters, want %d", stats.DeadLetters, p.bad)
	case stats.LinesOut != uint64(len(want)):
		return fmt.Errorf("%d lines are said to be written, want %d", stats.LinesOut, len(want))
	}
	return nil
}

// sortedDifference returns the lines of a that are not in b. Both must be sorted.
func sortedDifference(a, b [][]byte) (only [][]byte) {
	for _, line := range a {
		for len(b) > 0 && bytes.Compare(b[0], line) < 0 {
			b = b[1:]
		}
		if len(b) > 0 && bytes.Equal(b[0], line) {
			b = b[1:]
		} else {
			only = append(only, line)
		}
	}
	return only
}

// joinLines concatenates lines, each followed by a newline.
func joinLines(lines [][]byte) []byte {
	var b []byte
	for _, line := range lines {
		b = append(append(b, line...), '\n')
	}
	return b
}

// splitLines is the inverse of joinLines. The final newline is optional.
func splitLines(text []byte) [][]byte {
	if len(text) == 0 {
		return nil
	}
	return bytes.Split(bytes.TrimSuffix(text, []byte("\n")), []byte("\n"))
}

// A twistHandler is an HTTP endpoint that behaves like the test program twist.
type twistHandler struct{ op, fault string }

func (s twistHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	switch {
	case err != nil:
		return // The client has disconnected.
	case s.fault == "slow":
		time.Sleep(time.Millisecond) // Simulate work.
	case s.fault != "" && rand.IntN(20) == 0:
		http.Error(w, "now and then", []int{http.StatusInternalServerError, http.StatusTooManyRequests}[rand.IntN(2)])
		return
	}
	var out [][]byte
	for _, line := range bytes.Split(body, []byte("\n")) {
		outputs, good := transformLine(s.op, line)
		if !good {
			http.Error(w, "a bad line", http.StatusUnprocessableEntity)
			return
		}
		out = append(out, outputs...)
	}
	_, _ = w.Write(joinLines(out)) // fails only if the client has disconnected
}

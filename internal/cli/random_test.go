package cli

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

// randomDeadline is how long a pipeline may take; the longest seen on a busy machine took 20 s.
const randomDeadline = 2 * time.Minute

// TestRandomPipelines draws small pipelines from seeds, runs each with `weir up`, and compares what it wrote with what a
// plain loop over the same lines computes: nothing lost, nothing twice, in order where every role has one worker or the sink
// asks for it, and exit code 0 only where that holds. `make soak` runs thousands.
func TestRandomPipelines(t *testing.T) {
	tier.In(t, tier.E2E, tier.Soak)
	sideBySide(t)
	for seed := *randomSeed; seed < *randomSeed+uint64(*randomRuns); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			sideBySide(t)
			d := draw(t, seed)
			if err := d.run(pathOfSeed(seed)); err != nil {
				t.Errorf("%v\n%s\nrun it again: go test -tags soak ./internal/cli -run TestRandomPipelines -random-runs 1 -random-seed %d", err, d.yaml, seed)
			}
		})
	}
}

// drawn is a pipeline that was drawn from a seed, and what is expected of it.
type drawn struct {
	*rand.Rand
	dir     string
	yaml    string
	stdin   []byte
	want    [][]byte // lines, in the order of the input
	bad     int      // lines that become dead letters
	ordered bool     // every role has one worker and nothing fails, or the sink keeps the order
	large   bool     // the next role may be given large blocks of lines
	blocks  bool     // it may be given blocks of lines
	auto    bool     // the next role decides that
	skips   bool     // a program leaves lines without an answer: the run must fail
	output  func(stdout []byte) ([]byte, error)
}

// draw writes the input and the pipeline file of a seed to a directory of the test.
func draw(t *testing.T, seed uint64) *drawn {
	d := &drawn{Rand: rand.New(rand.NewPCG(seed, 0)), dir: t.TempDir(), ordered: true}
	lines := d.lines()
	works, fork, merge := d.IntN(4), d.IntN(4) == 0, d.IntN(5) == 0
	cut := d.one(", records: line", ", records: block", "")
	if merge { // two roles behind the tap
		works, fork, cut = 0, true, ", records: line"
	}
	if cut == "" && works == 0 && fork { // what the two roles are would decide
		cut = ", records: block"
	}
	roles := "  in: {tap: " + d.tap(t, lines) + cut + "}\n"
	d.large, d.auto = cut != ", records: line", cut == ""
	d.blocks = d.large
	last, graph := "in", ""
	d.want = lines
	add := func(name, from string) (op string) {
		role, op := d.worker(t)
		roles += "  " + name + ": {" + role + "}\n"
		graph += "  " + from + " -> " + name + "\n"
		d.apply(op)
		return op
	}
	for i := range works {
		name := fmt.Sprint("work", i)
		add(name, last)
		last = name
	}
	if fork { // two roles get a copy of each record
		before, large, blocks := d.want, d.large, d.blocks
		leftOp := add("left", last)
		left := d.want
		d.want, d.large, d.blocks = before, large, blocks
		rightOp := add("right", last)
		d.want, d.ordered = slices.Concat(left, d.want), false
		if merge {
			d.want = nil
			for _, line := range before {
				a, _ := twist(leftOp, line)
				b, _ := twist(rightOp, line)
				d.want = append(append(d.want, a...), b...)
			}
			roles += "  merge: {merge: text, wait: any, nodes: 2}\n"
			graph += "  left, right -> merge -> out\n"
		} else {
			graph += "  left, right -> out\n"
		}
	} else {
		graph += "  " + last + " -> out\n"
	}
	sink := d.sink()
	if (!fork || merge) && !strings.Contains(sink, "nodes") && d.IntN(2) == 0 {
		sink += ", order: source"
		d.ordered = true
	}
	roles += "  out: {sink: " + sink + "}\n"
	d.yaml = "pipeline: random\ngraph: |\n" + graph + "record-max: 4MiB\nroles:\n" + roles
	if err := os.WriteFile(filepath.Join(d.dir, "weir.yaml"), []byte(d.yaml), 0o600); err != nil {
		t.Fatal(err)
	}
	return d
}

// one returns one of the texts.
func (d *drawn) one(texts ...string) string { return texts[d.IntN(len(texts))] }

// lines draws the input: its number of lines, and their lengths, are spread over magnitudes.
func (d *drawn) lines() [][]byte {
	lines := make([][]byte, d.IntN(1<<d.IntN(14)))
	long := d.IntN(10)
	for i := range lines {
		line := fmt.Appendf(nil, "%d %x", i, d.Uint64())
		switch d.IntN(40) {
		case 0:
			line = nil
		case 1:
			line = append(line, "\xff\xfe \u00fc\t\\\"\r"...)
		case 2:
			line = append(line, bytes.Repeat([]byte(" long"), d.IntN(1<<long))...)
		}
		lines[i] = line
	}
	return lines
}

// apply computes what a role makes of the lines.
func (d *drawn) apply(op string) {
	var out [][]byte
	for _, line := range d.want {
		made, good := twist(op, line)
		if !good {
			d.bad++
		}
		out = append(out, made...)
	}
	d.want = out
}

// tap writes the input where the tap that it returns finds it.
func (d *drawn) tap(t *testing.T, lines [][]byte) string {
	text := join(lines)
	if len(lines) > 0 && len(lines[len(lines)-1]) > 0 && d.IntN(4) == 0 {
		text = text[:len(text)-1] // the last line has no end
	}
	write := func(name string, text []byte) {
		if strings.HasSuffix(name, ".gz") {
			b := new(bytes.Buffer)
			z := gzip.NewWriter(b)
			_, _ = z.Write(text) // a buffer takes all
			_ = z.Close()
			text = b.Bytes()
		}
		if err := os.WriteFile(filepath.Join(d.dir, name), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	switch name := d.one("in.txt", "in.txt.gz"); d.IntN(5) {
	case 0:
		write(name, text)
		return "{file: " + name + "}"
	case 1: // a part of the lines in each file
		parts := 1 + d.IntN(5)
		for i := range parts {
			write(fmt.Sprint("part", i, d.one(".txt", ".txt.gz")), join(lines[len(lines)*i/parts:len(lines)*(i+1)/parts]))
		}
		return "{glob: 'part*'}"
	case 2:
		d.stdin = text
		return "stdin"
	case 3:
		write("in.txt", text)
		return "{exec: [cat, in.txt]}"
	default: // in two parts, with a pause between them
		write("in.txt", text)
		return fmt.Sprintf("{sh: 'head -c %d in.txt; sleep 0.3; tail -c +%[2]d in.txt'}", len(text)/2, len(text)/2+1)
	}
}

// worker draws a role, and what it does with each line.
func (d *drawn) worker(t *testing.T) (role, op string) {
	mode, op := d.one("each", "line", "frame", "http"), ops[d.IntN(len(ops))]
	d.large = d.large && (!d.auto || mode == "each")
	d.blocks, d.auto = d.blocks && (!d.auto || mode == "each"), false
	if mode == "each" && !d.large && len(d.want) > 60 { // a process for each line or two
		mode = "line"
	}
	if mode == "line" || op == "refuse" && mode != "each" && d.blocks { // a line for each; a block is refused whole
		op = "mark"
	}
	d.large = mode != "frame" && d.large
	d.blocks = mode != "frame" && (d.blocks || op == "double")
	fault := d.one("", "", "", "slow", "fails", "dies")
	if op == "refuse" { // finding a bad line takes many runs, of which none may fail
		fault = d.one("", "slow")
	}
	if mode == "line" && d.IntN(6) == 0 {
		fault, d.skips = "skips", true
	}
	nodes, procs := 1+d.IntN(2), 1+d.IntN(2)
	if nodes > 1 || procs > 1 || mode == "frame" || mode == "http" || fault != "" && fault != "slow" {
		d.ordered = false
	}
	tail := fmt.Sprintf(", nodes: %d", nodes)
	if fault != "skips" {
		tail += ", attempts: 100, backoff: 1ms" // chance may not end a run
	}
	if mode == "http" {
		server := httptest.NewServer(twister{op, fault})
		t.Cleanup(server.Close)
		return "http: '" + server.URL + "'" + tail, op
	}
	return fmt.Sprintf("exec: [twist, %s, %s, '%s'], mode: %s, procs: %d", mode, op, fault, mode, procs) + tail, op
}

// sink draws where the lines end, and says how they are read there.
func (d *drawn) sink() string {
	read := func(name string) func([]byte) ([]byte, error) {
		return func([]byte) ([]byte, error) { return os.ReadFile(filepath.Join(d.dir, name)) }
	}
	switch d.IntN(5) {
	case 4: // two nodes write to one table
		d.output = d.table
		return "{sqlite: {file: out.db, table: lines}}, nodes: 2"
	case 0:
		d.output = func(stdout []byte) ([]byte, error) { return stdout, nil }
		return "stdout"
	case 1:
		d.output = func([]byte) ([]byte, error) {
			f, err := os.Open(filepath.Join(d.dir, "out.gz"))
			if err != nil {
				return nil, err
			}
			defer f.Close()
			z, err := gzip.NewReader(f)
			if errors.Is(err, io.EOF) {
				return nil, nil // nothing was written
			} else if err != nil {
				return nil, err
			}
			return io.ReadAll(z)
		}
		return "{file: out.gz}"
	default:
		d.output = read("out.txt")
		return "{file: out.txt}"
	}
}

// table reads the lines of the table that the sink wrote, in no order.
func (d *drawn) table([]byte) ([]byte, error) {
	d.ordered = false
	db, err := sql.Open("sqlite", filepath.Join(d.dir, "out.db"))
	if err != nil {
		return nil, err
	}
	defer db.Close()
	rows, err := db.Query("SELECT body FROM lines")
	if err != nil && len(d.want) == 0 {
		return nil, nil // the first line makes the table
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
	return join(lines), rows.Err()
}

// run runs the pipeline and says what is wrong with what it wrote.
func (d *drawn) run(path string) error {
	args := []string{"up", "weir.yaml", "--json"}
	if d.bad > 0 || d.IntN(4) == 0 {
		args = append(args, "--data-dir", "data") // else the first dead letter ends the run
	}
	cmd := exec.Command("weir", args...)
	cmd.Dir = d.dir
	cmd.Env = append(os.Environ(), path)
	cmd.Stdin = bytes.NewReader(d.stdin)
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Start(); err != nil {
		return err
	}
	late := time.AfterFunc(randomDeadline, func() { _ = cmd.Process.Kill() }) // its exit code tells
	err := cmd.Wait()
	late.Stop()
	if err != nil && !d.skips {
		return fmt.Errorf("weir %q: %w\n%s", args, err, &stderr)
	}
	text := stdout.Bytes()
	at := bytes.LastIndexByte(bytes.TrimSuffix(text, []byte("\n")), '\n') + 1
	var f session.RunStats
	if err := json.Unmarshal(text[at:], &f); err != nil {
		return fmt.Errorf("figures %q: %w", text[at:], err)
	}
	got, outErr := d.output(text[:at])
	if outErr != nil {
		return outErr
	}
	return d.compare(split(got), f, err != nil)
}

// compare says where the lines that were written are not those wanted.
func (d *drawn) compare(got [][]byte, f session.RunStats, failed bool) error {
	want := slices.Clone(d.want)
	inOrder := slices.EqualFunc(got, want, bytes.Equal)
	slices.SortFunc(got, bytes.Compare)
	slices.SortFunc(want, bytes.Compare)
	missing, surplus := difference(want, got), difference(got, want)
	switch {
	case len(surplus) > 0:
		return fmt.Errorf("%d lines too many, the first is %.200q", len(surplus), surplus[0])
	case failed: // it says so
		return nil
	case len(missing) > 0:
		return fmt.Errorf("%d of %d lines are missing, the first is %.200q", len(missing), len(want), missing[0])
	case d.ordered && !inOrder:
		return errors.New("the lines are not in order")
	case f.DeadLetters != d.bad:
		return fmt.Errorf("%d dead letters, want %d", f.DeadLetters, d.bad)
	case f.LinesOut != uint64(len(want)):
		return fmt.Errorf("%d lines are said to be written, want %d", f.LinesOut, len(want))
	}
	return nil
}

// difference returns what of a is not in b; both are sorted.
func difference(a, b [][]byte) (only [][]byte) {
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

// join ends each line.
func join(lines [][]byte) []byte {
	var b []byte
	for _, line := range lines {
		b = append(append(b, line...), '\n')
	}
	return b
}

// split is the inverse of join; the last line may have no end.
func split(text []byte) [][]byte {
	if len(text) == 0 {
		return nil
	}
	return bytes.Split(bytes.TrimSuffix(text, []byte("\n")), []byte("\n"))
}

// twister is an endpoint that works as the program twist does.
type twister struct{ op, fault string }

func (s twister) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	switch {
	case err != nil:
		return // who asked is gone
	case s.fault == "slow":
		time.Sleep(time.Millisecond) // as an endpoint that works
	case s.fault != "" && rand.IntN(20) == 0:
		http.Error(w, "now and then", []int{http.StatusInternalServerError, http.StatusTooManyRequests}[rand.IntN(2)])
		return
	}
	var out [][]byte
	for _, line := range bytes.Split(body, []byte("\n")) {
		made, good := twist(s.op, line)
		if !good {
			http.Error(w, "a bad line", http.StatusUnprocessableEntity)
			return
		}
		out = append(out, made...)
	}
	_, _ = w.Write(join(out)) // who asked is gone
}

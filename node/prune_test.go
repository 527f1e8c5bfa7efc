package node_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"weir/internal/connector"
	"weir/internal/connector/parquet"
	"weir/internal/record/fieldprune"
	"weir/internal/run"
	"weir/internal/specfile"
	"weir/internal/tier"
	"weir/node"
	"weir/node/api"
	"weir/stream"
	"weir/stream/datapath"
	"weir/topology"
)

// pruneInput is an input format whose lines have the fields id, key, n and unread. No step reads the last one, so
// field pruning may omit it.
type pruneInput struct {
	tap, parse, head, line string
	parquet                bool
}

var parquetInput = pruneInput{parquet: true, line: `{"id":%d,"key":%q,"n":%q,"unread":%q}` + "\n"}

var pruneInputs = []pruneInput{
	{tap: ", csv: {numbers: [id]}", head: "a_name_that_fills_all_that_an_error_quotes,id,key,n,unread\n", line: "x,%d,%s,%s,%q\n"},
	{parse: `parse: {regex: '^(?P<id>\d+) (?P<key>\w+) (?P<n>\w+) (?P<unread>.*)', numbers: [id]}`, line: "%d %s %s %s\n"},
	{parse: `parse: {format: logfmt, numbers: [id]}`, line: "id=%d key=%s n=%s unread=%q\n"},
	{line: `{"id":%d, "key":%q,"n":%q,"unread":%q}` + "\n"},
}

func asParquet(t *testing.T, text []byte) []byte {
	columns := []connector.Column{{Name: "id", Type: "bigint"}, {Name: "unread", Type: "text"}, {Name: "key", Type: "text"}, {Name: "n", Type: "text"}}
	rows := parquet.NewEncoding(columns).NewRowBuffer()
	for line := range bytes.Lines(text) {
		if err := rows.Add(bytes.TrimSpace(line), nil); err != nil {
			t.Fatal(err)
		}
	}
	file, err := rows.Finish()
	if err != nil {
		t.Fatal(err)
	}
	return file
}

// write generates an input file, in which one line near the end may have a defect.
func (in pruneInput) write(t *testing.T, rng *rand.Rand, lines int, defect string) (path string) {
	text := []byte(in.head)
	flawed := lines - 1 - rng.IntN(100)
	for id := range lines {
		n, unread := fmt.Sprint(rng.IntN(100)), strings.Repeat("é,", 15+rng.IntN(20))
		if id == flawed && defect == "no number" {
			n = "many"
		}
		line := fmt.Sprintf(in.line, id, fmt.Sprint("k", rng.IntN(5)), n, unread)
		if id == flawed && defect == "no UTF-8" {
			line = strings.Replace(line, "é", "\xff", 1)
		}
		if id == flawed && defect == "too long as JSON" {
			line = strings.Replace(line, "é", strings.Repeat("\x01", 200_000), 1)
		}
		text = append(text, line...)
	}
	if in.parquet {
		text = asParquet(t, text)
	}
	path = filepath.Join(t.TempDir(), "input")
	if err := os.WriteFile(path, text, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// file returns the pipeline in -> [parse ->] pick -> last -> out, plus any extra edges.
func (in pruneInput) file(t *testing.T, path, pick, last, edges string) *specfile.File {
	graph := "in -> pick"
	roles := fmt.Sprintf("in: {tap: {file: %q%s}}, pick: {jq: '%s'}, last: {%s}, out: {sink: discard}", path, in.tap, pick, last)
	if in.parse != "" {
		graph = "in -> parse -> pick"
		roles += ", parse: {" + in.parse + "}"
	}
	f, err := specfile.Parse("weir.yaml", fmt.Appendf(nil, "pipeline: p\ngraph: |\n  %s -> last -> out\n  %s\nroles: {%s}\n", graph, edges, roles), nil)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// pruneObserver records the visible results of a run.
type pruneObserver struct {
	mu     sync.Mutex
	shown  []string // the records that reach the sink, and the dead letters
	lines  []string // the lines of the records that reach the sink
	pruned bool     // The last step received a line without the field unread.
}

func lacksUnread(body []byte) bool {
	return bytes.Count(body, []byte(`"unread"`)) < bytes.Count(body, []byte("}"))
}

func (w *pruneObserver) config(t *testing.T, f *specfile.File, opt node.AssembleOptions) node.Config {
	hooks := &node.Hooks{NoSync: true, Elected: func(uint64) {}, State: func(node.StateSeen) {}, Layout: func(uint64, []topology.Link) {}}
	hooks.Watch = func(datapath.Event) {}
	hooks.Reached = func(string) {}
	hooks.Emitted = func(e topology.Edge, r datapath.Peeked) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.pruned = w.pruned || e.To == "last" && lacksUnread(r.Body)
		if e.To == "out" {
			w.lines = append(w.lines, strings.Split(string(r.Body), "\n")...)
			w.shown = append(w.shown, fmt.Sprintln(r.ID.Seq, r.ID.Path, r.Header, string(r.Body)))
		}
	}
	hooks.Letter = func(l stream.Letter) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.shown = append(w.shown, fmt.Sprintln(l.Reason, l.Record.Header, string(l.Record.Body)))
	}
	cfg := node.Config{Hooks: hooks, DataDir: opt.DataDir, DeadLetters: opt.DataDir != ""}
	for _, name := range f.Pipeline.Graph.Roles() {
		role, err := node.Assemble(f, "p/"+name, opt)
		if err != nil {
			t.Fatal(err)
		}
		cfg.Roles = append(cfg.Roles, role)
	}
	return cfg
}

func TestPruningDoesNotChangeOutput(t *testing.T) {
	tier.Slow(t)
	picks := []string{`select(.id >= 0)`, `select(.key != "k1" or .n == "many")`, `select((.n | tonumber) > 9)`}
	lasts := []string{`jq: '{id, n: (.n | tonumber)}'`, `aggregate: {by: {key: .key}, into: {n: sum(.n | tonumber)}}`}
	draw := rand.New(rand.NewPCG(1, 2))
	for _, in := range pruneInputs {
		for _, c := range []struct {
			defect, edges, last string
			keeps, prunes       bool
		}{
			{prunes: true, last: lasts[0]},
			{prunes: true, last: lasts[1]},
			{prunes: true, defect: "no number"},
			{prunes: true, defect: "no UTF-8"},
			{prunes: true, defect: "too long as JSON"},
			{defect: "no number", keeps: true},
			{defect: "no number", edges: "last.dead -> out"},
			{edges: "pick -> out"},
			{last: `jq: '{id, n: length}'`},
			{last: `jq: '{id, Key}'`},
		} {
			if c.last == "" {
				c.last = lasts[draw.IntN(len(lasts))]
			}
			f := in.file(t, in.write(t, draw, 1500, c.defect), picks[draw.IntN(len(picks))], c.last, c.edges)
			run := func(prunes bool) string {
				var w pruneObserver
				opt := node.AssembleOptions{Prune: prunes}
				if c.keeps {
					opt.DataDir = t.TempDir()
				}
				err := run.Run(t.Context(), run.Config{Pipeline: f.Pipeline, Node: w.config(t, f, opt)}, run.InProcess{})
				if err != nil && c.defect != "" {
					return err.Error()
				}
				if err != nil || w.pruned != (prunes && c.prunes) {
					t.Errorf("%+v, %+v: pruned is %v, and the error %v", in, c, w.pruned, err)
				}
				return strings.Join(slices.Sorted(slices.Values(w.shown)), "")
			}
			if got, want := run(true), run(false); got != want {
				t.Errorf("%+v, %+v: pruned lines give\n%.500s\nand whole ones\n%.500s", in, c, got, want)
			}
		}
	}
}

// Pruned Parquet rows are grouped into different blocks, so only the lines and the errors are compared.
func TestParquetTapPrunes(t *testing.T) {
	tier.Slow(t)
	const sum = `aggregate: {by: {key: .key}, into: {n: sum(.n | tonumber)}}`
	for _, c := range []struct {
		defect, edges, last, setting string
		keeps, prunes                bool
	}{
		{prunes: true, last: sum},
		{prunes: true, last: `aggregate: {into: {n: count}}`},
		{prunes: true, last: `jq: '{n, square: (.id * .id)}'`},
		{prunes: true, last: sum, defect: "no number"},
		{last: sum, defect: "no number", keeps: true},
		{last: sum, defect: "no number", edges: "last.dead -> out"},
		{last: sum, edges: "in -> out"},
		{last: sum, setting: ", origin: true"},
		{last: sum, setting: ", shared: true"},
		{last: `jq: '{id, n: length}'`},
		{last: `jq: '{id, Key}'`},
	} {
		path := parquetInput.write(t, rand.New(rand.NewPCG(1, 2)), 3000, c.defect)
		roles := fmt.Sprintf("in: {tap: {file: %q}%s}, last: {%s}, out: {sink: discard}", path, c.setting, c.last)
		f, err := specfile.Parse("weir.yaml", fmt.Appendf(nil, "pipeline: p\ngraph: |\n  in -> last -> out\n  %s\nroles: {%s}\n", c.edges, roles), nil)
		if err != nil {
			t.Fatal(err)
		}
		run := func(prunes bool) string {
			var w pruneObserver
			opt := node.AssembleOptions{Prune: prunes}
			if c.keeps {
				opt.DataDir = t.TempDir()
			}
			err := run.Run(t.Context(), run.Config{Pipeline: f.Pipeline, Node: w.config(t, f, opt)}, run.InProcess{})
			if err != nil && c.defect == "" || w.pruned != (prunes && c.prunes) || strings.Contains(fmt.Sprint(w.shown), fieldprune.Header) {
				t.Errorf("%+v: pruned is %v, the error %v, and the output %.200s", c, w.pruned, err, w.shown)
			}
			return fmt.Sprint(err, slices.Sorted(slices.Values(w.lines)))
		}
		if got, want := run(true), run(false); got != want {
			t.Errorf("%+v: pruned rows give\n%.500s\nand whole ones\n%.500s", c, got, want)
		}
	}
}

// holdingHandler blocks pruned records until release is closed.
type holdingHandler struct {
	stream.Handler
	holds   func()
	release <-chan struct{}
}

func (h holdingHandler) Handle(ctx context.Context, b *stream.Batch) error {
	if slices.ContainsFunc(b.Records, func(r stream.Record) bool { return lacksUnread(r.Body) }) {
		h.holds()
		select {
		case <-h.release:
		case <-ctx.Done():
		}
	}
	return h.Handler.Handle(ctx, b)
}

// A peek and a new edge receive complete lines, even though pruned ones are in flight when they start. With Parquet
// input, the new edge is rejected.
func TestPeekAndNewEdgeDisablePruning(t *testing.T) {
	t.Run("CSV", func(t *testing.T) { checkPruningDisabled(t, pruneInputs[0]) })
	t.Run("Parquet", func(t *testing.T) { checkPruningDisabled(t, parquetInput) })
}

func checkPruningDisabled(t *testing.T, in pruneInput) {
	const pick, last = `select(.id >= 0)`, `jq: .id`
	path := in.write(t, rand.New(rand.NewPCG(1, 2)), 3000, "")
	dir, err := os.MkdirTemp("", "weir") // The path of a socket must be short.
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(dir)
	errSkipped := errors.New("the peek has skipped records")
	for name, look := range map[string]func(addr string) error{
		"peek": func(addr string) error {
			return api.Stream(t.Context(), addr, "GET /v1/peek?from=pick&to=last", nil, func(text json.RawMessage) error {
				var r api.Peeked
				if err := json.Unmarshal(text, &r); err != nil || lacksUnread(r.Body) {
					return fmt.Errorf("it shows %.300s, %v", r.Body, err)
				}
				if r.Missed > 0 {
					return errSkipped
				}
				return nil
			})
		},
		"apply": func(addr string) error {
			forked := in.file(t, path, pick, last, "pick -> out")
			return api.Do(t.Context(), addr, "PUT /v1/pipelines/p", api.Revision{Pipeline: forked.Pipeline, Version: 1}, new(api.Plan))
		},
	} {
		t.Run(name, func(t *testing.T) {
			var w pruneObserver
			f := in.file(t, path, pick, last, "")
			cfg := w.config(t, f, node.AssembleOptions{Prune: true})
			role := func(name string) *node.Role {
				return &cfg.Roles[slices.IndexFunc(cfg.Roles, func(r node.Role) bool { return r.Name == "p/"+name })]
			}
			held, release := make(chan struct{}), make(chan struct{})
			role("pick").Handler = holdingHandler{role("pick").Handler, sync.OnceFunc(func() { close(held) }), release}
			cfg.Socket = filepath.Join(dir, name, "socket")
			n, err := node.New(run.StandaloneConfig(f.Pipeline, cfg))
			if err != nil {
				t.Fatal(err)
			}
			var running sync.WaitGroup
			t.Cleanup(running.Wait)
			ended := make(chan error, 1)
			running.Go(func() { ended <- n.Run(t.Context()) })
			select {
			case <-held:
			case err := <-ended:
				t.Fatal(err)
			}
			gate := role("in").Pruning
			running.Go(func() {
				for ; t.Context().Err() == nil && gate.Enter(); time.Sleep(time.Millisecond) {
					gate.Leave()
				}
				close(release)
			})
			err = look("unix:" + cfg.Socket)
			if in.parquet && name == "apply" {
				if !strings.Contains(fmt.Sprint(err), "its edges cannot change") {
					t.Fatalf("got %v, want a refusal", err)
				}
			} else if err != nil && !errors.Is(err, errSkipped) {
				t.Fatal(err)
			}
			if gate.Enter() {
				t.Fatal("pruning continues")
			}
			if err := gate.Wait(t.Context()); err != nil {
				t.Fatal(err)
			}
			w.mu.Lock()
			defer w.mu.Unlock()
			if lacksUnread([]byte(strings.Join(w.shown, ""))) {
				t.Error("pruned lines have reached the sink")
			}
		})
	}
}

package testcases

// This file has what stands in for taps and sinks.

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"weir/internal/assemble"
	"weir/internal/base/glob"
	"weir/internal/base/jsonl"
	"weir/internal/connector/file/read"
	"weir/internal/connector/file/write"
	"weir/internal/connector/kinds"
	"weir/internal/connector/store"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/node"
	"weir/node/job"
	"weir/stream"
	"weir/topology"
)

// ColumnsFor returns the columns that a tap reads of a sample. One that is not Parquet has the rows as the tap gives them.
func ColumnsFor(t *kinds.Tap, path string) []string {
	if read.IsParquet(path) {
		return t.Columns
	}
	return nil
}

// assembleTap returns a file tap that cuts an input as the real tap would. Lines of the case itself become files in dir.
func (g *rig) assembleTap(fitted *plan.Plan, name, dir string, env assemble.Env) (node.Role, error) {
	in := g.taps[name]
	actual := g.file.Roles[name]
	traits := kinds.TapTraits(actual.Tap)
	records, _, _ := fitted.InjectedInput(in.Role)
	r := pipefile.Role{Tap: &kinds.Tap{File: in.File}, Nodes: 1, Records: records, Origin: actual.Origin}
	if actual.Tap != nil {
		r.Tap.CSV = actual.Tap.CSV
		r.Tap.Dialect = actual.Tap.Dialect
		r.Tap.Events = actual.Tap.Events
		r.Tap.JSON = actual.Tap.JSON
		if in.File != "" { // The lines of a case are UTF-8.
			r.Tap.Encoding = actual.Tap.Encoding
		}
		r.Tap.Hive = actual.Tap.Hive
		r.Tap.Columns = ColumnsFor(actual.Tap, in.File)
	}
	var err error
	switch path := filepath.Join(dir, in.Role); {
	case in.File != "":
	case r.Records == "file" && len(in.Lines) > 0:
		r.Tap.Glob = []string{glob.Quote(path) + ".*"}
		for i, content := range in.Lines {
			err = cmp.Or(err, os.WriteFile(fmt.Sprintf("%s.%06d", path, i+1), []byte(content), 0o600))
		}
	default:
		lines := slices.Clone(in.Lines)
		for i, line := range lines {
			if (traits.Messages || traits.Headers) && json.Valid([]byte(line)) { // One message may have several lines.
				lines[i] = string(jsonl.ToSingleLine([]byte(strings.TrimSuffix(line, "\n"))))
			}
		}
		if r.Records == "file" { // There is no input, and an empty file would be a record.
			r.Records = "line"
		}
		r.Tap.File = path
		err = os.WriteFile(path, []byte(joinLines(lines)), 0o600)
	}
	if err != nil {
		return node.Role{}, err
	}
	var edges []topology.Edge
	if actual.Tap == nil {
		edges = append(edges, topology.Edge{From: name, To: in.Role})
	}
	made, err := assemble.BuildRole(fitted.WithRole(name, r, edges...), name, env)
	made.Cut = nil
	if fitted.ReceivesJobs(in.Role) {
		made.Tap = jobTap{made.Tap}
	}
	return made, err
}

// jobTap gives each record the ID of a job, which programs may use: test-1, test-2 and so on.
type jobTap struct{ stream.Tap }

func (t jobTap) Open(ctx context.Context, partition string, after stream.Position) (stream.Reader, error) {
	r, err := t.Tap.Open(ctx, partition, after)
	if err != nil {
		return nil, err
	}
	return &jobReader{Reader: r}, nil
}

type jobReader struct {
	stream.Reader
	jobs int
}

func (r *jobReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	out, at, err := r.Reader.Next(ctx)
	if err == nil {
		r.jobs++
		out.Header = map[string]string{job.HeaderJob: fmt.Sprintf("test-%d", r.jobs)}
	}
	return out, at, err
}

// headers says whether the records of a case have the real ones. They do if it stands in only for taps of local files.
func (g *rig) headers() kinds.HeaderFidelity {
	for _, in := range g.c.Inputs {
		if t := kinds.TapTraits(g.file.Roles[in.Role].Tap); t.File == "" && len(t.Globs) == 0 || len(g.c.Mocks) > 0 {
			return kinds.UnknownHeaders
		}
	}
	return kinds.RealHeaders
}

// A strictSink fails the case at a line that the real sink would refuse.
type strictSink struct {
	stream.Sink
	refusals func(*stream.Record) stream.FailedLines
}

func (s strictSink) Write(ctx context.Context, records []stream.Record, seen stream.Seen) error {
	for i := range records {
		if lines := s.refusals(&records[i]); len(lines) > 0 {
			return &stream.ConfigError{Err: fmt.Errorf("the sink refuses the line %#.80q: %w", lines[0].Body, lines[0].Err)}
		}
	}
	return s.Sink.Write(ctx, records, seen)
}

// A collector is a sink that keeps what it gets. Read it when its node has ended.
type collector struct {
	store.NoDedup
	place string

	mu     sync.Mutex
	texts  map[uint64][]byte // by source, as a file sink would write them
	files  []wholeFile
	bytes  int
	reason string // of the first dead letter
}

// A wholeFile is a record that is a file.
type wholeFile struct {
	id      stream.ID
	content string
}

func (c *collector) Write(_ context.Context, records []stream.Record, _ stream.Seen) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range records {
		c.bytes += len(r.Body) + 1
		if c.bytes > bytesMax {
			return &stream.ConfigError{Err: fmt.Errorf("%s has more than %d MiB: give the case less input", c.place, bytesMax>>20)}
		}
		c.reason = cmp.Or(c.reason, strings.Clone(r.Header["weir-reason"]))
		if r.IsFile() {
			c.files = append(c.files, wholeFile{r.ID, string(r.Body)})
		} else {
			c.texts[r.ID.Source] = write.AppendText(c.texts[r.ID.Source], &r)
		}
	}
	return nil
}

func (c *collector) Close() error { return nil }

// output returns what the sink has got. ordered says that the pipeline promises the order within each source. Otherwise lines are
// sorted, and files are in the order of the input, so that each run gives the same.
func (c *collector) output(ordered bool) output {
	out := output{reason: c.reason, hasFiles: len(c.files) > 0}
	for _, text := range slices.SortedFunc(maps.Values(c.texts), bytes.Compare) {
		out.runs = append(out.runs, splitLines(string(text)))
	}
	out.records = slices.Concat(out.runs...)
	if !ordered {
		slices.Sort(out.records)
		slices.SortFunc(c.files, func(a, b wholeFile) int {
			return cmp.Or(cmp.Compare(a.id.Seq, b.id.Seq), cmp.Compare(a.content, b.content))
		})
	}
	bySource := make(map[uint64][]string)
	for _, f := range c.files {
		out.records = append(out.records, f.content)
		bySource[f.id.Source] = append(bySource[f.id.Source], f.content)
	}
	out.runs = slices.AppendSeq(out.runs, maps.Values(bySource))
	if !ordered {
		out.runs = nil
	}
	return out
}

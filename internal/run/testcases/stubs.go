package testcases

// "weir test" runs the test cases of a pipeline file, each of which gives input to some roles and states the expected
// output. This file has the stubs that replace the pipeline's taps and sinks in a case. A stub tap reads the input of
// the case from a file, and a stub sink collects records in memory.

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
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
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/file/textformat"
	"weir/internal/connector/kinds"
	"weir/internal/connector/store"
	"weir/internal/jobs"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/record/docbuffer"
	"weir/internal/record/fileref"
	"weir/node"
	"weir/stream"
	"weir/topology"
)

// SampleTap returns the settings of a tap that parses the sample input at path as the tap t parses its own input. If
// path is "", the sample is inline text, and the caller must set the source from which the tap reads it.
func SampleTap(t *kinds.Tap, path string) *kinds.Tap {
	// Events joins the lines of a multi-line event, such as a stack trace. With Hive, key=value directories in the path
	// become columns.
	sample := &kinds.Tap{File: path, CSV: t.CSV, Dialect: t.Dialect, Events: t.Events, JSON: t.JSON, Hive: t.Hive && (!t.HiveBelowPattern || inputfile.IsParquet(path))}
	if path != "" { // Inline text is always UTF-8.
		sample.Encoding = t.Encoding
	}
	// Only Parquet and CSV have columns. A sample in any other format already contains the rows as t would emit them.
	if t.CSV || inputfile.IsParquet(path) {
		sample.Columns, sample.Index = t.Columns, t.Index
	}
	return sample
}

// buildStubTap returns a file tap that parses and frames an input as the real tap would. Lines that are written inline
// in the case are first saved to files in dir. A case may also give input directly to a role in the middle of the
// pipeline. The stub is then an additional tap, with an edge to that role.
func (g *testGraph) buildStubTap(testPlan *plan.Plan, name, dir string, env assemble.Env) (node.Role, error) {
	input := g.inputsByTap[name]
	realRole := g.file.Roles[name]
	traits := kinds.TapTraits(realRole.Tap)
	// The case must inject its input with the framing that the role receives in a real run.
	framing, _, _ := testPlan.InjectedInput(input.Role)
	// The field Records sets the stub's framing. If Origin is set, the stub adds headers that say where each record came
	// from.
	stub := pipefile.Role{Tap: &kinds.Tap{File: input.File}, Nodes: 1, Records: framing, Origin: realRole.Origin}
	if realRole.Tap != nil {
		stub.Tap = SampleTap(realRole.Tap, input.File)
	}
	var err error
	switch path := filepath.Join(dir, input.Role); {
	case input.File != "":
	case stub.Records == "file" && len(input.Lines) > 0:
		stub.Tap.Glob = []string{glob.Quote(path) + ".*"}
		for i, content := range input.Lines {
			if err := os.WriteFile(fmt.Sprintf("%s.%06d", path, i+1), []byte(content), 0o600); err != nil {
				return node.Role{}, err
			}
		}
	default:
		lines := slices.Clone(input.Lines)
		for i, line := range lines {
			// Some real taps make one record of each broker message or HTTP request. Their traits say that they read Messages, or
			// that their records have Headers. The stub makes a record of each line, so JSON that spans lines must be put on one.
			if (traits.Messages || traits.Headers) && json.Valid([]byte(line)) {
				lines[i] = string(jsonl.ToSingleLine([]byte(strings.TrimSuffix(line, "\n"))))
			}
		}
		if stub.Records == "file" { // There is no input, but an empty file would count as one record.
			stub.Records = "line"
		}
		stub.Tap.File = path
		err = os.WriteFile(path, []byte(joinLines(lines)), 0o600)
	}
	if err != nil {
		return node.Role{}, err
	}
	if err := adaptStubToSlices(&stub, realRole, dir); err != nil {
		return node.Role{}, err
	}
	var edges []topology.Edge
	if realRole.Tap == nil {
		edges = append(edges, topology.Edge{From: name, To: input.Role})
	}
	for _, sink := range testPlan.PerInputSinksOf(name) { // The tap would wait for the real sinks to publish its files.
		testPlan = testPlan.WithDiscardSink(sink)
	}
	role, err := assemble.BuildRole(testPlan.WithRole(name, stub, edges...), name, env)
	// The stub must keep the framing that was chosen above.
	role.BuildForFraming = nil
	if testPlan.ReceivesJobs(input.Role) {
		role.Tap = jobIDTap{role.Tap}
	}
	return role, err
}

// withSampleTypes returns the plan in which a function takes the types of its columns from the Parquet files of the case,
// and not from the real input.
func (g *testGraph) withSampleTypes(p *plan.Plan, function string) *plan.Plan {
	if !p.NeedsColumnTypes(function) {
		return p
	}
	for _, name := range p.FileTapsWithTypes(function) {
		r, sample := g.file.Roles[name], g.inputsByTap[name].File
		if r.Tap = SampleTap(r.Tap, sample); !inputfile.IsParquet(sample) {
			r.Tap = new(kinds.Tap)
		}
		p = p.WithRole(name, r)
	}
	return p
}

// jobIDTap wraps a tap and gives each record a job ID (test-1, test-2 and so on), because programs may use that ID.
type jobIDTap struct{ stream.Tap }

func (t jobIDTap) Open(ctx context.Context, partition string, pos stream.Position) (stream.Reader, error) {
	r, err := t.Tap.Open(ctx, partition, pos)
	if err != nil {
		return nil, err
	}
	return &jobIDReader{Reader: r}, nil
}

type jobIDReader struct {
	stream.Reader
	numJobs int
}

func (r *jobIDReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	out, pos, err := r.Reader.Next(ctx)
	if err == nil {
		r.numJobs++
		out.Header = map[string]string{jobs.HeaderJob: fmt.Sprintf("test-%d", r.numJobs)}
	}
	return out, pos, err
}

// hasRealHeaders tells whether the records of the case carry the same headers as in a real run. They do if the case
// mocks no role, and replaces only taps that read local files.
func (g *testGraph) hasRealHeaders() kinds.HeaderFidelity {
	for _, in := range g.testCase.Inputs {
		if t := kinds.TapTraits(g.file.Roles[in.Role].Tap); t.File == "" && len(t.Globs) == 0 || len(g.testCase.Mocks) > 0 {
			return kinds.UnknownHeaders
		}
	}
	return kinds.RealHeaders
}

// validatingSink wraps a sink, and fails the case on a line that the real sink would reject.
type validatingSink struct {
	stream.Sink
	rejectedLines func(*stream.Record) stream.FailedLines
}

// Write checks the records, and passes them on with seen, the update to the dedup set.
func (s validatingSink) Write(ctx context.Context, records []stream.Record, seen stream.Seen) error {
	records, err := assemble.RecordsAsLines(records)
	if err != nil {
		return err
	}
	for i := range records {
		if lines := s.rejectedLines(&records[i]); len(lines) > 0 {
			return &stream.ConfigError{Err: fmt.Errorf("the sink rejects the line %#.80q: %w",
				docbuffer.AppendSummary(nil, lines[0].Body, records[i].Buffers), lines[0].Err)}
		}
	}
	return s.Sink.Write(ctx, records, seen)
}

// collectingSink is a sink that stores its records in memory. Call result only after its node has stopped.
type collectingSink struct {
	store.NoDedup        // provides the methods of a sink that stores no dedup set
	name          string // the role or port whose output this sink collects, as the test case names it

	mu           sync.Mutex
	textBySource map[uint64][]byte // by the ID of the source partition; the text is what a file sink would write
	files        []fileRecord
	totalBytes   int64
	firstReason  string // if the sink collects dead letters: why the first one failed
}

// fileRecord is a record that holds an entire file.
type fileRecord struct {
	id      stream.ID
	content string
}

func (c *collectingSink) Write(ctx context.Context, records []stream.Record, _ stream.Seen) error {
	records, err := assemble.RecordsAsLines(records)
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range records {
		if r.Buffers != nil {
			r.Body = docbuffer.AppendTextOrSummary(nil, r.Body, r.Buffers)
		}
		c.totalBytes += fileref.Size(r.Header, r.Body) + 1
		if c.totalBytes > maxTextBytes {
			return &stream.ConfigError{Err: fmt.Errorf("%s has more than %d MiB: give the case less input", c.name, maxTextBytes>>20)}
		}
		c.firstReason = cmp.Or(c.firstReason, strings.Clone(r.Header["weir-reason"]))
		if r.IsFile() {
			content, err := fileContent(ctx, &r)
			if err != nil {
				return &stream.ConfigError{Err: errors.New(err.Error())} // A retry would collect the earlier records again.
			}
			c.files = append(c.files, fileRecord{r.ID, content})
		} else {
			c.textBySource[r.ID.Source] = textformat.AppendText(c.textBySource[r.ID.Source], &r)
		}
	}
	return nil
}

func (c *collectingSink) Close() error { return nil }

// result returns the collected records. ordered means that the pipeline guarantees the order within each source.
// Otherwise lines are sorted, and files are put in input order, so that the result is the same in every run.
func (c *collectingSink) result(ordered bool) actualOutput {
	out := actualOutput{firstReason: c.firstReason, hasFiles: len(c.files) > 0}
	for _, text := range slices.SortedFunc(maps.Values(c.textBySource), bytes.Compare) {
		out.orderedGroups = append(out.orderedGroups, splitLines(string(text)))
	}
	out.records = slices.Concat(out.orderedGroups...)
	if !ordered {
		slices.Sort(out.records)
		slices.SortFunc(c.files, func(a, b fileRecord) int {
			return cmp.Or(cmp.Compare(a.id.Seq, b.id.Seq), cmp.Compare(a.content, b.content))
		})
	}
	bySource := make(map[uint64][]string)
	for _, f := range c.files {
		out.records = append(out.records, f.content)
		bySource[f.id.Source] = append(bySource[f.id.Source], f.content)
	}
	out.orderedGroups = slices.AppendSeq(out.orderedGroups, maps.Values(bySource))
	if !ordered {
		out.orderedGroups = nil
	}
	return out
}

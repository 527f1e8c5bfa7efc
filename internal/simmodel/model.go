// Package simmodel gives simulated nodes the roles of a user's pipeline file, and judges what its sinks hold in the end.
//
//	sample ──> modelled tap ──> real steps and programs ──> modelled sink ──> compared with an undisturbed run
//
// assemble.BuildRole makes each role, so a new step needs no code here. Taps and sinks behave as their traits say, and open nothing.
// The only goroutines of the package are those of a RealTime.
package simmodel

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"

	"weir/internal/assemble"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/run/testcases"
	"weir/node"
	"weir/node/spec"
	"weir/stream"
	"weir/topology"
)

const (
	// sampleLinesMax and sampleBytesMax bound how much of a tap's input is read. A run of the default length needs far less.
	sampleLinesMax = 1_000_000
	sampleBytesMax = 64 << 20

	// These bound the default rate, since each line costs real time. All but the first are in lines a second.
	byteRateMax    = 256 << 10
	stepRateMax    = 1000
	programRateMax = 50
	processRateMax = 5 // where a line may start a process
)

// A Sample is input for a tap: a file, or else a text.
type Sample struct {
	File string
	Text []byte
}

// Options says what a pipeline reads, and which of its roles are real.
type Options struct {
	Samples  map[string][]Sample // by tap; none: taps read numbers, and all other roles pass them on
	Replies  map[string]string   // of mocks, by role
	Programs bool                // Programs and Go functions run, also those with a mock.
	Funcs    node.Funcs
	Notes    []string // Describe ends with them.
	Exact    bool     // Only the loss of all copies of some state excuses a difference.
}

// SamplesFromTests returns what tests give to the taps, and the first mock of each role.
func SamplesFromTests(f *spec.File, tests []testcases.Case) (samples map[string][]Sample, replies map[string]string) {
	samples = make(map[string][]Sample)
	replies = make(map[string]string)
	for _, c := range tests {
		for role, mock := range c.Mocks {
			if _, known := replies[role]; !known {
				replies[role] = mock.Reply
			}
		}
		for _, in := range c.Inputs {
			switch r := f.Roles[in.Role]; {
			case r.Tap == nil:
			case in.File != "":
				samples[in.Role] = append(samples[in.Role], Sample{File: in.File})
			case r.Records == "file":
				for _, text := range in.Lines {
					samples[in.Role] = append(samples[in.Role], Sample{Text: []byte(text)})
				}
			case len(in.Lines) > 0:
				text, _ := testcases.ReadInput(in) // Only a file can fail.
				samples[in.Role] = append(samples[in.Role], Sample{Text: text})
			}
		}
	}
	return samples, replies
}

// DescribeSkippedInputs names the inputs of tests that SamplesFromTests leaves out, in lines for a report.
func DescribeSkippedInputs(f *spec.File, tests []testcases.Case) (text []string) {
	for _, c := range tests {
		for _, in := range c.Inputs {
			if f.Roles[in.Role].Tap == nil {
				text = append(text, fmt.Sprintf("not used: the tests' input into %s, which is no tap; give such lines to a tap", in.Role))
			}
		}
	}
	slices.Sort(text)
	return slices.Compact(text)
}

// A Pipeline is a pipeline file with its input. Several runs may use it at once.
type Pipeline struct {
	File *spec.File

	plan    *plan.Plan // for nodes with data directories
	opt     Options
	samples map[string][]stream.Out // by tap: its lines, or its files

	mu         sync.Mutex
	references map[string]*Run // by Load
}

// New reads the samples, and checks that each role can be made.
func New(ctx context.Context, f *spec.File, opt Options) (*Pipeline, error) {
	p := &Pipeline{File: f, plan: PlanOf(f), opt: opt, samples: make(map[string][]stream.Out), references: make(map[string]*Run)}
	for _, name := range p.roles() {
		if _, err := p.assemble(name, assemble.Env{}); err != nil {
			return nil, err
		}
		samples := opt.Samples[name]
		if len(opt.Samples) == 0 && f.Roles[name].Tap != nil {
			p.samples[name] = numbers()
		}
		for _, s := range samples {
			if err := p.read(ctx, name, s); err != nil {
				return nil, fmt.Errorf("read the input of role %s: %w", name, err)
			}
		}
	}
	if len(p.samples) == 0 {
		return nil, errors.New("the input is empty, so there is nothing to check: name a file with some lines by --input")
	}
	return p, nil
}

// numbers returns the sample of a tap where the user has given none.
func numbers() (lines []stream.Out) {
	for n := range stepRateMax {
		lines = append(lines, stream.Out{Body: fmt.Appendf(nil, `{"n":%d}`, n)})
	}
	return lines
}

// roles lists the roles that the user has written, in the order of the graph.
func (p *Pipeline) roles() []string {
	g, _ := p.plan.DeclaredGraph()
	return g.Roles()
}

// PlanOf returns the plan of a file for simulated nodes.
func PlanOf(f *spec.File) *plan.Plan {
	return plan.New((*pipefile.File)(f), plan.RunMode{Machine: assemble.ThisMachine(), DataDir: true, Trial: true})
}

// planFor returns the plan of a node with such a data directory.
func (p *Pipeline) planFor(dataDir string) *plan.Plan {
	if dataDir != "" {
		return p.plan
	}
	return plan.New(p.plan.File(), plan.RunMode{Machine: p.plan.RunMode().Machine})
}

// withTap returns a plan with one tap replaced. All its sinks discard, since a sample may be a file that one would write.
func withTap(p *plan.Plan, name string, tap spec.Role) *plan.Plan {
	for _, other := range p.Roles() {
		if p.Kind(other) == plan.KindSink {
			p = p.WithDiscardSink(other)
		}
	}
	return p.WithRole(name, tap)
}

// read adds a sample to those of a tap. The product's own taps unpack it, and convert CSV.
func (p *Pipeline) read(ctx context.Context, name string, s Sample) error {
	own := p.File.Roles[name]
	r := spec.Role{Records: "line", Origin: own.Origin && s.File != ""}
	r.Tap = &spec.Tap{File: s.File, Stdin: s.File == "", CSV: own.Tap.CSV, Dialect: own.Tap.Dialect, Events: own.Tap.Events, JSON: own.Tap.JSON}
	r.Tap.Columns = testcases.ColumnsFor(own.Tap, s.File)
	r.Tap.Hive = own.Tap.Hive
	if s.File != "" { // Other samples are UTF-8.
		r.Tap.Encoding = own.Tap.Encoding
	}
	if own.Records == "file" {
		r.Records = own.Records
		if s.File == "" {
			header := map[string]string{stream.HeaderRecord: stream.RecordFile}
			p.samples[name] = append(p.samples[name], stream.Out{Body: s.Text, Header: header})
			return nil
		}
	}
	made, err := assemble.BuildRole(withTap(p.planFor(""), name, r), name, assemble.Env{Stdin: bytes.NewReader(s.Text)})
	if err != nil {
		return err
	}
	partitions, err := made.Tap.Partitions(ctx)
	if err != nil || len(partitions) == 0 {
		return err
	}
	reader, err := made.Tap.Open(ctx, partitions[0], nil)
	if err != nil {
		return err
	}
	defer reader.Close() // It has only read.
	for size := 0; size < sampleBytesMax && len(p.samples[name]) < sampleLinesMax; {
		out, _, err := reader.Next(ctx)
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case errors.Is(err, stream.ErrGone):
			continue
		case err != nil:
			return err
		}
		size += len(out.Body)
		p.samples[name] = append(p.samples[name], stream.Out{Body: bytes.Clone(out.Body), Header: maps.Clone(out.Header)})
	}
	return nil
}

// Rate returns how many lines a second the taps should read at most, so that a run takes seconds and no role falls behind.
func (p *Pipeline) Rate() int {
	rate := stepRateMax
	for _, lines := range p.samples {
		size := 1
		for _, line := range lines {
			size += len(line.Body)
		}
		rate = min(rate, byteRateMax*len(lines)/size)
	}
	singles := len(p.File.Pipeline.Keys) > 0 // Some records are no blocks.
	for _, r := range p.File.Roles {
		singles = singles || cmp.Or(r.Records, "block") != "block" || r.Document != nil
	}
	for name, r := range p.File.Roles {
		if r.Rate > 0 {
			rate = min(rate, int(r.Rate/2))
		}
		switch {
		case p.castOf(name) != castProgram:
		case r.Mode == topology.KindEach && singles:
			rate = min(rate, processRateMax)
		default:
			rate = min(rate, programRateMax)
		}
	}
	return max(rate, 1)
}

// DescribeSynthetic is Describe for a file that runs without input, where only its graph is real.
func DescribeSynthetic(f *spec.File) []string {
	text := []string{"modelled: all roles, on numbered records; with a test's input for a tap or --input FILE, the real steps run"}
	for _, name := range f.Pipeline.Graph.Roles() {
		if finding, ok := forgetting(name, f.Roles[name].Tap); ok {
			text = append(text, "not covered by this verdict: "+finding.String())
		}
	}
	return text
}

// Describe says which roles are real and which are modelled, in lines for a report.
func (p *Pipeline) Describe() []string {
	var real, modelled []string
	for _, name := range p.roles() {
		r := p.File.Roles[name]
		how := ""
		switch cast := p.castOf(name); {
		case cast == castStep, cast == castProgram:
			real = append(real, name)
			continue
		case cast == castTap:
			how = tapTexts[recoveryOf(r.Tap)] + fmt.Sprintf(", on a sample of %s", lines(uint64(len(p.samples[name]))))
		case cast == castSink:
			how = sinkText(r)
		case cast == castMock:
			how = "its mock"
		case len(p.opt.Samples) == 0:
			how = "passes its input on; --input gives real lines"
		case p.asksServer(name):
			how = "a lookup in a database server, which passes its input on"
		case r.HTTP != nil:
			how = "an endpoint without a mock, which passes its input on"
		default:
			how = "a program that passes its input on; --programs runs the real one"
		}
		modelled = append(modelled, fmt.Sprintf("modelled: %s (%s)", name, how))
	}
	text := append([]string{"real: " + cmp.Or(strings.Join(real, ", "), "only the nodes and the graph")}, modelled...)
	for _, name := range p.File.Pipeline.Graph.Roles() {
		if recuts(p.File.Roles[name]) {
			text = append(text, "not modelled: "+recutting(name).String())
		}
		if p.File.Roles[name].Every > 0 {
			text = append(text, fmt.Sprintf("not compared: the rows of %s, whose periods follow the clock; its input is compared", p.written(name)))
		}
	}
	return append(text, p.opt.Notes...)
}

// HasInput reports whether the taps read the user's lines, and not numbers.
func (p *Pipeline) HasInput() bool { return len(p.opt.Samples) > 0 }

// written returns the name that the file has for a role.
func (p *Pipeline) written(role string) string { return p.plan.File().DeclaredName(role) }

// Reference returns the undisturbed run of a load. It calls run only if there was none yet, and other callers wait for that.
func (p *Pipeline) Reference(l Load, run func() (*Run, error)) (*Run, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	key := fmt.Sprint(l.Rate, l.Length)
	for _, name := range p.roles() {
		key += fmt.Sprint(" ", len(p.readersOf(name, l)))
	}
	if p.references[key] == nil {
		r, err := run()
		if err != nil {
			return nil, err
		}
		p.references[key] = r
	}
	return p.references[key], nil
}

// lines returns a number of lines as text.
func lines(n uint64) string {
	if n == 1 {
		return "1 line"
	}
	return fmt.Sprintf("%d lines", n)
}

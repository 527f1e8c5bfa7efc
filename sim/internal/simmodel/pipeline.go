// Package simmodel lets the simulator run the roles of a user's pipeline file, and evaluates what the sinks hold at the
// end.
//
//	sample input ──> modelled tap ──> real steps and programs ──> modelled sink ──> compared with the reference run
//
// The reference run processes the same input without faults. Reports call it the undisturbed run.
//
// Every role is built by assemble.BuildRole, as on a real node, so a new step needs no code here. Taps and sinks are models
// that open nothing, and behave as the traits of their connector say, such as whether it can resume or drop duplicates.
// The package starts goroutines only in the type RealTime, which runs real programs outside virtual time.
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
	"weir/internal/connector/drivers"
	"weir/internal/pipefile"
	"weir/internal/plan"
	"weir/internal/run/testcases"
	"weir/internal/specfile"
	"weir/node"
	"weir/stream"
	"weir/topology"
)

const (
	// maxSampleLines and maxSampleBytes limit how much of a tap's input is loaded. A run of the default length needs
	// far less.
	maxSampleLines = 1_000_000
	maxSampleBytes = 64 << 20

	// The following limit the default rate, because each line costs real time. maxByteRate is in bytes per second, and
	// the others are in lines per second.
	maxByteRate           = 256 << 10
	maxStepRate           = 1000 // for any pipeline, even one that has only built-in steps
	maxProgramRate        = 50   // if a role runs a real program
	maxProcessPerLineRate = 5    // if that program may be started anew for each line
)

// A Sample is input for a tap: the contents of File, or Text if File is empty.
type Sample struct {
	File string
	Text []byte
}

// Options configures what a simulated pipeline reads, and which of its roles are real.
type Options struct {
	// Samples holds the input of each tap. If it is empty, the taps read generated lines such as {"n":1}, and all other
	// roles pass them through.
	Samples map[string][]Sample
	// Replies holds, by role, the reply of its mock, which stands in for the role's program or endpoint as in `weir test`.
	Replies  map[string]string
	Programs bool // run the real programs and Go functions, even those that have a mock
	Funcs    node.Funcs
	Notes    []string // lines that Describe appends to its result
	// Normally, a difference from the reference run is excused if it has a known cause, such as timing. With Exact, it is
	// excused only if the faults have destroyed data, such as all replicas of some state.
	Exact bool
}

// SamplesFromTests extracts simulation input from a pipeline's test cases: the input for each tap, and the reply of the
// first mock of each role.
func SamplesFromTests(f *specfile.File, tests []testcases.Case) (samples map[string][]Sample, replies map[string]string) {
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
				text, _ := testcases.ReadInput(in) // fails only for a file
				samples[in.Role] = append(samples[in.Role], Sample{Text: text})
			}
		}
	}
	return samples, replies
}

// DescribeSkippedInputs returns report lines that name the test inputs which SamplesFromTests ignores.
func DescribeSkippedInputs(f *specfile.File, tests []testcases.Case) (text []string) {
	for _, c := range tests {
		for _, in := range c.Inputs {
			if f.Roles[in.Role].Tap == nil {
				text = append(text, fmt.Sprintf("not used: the tests' input into %s, which is not a tap; give such lines to a tap", in.Role))
			}
		}
	}
	slices.Sort(text)
	return slices.Compact(text)
}

// A Pipeline is a pipeline file that is prepared for simulation, together with its sample input. Several runs may use
// it concurrently.
type Pipeline struct {
	File *specfile.File

	plan    *plan.Plan // the plan for nodes with data directories
	opt     Options
	samples map[string][]stream.Out // by tap: its lines, or its files

	mu         sync.Mutex
	references map[string]*Run // cached results of Reference, by input rate, duration and partition counts; protected by mu
}

// New loads the samples, and checks that every role can be built.
func New(ctx context.Context, f *specfile.File, opt Options) (*Pipeline, error) {
	drivers.Register() // for lookup steps
	p := &Pipeline{File: f, plan: PlanOf(f), opt: opt, samples: make(map[string][]stream.Out), references: make(map[string]*Run)}
	for _, name := range p.declaredRoles() {
		if _, err := p.buildRole(name, assemble.Env{}); err != nil {
			return nil, err
		}
		samples := opt.Samples[name]
		if len(opt.Samples) == 0 && f.Roles[name].Tap != nil {
			p.samples[name] = numberedSample()
		}
		for _, s := range samples {
			if err := p.loadSample(ctx, name, s); err != nil {
				return nil, fmt.Errorf("read the input of role %s: %w", name, err)
			}
		}
	}
	if len(p.samples) == 0 {
		return nil, errors.New("the input is empty, so there is nothing to check: name a file with some lines by --input")
	}
	return p, nil
}

// numberedSample returns the default input of a tap, for when the user has given none.
func numberedSample() (lines []stream.Out) {
	for n := range maxStepRate {
		lines = append(lines, stream.Out{Body: fmt.Appendf(nil, `{"n":%d}`, n)})
	}
	return lines
}

// declaredRoles returns the roles that the pipeline file declares, in the order of the graph. It omits the roles that
// the plan adds, such as the one that combines the partial results of an aggregate.
func (p *Pipeline) declaredRoles() []string {
	g, _ := p.plan.DeclaredGraph()
	return g.Roles()
}

// PlanOf returns the plan of a pipeline file for simulated nodes with data directories. It sets RunMode.Trial, which
// tells the planner that the taps deliver only sample input, from which no later run continues.
func PlanOf(f *specfile.File) *plan.Plan {
	return plan.New((*pipefile.File)(f), plan.RunMode{Machine: assemble.ThisMachine(), DataDir: true, Trial: true})
}

// nodePlan returns the plan for a node with the given data directory, which is empty if the node has none.
func (p *Pipeline) nodePlan(dataDir string) *plan.Plan {
	if dataDir != "" {
		return p.plan
	}
	return plan.New(p.plan.File(), plan.RunMode{Machine: p.plan.RunMode().Machine})
}

// withTapAndDiscardSinks returns a copy of p in which the named tap is replaced, and all sinks discard their input. The
// real sinks must not be used, because a sample may be a file that one of them would write.
func withTapAndDiscardSinks(p *plan.Plan, name string, tap pipefile.Role) *plan.Plan {
	for _, other := range p.Roles() {
		if p.Kind(other) == plan.KindSink {
			p = p.WithDiscardSink(other)
		}
	}
	return p.WithRole(name, tap)
}

// loadSample appends the records of s to the sample of the named tap. It reads them with weir's real file or stdin tap,
// which decompresses the input and converts CSV.
func (p *Pipeline) loadSample(ctx context.Context, name string, s Sample) error {
	declared := p.File.Roles[name]
	// Origin adds headers that say where each record came from.
	r := pipefile.Role{Records: "line", Origin: declared.Origin && s.File != ""}
	r.Tap = testcases.SampleTap(declared.Tap, s.File)
	r.Tap.Stdin = s.File == ""
	if declared.Records == "file" {
		r.Records = declared.Records
		if s.File == "" {
			header := map[string]string{stream.HeaderRecord: stream.RecordFile}
			p.samples[name] = append(p.samples[name], stream.Out{Body: s.Text, Header: header})
			return nil
		}
	}
	built, err := assemble.BuildRole(withTapAndDiscardSinks(p.nodePlan(""), name, r), name, assemble.Env{Stdin: bytes.NewReader(s.Text)})
	if err != nil {
		return err
	}
	partitions, err := built.Tap.Partitions(ctx)
	if err != nil || len(partitions) == 0 {
		return err
	}
	reader, err := built.Tap.Open(ctx, partitions[0], nil)
	if err != nil {
		return err
	}
	defer reader.Close() // the error does not matter for a reader
	for size := 0; size < maxSampleBytes && len(p.samples[name]) < maxSampleLines; {
		out, _, err := reader.Next(ctx)
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case errors.Is(err, stream.ErrGone): // the reader has skipped a record
			continue
		case err != nil:
			return err
		}
		size += len(out.Body)
		p.samples[name] = append(p.samples[name], stream.Out{Body: bytes.Clone(out.Body), Header: maps.Clone(out.Header)})
	}
	return nil
}

// Rate returns the highest sensible input rate, in lines per second. At this rate, a run takes only seconds of real
// time, and no role builds up a backlog.
func (p *Pipeline) Rate() int {
	rate := maxStepRate
	for _, lines := range p.samples {
		size := 1
		for _, line := range lines {
			size += len(line.Body)
		}
		rate = min(rate, maxByteRate*len(lines)/size)
	}
	// Find out whether some records may be single lines instead of large blocks. A keyed edge, for example, splits blocks.
	hasSingleRecords := len(p.File.Pipeline.Keys) > 0
	for _, r := range p.File.Roles {
		hasSingleRecords = hasSingleRecords || cmp.Or(r.Records, "block") != "block" || r.Document != nil
	}
	for name, r := range p.File.Roles {
		if r.Rate > 0 { // The role has a rate limit. Stay well below it.
			rate = min(rate, int(r.Rate/2))
		}
		switch {
		case p.implOf(name) != implRealProgram: // implOf says whether the role is real, or what stands in for it.
		case r.Mode == topology.KindEach && hasSingleRecords: // the program is started once for each record
			rate = min(rate, maxProcessPerLineRate)
		default:
			rate = min(rate, maxProgramRate)
		}
	}
	return max(rate, 1)
}

// DescribeSynthetic is like Pipeline.Describe, for a file that is simulated without input, so that only its graph is
// real.
func DescribeSynthetic(f *specfile.File) []string {
	text := []string{"modelled: all roles, on numbered records; with a test's input for a tap or --input FILE, the real steps run"}
	for _, name := range f.Pipeline.Graph.Roles() {
		// A finding is a caveat for the report. This one says that the real tap can lose input.
		if finding, ok := tapLossFinding(name, f.Roles[name].Tap); ok {
			text = append(text, "not covered by this result: "+finding.String())
		}
	}
	return text
}

// Describe returns report lines that say which roles are real and which are modelled.
func (p *Pipeline) Describe() []string {
	var real, modelled []string
	for _, name := range p.declaredRoles() {
		r := p.File.Roles[name]
		how := ""
		switch impl := p.implOf(name); {
		case impl == implRealStep, impl == implRealProgram:
			real = append(real, name)
			continue
		case impl == implModelTap:
			how = tapDescriptions[recoveryModeOf(r.Tap)] + fmt.Sprintf(", on a sample of %s", formatLineCount(uint64(len(p.samples[name]))))
		case impl == implModelSink:
			how = describeSink(r)
		case impl == implMock:
			how = "its mock"
		case len(p.opt.Samples) == 0:
			how = "passes its input on; --input gives real lines"
		case p.isRemoteLookup(name):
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
		// A tap that follows a file may split it into different blocks after a restart, so that sinks fail to recognize the
		// repeated lines. The modelled tap always produces the same blocks, so the simulation cannot show this.
		if maySplitBlocksDifferently(p.File.Roles[name]) {
			text = append(text, "not modelled: "+differentBlocksFinding(name).String())
		}
		if p.File.Roles[name].Every > 0 { // a whole-input role that emits periodically
			text = append(text, fmt.Sprintf("not compared: the rows of %s, whose periods follow the clock; its input is compared", p.declaredName(name)))
		}
	}
	return append(text, p.opt.Notes...)
}

// HasInput reports whether the taps read the user's samples instead of generated numbers.
func (p *Pipeline) HasInput() bool { return len(p.opt.Samples) > 0 }

// declaredName returns the name under which a role of the plan appears in the pipeline file.
func (p *Pipeline) declaredName(role string) string { return p.plan.File().DeclaredName(role) }

// Reference returns the reference run in which the taps read as fast and as long as l specifies. If none is cached, it
// calls run to perform one, and concurrent callers wait for that.
func (p *Pipeline) Reference(l Load, run func() (*Run, error)) (*Run, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	key := fmt.Sprint(l.Rate, l.Length)
	for _, name := range p.declaredRoles() {
		key += fmt.Sprint(" ", len(p.partitionNodes(name, l)))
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

// formatLineCount returns "1 line" or "n lines".
func formatLineCount(n uint64) string {
	if n == 1 {
		return "1 line"
	}
	return fmt.Sprintf("%d lines", n)
}

package simcmd

import (
	"context"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"weir/internal/failure/exitcode"
	"weir/internal/pipefile"
	"weir/internal/run/testcases"
	"weir/internal/specfile"
	"weir/node/api"
	"weir/sim"
	"weir/sim/internal/simmodel"
)

// addInputFlags adds the flags that supply the input of a simulated pipeline file.
func addInputFlags(cmd *cobra.Command, cfg *config) {
	flags := cmd.Flags()
	flags.StringArrayVar(&cfg.Inputs, "input", nil, "give `[TAP=]FILE` to all taps or to one, repeated as needed (default the input of the tests)")
	flags.BoolVar(&cfg.Programs, "programs", false, "run the real programs too, with their side effects")
}

// shapeFromFile returns the sim.Shape for a pipeline file: the graph and roles that the simulator runs.
//
// If there is sample input, from --input or from the file's tests, the real steps run on it, and their output is compared
// with that of a run without faults. Without sample input, the roles are normally stand-ins that pass on generated
// records. A caller that needs the behavior of the file's own taps and sinks even then sets cfg.AnyInput.
func shapeFromFile(cfg config, f *specfile.File) (sim.Shape, error) {
	opt := simmodel.Options{Programs: cfg.Programs, Funcs: cfg.Funcs}
	tests, err := testcases.Load(cfg.File, (*pipefile.File)(f))
	if err != nil {
		return sim.Shape{}, exitcode.Wrap(exitcode.Config, err)
	}
	opt.Samples, opt.Replies = simmodel.SamplesFromTests(f, tests) // the tests' input lines and canned endpoint responses
	if len(cfg.Inputs) > 0 {
		if opt.Samples, err = parseInputFlags(f, cfg.Inputs); err != nil {
			return sim.Shape{}, err
		}
	} else {
		opt.Notes = simmodel.DescribeSkippedInputs(f, tests) // remarks for the report, on test inputs that are not used
	}
	switch {
	case len(opt.Samples) > 0:
	case cfg.Programs:
		return sim.Shape{}, exitcode.Errorf(exitcode.Usage, "--programs needs input: add --input FILE, or a test with input for a tap")
	case !cfg.AnyInput:
		shape := sim.ShapeOf(f)
		shape.About = append(shape.About, opt.Notes...) // About holds descriptive lines for the report.
		return shape, nil
	}
	p, err := simmodel.New(context.Background(), f, opt) // reads only regular files, so it cannot block
	if err != nil {
		return sim.Shape{}, exitcode.Wrap(exitcode.Config, err)
	}
	return sim.RealShape(p), nil
}

// announceCalls tells a user of --programs about how many calls the given number of runs will make, together with the
// reference run. The calls may cost money, and their number does not depend on the size of the sample.
func announceCalls(stderr io.Writer, s *sim.Scenario, runs uint64) {
	if s.Real == nil || len(s.Real.ProgramRoles()) == 0 {
		return
	}
	lines := uint64(float64(s.Rate) * s.Length.Seconds())
	fmt.Fprintf(stderr, "weir: --programs will make about %s for each of these roles, at one call a line: %s. "+
		"The sample is repeated to fill %s in each of %s; a scenario with a lower rate or length makes fewer.\n",
		api.Plural(lines*(runs+1), "call"), strings.Join(s.Real.ProgramRoles(), ", "), api.Plural(lines, "line"), api.Plural(runs+1, "run"))
}

// statefulShape implements the flag --stateful, which simulates a generated pipeline instead of the user's. The pipeline
// has roles with state, such as aggregates, and seed determines both it and its input.
func statefulShape(cfg config, seed uint64) (sim.Shape, error) {
	if cfg.File != "" || len(cfg.inputArgs()) > 0 {
		return sim.Shape{}, exitcode.Errorf(exitcode.Usage, "--stateful generates its own pipeline and input: leave it out to simulate yours")
	}
	shape, err := sim.StatefulShape(context.Background(), seed) // reads only from memory
	shape.Nodes = cfg.Nodes
	return shape, err
}

// parseInputFlags turns the values of --input into samples, keyed by tap. A value without TAP= applies to all taps.
func parseInputFlags(f *specfile.File, inputs []string) (map[string][]simmodel.Sample, error) {
	allTaps := slices.DeleteFunc(f.Pipeline.Graph.Roles(), func(name string) bool { return f.Roles[name].Tap == nil })
	samples := make(map[string][]simmodel.Sample)
	for _, input := range inputs {
		taps, path := allTaps, input
		tap, rest, hasTap := strings.Cut(input, "=")
		if hasTap && slices.Contains(allTaps, tap) {
			taps, path = []string{tap}, rest
		}
		switch info, err := os.Stat(path); {
		case err != nil && hasTap && path == input:
			return nil, exitcode.Errorf(exitcode.Usage, "--input %s: there is no such file, and no tap %s: the taps are %s",
				input, tap, strings.Join(allTaps, ", "))
		case err != nil:
			return nil, exitcode.Errorf(exitcode.Usage, "--input %s: there is no such file", input)
		case !info.Mode().IsRegular():
			return nil, exitcode.Errorf(exitcode.Usage, "--input %s is not a regular file: save some lines in one", input)
		}
		for _, tap := range taps {
			samples[tap] = append(samples[tap], simmodel.Sample{File: path})
		}
	}
	return samples, nil
}

// addOutcome adds the result of one run to the summary of all runs, each of which has its own seed. The run has executed
// the file's real steps, and res.Outcome compares their output with that of the reference run, which has no faults. All
// counts are in lines. Each of the Findings explains one cause of differences, and those with the same cause are merged.
func (s *summary) addOutcome(res *sim.Result) {
	s.Compared += res.Outcome.Compared           // output of the reference run
	s.Unused = max(s.Unused, res.Outcome.Unused) // sample input that the run was too short to read
	s.Changed += res.Outcome.Changed             // present, but with different content
	s.Waiting += res.Outcome.Waiting             // missing, but would arrive once a dead node returns or dead letters are replayed
	if res.Verdict() == sim.VerdictAllowed {     // The output differs, but only as the pipeline's settings allow.
		s.AllowedSeeds = append(s.AllowedSeeds, res.Seed)
	}
	for _, f := range res.Outcome.Findings {
		if i := slices.IndexFunc(s.Findings, func(other simmodel.Finding) bool { return other.Text == f.Text }); i >= 0 {
			s.Findings[i].Add(f.Counts)
		} else {
			s.Findings = append(s.Findings, f)
		}
	}
}

// writeComparison writes how the output of the sinks compares with that of a run without faults. It also stores the worst
// verdict of any run in s.Outcome: a guarantee was violated, the output differed only in allowed ways, or it was exact. It
// returns how many seeds led to that verdict.
func (s *summary) writeComparison(w io.Writer) (seeds int) {
	fmt.Fprintf(w, "%s lines read, %s acked, %s dead letters; %s of leader\n",
		api.Count(s.RecordsRead), api.Count(s.RecordsAcked), api.Count(s.DeadLetters), api.Plural(s.LeaderChanges, "change"))
	s.writeUnacked(w)
	fmt.Fprintf(w, "against the %s lines of an undisturbed run: %s lost, %s repeated, %s changed, %s waiting\n",
		api.Count(s.Compared), api.Count(s.Lost), api.Count(s.Duplicates), api.Count(s.Changed), api.Count(s.Waiting))
	if s.Compared == 0 && len(s.FailedSeeds) == 0 {
		fmt.Fprintln(w, "warning: no line of this input reaches a sink, so the run shows little")
	}
	if s.Unused > 0 {
		fmt.Fprintf(w, "warning: the run has not reached the last %s lines of the sample: raise the scenario's rate or length\n", api.Count(s.Unused))
	}
	for _, f := range s.Findings {
		fmt.Fprintf(w, "  %v\n", f)
	}
	switch {
	case len(s.FailedSeeds) > 0:
		s.Outcome = sim.VerdictViolated
		return len(s.FailedSeeds)
	case len(s.AllowedSeeds) > 0:
		s.Outcome = sim.VerdictAllowed
		return len(s.AllowedSeeds)
	}
	s.Outcome = sim.VerdictExact
	return s.Seeds
}

// inputArgs converts the flags of addInputFlags back into arguments, for the command that reproduces a run. It omits
// the values of --set, which may be secret.
func (cfg config) inputArgs() (args []string) {
	for _, input := range cfg.Inputs {
		args = append(args, "--input", input)
	}
	if cfg.Programs {
		args = append(args, "--programs")
	}
	for _, name := range slices.Sorted(maps.Keys(cfg.Set)) {
		args = append(args, "--set", name+"=...")
	}
	return args
}

package cli

import (
	"context"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"weir/internal/exitcode"
	"weir/internal/pipefile"
	"weir/internal/run/testcases"
	"weir/internal/simmodel"
	"weir/node/spec"
	"weir/sim"
)

// addSimInput adds the flags that say what a pipeline file runs on.
func addSimInput(cmd *cobra.Command, cfg *simConfig) {
	flags := cmd.Flags()
	flags.StringArrayVar(&cfg.Inputs, "input", nil, "give `[TAP=]FILE` to all taps or to one, repeated as needed (default the input of the tests)")
	flags.BoolVar(&cfg.Programs, "programs", false, "run the real programs too, with their side effects")
	cfg.Set = addSet(flags)
}

// fileShape returns the cluster of a pipeline file. Its roles are real if there is input for them.
func fileShape(cfg simConfig, f *spec.File) (sim.Shape, error) {
	opt := simmodel.Options{Programs: cfg.Programs, Funcs: cfg.Funcs}
	tests, err := testcases.Load(cfg.File, (*pipefile.File)(f))
	if err != nil {
		return sim.Shape{}, exitcode.Wrap(exitcode.Config, err)
	}
	opt.Samples, opt.Replies = simmodel.SamplesFromTests(f, tests)
	if len(cfg.Inputs) > 0 {
		if opt.Samples, err = inputSamples(f, cfg.Inputs); err != nil {
			return sim.Shape{}, err
		}
	} else {
		opt.Notes = simmodel.DescribeSkippedInputs(f, tests)
	}
	switch {
	case len(opt.Samples) > 0:
	case cfg.Programs:
		return sim.Shape{}, exitcode.Errorf(exitcode.Usage, "--programs needs lines for them: add --input FILE, or a test with input for a tap")
	case !cfg.AnyInput:
		shape := sim.ShapeOf(f)
		shape.About = append(shape.About, opt.Notes...)
		return shape, nil
	}
	p, err := simmodel.New(context.Background(), f, opt) // It reads only regular files.
	if err != nil {
		return sim.Shape{}, exitcode.Wrap(exitcode.Config, err)
	}
	return sim.RealShape(p), nil
}

// statefulShape returns the cluster of the pipeline that a seed draws.
func statefulShape(cfg simConfig, seed uint64) (sim.Shape, error) {
	if cfg.File != "" || len(cfg.inputWords()) > 0 {
		return sim.Shape{}, exitcode.Errorf(exitcode.Usage, "--stateful draws its own pipeline and input: leave it out to simulate yours")
	}
	shape, err := sim.StatefulShape(context.Background(), seed) // It reads only from memory.
	shape.Nodes = cfg.Nodes
	return shape, err
}

// inputSamples reads the values of --input.
func inputSamples(f *spec.File, inputs []string) (map[string][]simmodel.Sample, error) {
	all := slices.DeleteFunc(f.Pipeline.Graph.Roles(), func(name string) bool { return f.Roles[name].Tap == nil })
	samples := make(map[string][]simmodel.Sample)
	for _, input := range inputs {
		taps, path := all, input
		tap, rest, named := strings.Cut(input, "=")
		if named && slices.Contains(all, tap) {
			taps, path = []string{tap}, rest
		}
		switch info, err := os.Stat(path); {
		case err != nil && named && path == input:
			return nil, exitcode.Errorf(exitcode.Usage, "--input %s: there is no such file, and no tap %s: the taps are %s", input, tap, strings.Join(all, ", "))
		case err != nil:
			return nil, exitcode.Errorf(exitcode.Usage, "--input %s: there is no such file", input)
		case !info.Mode().IsRegular():
			return nil, exitcode.Errorf(exitcode.Usage, "--input %s is no regular file: save some lines in one", input)
		}
		for _, tap := range taps {
			samples[tap] = append(samples[tap], simmodel.Sample{File: path})
		}
	}
	return samples, nil
}

// countOutcome adds the outcome of a run with real roles to the sum. Findings with one cause become one.
func (s *simSum) countOutcome(res *sim.Result) {
	s.Compared += res.Outcome.Compared
	s.Unused = max(s.Unused, res.Outcome.Unused)
	s.Changed += res.Outcome.Changed
	s.Waiting += res.Outcome.Waiting
	if res.Verdict() == sim.VerdictAllowed {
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

// writeOutcome says how the sinks compare with those of the undisturbed run. It returns how many seeds have the worst outcome.
func (s *simSum) writeOutcome(w io.Writer) (seeds int) {
	fmt.Fprintf(w, "%s lines read, %s acked, %s dead letters; %s of leader\n",
		count(s.RecordsRead), count(s.RecordsAcked), count(s.DeadLetters), plural(uint64(s.LeaderChanges), "change"))
	fmt.Fprintf(w, "against the %s lines of an undisturbed run: %s lost, %s repeated, %s changed, %s waiting\n",
		count(s.Compared), count(s.Lost), count(s.Duplicates), count(s.Changed), count(s.Waiting))
	if s.Compared == 0 && len(s.FailedSeeds) == 0 {
		fmt.Fprintln(w, "warning: no line of this input reaches a sink, so the run shows little")
	}
	if s.Unused > 0 {
		fmt.Fprintf(w, "warning: the run has not reached the last %s lines of the sample: raise the scenario's rate or length\n", count(s.Unused))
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

// inputWords returns the flags of addSimInput, for a command that runs a seed again. It leaves out the values of variables.
func (cfg simConfig) inputWords() (words []string) {
	for _, input := range cfg.Inputs {
		words = append(words, "--input", input)
	}
	if cfg.Programs {
		words = append(words, "--programs")
	}
	for _, name := range slices.Sorted(maps.Keys(cfg.Set)) {
		words = append(words, "--set", name+"=...")
	}
	return words
}

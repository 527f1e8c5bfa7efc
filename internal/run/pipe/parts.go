package pipe

import (
	"fmt"
	"regexp"
	"slices"

	"weir/internal/base/shellcmd"
	"weir/internal/cmdchain"
	"weir/internal/run"
	"weir/node/worker"
)

// CommandLine is the commands of `weir pipe`, and what the user has said of them.
type CommandLine struct {
	Commands  []string
	Whole     []int // These commands run once. The first has the number 1.
	Each      []int // These run in parallel.
	Unordered bool
}

// Stage is a shellcmd.Stage of the command of that number, from 1.
type Stage struct {
	shellcmd.Stage
	Number int
}

// Part is one stage that runs once, or stages that follow each other on each block.
type Part struct {
	Stages    []Stage
	Unordered bool
}

// json reports whether a stage reads values that may span lines.
func (p Part) json() bool {
	return slices.ContainsFunc(p.Stages, func(st Stage) bool { return st.JSON })
}

// RunsOnce reports whether the part runs once, over the whole stream.
func (p Part) RunsOnce() bool { return p.Stages[0].Scope == shellcmd.WholeInput }

// SplitIntoParts decides how the commands run. It is pure.
func SplitIntoParts(line CommandLine) (parts []Part, err error) {
	stages, err := stagesOf(line)
	if err != nil {
		return nil, err
	}
	lines := false // the last stage prints whole lines for each block, so the next one can take these as its block
	for _, st := range stages {
		// An unknown program may have side effects, so it gets no block that an upstream command has emptied. Nor may it or a
		// compressor be among the commands that start again where a value of JSON spans blocks.
		if !lines || st.Scope != shellcmd.PerLine || st.Concat && parts[len(parts)-1].json() {
			parts = append(parts, Part{})
		}
		last := &parts[len(parts)-1]
		last.Stages, lines = append(last.Stages, st), st.Scope == shellcmd.PerLine && !st.Concat
	}
	for i := len(parts) - 1; line.Unordered && i >= 0 && !parts[i].RunsOnce(); i-- {
		parts[i].Unordered = !parts[i].json()
	}
	return parts, nil
}

// stagesOf parses the commands, and applies --whole and --each.
func stagesOf(line CommandLine) (stages []Stage, err error) {
	for _, n := range slices.Concat(line.Whole, line.Each) {
		if n < 1 || n > len(line.Commands) {
			return nil, fmt.Errorf("there is no command %d for --whole or --each: each argument is one command, so choose 1 to %d", n, len(line.Commands))
		}
		if slices.Contains(line.Whole, n) && slices.Contains(line.Each, n) {
			return nil, fmt.Errorf("--whole %d and --each %[1]d: leave one of both out", n)
		}
	}
	var all []shellcmd.Stage
	for i, command := range line.Commands {
		parts, err := shellcmd.SplitStages(command)
		if err != nil {
			return nil, fmt.Errorf("command %d: %w", i+1, err)
		}
		if len(parts) == 0 {
			return nil, fmt.Errorf("command %d is empty", i+1)
		}
		forced := shellcmd.Stage{Text: command, Name: parts[0].Name, OK: parts[len(parts)-1].OK}
		switch {
		case slices.Contains(line.Whole, i+1):
			forced.Scope, forced.Why = shellcmd.WholeInput, fmt.Sprintf("--whole %d", i+1)
			parts = []shellcmd.Stage{forced}
		case slices.Contains(line.Each, i+1): // nothing is known of what it prints
			forced.Scope, forced.Why = shellcmd.Unknown, fmt.Sprintf("--each %d", i+1)
			parts = []shellcmd.Stage{forced}
		}
		all, stages = append(all, parts...), append(stages, slices.Repeat([]Stage{{Number: i + 1}}, len(parts))...)
	}
	shellcmd.ApplyPipelineRules(all)
	if last := &all[len(all)-1]; quiet.MatchString(last.Text) && last.Scope == shellcmd.WholeInput {
		last.OK = nil
	}
	for i := range all {
		stages[i].Stage = all[i]
	}
	return stages, nil
}

// quiet matches the flags by which grep gives its result only as an exit code.
var quiet = regexp.MustCompile(`\s(-[[:alpha:]]*q[[:alnum:]]*|--quiet|--silent)(\s|$)`)

// NewStep returns what runs the part. cfg has the limits and the log. The cluster, which may be nil, runs nodeProcs processes on each node,
// or one for each CPU if that is 0. The files that match the patterns are sent there.
func (p Part) NewStep(cfg Config, at *run.Cluster, nodeProcs int, patterns []string) (chain.Step, error) {
	cfg.Unordered, cfg.Binary, cfg.Pure, cfg.Spans = p.Unordered, p.Stages[0].Concat, true, p.json()
	cfg.Divides = p.Stages[0].Scope == shellcmd.Unknown
	work := chain.PipeSpec{Spans: cfg.Spans, Procs: nodeProcs}
	for _, st := range p.Stages {
		work.Commands = append(work.Commands, chain.Command{Text: st.Text, Name: st.Name, OK: st.OK, Piped: st.Piped, Argv: st.Argv()})
		cfg.Pure = cfg.Pure && st.Scope == shellcmd.PerLine
	}
	var err error
	if cfg.Commands, err = work.NewSteps(worker.Config{Pipeline: name, Node: name, Log: cfg.Log}); err != nil {
		return chain.Step{}, err
	}
	if p.RunsOnce() {
		return cfg.Commands[0], nil
	}
	if at != nil {
		cfg.cluster, err = ship(*at, work, patterns)
	}
	return NewParallelStep(cfg), err
}

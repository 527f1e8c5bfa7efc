package pipe

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"

	"weir/internal/assemble/cmdchain"
	"weir/internal/base/shellcmd"
	"weir/internal/run"
	"weir/internal/worker/workerconfig"
)

// CommandLine holds the commands given to `weir pipe`, and the flags that override how they run.
type CommandLine struct {
	Commands  []string // one per argument; each may itself be a shell pipeline
	Whole     []int    // --whole: numbers, from 1, of the commands that must run once over all input
	Each      []int    // --each: numbers of the commands that must run in parallel
	Arg       []int    // --arg: numbers of the commands that run once for each line
	Unordered bool     // output may be written in any order
	// IsParallel is set if -j, --on or --join asks for several processes. Otherwise an unknown program runs once.
	IsParallel bool
}

// Stage is one stage of the shell pipeline, together with the number, from 1, of the command that it came from.
type Stage struct {
	// shellcmd.Stage holds the command's text and what weir knows about it. Above all, its Scope says how the command can
	// run: PerLine for a known line-by-line tool, WholeInput for a command that needs all input, and otherwise Unknown.
	shellcmd.Stage
	Number int
	// LineScript is set for a command with --arg. It runs in place of Text, and reads the one line that it gets.
	LineScript string
	// IsUnknown marks a program that weir does not know, and for which no --whole, --each or --arg decides.
	IsUnknown bool
}

// Part is a group of consecutive stages that `weir pipe` runs as a unit. It is either a single stage that runs once
// over all input, or a chain of stages that runs in parallel on blocks of lines. It is unrelated to the parts of a fork.
type Part struct {
	Stages    []Stage
	Unordered bool // the outputs of blocks may be written in any order
}

// readsJSON reports whether any stage reads JSON values, which may span lines.
func (p Part) readsJSON() bool {
	return slices.ContainsFunc(p.Stages, func(st Stage) bool { return st.JSON })
}

// RunsOnce reports whether the part runs once over its entire input, rather than in parallel.
func (p Part) RunsOnce() bool { return p.Stages[0].Scope == shellcmd.WholeInput }

// SplitIntoParts parses the commands, and groups their stages into parts. It runs nothing, and has no side effects.
func SplitIntoParts(line CommandLine) (parts []Part, err error) {
	stages, err := parseStages(line)
	if err != nil {
		return nil, err
	}
	// canExtendPart is true if the previous stage is known to print complete lines, so that its output for one block can be
	// the next stage's block. That excludes a compressor such as gzip, which is marked by Concat because its outputs are
	// concatenated as bytes.
	canExtendPart := false
	for _, st := range stages {
		// Only a known line-by-line tool joins the previous part, for two reasons:
		//
		//   - Within a part, a stage is started for every block, even if the stage before it has printed nothing. An unknown
		//     program may have side effects, so it must not be started without input.
		//   - If a block ends within a JSON value, the part fails on it, and all its commands are run a second time from that
		//     block on. That is unsafe for an unknown program. It does not suit a compressor either, which therefore does not
		//     join a part that reads JSON.
		if !canExtendPart || st.Scope != shellcmd.PerLine || st.Concat && parts[len(parts)-1].readsJSON() {
			parts = append(parts, Part{})
		}
		last := &parts[len(parts)-1]
		last.Stages, canExtendPart = append(last.Stages, st), st.Scope == shellcmd.PerLine && !st.Concat
	}
	// Order may be relaxed only in the trailing parallel parts, since a command that runs once may depend on it.
	for i := len(parts) - 1; line.Unordered && i >= 0 && !parts[i].RunsOnce(); i-- {
		// A part that reads JSON stays ordered, because after a failure it continues from the failed block.
		parts[i].Unordered = !parts[i].readsJSON()
	}
	return parts, nil
}

// parseStages splits the commands into stages, and applies --arg, --whole and --each.
func parseStages(line CommandLine) (stages []Stage, err error) {
	for _, n := range slices.Concat(line.Whole, line.Each) {
		if n < 1 || n > len(line.Commands) {
			return nil, fmt.Errorf("there is no command %d for --whole or --each: each argument is one command, so choose 1 to %d", n, len(line.Commands))
		}
		if slices.Contains(line.Arg, n) {
			return nil, fmt.Errorf("command %d has --arg, so it runs once for each line: leave out its --whole or --each", n)
		}
		if slices.Contains(line.Whole, n) && slices.Contains(line.Each, n) {
			return nil, fmt.Errorf("--whole %d and --each %[1]d: remove one of them", n)
		}
	}
	var parsed []shellcmd.Stage
	for i, command := range line.Commands {
		commandStages, err := shellcmd.SplitStages(command)
		if err != nil {
			return nil, fmt.Errorf("command %d: %w", i+1, err)
		}
		if len(commandStages) == 0 {
			return nil, fmt.Errorf("command %d is empty", i+1)
		}
		// With --whole or --each, the entire command is one stage. Its field Why will name the flag as the reason for its scope.
		// OK lists the exit codes besides 0 that count as success, such as 1 for a grep that matches nothing.
		forced := shellcmd.Stage{Text: command, Name: commandStages[0].Name, OK: commandStages[len(commandStages)-1].OK}
		stage := Stage{Number: i + 1}
		switch {
		case slices.Contains(line.Arg, i+1):
			if stage.LineScript, err = shellcmd.ScriptForLine(command); err != nil {
				return nil, fmt.Errorf("command %d: %w", i+1, err)
			}
			forced.Scope, forced.Why = shellcmd.Unknown, "--arg runs it once for each line"
			if grepQuietFlag.MatchString(command) {
				forced.OK = nil
			}
			commandStages = []shellcmd.Stage{forced}
		case slices.Contains(line.Whole, i+1):
			forced.Scope, forced.Why = shellcmd.WholeInput, fmt.Sprintf("--whole %d", i+1)
			commandStages = []shellcmd.Stage{forced}
		case slices.Contains(line.Each, i+1): // Nothing is known about the command's output.
			forced.Scope, forced.Why = shellcmd.Unknown, fmt.Sprintf("--each %d", i+1)
			commandStages = []shellcmd.Stage{forced}
		}
		for _, s := range commandStages {
			stage.IsUnknown = s.Scope == shellcmd.Unknown && stage.LineScript == "" && !slices.Contains(line.Each, i+1)
			if stage.IsUnknown && !line.IsParallel {
				s.Scope = shellcmd.WholeInput
			}
			parsed, stages = append(parsed, s), append(stages, stage)
		}
	}
	// Some stages that are line-by-line on their own must run once over all input because of their neighbors. An example is
	// a compressor whose output another command reads.
	shellcmd.ApplyPipelineRules(parsed)
	if last := &parsed[len(parsed)-1]; grepQuietFlag.MatchString(last.Text) && last.Scope == shellcmd.WholeInput {
		last.OK = nil // Count only exit code 0 as success, so that a quiet grep without a match fails the pipeline.
	}
	for i := range parsed {
		stages[i].Stage = parsed[i]
	}
	return stages, nil
}

// grepQuietFlag matches the flags with which grep reports its result only through its exit code. If such a command
// comes last, its exit code must not be hidden.
var grepQuietFlag = regexp.MustCompile(`\s(-[[:alpha:]]*q[[:alnum:]]*|--quiet|--silent)(\s|$)`)

// NewStep returns a cmdchain.Step, the runnable form of the part. cfg provides the limits and the logger.
//
// If cluster is not nil, a parallel part runs there, with nodeProcs processes on each node, or one per CPU if nodeProcs
// is 0. The files that match patterns are shipped to the nodes.
func (p Part) NewStep(cfg Config, cluster *run.Cluster, nodeProcs int, patterns []string) (cmdchain.Step, error) {
	// A compressor (Concat) accepts blocks of binary data. Pure says that the commands have no side effects, and stays true
	// only if all stages are known line-by-line tools. Spans says that one input value may span lines, as JSON can.
	cfg.Unordered, cfg.Binary, cfg.Pure, cfg.Spans = p.Unordered, p.Stages[0].Concat, true, p.readsJSON()
	cfg.LineArgument = p.Stages[0].LineScript != ""
	// An unknown program may be slow on each line, so let weir divide its blocks into smaller ones.
	cfg.Divides = p.Stages[0].Scope == shellcmd.Unknown && !cfg.LineArgument
	pipeSpec := cmdchain.PipeSpec{Spans: cfg.Spans, Procs: nodeProcs}
	for _, st := range p.Stages {
		// Piped means that a | follows the stage within its command, so a shell would ignore its exit code.
		pipeSpec.Commands = append(pipeSpec.Commands, cmdchain.Command{
			Text: cmp.Or(st.LineScript, st.Text), Name: st.Name, OK: st.OK, Piped: st.Piped, Argv: st.Argv(), LineArgument: cfg.LineArgument,
		})
		cfg.Pure = cfg.Pure && st.Scope == shellcmd.PerLine
	}
	var err error
	if cfg.Commands, err = pipeSpec.NewSteps(workerconfig.Config{Pipeline: pipelineName, Node: pipelineName, Log: cfg.Log}); err != nil {
		return cmdchain.Step{}, err
	}
	if p.RunsOnce() {
		return cfg.Commands[0], nil
	}
	if cluster != nil {
		cfg.deployment, err = prepareDeployment(*cluster, pipeSpec, patterns)
	}
	return NewParallelStep(cfg), err
}

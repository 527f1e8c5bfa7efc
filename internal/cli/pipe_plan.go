package cli

import (
	"cmp"
	"fmt"
	"io"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"text/tabwriter"

	"weir/internal/base/shell"
	"weir/internal/base/terminal"
	"weir/internal/chain"
	"weir/internal/run/pipe"
	"weir/node"
	"weir/node/worker"
)

// stage is a shell.Stage of the command of that number, from 1.
type stage struct {
	shell.Stage
	number int
}

// segment is one stage that runs once, or stages that follow each other on each block.
type segment struct {
	stages    []stage
	unordered bool
}

// json reports whether a stage reads values that may span lines.
func (s segment) json() bool {
	return slices.ContainsFunc(s.stages, func(st stage) bool { return st.JSON })
}

func (s segment) whole() bool { return s.stages[0].Scope == shell.Whole }

// planPipe decides how the commands run. It is pure.
func planPipe(cfg pipeConfig) (plan []segment, err error) {
	stages, err := pipeStages(cfg)
	if err != nil {
		return nil, err
	}
	lines := false // the last stage prints whole lines for each block, so the next one can take these as its block
	for _, st := range stages {
		// An unknown program may have side effects, so it gets no block that an upstream command has emptied. Nor may it or a
		// compressor be among the commands that start again where a value of JSON spans blocks.
		if !lines || st.Scope != shell.Each || st.Concat && plan[len(plan)-1].json() {
			plan = append(plan, segment{})
		}
		last := &plan[len(plan)-1]
		last.stages, lines = append(last.stages, st), st.Scope == shell.Each && !st.Concat
	}
	for i := len(plan) - 1; cfg.Unordered && i >= 0 && !plan[i].whole(); i-- {
		plan[i].unordered = !plan[i].json()
	}
	return plan, nil
}

// pipeStages parses the commands, and applies --whole and --each.
func pipeStages(cfg pipeConfig) (stages []stage, err error) {
	for _, n := range slices.Concat(cfg.Whole, cfg.Each) {
		if n < 1 || n > len(cfg.Commands) {
			return nil, fmt.Errorf("there is no command %d for --whole or --each: each argument is one command, so choose 1 to %d", n, len(cfg.Commands))
		}
		if slices.Contains(cfg.Whole, n) && slices.Contains(cfg.Each, n) {
			return nil, fmt.Errorf("--whole %d and --each %[1]d: leave one of both out", n)
		}
	}
	var all []shell.Stage
	for i, command := range cfg.Commands {
		parts, err := shell.Stages(command)
		if err != nil {
			return nil, fmt.Errorf("command %d: %w", i+1, err)
		}
		if len(parts) == 0 {
			return nil, fmt.Errorf("command %d is empty", i+1)
		}
		forced := shell.Stage{Text: command, Name: parts[0].Name, OK: parts[len(parts)-1].OK}
		switch {
		case slices.Contains(cfg.Whole, i+1):
			forced.Scope, forced.Why = shell.Whole, fmt.Sprintf("--whole %d", i+1)
			parts = []shell.Stage{forced}
		case slices.Contains(cfg.Each, i+1): // nothing is known of what it prints
			forced.Scope, forced.Why = shell.Unknown, fmt.Sprintf("--each %d", i+1)
			parts = []shell.Stage{forced}
		}
		all, stages = append(all, parts...), append(stages, slices.Repeat([]stage{{number: i + 1}}, len(parts))...)
	}
	shell.Chain(all)
	if last := &all[len(all)-1]; quiet.MatchString(last.Text) && last.Scope == shell.Whole {
		last.OK = nil
	}
	for i := range all {
		stages[i].Stage = all[i]
	}
	return stages, nil
}

// quiet matches the flags by which grep gives its result only as an exit code.
var quiet = regexp.MustCompile(`\s(-[[:alpha:]]*q[[:alnum:]]*|--quiet|--silent)(\s|$)`)

// explainPipe writes a line for each stage.
func explainPipe(w io.Writer, cfg pipeConfig, plan []segment) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, seg := range plan {
		how := "parallel"
		if seg.whole() {
			how = "once"
		} else if seg.unordered {
			how = "parallel, unordered"
		}
		for _, st := range seg.stages {
			why := cmp.Or(st.Why, "it treats each line alone")
			if st.Scope == shell.Unknown && !slices.Contains(cfg.Each, st.number) {
				why = fmt.Sprintf("%s; give --whole %d if it needs all lines", cmp.Or(st.Why, "weir does not know it"), st.number)
			}
			fmt.Fprintf(table, "%d\t%s\t%s\t# %s\n", st.number, how, terminal.Printable(strings.Join(strings.Fields(st.Text), " ")), terminal.Printable(why))
		}
	}
	return table.Flush()
}

// step returns what runs the segment. The cluster may be nil.
func (s segment) step(cfg pipeConfig, c *cluster, log *slog.Logger) (chain.Step, error) {
	each := pipe.Config{
		Procs: cfg.Procs, Unordered: s.unordered, Binary: s.stages[0].Concat, Pure: true,
		RecordMax: int(cfg.RecordMax), Memory: max(int64(cfg.Memory), memoryLeast), Log: log, Spans: s.json(),
	}
	work := chain.Work{Spans: each.Spans, Procs: cfg.nodeProcs}
	for _, st := range s.stages {
		work.Commands = append(work.Commands, chain.Command{Text: st.Text, Name: st.Name, OK: st.OK, Piped: st.Piped, Argv: st.Argv()})
		each.Pure = each.Pure && st.Scope == shell.Each
	}
	var err error
	if each.Commands, err = work.Steps(worker.Config{Pipeline: pipeName, Node: pipeName, Log: log}); err != nil {
		return chain.Step{}, err
	}
	if s.whole() {
		return each.Commands[0], nil
	}
	if c != nil {
		each.Cluster, err = c.pipe(work, cfg.Ship, node.Config{Memory: each.Memory, Log: log})
	}
	return pipe.Parallel(each), err
}

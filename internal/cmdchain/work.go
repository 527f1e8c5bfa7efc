package cmdchain

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"

	"weir/node/worker"
	"weir/stream"
)

// Command is a command of a shell pipeline.
type Command struct {
	Text  string `json:"text"` // for sh -c
	Name  string `json:"name,omitempty"`
	OK    []int  `json:"ok,omitempty"`    // exit codes that are no failure, besides 0
	Piped bool   `json:"piped,omitempty"` // a | follows it

	Argv []string `json:"-"` // does what Text does, and saves the start of a shell on this machine; nil: it needs one
}

// NewStep returns the step that runs the command once. cfg says where it runs, and has its log.
func (c Command) NewStep(cfg worker.Config) (Step, error) {
	cfg.Sh, cfg.OK, cfg.Role = c.Text, c.OK, cmp.Or(c.Name, "command")
	step, err := once(cfg)
	if c.Argv != nil {
		cfg.Sh, cfg.Exec = "", c.Argv
		if direct, err := once(cfg); err == nil { // Else the shell says what is wrong.
			step = orByShell(direct, step)
		}
	}
	if c.Piped {
		step = piped(step)
	}
	return step, err
}

// orByShell leaves a program that cannot be started to the shell, which also runs a script without a #! line.
func orByShell(direct, shell Step) Step {
	return Step{access: direct.access, Run: func(ctx context.Context, in, out *os.File) error {
		err := direct.Run(ctx, in, out)
		_, unusable := errors.AsType[*stream.ConfigError](err)
		_, started := errors.AsType[*worker.ExitError](err)
		if unusable && !started {
			return shell.Run(ctx, in, out)
		}
		return err
	}}
}

// PipeSpec is what the nodes of a cluster do with each block of `weir pipe`.
type PipeSpec struct {
	Commands []Command `json:"commands"`
	Spans    bool      `json:"spans,omitempty"` // as of a Handler
	Procs    int       `json:"procs,omitempty"` // blocks at once on each node; 0: one for each CPU
}

// workPrefix begins the text of a Work. No role of a pipeline file begins so.
const workPrefix = "#pipe "

// Encode returns the text that the log of the cluster has, as the Spec of a role.
func (w PipeSpec) Encode() string {
	text, _ := json.Marshal(w) // texts and numbers can be encoded
	return workPrefix + string(text)
}

// IsPipeSpec reports whether the Spec of a role is that of a Work.
func IsPipeSpec(spec string) bool { return strings.HasPrefix(spec, workPrefix) }

// ParsePipeSpec reads what PipeSpec.Encode has returned.
func ParsePipeSpec(spec string) (w PipeSpec, err error) {
	if err := json.Unmarshal([]byte(strings.TrimPrefix(spec, workPrefix)), &w); err != nil {
		return w, fmt.Errorf("read the commands of weir pipe: %w", err)
	}
	return w, nil
}

// NewSteps returns a step for each command.
func (w PipeSpec) NewSteps(cfg worker.Config) (steps []Step, err error) {
	for _, c := range w.Commands {
		step, err := c.NewStep(cfg)
		if err != nil {
			return nil, err
		}
		steps = append(steps, step)
	}
	return steps, nil
}

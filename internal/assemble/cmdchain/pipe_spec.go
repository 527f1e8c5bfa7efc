package cmdchain

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"

	"weir/internal/worker"
	"weir/internal/worker/workerconfig"
	"weir/stream"
)

// Command describes one command of the shell pipeline that `weir pipe` runs. It is JSON-encoded when it is sent to the
// nodes of a cluster.
type Command struct {
	Text  string `json:"text"`            // the command line, for sh -c
	Name  string `json:"name,omitempty"`  // used in messages
	OK    []int  `json:"ok,omitempty"`    // exit codes besides 0 that count as success
	Piped bool   `json:"piped,omitempty"` // the command is followed by a |
	// LineArgument is set for the command of --arg, which gets a single line, and is not retried.
	LineArgument bool `json:"line_argument,omitempty"`

	// Argv is equivalent to Text, and saves starting a shell when the command runs on this machine. It is nil if the
	// command needs a shell.
	Argv []string `json:"-"`
}

// NewStep returns a Step that runs the command once. In this package a Step is one element of a shell pipeline, not a
// built-in role. cfg identifies the pipeline and the node, and provides the logger.
func (c Command) NewStep(cfg workerconfig.Config) (Step, error) {
	// cfg normally describes the program of a role. Sh is its shell command, and Role is the name that appears in messages.
	cfg.Sh, cfg.OK, cfg.Role = c.Text, c.OK, cmp.Or(c.Name, "command")
	cfg.LogAllStderr, cfg.IgnoresPipeFailures = true, true
	step, err := newCommandStep(cfg)
	if c.Argv != nil {
		cfg.Sh, cfg.Exec = "", c.Argv
		if direct, err := newCommandStep(cfg); err == nil { // On an error, use the shell, which reports what is wrong.
			step = withShellFallback(direct, step)
		}
	}
	// Programs such as grep exit with 1, and print no error, to report a result. A shell ignores that before a |, so
	// weir does too.
	if c.Piped {
		step = ignoreSilentExit1(step)
	}
	if c.LineArgument {
		step = withoutRetries(step)
	}
	return step, err
}

// withShellFallback returns a step that runs direct, or shell if the program cannot be started directly. A shell can
// also run a script that has no #! line.
func withShellFallback(direct, shell Step) Step {
	// The combined step needs the same kind of pipes, blocking or not, as the direct one.
	return Step{pipeMode: direct.pipeMode, Run: func(ctx context.Context, in, out *os.File) error {
		err := direct.Run(ctx, in, out)
		// A ConfigError means that the program is unusable. If it also wraps an ExitError, the program did start, and must
		// not be run a second time.
		_, notRunnable := errors.AsType[*stream.ConfigError](err)
		_, started := errors.AsType[*worker.ExitError](err)
		if notRunnable && !started {
			return shell.Run(ctx, in, out)
		}
		return err
	}}
}

// PipeSpec tells the nodes of a cluster what to do with each block of `weir pipe` input. Each role in the cluster's Raft
// log has a text field, Spec, that defines what the role runs. A PipeSpec reaches the nodes encoded in that field.
type PipeSpec struct {
	Commands []Command `json:"commands"`
	// Spans is set if a value in the input, such as a JSON object, may span several lines. A block may then end in the
	// middle of a value.
	Spans bool `json:"spans,omitempty"`
	Procs int  `json:"procs,omitempty"` // blocks that each node runs concurrently; 0 means one per CPU
}

// pipeSpecPrefix starts every encoded PipeSpec. The spec of a role from a pipeline file never starts with it.
const pipeSpecPrefix = "#pipe "

// Encode returns the text to use as the Spec of the role.
func (s PipeSpec) Encode() string {
	text, _ := json.Marshal(s) // Strings and numbers always encode.
	return pipeSpecPrefix + string(text)
}

// IsPipeSpec reports whether the Spec of a role is an encoded PipeSpec.
func IsPipeSpec(spec string) bool { return strings.HasPrefix(spec, pipeSpecPrefix) }

// ParsePipeSpec decodes the result of PipeSpec.Encode.
func ParsePipeSpec(spec string) (s PipeSpec, err error) {
	if err := json.Unmarshal([]byte(strings.TrimPrefix(spec, pipeSpecPrefix)), &s); err != nil {
		return s, fmt.Errorf("read the commands of weir pipe: %w", err)
	}
	return s, nil
}

// NewSteps returns a step for each command.
func (s PipeSpec) NewSteps(cfg workerconfig.Config) (steps []Step, err error) {
	for _, c := range s.Commands {
		step, err := c.NewStep(cfg)
		if err != nil {
			return nil, err
		}
		steps = append(steps, step)
	}
	return steps, nil
}

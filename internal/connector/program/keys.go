package program

import (
	"path/filepath"
	"strings"

	"weir/internal/base/shellcmd"
	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/internal/worker"
	"weir/internal/worker/workerconfig"
	"weir/stream"
)

// Four kinds of taps and sinks run an external program. In a pipeline file, the key "exec" takes an argument vector, and
// the key "sh" takes a shell script.
var (
	ExecTapKind  = newTapKind("exec", "A program and its arguments.", ArgvType, programFromArgv)
	ShTapKind    = newTapKind("sh", "A command for sh -c.", configkey.Text, programFromScript)
	ExecSinkKind = newSinkKind("exec", "A program and its arguments.", ArgvType, programFromArgv)
	ShSinkKind   = newSinkKind("sh", "A command for sh -c.", configkey.Text, programFromScript)
)

func programFromArgv(argv []string) connector.Program { return connector.Program{Exec: argv} }
func programFromScript(sh string) connector.Program   { return connector.Program{Sh: sh} }

// newTapKind declares a tap that reads the standard output of a program.
func newTapKind[S any](name, doc string, value configkey.Type[S], toProgram func(S) connector.Program) connector.Tap[S] {
	return connector.Tap[S]{
		Name:    name,
		Doc:     doc + " The tap reads the lines that it prints.",
		Type:    value,
		Options: connector.TextOptions("columns", "stream"),
		Traits: func(s S, o connector.TapOptions) connector.TapTraits {
			// Ordered means that the lines have a defined order. Trickles means that they arrive slowly, about one at a time.
			return connector.TapTraits{Endless: o.Stream, Ordered: true, Trickles: true, Program: toProgram(s)}
		},
		Open: func(s S, env connector.TapEnv) (stream.Tap, error) {
			cfg := workerConfig(toProgram(s), env.Env)
			cfg.OK = shellcmd.DefaultOKCodes(cfg.Exec, cfg.Sh) // the exit codes that count as success
			// worker.Prints does not start the program. It returns a function that runs the program once, without input, and with
			// a given file as its standard output.
			runOnce, err := worker.Prints(cfg)
			if err != nil {
				return nil, err
			}
			// The tap is named after the program. For a shell script, cfg.Exec is empty and the name is "sh".
			name := filepath.Base(append(cfg.Exec, "sh")[0])
			// A restarted program prints its lines again, and a downstream role that accumulates lines, such as an aggregate, would
			// count them twice. env.Counted.By is the name of such a role, or "" if there is none.
			tap := &programTap{cfg: env.Text, name: name, run: runOnce, accumulatingRole: env.Counted.By}
			tap.isStream = env.Stream || env.FeedsLiveWindow
			return tap, env.Text.Validate()
		},
	}
}

// newSinkKind declares a sink that runs a program for each batch of lines.
func newSinkKind[S any](name, doc string, value configkey.Type[S], toProgram func(S) connector.Program) connector.Sink[S] {
	return connector.Sink[S]{
		Name: name,
		Doc:  doc + " It runs for each batch of lines.",
		Type: value,
		Traits: func(s S, _ connector.SinkOptions) connector.SinkTraits {
			return connector.SinkTraits{Repeats: connector.DuplicatesAfterCrash, Program: toProgram(s)}
		},
		Open: func(s S, env connector.SinkEnv) (stream.Sink, error) {
			cfg := workerConfig(toProgram(s), env.Env)
			cfg.Deadline = env.Deadline
			return worker.NewSink(cfg)
		},
	}
}

func workerConfig(p connector.Program, env connector.Env) workerconfig.Config {
	return workerconfig.Config{
		Exec: p.Exec, Sh: p.Sh, Dir: env.Dir, Env: env.Environ, BeforeStart: env.BeforeStart,
		Pipeline: env.Pipeline, Role: env.Role, Node: env.Node, Log: env.Log,
	}
}

// ArgvType parses the value of the key "exec": a list of a program and its arguments.
var ArgvType = configkey.NewType(configkey.ListOf(configkey.TextSchema),
	func(d *configkey.Decoder, n configkey.Node, _ string) ([]string, error) {
		return ReadArgv(d, n, "exec", "[grep, -v, draft]")
	})

// ReadArgv expands the variables in each argument. A program path that contains a slash is resolved relative to the
// pipeline file. key and example are for errors.
func ReadArgv(d *configkey.Decoder, n configkey.Node, key, example string) ([]string, error) {
	return configkey.DecodeList(d, n, key, example, func(a configkey.Node) (string, error) {
		s, ok := configkey.Scalar(a)
		if configkey.IsMapping(a) {
			return "", d.Errorf(a, "an argument of %s must be text, not a mapping: put one that has { or \": \" in quotes", key)
		} else if !ok {
			return "", d.Errorf(a, "an argument of %s must be text, not %s", key, configkey.DescribeNode(a))
		}
		s, err := d.Expand(a, s)
		switch isProgram := a == n.Content[0]; {
		case err != nil:
			return "", err
		case strings.ContainsRune(s, 0):
			return "", d.Errorf(a, "an argument of %s has a NUL character in it", key)
		case isProgram && s == "":
			return "", d.Errorf(a, "the program of %s is empty", key)
		case isProgram && strings.Contains(s, "/"):
			s = d.ResolvePath(s)
		}
		return s, nil
	})
}

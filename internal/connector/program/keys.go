package program

import (
	"path/filepath"
	"strings"

	"weir/internal/base/shellcmd"
	"weir/internal/configkey"
	"weir/internal/connector"
	"weir/node/worker"
	"weir/stream"
)

// The taps and sinks of a command line, and of a text for the shell.
var (
	ExecTapKind  = tapKind("exec", "A program and its arguments.", ArgvType, ofArgv)
	ShTapKind    = tapKind("sh", "A command for sh -c.", configkey.Text, ofText)
	ExecSinkKind = sinkKind("exec", "A program and its arguments.", ArgvType, ofArgv)
	ShSinkKind   = sinkKind("sh", "A command for sh -c.", configkey.Text, ofText)
)

func ofArgv(argv []string) connector.Program { return connector.Program{Exec: argv} }
func ofText(sh string) connector.Program     { return connector.Program{Sh: sh} }

func tapKind[S any](name, doc string, value configkey.Type[S], program func(S) connector.Program) connector.Tap[S] {
	return connector.Tap[S]{
		Name:    name,
		Doc:     doc + " The tap reads the lines that it prints.",
		Type:    value,
		Options: connector.TextOptions(),
		Traits: func(s S, _ connector.TapOptions) connector.TapTraits {
			return connector.TapTraits{Ordered: true, Trickles: true, Program: program(s)}
		},
		Open: func(s S, env connector.TapEnv) (stream.Tap, error) {
			cfg := workerConfig(program(s), env.Env)
			cfg.OK = shellcmd.DefaultOKCodes(cfg.Exec, cfg.Sh)
			run, err := worker.Prints(cfg)
			if err != nil {
				return nil, err
			}
			name := filepath.Base(append(cfg.Exec, "sh")[0])
			return &programTap{cfg: env.Text, name: name, run: run, countedBy: env.Counted.By}, env.Text.Validate()
		},
	}
}

func sinkKind[S any](name, doc string, value configkey.Type[S], program func(S) connector.Program) connector.Sink[S] {
	return connector.Sink[S]{
		Name: name,
		Doc:  doc + " It runs for each batch of lines.",
		Type: value,
		Traits: func(s S, _ connector.SinkOptions) connector.SinkTraits {
			return connector.SinkTraits{Repeats: connector.DuplicatesAfterCrash, Program: program(s)}
		},
		Open: func(s S, env connector.SinkEnv) (stream.Sink, error) {
			cfg := workerConfig(program(s), env.Env)
			cfg.Deadline = env.Deadline
			return worker.NewSink(cfg)
		},
	}
}

func workerConfig(p connector.Program, env connector.Env) worker.Config {
	return worker.Config{Exec: p.Exec, Sh: p.Sh, Dir: env.Dir, Env: env.Environ, Pipeline: env.Pipeline, Role: env.Role, Node: env.Node, Log: env.Log}
}

// ArgvType is a program and its arguments.
var ArgvType = configkey.NewType(configkey.ListOf(configkey.TextSchema), readArgv)

func readArgv(d *configkey.Decoder, n configkey.Node, _ string) ([]string, error) {
	return configkey.DecodeList(d, n, "exec", "[grep, -v, draft]", func(a configkey.Node) (string, error) {
		s, ok := configkey.Scalar(a)
		if configkey.IsMapping(a) {
			return "", d.Errorf(a, "an argument of exec must be text, not a mapping: put one that has { or \": \" in quotes")
		} else if !ok {
			return "", d.Errorf(a, "an argument of exec must be text, not %s", configkey.DescribeNode(a))
		}
		s, err := d.Expand(a, s)
		switch isProgram := a == n.Content[0]; {
		case err != nil:
			return "", err
		case strings.ContainsRune(s, 0):
			return "", d.Errorf(a, "an argument of exec has a NUL character in it")
		case isProgram && s == "":
			return "", d.Errorf(a, "the program of exec is empty")
		case isProgram && strings.Contains(s, "/"):
			s = d.ResolvePath(s)
		}
		return s, nil
	})
}

package pipefile

// A role with the key function is a program in mode frame whose command is only the function's source file, or the name
// of its Python module. That file is therefore shipped, watched for edits and fingerprinted like any script. The interpreter
// is a setting, and not a file of the role, because a virtualenv does not work on another machine.

import (
	"cmp"
	"path/filepath"
	"strings"

	"weir/internal/configkey"
	"weir/internal/connector/program"
	"weir/internal/worker/function"
	"weir/internal/worker/workerconfig"
	"weir/topology"
)

// maxThreads limits the key threads. Python gains nothing from more.
const maxThreads = 1024

// functionKeys declares the keys of a function.
func (r *Role) functionKeys() configkey.Set {
	readFunction := func(d *configkey.Decoder, n configkey.Node, key string) ([]string, error) {
		file, name, err := readFunctionReference(d, n, key)
		r.Function = cmp.Or(r.Function, new(workerconfig.Function))
		r.Function.Name, r.Mode = name, cmp.Or(r.Mode, topology.KindFrame)
		if function.IsModule(file) {
			return []string{file}, err
		}
		return []string{d.ResolvePath(file)}, err
	}
	readInterpreter := func(d *configkey.Decoder, n configkey.Node, key string) (_ *workerconfig.Function, err error) {
		f := cmp.Or(r.Function, new(workerconfig.Function))
		f.Interpreter, err = program.ReadArgv(d, configkey.AsList(n), key, "[.venv/bin/python]")
		if err != nil {
			return nil, err
		}
		if inHome, hasTilde := strings.CutPrefix(f.Interpreter[0], d.ResolvePath("~")+"/"); hasTilde { // The node knows its home.
			f.Interpreter[0] = "~/" + inHome
		}
		return f, nil
	}
	readArguments := func(d *configkey.Decoder, n configkey.Node, key string) (_ *workerconfig.Function, err error) {
		f := cmp.Or(r.Function, new(workerconfig.Function))
		f.Args, f.VariableArgs, err = readArgs(d, n, key)
		return f, err
	}
	return configkey.Set{
		"args": configkey.NewType(configkey.Schema{"type": "object"}, readArguments).Bind(&r.Function, configkey.ChangesResults,
			"Keyword arguments for the function or its class. A value may use ${NAME}.").Unlogged().ShippedAsText(),
		"threads": configkey.Count(maxThreads).Bind(&r.Threads, configkey.TuningOnly,
			"How many calls of a synchronous Python function each process makes concurrently (default: 1).").Unlogged().ShippedAsText(),
		"function": configkey.NewType(configkey.TextSchema, readFunction).Bind(&r.Exec, configkey.ChangesResults,
			"A Python or JavaScript function, as in shop.tasks:score or tasks.py:score.").Unlogged().ShippedAsText(),
		"interpreter": configkey.NewType(configkey.TextOrListSchema, readInterpreter).Bind(&r.Function, configkey.TuningOnly,
			"The program that runs the function, and its arguments (default: python3 or node).").Unlogged().ShippedAsText(),
	}
}

// readFunctionReference parses the value of the key function. If a variable has no value, file is the entire text.
func readFunctionReference(d *configkey.Decoder, n configkey.Node, key string) (file, name string, err error) {
	text, err := d.ExpandedText(n, key)
	if err != nil || d.IsUnresolved(text) {
		return text, "", err
	}
	if file, name, err = function.ParseReference(text); err != nil {
		return "", "", d.Errorf(n, "%s: %v", key, err)
	}
	return file, name, nil
}

// checkFunctionKeys verifies that a function has no mode but frame, and can use its threads.
func checkFunctionKeys(d *configkey.Decoder, subject string, r Role, keyNodes map[string]configkey.Node) error {
	switch {
	case keyNodes["function"] == nil:
	case r.Mode != topology.KindFrame:
		return d.Errorf(keyNodes["mode"], "%s has mode: %s, but a function always runs in mode: frame: remove mode", subject, r.Mode)
	case r.Threads > 0 && function.IsJavaScript(r.Exec[0]):
		return d.Errorf(keyNodes["threads"], "%s has threads, which a JavaScript function cannot use: make it async, and set capacity", subject)
	case r.Threads > 0 && r.Batch != nil:
		return d.Errorf(keyNodes["threads"], "%s has threads, which cannot be combined with batch: set procs instead", subject)
	}
	return nil
}

// functionFileAsProgram returns the file of the key function as the key exec would name it.
func functionFileAsProgram(d *configkey.Decoder, n configkey.Node) string {
	file, _, _ := readFunctionReference(d, n, "function") // cannot fail, because the same text was parsed before
	if filepath.IsAbs(file) || function.IsModule(file) {
		return file
	}
	return "./" + file
}

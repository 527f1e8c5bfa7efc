// Package function builds the command that runs a Python or JavaScript function as a program in mode frame.
//
// The interpreter gets a one-line script, and variables with the source of the language's package in sdk and with the
// role's settings (WEIR_RUNNER_SETTINGS). That package's bootstrap module imports the runner from the variables. The
// runner loads the user's file, and exchanges frames with weir. Nothing is written to disk, and the runner is no part of
// the role's fingerprint, so a new release is not an edit.
//
// A runner adds messages about itself to the frame protocol. Each is a line that starts with {"runner":
//
//   - "started", with interpreter and version, comes first, even from an interpreter that is too old.
//   - "ready" follows once the function is loaded. weir sends no record before. With reads_ahead, it may send a batch
//     while another has its call.
//   - "closed" follows the end of the input, once every close has succeeded. The exit may then take 10 s more.
//   - "failed", with error, replaces "ready" or "closed".
//   - "imported" has modules, a list of {path, sha256} for the user's own modules that were not reported yet. It precedes
//     "ready", or the response of the call that has imported them. A path is relative to the working directory, and may
//     lead out of it. Modules in site-packages, node_modules and the standard library are not the user's own.
//   - "read" has a readlist.Notice. It is sent only if WEIR_RUNNER_READS is set.
//
// Once a runner has announced concurrent calls, weir may send {"cancel":ID}. If that call is open, the runner
// immediately fails it with the error "cancelled", and sends nothing more about it.
package function

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"weir/sdk"
)

const (
	// LoadTimeout is how long a process may take to import its module and build its class, which may download a model.
	LoadTimeout = 10 * time.Minute
	// ExitNotLoadable is the exit code of a runner that cannot find or compile its function (EX_CONFIG).
	ExitNotLoadable = 78
	// MaxArgsBytes limits Settings.Args. Linux allows 128 KiB for a variable, and an escape takes up to six bytes.
	MaxArgsBytes = 8 << 10
	// ShippedFileHint is the Settings.MissingFileHint of a role that another machine has sent.
	ShippedFileHint = "if it lies beside the pipeline file, list it under files, so that weir ships it to this node"
)

// Settings are what a runner must know about its role.
type Settings struct {
	File       string `json:"file"` // or the name of a Python module
	Name       string `json:"name"`
	RecordMax  int    `json:"record_max"` // size limit of one result, in bytes
	OneCall    bool   `json:"one_call"`   // a record with several documents is bad, since a retry would repeat calls
	Tombstones bool   `json:"tombstones"` // Kafka messages without a value pass unchanged
	// StdoutPipe means that the process gets a pipe as descriptor 3, for what the user's code prints to stdout.
	// Otherwise, that goes to stderr.
	StdoutPipe bool `json:"stdout_pipe"`
	// ProjectDir, if not "", is searched for Python modules after the working directory, and so is its src.
	ProjectDir string `json:"project_dir"`
	// MissingFileHint is added to the error about a missing module, or a missing file of the project.
	MissingFileHint string `json:"missing_file_hint"`

	Args string `json:"args"` // the role's args as a JSON object of at most MaxArgsBytes, or ""
	// VariableArgs names the texts in Args that come from variables. Python converts them to their parameters' types.
	VariableArgs []string `json:"variable_args"`
	// Threads, if above 1, is how many calls a Python runner makes concurrently. It neither announces that nor accepts
	// a cancel.
	Threads int `json:"threads"`
	// OutputFiles means that each request has the field directory, and that results are ignored. Independently of it, a
	// request may have the field path instead of a body.
	OutputFiles bool `json:"output_files"`
	// HasResultPort means that results are sent in spite of OutputFiles.
	HasResultPort bool `json:"has_result_port"`
	// ReportsImports asks for the messages "imported".
	ReportsImports bool `json:"reports_imports"`
	// AlignsResults means that a body of several lines, unless it is a file, has one valid JSON value on each. The response
	// then has a line for each value: its first result, NoResult or DroppedResult. Each further result follows on a line that
	// starts with FurtherResult.
	AlignsResults bool `json:"aligns_results"`
	// Merges means that a function which returns nothing has the changes of its argument as its result.
	Merges bool `json:"merges"`
	// StopsAtBug means that an undefined name stops the run: the response has the field bug, or a slice is unusable.
	StopsAtBug bool `json:"stops_at_bug"`
	// GivesBack makes a runner return the requests that wait behind a long call. Without it, no response depends on timing.
	GivesBack bool `json:"gives_back"`
	// SplitsFiles means that the results for a file become lines if they are too large for one record. Otherwise they fail.
	SplitsFiles bool `json:"splits_files"`
	// HasBatch means that requests come in batches. BatchInput is then the library in whose form the function gets one:
	// numpy, arrow, pandas or polars, or "" for a list.
	HasBatch   bool   `json:"has_batch"`
	BatchInput string `json:"batch_input"`
	// TypedPrefix starts the string that stands for a typed value, in both directions. Command sets it from PipeMarker.
	TypedPrefix string `json:"typed_prefix"`
	// HasUnder means that a result becomes a field, and not a row.
	HasUnder bool `json:"has_under"`
	// Table, if not nil, means that each request is followed by a slice of a table. Only Python can take those.
	Table *TableSettings `json:"table"`
}

// TableSettings say how a runner calls its function for the rows of a slice. Times are in seconds.
type TableSettings struct {
	Input  string `json:"input"` // numpy, arrow, pandas or polars; "" for a dict for each row
	Merges bool   `json:"merges"`
	Under  string `json:"under"`
	// Picked, if not empty, are the only columns that the function gets. With PicksValue, it gets the value of the only one.
	Picked     []PickedColumn `json:"picked"`
	PicksValue bool           `json:"picks_value"`

	Batch       int `json:"batch"`       // rows in the list of one call; 0 for a single row without a list
	Concurrency int `json:"concurrency"` // calls that overlap, with threads or in an async function

	Attempts       int     `json:"attempts"`
	MinBackoff     float64 `json:"min_backoff"`
	MaxBackoff     float64 `json:"max_backoff"`
	Deadline       float64 `json:"deadline"`
	DetectsOutages bool    `json:"detects_outages"` // a long run of failing rows makes the slice wait
	MaxSliceBytes  int     `json:"max_slice_bytes"` // a larger result is divided
}

// A PickedColumn is a column of a slice, and the name under which a function gets it.
type PickedColumn struct {
	Name   string `json:"name"`
	Column string `json:"column"`
}

// These mark the lines of a response with Settings.AlignsResults. No JSON value starts with any of them.
const (
	NoResult      = "="
	DroppedResult = "!"
	FurtherResult = "+"
)

// A Language says how to start the runner for one kind of source file.
type Language struct {
	Interpreter string // the default, which is looked up on PATH

	defaultName string   // the function of a reference without a name; "" if a name is required
	sourceDir   string   // in sdk.Sources
	arguments   []string // the words after the interpreter
	needsShell  bool     // the runner cannot move its own descriptors
	// hasModuleVariables gives each source file a variable of its own. Together they exceed the 128 KiB that Linux allows.
	hasModuleVariables bool
}

var python = &Language{
	Interpreter: "python3",
	sourceDir:   "python/weir_sdk",
	// The script first removes the working directory from sys.path, where a user's file could hide a standard module.
	arguments: []string{"-c", `import sys; sys.path[:] = filter(None, sys.path); import os; ` +
		`exec(os.environ["WEIR_RUNNER_MODULE__greeting"]); exec(os.environ["WEIR_RUNNER_MODULE__bootstrap"])`},
	hasModuleVariables: true,
}

var javaScript = &Language{
	Interpreter: "node",
	defaultName: "default",
	sourceDir:   "js/src",
	needsShell:  true, // Node has no dup2.
	arguments: []string{"-e", `{ const { sources } = JSON.parse(process.env.WEIR_RUNNER); eval(sources["greeting.js"]); ` +
		`import("data:text/javascript," + encodeURIComponent(sources["bootstrap.js"]))` +
		`.then((bootstrap) => bootstrap.start(sources)) }`},
}

var languageBySuffix = map[string]*Language{
	".py": python,
	".js": javaScript, ".mjs": javaScript, ".cjs": javaScript,
	".ts": javaScript, ".mts": javaScript, ".cts": javaScript, ".tsx": javaScript,
}

// LanguageOf returns the language of a source file or a module.
func LanguageOf(file string) (*Language, error) {
	if IsModule(file) {
		return python, nil
	}
	if language := languageBySuffix[filepath.Ext(file)]; language != nil {
		return language, nil
	}
	return nil, fmt.Errorf("%.80q is neither a Python module nor a file of Python, JavaScript or TypeScript: "+
		"write MODULE:NAME or FILE:NAME, as in 'shop.tasks:score' or 'tasks.py:score'", file)
}

// IsJavaScript reports whether a file is for Node.js.
func IsJavaScript(file string) bool { return languageBySuffix[filepath.Ext(file)] == javaScript }

var modulePattern = regexp.MustCompile(`^[\pL_][\pL\pN_]*(\.[\pL_][\pL\pN_]*)*$`)

// IsModule reports whether the first part of a reference is the name of a Python module, and not that of a file.
func IsModule(file string) bool {
	return languageBySuffix[filepath.Ext(file)] == nil && modulePattern.MatchString(file)
}

// maxNameRunes is checked apart from namePattern, in which a counted repetition of these classes would take 10 MB.
const maxNameRunes = 256

var namePattern = regexp.MustCompile(`^[\pL_$][\pL\pN_$]*$`)

// ParseReference splits the value of the key function, FILE, FILE:NAME or MODULE:NAME.
func ParseReference(reference string) (file, name string, err error) {
	file = reference
	colon := strings.LastIndexByte(reference, ':')
	hasName := colon > strings.LastIndexByte(reference, '/')
	if hasName {
		file, name = reference[:colon], reference[colon+1:]
	}
	language, err := LanguageOf(file)
	switch {
	case err != nil:
		return "", "", err
	case strings.ContainsRune(file, 0):
		return "", "", fmt.Errorf("%.80q has a NUL character in it", file)
	case !hasName && language.defaultName == "":
		return "", "", fmt.Errorf("%.80q names only a file or module: add its function or class, as in 'tasks.py:score'", file)
	case !hasName:
		return file, language.defaultName, nil
	case utf8.RuneCountInString(name) > maxNameRunes || !namePattern.MatchString(name):
		return "", "", fmt.Errorf("%.80q is not the name of a function: write FILE:NAME, as in 'tasks.py:score'", name)
	}
	return file, name, nil
}

// Command returns the arguments that start the runner with an interpreter, and the variables that its environment needs.
func (l *Language) Command(interpreter []string, settings Settings) (argv, env []string) {
	sources := make(map[string]string)
	files, _ := fs.Glob(sdk.Sources, l.sourceDir+"/*") // Neither embedded files nor these types can cause an error.
	for _, file := range files {
		text, _ := sdk.Sources.ReadFile(file)
		sources[path.Base(file)] = string(text)
	}
	if l.hasModuleVariables {
		for _, file := range slices.Sorted(maps.Keys(sources)) {
			env = append(env, "WEIR_RUNNER_MODULE_"+strings.TrimSuffix(file, ".py")+"="+sources[file])
		}
	} else {
		sourcesJSON, _ := json.Marshal(struct {
			Sources map[string]string `json:"sources"`
		}{sources})
		env = append(env, "WEIR_RUNNER="+string(sourcesJSON))
	}
	settings.TypedPrefix = PipeMarker.String()
	settingsJSON, _ := json.Marshal(struct {
		Settings Settings `json:"settings"`
	}{settings})
	env = append(env, "WEIR_RUNNER_SETTINGS="+string(settingsJSON))
	label := settings.File + ":" + settings.Name // only for readers of ps
	return slices.Concat(l.wrapper(settings), interpreter, l.arguments, []string{label}), env
}

// wrapper returns the words before the interpreter: a shell that moves the protocol to descriptors 3 and 4, where no
// print can disturb it.
func (l *Language) wrapper(settings Settings) []string {
	switch {
	case !l.needsShell:
		return nil
	case settings.StdoutPipe:
		return []string{"/bin/sh", "-c", `exec "$0" "$@" 4>&1 >&3 3<&0 </dev/null`}
	}
	return []string{"/bin/sh", "-c", `exec "$0" "$@" 4>&1 >&2 3<&0 </dev/null`}
}

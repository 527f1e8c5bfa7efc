package workerconfig

import (
	"time"

	"weir/internal/record/tableslice"
	"weir/internal/responsecache"
	"weir/internal/worker/readwatch"
	"weir/stream"
)

// Function selects a Python or JavaScript function in the source file or Python module that Config.Exec names.
type Function struct {
	Name        string   // a function, a Python class, or "default" for the default export of a JavaScript module
	Interpreter []string `json:",omitempty"` // program and arguments; empty means python3 or node

	// Args is a JSON object of keyword arguments, or "". VariableArgs names the texts in it that come from variables.
	Args         string   `json:",omitempty"`
	VariableArgs []string `json:",omitempty"`
	// Input is the library in whose form the function takes a slice or a batch: numpy, arrow, pandas or polars. If it is
	// empty, the function takes rows.
	Input string `json:",omitempty"`
	// TakesValues and TakesJSON are `input: python` and `input: json`.
	TakesValues bool `json:",omitempty"`
	TakesJSON   bool `json:"-"`
	// Threads, if above 1, is how many calls of a synchronous Python function each process makes concurrently.
	Threads int `json:"-"`
	// Shipped is set if the role's files come from another machine, so that a missing one may not have been shipped.
	Shipped bool `json:"-"`
	// HasResultPort is set if a function with Config.OutputFiles sends its results to the port "result", instead of ignoring them.
	HasResultPort bool `json:"-"`
	// SplitsFiles is set if no later role needs the results for a file as one record, so that large ones may become lines.
	SplitsFiles bool `json:"-"`
	// CallerExplains is set if the command that has shipped the role says why a file is missing, so that no hint is needed.
	CallerExplains bool `json:"-"`
	// StopsAtBug makes a NameError or ReferenceError stop the run. It is set in a batch.
	StopsAtBug bool `json:"-"`
	// ProjectDir, if not "", is the absolute path of a further folder whose Python modules come before installed ones.
	ProjectDir string `json:"-"`
	// Reads, if not nil, gets what a function reports to have read. It is set by weir.
	Reads *readwatch.Recorder `json:"-"`
}

// Slices makes a Python function take records that are slices of a table. Config.Batch, Config.Capacity and
// Function.Threads then count the rows of a slice, and a process works on one slice at a time.
type Slices struct {
	// Backoff is the delay between the attempts of a row. The process waits meanwhile, so zero means no delay.
	Backoff stream.Backoff
	// IgnoresOutages makes dead letters of failing rows, however many follow one another.
	IgnoresOutages bool
	// Open parses a slice. Package plan supplies it, because this package knows no file formats.
	Open func(body []byte, info tableslice.Info) (tableslice.Source, error)
}

// Document is the configuration of a role whose records are JSON objects, which weir calls documents. A response is what
// the role's program outputs for one document.
//
// Merging a response into its document is distinct from a merge role, which joins the branches
// of a fork.
type Document struct {
	Merge bool `json:",omitempty"` // add the response to the object; if false, the response replaces it
	// Under is the name of the field in which Merge stores the response. If it is empty, the response must be an
	// object, whose fields are added to the document.
	Under    string   `json:",omitempty"`
	Requires []string `json:",omitempty"` // fields that an object must have to be sent to the program
	// ProtectsFields makes a response that would change a field of the object a *stream.ConfigError.
	ProtectsFields bool `json:",omitempty"`
}

// Batch configures how many lines a program or an endpoint receives together.
type Batch struct {
	Lines int           // maximum number of lines in a batch
	Wait  time.Duration // how long a line may wait for its batch to fill
}

// Remember configures the response cache of a role (the key remember). Responses are cached per line, so each line is a
// separate call.
type Remember struct {
	Calls  int           // maximum number of lines in flight at the program or endpoint
	MaxAge time.Duration // age at which a cached response expires; 0 means never
	// Rated is set if the role has a rate limit. Each line is then sent alone, as soon as the limit allows it.
	Rated bool
	// Decide computes the role's fingerprint, a digest of its definition and current files under which responses are
	// cached. If it is nil, nothing is cached, and the inlet applies the rate limit instead of the handler.
	Decide func() responsecache.Decider
	// DecideInRun, if not nil, replaces Decide for a function whose modules the data directory of a run lists.
	DecideInRun func() responsecache.Decider
	// ProjectDir is the directory of the pipeline file. Cache keys have the paths of input files relative to it.
	ProjectDir string
	// KeyBody, if not empty, replaces the role's Body in cache keys, so that they need not depend on credentials.
	KeyBody string
	// OutputsCannotFail is set if no later role makes dead letters, so that no replay needs the cache entry of an output.
	OutputsCannotFail bool
}

// MergeConfig configures the built-in merge. A fork sends a record down several branches, and the merge combines their
// results, called parts, into one record again. The zero value concatenates the parts as text.
type MergeConfig struct {
	Object   bool   // the parts are JSON objects, whose members are combined into one object
	Conflict bool   // with Object: fail if two parts change a member to different values; if false, the later part wins
	Array    bool   // the parts are JSON values, which become the elements of an array
	Sep      string // separator between texts
	Lines    bool   // merge line by line: the parts are blocks, and line i of the result combines line i of every part

	RecordMax int // with Lines: a larger result is split into records of this many bytes; 0 means stream.RecordBytesMax

	Tombstones bool // if one part is a Kafka tombstone (a message without a value), it is the result
}

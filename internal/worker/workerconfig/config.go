// Package workerconfig has the settings of a role that runs a program, calls an HTTP endpoint or merges branches. Packages
// pipefile and plan fill them in, and package worker builds a handler from them.
package workerconfig

import (
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os/exec"
	"time"

	"weir/internal/record/docbuffer"
	"weir/internal/worker/callfilter"
	"weir/internal/worker/function"
)

// Config specifies which program a role runs, and how. Exactly one of Exec and Sh must be set.
type Config struct {
	Exec []string // program and arguments, run without a shell
	Sh   string   // a command for /bin/sh -c
	// IgnoresPipeFailures makes only the last command of a pipe in Sh count, as it does in a shell.
	IgnoresPipeFailures bool

	// Function, if not nil, makes Exec the path of a source file, one of whose functions handles each JSON document. It
	// requires Frame.
	Function *Function
	// Slices, if not nil, means that the records are slices of a table. It requires a Python Function, and excludes
	// InputPath, OutputFiles, Remember, Accept and NonIdempotent. Body may only pick fields.
	Slices *Slices

	// Dir is the program's working directory. A program name that contains a slash is relative to it. Empty means the
	// node's own working directory.
	Dir string
	// SpillDir is where more than 64 MiB of outputs of one call wait for Accept, Remember or Batch. Empty means os.TempDir.
	SpillDir string

	// Env lists variables, as NAME=VALUE, that extend or override the node's environment. If it sets PATH, the program
	// is looked up on that PATH.
	Env []string
	// BeforeStart, if not nil, may adapt the command of each process. If it fails, the record waits and uses no attempt.
	BeforeStart func(*exec.Cmd) error
	// Columns, if not nil, returns what a function must know about the source of its rows.
	Columns func() function.Columns

	Line  bool // mode line: a long-running program prints one line for each line that it reads
	Frame bool // mode frame: a long-running program reads and prints JSON Lines

	// InputPath passes each record as the file $WEIR_INPUT instead of on stdin. OutputFiles emits the files that the program
	// leaves in the directory $WEIR_OUTPUT instead of its stdout. Both need mode each or a Function, which gets the paths as
	// arguments. They exclude Batch, Document and Remember.
	InputPath, OutputFiles bool

	// Batch, if not nil, sends lines in batches and marks where each batch ends. It requires Line or Frame.
	Batch *Batch

	Remember *Remember // configures the response cache; nil disables it

	// Body, if not empty, is a jq filter that builds what the program gets from each document. It implies a Document.
	Body string
	// Accept, if not empty, is a jq filter for each response. The attempt fails if it gives false, null or no value. The
	// filter sees text that is not JSON as a string, and a missing response as null.
	Accept string
	// Blocks means that the lines of a record are independent. For Accept, an output with fewer lines then lacks a response.
	// With Frame, a failed record is retried line by line. Line implies both. A Function with a Document gets the documents
	// of a record in one frame.
	Blocks bool

	// Deadline is how long the program may go without progress. With Line or Frame, progress means a response, and the
	// default is DeadlineDefault. In mode each, it means a byte read or printed, and the default is DeadlineEach. With that
	// default, the CPU time of a program that works on a file is progress too.
	Deadline time.Duration
	// Attempts is how many times a record may fail before it becomes a dead letter. A block that fails on its last
	// attempt is bisected to find the bad lines. Zero means stream.AttemptsDefault.
	Attempts int

	// NonIdempotent means that no record may be run again because of another. A process then has one record at a time, or one
	// for each of Function.Threads, which a crash may all repeat. A failed record is not bisected. It excludes Batch.
	// WarnsOfReruns logs a warning when that first happens without it.
	NonIdempotent, WarnsOfReruns bool
	// SplitsOutput makes a record of each line that a program in mode each prints.
	SplitsOutput bool

	Procs     int   // number of concurrent processes; 0 means one per CPU
	OK        []int // exit codes besides 0 that ack the record; not allowed with Line or Frame
	RecordMax int   // bytes that a program may print for one record; 0 means stream.RecordBytesMax

	// GPUs has the devices of each process, by its WEIR_SLOT. See resources.GPUList.Env.
	GPUs [][]string
	// LibraryThreads, if not 0, becomes OMP_NUM_THREADS and its like, unless one of them is set.
	LibraryThreads int
	// MaxMemory, if not 0, is the size in bytes beyond which a long-running process is replaced between calls.
	MaxMemory int64

	// Capacity is how many records the processes of mode frame may have together. Zero means WindowRecords for each.
	Capacity int

	// BlockMax is the size in bytes of the largest block that a tap may send, even if that exceeds RecordMax. Zero
	// means that RecordMax applies. In mode each, the program may print twice the size of such a large block, and the
	// output is split into several records.
	BlockMax int

	Document *Document // treats records as JSON objects; if nil, they are arbitrary text
	// Tombstones passes Kafka messages without a value through unchanged. With Frame, it applies only if Document is set.
	Tombstones bool

	Pipeline, Role, Node string // passed to the program in its environment; Role is also logged

	Log *slog.Logger // nil discards the log
	// LogAllStderr lifts the rate limit on the stderr of a program that Prints or Reads runs. The program then waits for Log.
	LogAllStderr bool
}

// UsesFiles reports whether the program has the key `input: path` or `output: files`.
func (c Config) UsesFiles() bool { return c.InputPath || c.OutputFiles }

// ResultColumns returns the Columns that apply to a function's results, always with a Spelling. JavaScript makes no typed values.
func (c *Config) ResultColumns() (columns function.Columns) {
	if c.Columns != nil {
		columns = c.Columns()
	}
	if columns.Spelling == 0 || function.IsJavaScript(c.Exec[0]) {
		columns.Spelling = docbuffer.AsPython
	}
	return columns
}

// PassesBuffers reports whether the program is a function that gets bytes and arrays as such.
func (c Config) PassesBuffers() bool {
	return c.Function != nil && !c.Function.TakesJSON && !c.InputPath && c.Slices == nil
}

// TakesBuffers reports whether the role's handler needs documents with their buffers: for its function, or because the program
// gets only a request that is built from each document.
func (c Config) TakesBuffers() bool { return c.PassesBuffers() || c.Document != nil && c.Slices == nil }

// GetsDocumentBlocks reports whether a function gets all documents of a block in one frame.
func (c Config) GetsDocumentBlocks() bool { return c.Function != nil && c.Blocks && c.Document != nil }

// Validate returns an error that names the first invalid field, or nil.
func (c Config) Validate() error {
	switch {
	case len(c.Exec) == 0 && c.Sh == "":
		return errors.New("fields Exec and Sh: one of them must name a program")
	case len(c.Exec) > 0 && c.Sh != "":
		return errors.New("fields Exec and Sh: only one of them may be set")
	case len(c.Exec) > 0 && c.Exec[0] == "":
		return errors.New("field Exec: the program's name is empty")
	case c.Function != nil && (len(c.Exec) != 1 || !c.Frame):
		return errors.New("field Function: it needs Frame, and only its source file in Exec")
	case c.Slices != nil && (c.Function == nil || function.IsJavaScript(c.Exec[0]) || c.Slices.Open == nil):
		return errors.New("field Slices: it needs Open, and a Function in Python")
	case c.Slices != nil && (c.UsesFiles() || c.Remember != nil || c.Accept != "" || c.NonIdempotent):
		return errors.New("field Slices: it excludes InputPath, OutputFiles, Remember, Accept and NonIdempotent")
	case c.Slices != nil && c.Body != "" && callfilter.PickedFields(c.Body) == nil && callfilter.SingleField(c.Body) == "":
		return errors.New("field Body: with Slices, it may only pick fields")
	case c.Procs < 0:
		return fmt.Errorf("field Procs: %d is negative", c.Procs)
	case c.Capacity < 0:
		return fmt.Errorf("field Capacity: %d is negative", c.Capacity)
	case c.RecordMax < 0:
		return fmt.Errorf("field RecordMax: %d is negative", c.RecordMax)
	case c.Line && c.Frame:
		return errors.New("fields Line and Frame: only one of them may be set")
	case (c.Line || c.Frame) && len(c.OK) > 0:
		return errors.New("field OK: a long-running program does not ack by exit code")
	case c.Batch != nil && (c.Batch.Lines < 1 || !c.Line && !c.Frame):
		return errors.New("field Batch: it needs at least one line, and Line or Frame")
	case c.Batch != nil && c.NonIdempotent:
		return errors.New("fields Batch and NonIdempotent: only one of them may be set")
	case c.UsesFiles() && (c.Line || c.Frame && c.Function == nil || c.Batch != nil || c.Document != nil || c.Remember != nil):
		return errors.New("fields InputPath and OutputFiles: they need mode each or a Function, without Batch, Document or Remember")
	case c.Deadline < 0:
		return fmt.Errorf("field Deadline: %v is negative", c.Deadline)
	case c.Attempts < 0:
		return fmt.Errorf("field Attempts: %d is negative", c.Attempts)
	}
	for _, code := range c.OK {
		if code < 0 || code > math.MaxUint8 {
			return fmt.Errorf("OK: %d is not an exit code: 0 to %d", code, math.MaxUint8)
		}
	}
	return nil
}

// These constants are defaults for long-running programs.
const (
	// DeadlineDefault is how long a long-running program may stay silent about its oldest unanswered record.
	DeadlineDefault = 30 * time.Second
	// WindowRecords is how many records a program may read ahead of its responses, unless its role sets a capacity.
	WindowRecords = 64
)

// DeadlineEach is the default for how long a program in mode each, which runs one process per record, may go without
// reading or printing a byte. It is generous, because it is meant to kill programs that hang, not those that are slow.
const DeadlineEach = 10 * time.Minute

// HTTPConfig configures a role that processes records by sending them to an HTTP endpoint.
type HTTPConfig struct {
	// URL must use http or https. A user and password in it are sent as basic authentication. The placeholder
	// {json:FIELD} in its path or query is replaced by that field of the record, and each line of a block is then a
	// separate request.
	URL     string
	Method  string // empty means POST
	Header  map[string]string
	Timeout time.Duration // fails a request that transfers no bytes for this long; 0 means DeadlineDefault

	// Dead lists the HTTP status codes that make a record a dead letter, and Retry those that request a later retry.
	// Both override the usual meaning of a status.
	Dead, Retry []int

	// Body, if not empty, is a jq filter that builds each request from a document. The request is sent as application/json,
	// unless Header sets another type. Body implies a Document, and excludes Batch.
	Body   string
	Accept string // a jq filter that each response must pass, as in Config

	Role       string    // the role's name, for error messages
	Document   *Document // treats records as JSON objects; if nil, they are arbitrary text
	Tombstones bool      // passes Kafka tombstones (messages without a value) through unchanged
	// Batch, if not nil, puts the lines of several records into one request, whose response has one line for each.
	// Otherwise a request holds one record.
	Batch    *Batch
	Remember *Remember // configures the response cache; nil disables it

	NonIdempotent, WarnsOfReruns bool         // as in Config
	Log                          *slog.Logger // receives warnings; nil discards them
	// SendsCredential declares a credential that the names in URL and Header do not reveal. Status 401 then uses no attempt.
	SendsCredential bool

	// Attempts is the number of tries per record. Some failures may be the fault of either the endpoint or the record. On the
	// last try, the record is blamed for them. Zero means stream.AttemptsDefault.
	Attempts  int
	Capacity  int // concurrent requests, on reused connections; 0 means stream.CapacityDefault
	RecordMax int // size limit of a response in bytes; 0 means stream.RecordBytesMax
}

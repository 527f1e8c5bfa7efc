// Package worker runs external programs and HTTP endpoints as the handlers of a role. It starts either one process for
// each record, or long-running processes that handle many.
//
// A record is one line or a block of complete lines. In mode each, the record's body and a final newline are the
// program's standard input. What the program prints, minus one final newline, is the output record. Printing nothing
// emits nothing, and exit code 0 acks. Any filter that treats each line independently is therefore a worker, and a
// large input needs few processes.
//
//	Record ──stdin──> program ──stdout──> Emit
//	                     └──────stderr──> log, and the last of it in the error
//
// In mode line, a long-running process reads line after line and responds to each with one line, in order. The
// responses to the lines of a block form one record. In mode frame, the process reads and prints JSON Lines. Each
// request has an ID, and may get any number of outputs, in any order and on any port.
//
//	Handle ──> pool ──task──> session (line or frame) ──stdin──> program ──stdout──> session ──> Emit
//
// This package turns a role's records into calls: it splits documents and blocks, forms batches, and caches responses. The
// packages proc, pool, line, frame and blame below internal/worker run the processes.
//
// Retrying a failed record is left to its sender, and the package never interprets stderr. Run starts a goroutine for
// each process of mode line or frame. The goroutines of os/exec have finished when Handle or Run returns. All
// descendants of a program are killed when its run fails or is cancelled, when it ran for a job, and at the latest when
// the node's process exits. DESIGN.md has the details.
package worker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"weir/internal/base/platform"
	"weir/internal/responsecache"
	"weir/internal/worker/callfilter"
	"weir/internal/worker/calls"
	"weir/internal/worker/frame"
	"weir/internal/worker/function"
	"weir/internal/worker/proc"
	"weir/stream"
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

	// Env lists variables, as NAME=VALUE, that extend or override the node's environment. If it sets PATH, the program
	// is looked up on that PATH.
	Env []string
	// BeforeStart, if not nil, may adapt the command of each process. If it fails, the record waits and uses no attempt.
	BeforeStart func(*exec.Cmd) error
	// KeepsDigits, if not nil, reports whether a function rounds no number, so that a merge has no digits to restore.
	KeepsDigits func() bool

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

	// GPUs has the devices of each process, by its WEIR_SLOT. They become its CUDA_VISIBLE_DEVICES.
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

func (c Config) usesFiles() bool { return c.InputPath || c.OutputFiles }

func (c Config) getsDocumentBlocks() bool { return c.Function != nil && c.Blocks && c.Document != nil }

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
	case c.Slices != nil && (c.usesFiles() || c.Remember != nil || c.Accept != "" || c.NonIdempotent):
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
	case c.usesFiles() && (c.Line || c.Frame && c.Function == nil || c.Batch != nil || c.Document != nil || c.Remember != nil):
		return errors.New("fields InputPath and OutputFiles: they need mode each or a Function, without Batch, Document or Remember")
	case c.Deadline < 0:
		return fmt.Errorf("field Deadline: %v is negative", c.Deadline)
	case c.Attempts < 0:
		return fmt.Errorf("field Attempts: %d is negative", c.Attempts)
	}
	for _, code := range c.OK {
		if code < 0 || code > proc.MaxExitCode {
			return fmt.Errorf("OK: %d is not an exit code: 0 to %d", code, proc.MaxExitCode)
		}
	}
	return nil
}

// These constants are defaults for long-running programs.
const (
	// DeadlineDefault is how long a long-running program may stay silent about its oldest unanswered record.
	DeadlineDefault = 30 * time.Second
	// WindowRecords is how many records a program may read ahead of its responses, unless its role sets a capacity.
	WindowRecords = frame.WindowRecords
)

// terminationGrace is the default of proc.Program.GracePeriod.
const terminationGrace = 2 * time.Second

// ExitError describes how a failed program exited. Name is the program's name. Code is its exit code, or -1 if Signal killed
// it. Last is the end of its stderr, at most 4 KiB.
type ExitError = proc.ExitError

// program holds what all processes of a role share: the resolved command, the limits and the counters. The handler of
// each mode embeds it, and its own handle method implements mode each. The settings are immutable after newProgram, and
// all other fields are safe for concurrent use.
type program struct {
	proc.Program
	calls              calls.Tracker
	role               string
	maxBlockBytes      int           // Config.BlockMax
	hasDefaultDeadline bool          // the role sets no deadline
	logsAllStderr      bool          // Config.LogAllStderr
	splitsOutput       bool          // Config.SplitsOutput
	callsFunction      bool          // Config.Function is set, and gets no files
	hasBody            bool          // Config.Body is set
	processSlots       chan struct{} // semaphore with one slot for each concurrent process

	checker *responseChecker // nil without Accept, and with Remember, whose handler checks the responses itself
	// screenResponse becomes pool.Config.Screen. Unlike checker, it also applies with Remember.
	screenResponse func(ctx context.Context, r *stream.Record, response []byte) error

	slotNumbers slotNumbers // the values of WEIR_SLOT that are in use, except in a pool
	// hadCountMismatch is set once the program or endpoint has responded to some lines with more or fewer lines. Equal
	// counts then no longer prove that each response belongs to its line.
	hadCountMismatch atomic.Bool
	// presumedBroken is set if no line succeeded when a failed block was last bisected to find its bad lines. The program
	// itself is then probably at fault, so the next bisection gives up early.
	presumedBroken atomic.Bool

	stdoutBuffers sync.Pool // of *stdoutBuffer
	stderrTails   sync.Pool // of *proc.Tail
}

// New resolves the program's executable and returns the handler for the configured mode. If the program is missing or
// not executable, the error is a *stream.ConfigError.
func New(cfg Config) (stream.Handler, error) {
	var err error
	if cfg.Document, err = cfg.Document.withBody(cfg.Body); err != nil {
		return nil, err
	}
	p, err := newProgram(cfg)
	if err != nil {
		return nil, err
	}
	if cfg.getsDocumentBlocks() {
		cfg.Document = cfg.Document.forBlocks()
	}
	if cfg.NonIdempotent {
		cfg.Document = cfg.Document.forNonIdempotentRole()
	}
	if cfg.Function != nil && !function.IsJavaScript(cfg.Exec[0]) {
		cfg.Document = cfg.Document.forPythonFunction(cfg.KeepsDigits)
	}
	switch {
	case cfg.Slices != nil:
		return newSliceFunctionHandler(p, cfg), nil
	case cfg.Remember != nil:
		h := newProgramCachingHandler(p, cfg)
		h.useKeyBody(cfg)
		if h.ConsumesFileRefs() {
			h.call = newFileProgram(p, cfg).handle
		}
		return h, nil
	case cfg.Function != nil && cfg.usesFiles():
		return newFileFunctionHandler(p, cfg), nil
	case cfg.Batch != nil && cfg.Line:
		return newLineHandler(p, cfg).newBatcher(cfg), nil
	case cfg.Batch != nil:
		return newFrameHandler(p, cfg).newBatcher(cfg), nil
	case cfg.Line && cfg.Document != nil:
		return newLineDocumentHandler(newLineHandler(p, cfg), cfg), nil
	case cfg.Line:
		return newLineHandler(p, cfg), nil
	case cfg.Frame && cfg.Document != nil:
		return newFrameDocumentHandler(newFrameHandler(p, cfg), cfg), nil
	case cfg.Frame && cfg.Blocks:
		return frameBlockHandler{frameHandler: newFrameHandler(p, cfg)}, nil
	case cfg.Frame:
		return newFrameHandler(p, cfg), nil
	case cfg.Document == nil:
		return &eachHandler{stream.Each(withTombstoneBypass(cfg.Tombstones, newFileProgram(p, cfg).handle)), p, true}, nil
	}
	// Mode each with documents. stream.Each iterates over the records of a batch. withTombstoneBypass passes Kafka tombstones through.
	// withJournaledDocuments splits a record into documents, and stores their outputs in the output journal. p.handle runs
	// one process.
	return &eachHandler{stream.Each(withTombstoneBypass(cfg.Tombstones, withJournaledDocuments(cfg.Document, cfg.Role, p.handle))), p, false}, nil
}

// eachHandler is the handler of mode each, which starts a process for every record.
type eachHandler struct {
	stream.Handler
	*program
	consumesFileRefs bool
}

// ConsumesFileRefs implements fileref.Consumer.
func (h *eachHandler) ConsumesFileRefs() bool { return h.consumesFileRefs }

// Calls returns how many calls were made, and how many the response cache saved, since the handler was created.
func (p *program) Calls() responsecache.Calls { return p.calls.Totals() }

// Hungry reports whether the handler is waiting for input: another process could start immediately.
func (p *program) Hungry() bool { return len(p.processSlots) < cap(p.processSlots) }

func newProgram(cfg Config) (*program, error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("worker: %w", err)
	}
	p := &program{role: cfg.Role, maxBlockBytes: cfg.BlockMax}
	p.Dir, p.GracePeriod, p.BeforeStart = cfg.Dir, terminationGrace, cfg.BeforeStart
	p.SlotEnv, p.MaxMemory = slotEnvFunc(cfg), cfg.MaxMemory
	p.Deadline, p.Attempts = cmp.Or(cfg.Deadline, DeadlineEach), cmp.Or(cfg.Attempts, stream.AttemptsDefault)
	p.hasDefaultDeadline = cfg.Deadline == 0
	p.MaxOutput = cmp.Or(cfg.RecordMax, stream.RecordBytesMax) + 1
	if cfg.Deadline == 0 && (cfg.Line || cfg.Frame) && !cfg.usesFiles() {
		p.Deadline = DeadlineDefault
	}
	err := p.resolveCommand(cfg)
	if err != nil {
		return nil, &stream.ConfigError{Err: err}
	}
	if p.checker, err = newResponseChecker(cfg.Accept, nil, cfg.Line || cfg.Blocks); err != nil {
		return nil, err
	}
	if checker := p.checker; checker != nil {
		p.screenResponse = func(ctx context.Context, r *stream.Record, response []byte) error {
			return checker.check(ctx, r, r.Body, response)
		}
	}
	p.OKExitCodes[0] = true
	for _, code := range cfg.OK {
		p.OKExitCodes[code] = true
	}
	log := cmp.Or(cfg.Log, slog.New(slog.DiscardHandler)).With("role", cfg.Role)
	p.StderrLog = &proc.OutputLog{Log: log, Name: "stderr", Level: slog.LevelWarn}
	p.GreetingLog = &proc.OutputLog{Log: log, Name: "stdout before the first read", Level: slog.LevelWarn}
	p.logsAllStderr = cfg.LogAllStderr
	p.callsFunction, p.hasBody = cfg.Function != nil && !cfg.usesFiles(), cfg.Body != ""
	if cfg.WarnsOfReruns {
		p.calls.RerunLog = log
	}
	p.calls.NonIdempotent, p.splitsOutput = cfg.NonIdempotent, cfg.SplitsOutput
	p.processSlots = make(chan struct{}, cmp.Or(cfg.Procs, platform.AvailableCPUs()))
	p.stdoutBuffers.New = func() any { return new(stdoutBuffer) }
	p.stderrTails.New = func() any { return new(proc.Tail) }
	return p, nil
}

// findExecutable is like lookUpExecutable, but searches the PATH in c.Env if there is one.
func (c Config) findExecutable(name string) (string, error) {
	i := slices.IndexFunc(c.Env, func(kv string) bool { return strings.HasPrefix(kv, "PATH=") })
	if i < 0 || strings.Contains(name, "/") {
		return lookUpExecutable(name, c.Dir)
	}
	for _, dir := range filepath.SplitList(strings.TrimPrefix(c.Env[i], "PATH=")) {
		if path, err := lookUpExecutable(cmp.Or(dir, ".")+"/"+name, c.Dir); err == nil {
			return path, nil
		}
	}
	searched := "the PATH that env sets"
	if slices.ContainsFunc(c.Env, func(kv string) bool { return strings.HasPrefix(kv, "WEIR_ENV=") }) {
		searched = "PATH or in the project's environment"
	}
	return "", fmt.Errorf("run %s: no program of that name on %s%s", name, searched, notOnPathHint(name, c.Dir))
}

// lookUpExecutable returns the path of the file to run. A name with a slash is relative to dir. Any other name is
// searched for on PATH.
func lookUpExecutable(name, dir string) (string, error) {
	base := filepath.Base(name)
	if !strings.Contains(name, "/") {
		path, err := exec.LookPath(name)
		if errors.Is(err, exec.ErrNotFound) {
			return "", fmt.Errorf("run %s: no program of that name on PATH%s", base, notOnPathHint(name, dir))
		}
		return path, err // exec.ErrDot needs no further explanation
	}
	if !filepath.IsAbs(name) {
		name = filepath.Join(dir, name)
	}
	path, err := filepath.Abs(name)
	if err != nil {
		return "", fmt.Errorf("run %s: %w", base, err)
	}
	switch _, err = exec.LookPath(path); {
	case errors.Is(err, fs.ErrNotExist):
		return "", fmt.Errorf("run %s: there is no file %s", base, path)
	case errors.Is(err, syscall.EISDIR):
		return "", fmt.Errorf("run %s: %s is a directory", base, path)
	case errors.Is(err, fs.ErrPermission):
		return "", fmt.Errorf("run %s: %s is not executable: chmod +x it", base, path)
	case err != nil:
		return "", fmt.Errorf("run %s: %w", base, err)
	}
	return path, nil
}

// notOnPathHint returns the text to append to the error for a program that is not on PATH, or "". It recognizes two
// mistakes: name is a file in dir that lacks the "./" prefix, or name is an entire command line.
func notOnPathHint(name, dir string) string {
	info, err := os.Stat(filepath.Join(dir, name))
	switch isFile := err == nil && info.Mode().IsRegular(); {
	case isFile && info.Mode()&0o111 != 0:
		return fmt.Sprintf(": to run the file of that name, write ./%s", name)
	case isFile:
		return fmt.Sprintf(": to run the file of that name, write ./%s and chmod +x it, or put its interpreter before it", name)
	case strings.Contains(name, " "):
		return ": give the program and each argument separately, as in exec: [PROGRAM, ARG], or use sh: 'COMMAND'"
	}
	return ""
}

// Package worker runs programs as handlers: one process for each record, or one that stays.
//
// A record is one line or a block of whole lines. In mode each its body and a final newline are
// the program's standard input; what it prints, less one final newline, is the record handed on;
// printing nothing hands on nothing; exit 0 acks. So any filter that treats each line alone is a
// worker, and a large input costs few processes.
//
//	Record ──stdin──> program ──stdout──> Emit
//	                     └──────stderr──> log, and the last of it in the error
//
// In mode line a process stays: it reads line after line and answers each, in order, with one.
// The answers to the lines of a block are one record. In mode frame it reads and prints JSON Lines:
// records with ids, answered in any order, with any number of outputs, on ports too.
//
//	Handle ──job──> write ──stdin──> program ──stdout──> read ──> Emit; Handle returns
//	                  └── at most a window of records that wait for an answer
//
// The package never retries, and never interprets stderr. Run starts a goroutine for each process of mode line or
// frame. Those of os/exec have ended when Handle or Run returns. All descendants of a program are killed when its
// run fails or is cancelled, when it was for a job, and at the latest when this process ends. DESIGN.md says how.
package worker

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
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
	"weir/stream"
)

// Config says which program runs, and how. Exactly one of Exec and Sh is set.
type Config struct {
	Exec []string // program and arguments, run as they are
	Sh   string   // a command for /bin/sh -c

	// Dir is where the program runs, and what a program's name with a slash is relative to.
	// "" is the node's own directory.
	Dir string

	// Env has variables, as NAME=VALUE, that the program gets beside those of the node, or in their place. Its PATH finds the program.
	Env []string

	Line  bool // keep the program: a line of its output for each of its input
	Frame bool // keep the program: it reads and prints JSON Lines

	Batch *Batch // with Line or Frame: the program gets lines in batches, and is told where each ends; nil: it is not

	Remember *Remember // nil: no answer is stored

	// Deadline is how long the program may go without a sign of progress: with Line or Frame an
	// answer, else a byte read or printed. 0 = DeadlineDefault with either, else DeadlineEach.
	Deadline time.Duration
	// Attempts is how often a record may be blamed before it is given up: a block that fails at its
	// last attempt is bisected. 0 = stream.AttemptsDefault.
	Attempts int

	Procs     int   // processes at once; 0 = one per CPU
	OK        []int // exit codes that ack, besides 0; not with Line or Frame
	RecordMax int   // bytes a program may print for one record; 0 = stream.RecordBytesMax

	// BlockMax is the most bytes of a block that a tap may send in spite of RecordMax; 0 = RecordMax holds. In mode each the program may then
	// print twice as much as a large block has, which goes on in several records.
	BlockMax int

	Document   *Document // nil: records are any text
	Tombstones bool      // Kafka's tombstones are handed on unchanged; with Frame, only if Document is set

	Pipeline, Role, Node string // told to the program and to the log

	Log *slog.Logger // nil = discard
}

// Validate returns the first error, with the field's name.
func (c Config) Validate() error {
	switch {
	case len(c.Exec) == 0 && c.Sh == "":
		return errors.New("fields Exec and Sh: one of them must name a program")
	case len(c.Exec) > 0 && c.Sh != "":
		return errors.New("fields Exec and Sh: only one of them may be set")
	case len(c.Exec) > 0 && c.Exec[0] == "":
		return errors.New("field Exec: the program's name is empty")
	case c.Procs < 0:
		return fmt.Errorf("field Procs: %d is negative", c.Procs)
	case c.RecordMax < 0:
		return fmt.Errorf("field RecordMax: %d is negative", c.RecordMax)
	case c.Line && c.Frame:
		return errors.New("fields Line and Frame: only one of them may be set")
	case (c.Line || c.Frame) && len(c.OK) > 0:
		return errors.New("field OK: a program that stays is not judged by its exit code")
	case c.Batch != nil && (c.Batch.Lines < 1 || !c.Line && !c.Frame):
		return errors.New("field Batch: it needs at least one line, and Line or Frame")
	case c.Deadline < 0:
		return fmt.Errorf("field Deadline: %v is negative", c.Deadline)
	case c.Attempts < 0:
		return fmt.Errorf("field Attempts: %d is negative", c.Attempts)
	}
	for _, code := range c.OK {
		if code < 0 || code > exitMax {
			return fmt.Errorf("OK: %d is no exit code: 0 to %d", code, exitMax)
		}
	}
	return nil
}

// exitMax is the highest exit code there is (wait(2): the low 8 bits).
const exitMax = 255

// niceness lowers the priority of programs (nice(2)): a busy program must not delay the heartbeat of a node.
const niceness = 5

// grace is how long a program may go on after SIGTERM, and how long a process that it left behind may hold its
// standard output.
const grace = 2 * time.Second

// program is a handler. All its fields but the pools are constant.
type program struct {
	role      string
	name      string // for errors: argv[0] without its directories
	path      string // the file to run, absolute
	argv      []string
	dir       string
	env       []string // capacity cut to length: appending copies
	ok        [exitMax + 1]bool
	outputMax int // bytes, the final newline included
	blockMax  int // bytes
	grace     time.Duration
	deadline  time.Duration
	attempts  int
	stderr    *limiter
	slots     chan struct{} // one for each process at once
	broken    atomic.Bool   // no line of the last failed block passed
	lost      atomic.Uint64 // lines of stderr that are missing at port err
	calls     callCounter

	outputs sync.Pool // of *output
	tails   sync.Pool // of *tail
}

// New looks the program up and returns a handler that runs it. A program that is not there or
// not executable is a *stream.ConfigError.
func New(cfg Config) (stream.Handler, error) {
	p, err := newProgram(cfg)
	if err != nil {
		return nil, err
	}
	switch {
	case cfg.Remember != nil:
		return newProgramRememberer(p, cfg), nil
	case cfg.Batch != nil:
		return newProgramBatcher(p, cfg), nil
	case cfg.Document != nil && (cfg.Line || cfg.Frame):
		s := newFrame(p)
		if cfg.Line {
			s = newLine(p, cfg).resident
		}
		return newOfDocuments(s, cfg), nil
	case cfg.Line:
		return newLine(p, cfg), nil
	case cfg.Frame:
		return newFrame(p), nil
	}
	return &ofEach{stream.Each(bypassed(cfg.Tombstones, documentCalls(cfg.Document, cfg.Role, p.handle))), p}, nil
}

// ofEach is the handler of a program that is run for each record.
type ofEach struct {
	stream.Handler
	*program
}

// ErrLost is how many lines of stderr are missing at port err.
func (p *program) ErrLost() uint64 { return p.lost.Load() }

func newProgram(cfg Config) (*program, error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("worker: %w", err)
	}
	p := &program{role: cfg.Role, argv: cfg.Exec, dir: cfg.Dir, grace: grace, blockMax: cfg.BlockMax}
	p.deadline, p.attempts = cmp.Or(cfg.Deadline, DeadlineEach), cmp.Or(cfg.Attempts, stream.AttemptsDefault)
	p.outputMax = cmp.Or(cfg.RecordMax, stream.RecordBytesMax) + 1
	if cfg.Deadline == 0 && (cfg.Line || cfg.Frame) {
		p.deadline = DeadlineDefault
	}
	if cfg.Sh != "" {
		p.argv = []string{"/bin/sh", "-c", cfg.Sh}
	}
	p.name = filepath.Base(p.argv[0])
	var err error
	if p.path, err = cfg.find(p.argv[0]); err != nil {
		return nil, &stream.ConfigError{Err: err}
	}
	p.env = environ(cfg)
	p.ok[0] = true
	for _, code := range cfg.OK {
		p.ok[code] = true
	}
	p.stderr = &limiter{log: cmp.Or(cfg.Log, slog.New(slog.DiscardHandler)).With("role", cfg.Role)}
	p.slots = make(chan struct{}, cmp.Or(cfg.Procs, platform.AvailableCPUs()))
	p.outputs.New = func() any { return new(output) }
	p.tails.New = func() any { return new(tail) }
	return p, nil
}

// find is lookUp with the PATH of Env, if that has one.
func (c Config) find(name string) (string, error) {
	i := slices.IndexFunc(c.Env, func(kv string) bool { return strings.HasPrefix(kv, "PATH=") })
	if i < 0 || strings.Contains(name, "/") {
		return lookUp(name, c.Dir)
	}
	for _, dir := range filepath.SplitList(strings.TrimPrefix(c.Env[i], "PATH=")) {
		if path, err := lookUp(cmp.Or(dir, ".")+"/"+name, c.Dir); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("run %s: no program of that name on the PATH that env sets%s", name, notOnPathHint(name, c.Dir))
}

// lookUp finds the file to run. A name with a slash is relative to dir, any other is looked
// for on PATH.
func lookUp(name, dir string) (string, error) {
	base := filepath.Base(name)
	if !strings.Contains(name, "/") {
		path, err := exec.LookPath(name)
		if errors.Is(err, exec.ErrNotFound) {
			return "", fmt.Errorf("run %s: no program of that name on PATH%s", base, notOnPathHint(name, dir))
		}
		return path, err // exec.ErrDot says what it means itself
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

// notOnPathHint returns the text to append to the error for a program that is not on PATH, or "". The name may be that of a file in
// dir, or a whole command line.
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

// environ is the environment of every program: ours without the cluster's secret and the user's token.
func environ(cfg Config) []string {
	env := slices.DeleteFunc(os.Environ(), func(kv string) bool {
		return strings.HasPrefix(kv, "WEIR_SECRET=") || strings.HasPrefix(kv, "WEIR_TOKEN=")
	})
	env = append(env,
		"WEIR_PIPELINE="+cfg.Pipeline,
		"WEIR_ROLE="+cfg.Role,
		"WEIR_NODE="+cfg.Node,
		"PYTHONUNBUFFERED=1", // else python holds back what it prints before a crash
	)
	return slices.Clip(append(env, cfg.Env...)) // of two with one name, os/exec takes the later
}

// headerEnv adds a record's headers to an environment: header mtime is WEIR_HEADER_MTIME. A value with a zero byte, which
// no environment can have, is left out.
func headerEnv(env []string, header map[string]string) []string {
	for _, name := range slices.Sorted(maps.Keys(header)) {
		if !strings.ContainsRune(header[name], 0) {
			env = append(env, "WEIR_HEADER_"+strings.Map(variableRune, name)+"="+header[name])
		}
	}
	return env
}

// variableRune is a character as the name of a variable has it.
func variableRune(r rune) rune {
	switch {
	case r >= 'a' && r <= 'z':
		return r - 'a' + 'A'
	case r >= 'A' && r <= 'Z', r >= '0' && r <= '9':
		return r
	}
	return '_'
}

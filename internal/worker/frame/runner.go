package frame

// The runner of a function reports what weir cannot observe in a program. Its messages are lines without an ID:
//
//	{"runner":"started","interpreter":PATH,"version":TEXT}  before it loads anything
//	{"runner":"imported","modules":[MODULE...]}             before ready, or before the response of the importing call
//	{"runner":"read","read":NOTICE}                         likewise, for each question of package readlist
//	{"runner":"ready"}                                      the function is loaded; no record is sent before. With
//	                                                        "reads_ahead":true, it receives a batch while another has its call
//	{"runner":"returned","from":ID}                         see give_back.go
//	{"runner":"closed"}                                     after the end of the input, every close has succeeded
//	{"runner":"failed","error":TRACEBACK}                   instead of ready or closed
//
// In the other direction, {"cancel":ID} asks it to end a call with an error response.

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"weir/internal/failure/exitcode"
	"weir/internal/responsecache/readlist"
	"weir/internal/worker/function"
	"weir/internal/worker/pool"
	"weir/internal/worker/proc"
	"weir/internal/worker/readwatch"
	"weir/stream"
)

// Runner describes the runner of a function.
type Runner struct {
	Node        string          // where it runs, for messages
	LoadTimeout time.Duration   // for importing the module and building its class
	PrintLog    *proc.OutputLog // for what the function prints to stdout
	// Threads, if above 1, is how many calls each process makes concurrently. AllowsThreads is set if the role could have them.
	Threads       int
	AllowsThreads bool
	UsesFiles     bool // each record is submitted alone, with a context from WithFiles
	TakesSlices   bool // likewise, with a context from WithSliceCall
	// Columns says what becomes of the typed values in results. It is quick once a process has started.
	Columns func() function.Columns
	// OnImports, if not nil, gets the modules that a process has loaded, before any later response of that process is handled.
	OnImports func([]Module)
	Reads     *readwatch.Recorder // gets what else a process has read; may be nil
}

// A Module is a source file of the user that a runner has imported.
type Module struct {
	Path   string `json:"path"` // relative to the working directory
	SHA256 string `json:"sha256"`
}

// threadWait is how long a runner may wait for the user's threads after close.
const threadWait = 10 * time.Second

var runnerPrefix = []byte(`{"runner":`)

// runnerReport has the fields of a runner's messages. A session keeps the latest value of each.
type runnerReport struct {
	Event       string          `json:"runner"`
	Interpreter string          `json:"interpreter"`
	Version     string          `json:"version"`
	Error       string          `json:"error"`
	Modules     []Module        `json:"modules"`
	Read        readlist.Notice `json:"read"`
	ReadsAhead  bool            `json:"reads_ahead"`
	From        uint64          `json:"from"`
}

// The reasons to kill a process that is loading.
var (
	errSlowLoad  = errors.New("the function took too long to load")
	errNotNeeded = errors.New("the function is no longer needed")
)

func (s *session) handleRunnerMessage(ctx context.Context, line []byte) error {
	report := s.reader.runner
	if err := json.Unmarshal(line, &report); err != nil {
		return err
	}
	if report.Event == "imported" { // A late import must not hide how the function has closed.
		if s.cfg.Runner.OnImports != nil {
			s.cfg.Runner.OnImports(report.Modules)
		}
		return nil
	}
	if report.Event == "read" {
		s.cfg.Runner.Reads.Add(report.Read)
		return nil
	}
	if report.Event == "returned" {
		s.takeBack(ctx, report.From)
		return nil
	}
	s.reader.runner = report
	switch event := report.Event; event {
	case "started":
	case "ready":
		s.cfg.Runner.Reads.FlushBriefly() // No result precedes the facts about a model, even in a run that is killed.
		s.readsAhead.Store(report.ReadsAhead)
		s.conn.MarkReady()
		s.conn.WakeWriter()
	case "closed", "failed":
		s.conn.ResetExitTimeout(threadWait + s.cfg.GracePeriod)
	default:
		return fmt.Errorf("unknown event %q", event)
	}
	return nil
}

// isLoadingFunction reports whether the process is a runner that has not reported that it is ready.
func (s *session) isLoadingFunction() bool { return s.cfg.Runner != nil && s.conn.LoadTime() == 0 }

// loadFailure returns the exit reason of a runner that never became ready, or nil if weir no longer needed it.
func (s *session) loadFailure(ctx context.Context) error {
	report, killReason := s.reader.runner, s.conn.KillReason()
	subject := s.cfg.Name
	if s.cfg.Runner.Node != "" {
		subject += " on node " + s.cfg.Runner.Node
	}
	if report.Version != "" {
		subject += fmt.Sprintf(" with %s (%s)", report.Version, report.Interpreter)
	}
	cannotLoad := func(cause string) error { return fmt.Errorf("%w %s: %s", pool.ErrCannotLoad, subject, cause) }

	failure := s.conn.Failure()
	switch {
	case ctx.Err() != nil, killReason == errNotNeeded:
		return context.Cause(ctx)
	case killReason == errSlowLoad:
		return proc.UnusableOnNode(cannotLoad(fmt.Sprintf("it took more than %v, and was killed: download its data in advance",
			s.cfg.Runner.LoadTimeout)))
	case killReason != nil:
		failure = killReason
	}
	err := cannotLoad(cmp.Or(truncateMessage(report.Error), failure.Error()))
	switch {
	case s.conn.ProcessState.ExitCode() == exitcode.Config, stream.ExitCode(failure) == exitcode.Config:
		return proc.UnusableOnNode(err) // Another start on this node would fail too.
	case stream.ExitCode(failure) == exitcode.Busy:
		return stream.Retry(0, err)
	}
	return err
}

// Package filerun gives a program or a function its files on disk: inputs and outputs above record-max, and the keys
// `input: path` and `output: files`. Package largefile stores and transfers them.
//
// For each record, Files.Begin returns a Run. The caller attaches a process to it, calls Finish when that has exited, emits the
// outputs, and closes the Run. Files.CallFunction does all of that for a function, whose process stays.
package filerun

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"path"
	"strings"
	"sync"
	"syscall"

	"weir/internal/base/pipes"
	"weir/internal/record/fileref"
	"weir/internal/ship/largefile"
	"weir/internal/worker/callee"
	"weir/internal/worker/proc"
	"weir/internal/worker/workerconfig"
	"weir/stream"
)

var newline = []byte{'\n'}

var errFilesNeedNode = &stream.ConfigError{Err: errors.New("input: path and output: files work only in a node")}

// Files is a program in mode each that has no documents, or a function, and so can work on files of any size.
type Files struct {
	*callee.Role
	inputPath, outputFiles bool
	hasDefaultDeadline     bool            // the role sets no deadline
	needsTextPaths         bool            // paths travel in JSON, so they must be UTF-8
	stdoutLog              *proc.OutputLog // with outputFiles, stdout is logged like stderr
	noOutputWarning        sync.Once
	buffersOutput          bool // accept or remember needs stdout in memory
}

// New returns the files of a role.
func New(p *callee.Role, cfg workerconfig.Config) *Files {
	return &Files{
		Role: p, inputPath: cfg.InputPath, outputFiles: cfg.OutputFiles, stdoutLog: &proc.OutputLog{Log: p.StderrLog.Log, Name: "stdout"},
		needsTextPaths: cfg.Function != nil, hasDefaultDeadline: cfg.Deadline == 0, buffersOutput: cfg.Accept != "" || cfg.Remember != nil,
	}
}

// Run holds the files for one record. One goroutine at a time uses it, except for its method progress.
type Run struct {
	files     *Files
	scope     *largefile.Scope
	record    *stream.Record
	workspace *largefile.Workspace // nil until it is needed

	refHeader       map[string]string // the record's original headers, if it is a reference
	inputAttributes fileref.Attributes
	input           *largefile.File      // the content of a reference, until it has been copied
	inputCopy       *largefile.InputCopy // $WEIR_INPUT, or nil
	stdinFeed       *stdinFeed           // nil unless input goes to stdin
	outputDir       string               // $WEIR_OUTPUT, or ""

	stdoutTail proc.Tail        // with outputDir
	spilled    largefile.Output // stdout, if that has exceeded record-max
	spillErr   error
}

// AreNeeded reports whether a process for r needs a Run. p may be nil.
func (p *Files) AreNeeded(ctx context.Context, r *stream.Record) bool {
	return p != nil && (p.inputPath || p.outputFiles || r.IsFile() && largefile.ScopeOf(ctx) != nil)
}

// Begin fetches the content of r, and waits until the large outputs of fewer than maxBacklog runs are unread. It changes the
// headers of r to those that its outputs inherit. The caller must close the result.
func (p *Files) Begin(ctx context.Context, r *stream.Record, maxBacklog int) (*Run, error) {
	run := &Run{files: p, scope: largefile.ScopeOf(ctx), record: r}
	if run.scope == nil {
		return nil, errFilesNeedNode
	}
	err := run.prepareInput(ctx)
	if err == nil {
		err = run.scope.AwaitBacklog(ctx, maxBacklog)
	}
	if err != nil {
		run.Close()
		return nil, err
	}
	return run, nil
}

// prepareInput gets the record's content. Outputs inherit the record's headers, so it removes those that describe the content.
func (run *Run) prepareInput(ctx context.Context) error {
	r := run.record
	if fileref.In(r.Header) {
		run.refHeader = r.Header
	}
	run.inputAttributes = fileref.InputAttributesOf(r.Header, r.Body)
	r.Header = maps.Clone(r.Header)
	delete(r.Header, fileref.Header)
	delete(r.Header, fileref.HeaderAttributes)
	dir, name := path.Split(r.Header[fileref.HeaderName])
	if dir != "" && run.files.outputFiles { // An earlier role has put the input into a subdirectory, where the outputs belong too.
		r.Header[fileref.HeaderDir], r.Header[fileref.HeaderName] = path.Join(r.Header[fileref.HeaderDir], dir), name
	}
	return run.openInput(ctx)
}

// openInput fetches the content of a reference, unless it is open already.
func (run *Run) openInput(ctx context.Context) (err error) {
	if run.refHeader != nil && run.input == nil {
		run.input, err = run.scope.Open(ctx, run.refHeader)
	}
	return err
}

func (run *Run) closeInput() {
	if run.input != nil {
		run.input.Close()
		run.input = nil
	}
}

func (run *Run) ensureWorkspace(ctx context.Context) (err error) {
	if run.workspace == nil {
		run.workspace, err = run.scope.NewWorkspace(ctx)
	}
	return err
}

// Attach connects a process that is about to start to the files. A record may get a second process. run may be nil.
func (run *Run) Attach(ctx context.Context, cmd *proc.Process, lease *pipes.Lease) error {
	if run == nil {
		return nil
	}
	if err := run.createFiles(ctx); err != nil {
		return err
	}
	switch {
	case run.files.inputPath:
		cmd.Stdin, cmd.Env = nil, append(cmd.Env, "WEIR_INPUT="+run.inputCopy.Path)
		cmd.MayHaveStartedWork = run.files.Attempts == 1
	case run.input != nil:
		if err := run.feedStdin(ctx, cmd, lease); err != nil {
			return err
		}
	}
	run.spilled, run.spillErr = largefile.Output{}, nil
	if !run.files.outputFiles {
		return nil
	}
	run.stdoutTail.Prepare(run.files.stdoutLog, func([]byte) {})
	run.stdoutTail.File = NameOf(run.record)
	cmd.Stdout, cmd.Env = &run.stdoutTail, append(cmd.Env, "WEIR_OUTPUT="+run.outputDir)
	return nil
}

// createFiles creates the copy of the input and the directory for the outputs, where the role has them.
func (run *Run) createFiles(ctx context.Context) (err error) {
	if run.files.inputPath {
		err = run.placeInput(ctx)
	}
	if err != nil || !run.files.outputFiles {
		return err
	}
	if err := run.ensureWorkspace(ctx); err != nil {
		return err
	}
	run.outputDir, err = run.workspace.NewOutputDir()
	if err != nil {
		return err
	}
	return run.workspace.CheckSpace(false)
}

// NameOf names the file of a record in the log and the status. It returns "" for a record of lines.
func NameOf(r *stream.Record) string {
	if !r.IsFile() {
		return ""
	}
	return fileref.Describe(r.Header)
}

// maxFileBytes returns the size of the largest file that fits into a record.
func (p *Files) maxFileBytes() int { return p.MaxOutput - len(newline) }

// Spill returns a function that stores a stdout of more than limit bytes on disk, or nil if that is not possible. run may be nil.
func (run *Run) Spill(ctx context.Context) (limit int, spill func(io.Reader) error) {
	if run == nil || run.files.outputFiles || !run.record.IsFile() || run.files.buffersOutput {
		return 0, nil
	}
	return run.files.maxFileBytes(), func(content io.Reader) error {
		if run.spillErr = run.ensureWorkspace(ctx); run.spillErr == nil {
			run.spilled, run.spillErr = run.workspace.WriteOutput(ctx, content)
		}
		return run.spillErr
	}
}

// Progress returns a number that changes while the process reads its stdin or writes output files. run may be nil.
func (run *Run) Progress(cmd *proc.Process) (sum int64) {
	if run == nil {
		return 0
	}
	if run.stdinFeed != nil {
		sum = cmd.WatchedStdin.BytesRead()
	}
	if run.outputDir != "" {
		sum += run.stdoutTail.BytesRead.Load() + outputDirProgress(run.outputDir)
	}
	return sum
}

// Finish is called when the process has exited. It returns an error if the input or the scratch disk has failed, whatever
// the exit code says. run may be nil.
func (run *Run) Finish(cmd *proc.Process, stderr *proc.Tail) error {
	if run == nil {
		return nil
	}
	run.stdoutTail.Flush()
	if err := run.stdinFeed.check(cmd); err != nil || run.outputDir == "" {
		return cmp.Or(err, run.spillErr)
	}
	return run.workspace.CheckSpace(reportsFullDisk(stderr.Excerpt()) && !cmd.ProcessState.Success() && cmd.ProcessState.ExitCode() != proc.ExitDataErr)
}

// reportsFullDisk reports whether a program's error names a full disk. The disk itself may not show that, because many tools
// delete their partial output.
func reportsFullDisk(message string) bool {
	return strings.Contains(strings.ToLower(message), syscall.ENOSPC.Error())
}

// Close removes the files of the run.
func (run *Run) Close() {
	run.closeInput()
	if run.workspace != nil {
		run.workspace.Close()
	}
}

// Package longrun has the handlers of long-running programs and functions. They decide which records or lines are sent
// together, and send the lines of a failed block again one by one.
//
//	Handle ──> pool ──task──> session (line or frame) ──stdin──> program ──stdout──> session ──> Emit
//
// In mode line, a process responds to each line with one line, in order. The responses to the lines of a block form one
// record. In mode frame, it reads and prints JSON Lines. Each request has an ID, and may get any number of outputs, in any
// order and on any port. Processes exist only during a handler's Run.
package longrun

import (
	"context"
	"encoding/hex"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"weir/internal/base/plainlog"
	"weir/internal/base/shellcmd"
	"weir/internal/failure/breaker"
	"weir/internal/record/takeover"
	"weir/internal/responsecache/importlist"
	"weir/internal/responsecache/readlist"
	"weir/internal/worker/callee"
	"weir/internal/worker/docmerge"
	"weir/internal/worker/frame"
	"weir/internal/worker/function"
	"weir/internal/worker/line"
	"weir/internal/worker/pool"
	"weir/internal/worker/proc"
	"weir/internal/worker/workerconfig"
	"weir/stream"
)

// NewHandler returns the handler of a program in mode line or frame that has no batches, slices or response cache. docs
// may be nil.
func NewHandler(p *callee.Role, cfg workerconfig.Config, docs *docmerge.Splitter) stream.Handler {
	switch {
	case cfg.UsesFiles():
		return newFileFunctionHandler(p, cfg)
	case cfg.Line && docs != nil:
		return newLineDocumentHandler(NewLineHandler(p, cfg), cfg, docs)
	case cfg.Line:
		return NewLineHandler(p, cfg)
	case docs != nil:
		return newFrameDocumentHandler(NewFrameHandler(p, cfg), cfg, docs)
	case cfg.Blocks:
		return frameBlockHandler{FrameHandler: NewFrameHandler(p, cfg)}
	}
	return NewFrameHandler(p, cfg)
}

// Control has the methods by which a node runs and inspects a handler's long-running processes. The zero value has no
// processes.
type Control struct {
	Pool    *pool.Pool
	Imports *ImportTracker // nil unless the program is a function
}

// ReportImports connects a function to the data directory of its run. The node calls it before each start of the role.
func (c Control) ReportImports(reporter importlist.Reporter) {
	if c.Imports != nil {
		c.Imports.Reset(reporter)
	}
}

// Waits returns the reason why a process of the role is waiting to be restarted, or "" if none is.
func (c Control) Waits() string {
	if c.Pool == nil {
		return ""
	}
	return c.Pool.Waits()
}

// LoadingTime returns for how long a process of the role's function has been loading, or 0 if none is.
func (c Control) LoadingTime() time.Duration {
	if c.Pool == nil {
		return 0
	}
	return c.Pool.LoadingTime()
}

// EditedModules returns the modules of which the processes of a function have loaded different versions.
func (c Control) EditedModules() []string { return c.Imports.EditedModules() }

// Audit ends the input of each process, and waits until its responses are final. It returns an error if responses may have
// gone to the wrong records, or if the close of a function has failed, or else the cause of ctx. It may be called again to
// continue the wait.
func (c Control) Audit(ctx context.Context) error {
	if c.Pool == nil {
		return nil
	}
	if _, err := c.Imports.SyncLoaded(ctx); err != nil && ctx.Err() != nil { // Records have carried any other error.
		return context.Cause(ctx)
	}
	return c.Pool.Finish(ctx)
}

// Preload starts one process of a function ahead of its first record. It does nothing for any other program.
func (c Control) Preload(ctx context.Context) {
	if c.Imports != nil {
		c.Pool.Preload(ctx)
	}
}

// BeginBatch is called with each batch that the handler receives.
func (c Control) BeginBatch(b *stream.Batch) {
	if c.Pool != nil {
		c.Pool.SetProbed(b.Probe())
	}
}

// Handler is what the handlers of long-running programs have in common. It passes records to the pool as they are.
type Handler struct {
	*callee.Role
	Control
	// ReadsAhead reports whether a process may be sent a batch while another has its call. It is nil unless the mode is frame.
	ReadsAhead func() bool
}

func poolConfig(p *callee.Role) pool.Config {
	return pool.Config{Program: &p.Program, Calls: &p.Tracker, Procs: p.Procs, Screen: p.ScreenResponse}
}

// Handle returns when every record has a response, or was nacked because its process exited.
func (h *Handler) Handle(ctx context.Context, b *stream.Batch) error {
	h.BeginBatch(b)
	return h.FileDocuments.Handle(ctx, b, h.handleBatch)
}

func (h *Handler) handleBatch(ctx context.Context, b *stream.Batch) error {
	return h.HandleRecords(ctx, b.Records, b)
}

// HandleRecords is Handle for any records. results receives their outputs and errors, by index.
func (h *Handler) HandleRecords(ctx context.Context, records []stream.Record, results pool.Results) error {
	if h.Checker != nil {
		var release func()
		results, release = h.holdForCheck(ctx, records, results)
		defer release()
	}
	return h.submit(ctx, records, results)
}

// submit is handle without the check of the key accept.
func (h *Handler) submit(ctx context.Context, records []stream.Record, results pool.Results) error {
	if err := h.Pool.Submit(ctx, records, results); err != nil {
		return err
	}
	_, err := h.Imports.Sync(ctx)
	return err
}

// HandleOne sends a single record to a process, and returns the record's error.
func (h *Handler) HandleOne(ctx context.Context, r stream.Record, em stream.Emitter) error {
	b := singleRecordBatch{em: em}
	if err := h.HandleRecords(ctx, []stream.Record{r}, &b); err != nil {
		return err
	}
	return b.err
}

// Run runs the processes until ctx is done.
func (h *Handler) Run(ctx context.Context) error {
	var reporter sync.WaitGroup
	defer reporter.Wait()
	reporter.Go(func() { h.Imports.Run(ctx, h.Pool.Load) })
	return h.Pool.Run(ctx)
}

// Hungry reports whether the pool is waiting for input.
func (h *Handler) Hungry() bool { return h.Pool.Hungry() }

// CallSlots implements takeover.SlotReporter.
func (h *Handler) CallSlots() takeover.Slots { return h.Pool.CallSlots() }

// AwaitsFirstResponse reports whether no process of the program has responded yet.
func (h *Handler) AwaitsFirstResponse() bool { return !h.Pool.HasResponded() }

// SendBatch implements batch.Target. It submits a batch to one process, and waits for the responses.
func (h *Handler) SendBatch(ctx, callerCtx context.Context, process int, lines []stream.Record, results callee.Buffers, countCalls func()) {
	h.Pool.SubmitBatch(ctx, callerCtx, process, lines, results, countCalls)
	_, _ = h.Imports.Sync(ctx) // An error means that the role is ending, or has too many modules to list.
}

// CalledService describes a long-running program.
func (h *Handler) CalledService() (breaker.Service, bool) {
	return breaker.Service{KeepsState: true, IsFunction: h.HasGenerator()}, true
}

// LineHandler is the handler of mode line.
type LineHandler struct {
	*Handler
	Protocol   *line.Protocol
	tombstones bool // Kafka tombstones (messages without a value) bypass the program
}

// NewLineHandler returns the handler of mode line for records of any text.
func NewLineHandler(p *callee.Role, cfg workerconfig.Config) *LineHandler {
	protocol := line.New(line.Config{
		Config: poolConfig(p), Role: cfg.Role, Batched: cfg.Batch != nil, PairsResponses: pairsResponses(cfg),
		UnbufferedCommand: shellcmd.UnbufferedHint(cfg.Exec, cfg.Sh), HadCountMismatch: &p.HadCountMismatch,
	})
	return &LineHandler{&Handler{Role: p, Control: Control{Pool: protocol.Pool}}, protocol, cfg.Tombstones}
}

// pairsResponses reports whether each response is merged into its record, or stored under that record.
func pairsResponses(c workerconfig.Config) bool {
	return c.Remember != nil || c.Document != nil && c.Document.Merge
}

// FrameHandler is the handler of mode frame.
type FrameHandler struct {
	*Handler
	protocol *frame.Protocol
}

// NewFrameHandler returns the handler of mode frame for records of any text.
func NewFrameHandler(p *callee.Role, cfg workerconfig.Config) *FrameHandler {
	settings := frame.Config{
		Config: poolConfig(p), Capacity: cfg.Capacity, Batched: cfg.Batch != nil, EmitsDrops: pairsResponses(cfg),
		MaxTaskRecords: workerconfig.WindowRecords / 2,
	}
	if cfg.Remember != nil { // Only quick lines come in groups, so their frames can share one write.
		settings.MaxTaskRecords = workerconfig.WindowRecords
	}
	var imports *ImportTracker
	if cfg.Function != nil {
		imports = NewImportTracker(p.StderrLog.Log)
		settings.Runner = &frame.Runner{
			Node: cfg.Node, LoadTimeout: function.LoadTimeout, UsesFiles: cfg.UsesFiles(), TakesSlices: cfg.Slices != nil,
			Threads: cfg.Function.Threads, AllowsThreads: !function.IsJavaScript(cfg.Exec[0]),
			PrintLog:  &proc.OutputLog{Log: p.StderrLog.Log, Name: "stdout", Level: plainlog.LevelPrint},
			OnImports: importHook(cfg, imports), Reads: cfg.Function.Reads,
			Columns: sync.OnceValue(cfg.ResultColumns),
		}
	}
	protocol := frame.New(settings)
	protocol.Pool.BeforeFinish = func(ctx context.Context) error {
		_, err := imports.Sync(ctx)
		return err
	}
	return &FrameHandler{&Handler{p, Control{protocol.Pool, imports}, protocol.ReadsAhead}, protocol}
}

// TakesGroups reports that the handler may be given several records at a time, because a process can work on the others
// while one is waiting for its response.
func (*FrameHandler) TakesGroups() bool { return true }

// IsSequential reports whether each process is known to work on one record at a time.
func (h *FrameHandler) IsSequential() bool { return h.protocol.IsSequential() }

// HasDefaultCapacity reports that the role's settings leave the number of its records to weir.
func (h *FrameHandler) HasDefaultCapacity() bool { return h.protocol.HasDefaultCapacity() }

// importHook returns the frame.Runner.OnImports that passes the modules of a function to its tracker.
func importHook(cfg workerconfig.Config, tracker *ImportTracker) func([]frame.Module) {
	return func(modules []frame.Module) {
		for _, m := range modules {
			if cfg.Function.Shipped && !isShippedModule(cfg, m.Path) { // The way from the shipped files means nothing to the caller.
				dir, _ := filepath.EvalSymlinks(cfg.Dir) // The process runs there.
				m.Path = filepath.Join(dir, m.Path)
			}
			sum, _ := hex.DecodeString(m.SHA256) // A malformed hash matches no file.
			tracker.Add(importlist.Module{Path: m.Path, Digest: readlist.DigestOf(sum)})
		}
	}
}

// isShippedModule reports whether a path, relative to the working directory, stays within that directory or the project.
func isShippedModule(cfg workerconfig.Config, path string) bool {
	project := cfg.Function.ProjectDir
	return filepath.IsLocal(path) || project != "" && strings.HasPrefix(filepath.Join(cfg.Dir, path), project+"/")
}

// LoadFunction loads a function in a process that gets no record, and ends that process.
func LoadFunction(ctx context.Context, p *callee.Role, cfg workerconfig.Config) error {
	processes := NewFrameHandler(p, cfg).Pool
	var group sync.WaitGroup
	defer group.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	group.Go(func() { _ = processes.Run(ctx) }) // runs until ctx is done, and only returns its cause
	if err := processes.Load(ctx); err != nil {
		return err
	}
	_ = processes.Finish(ctx) // The function has loaded, even if its close fails.
	return nil
}

package worker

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
	"weir/internal/worker/frame"
	"weir/internal/worker/function"
	"weir/internal/worker/line"
	"weir/internal/worker/pool"
	"weir/internal/worker/proc"
	"weir/internal/worker/remember"
	"weir/internal/worker/workerconfig"
	"weir/stream"
)

// NewHandler5 returns the handler of a program in mode line or frame that has no batches, slices or response cache. docs
// may be nil.
func NewHandler5(p *Role, cfg workerconfig.Config, docs *Splitter) stream.Handler {
	switch {
	case cfg.UsesFiles():
		return newFileFunctionHandler(p, cfg)
	case cfg.Line && docs != nil:
		return newLineDocumentHandler(newLineHandler(p, cfg), cfg, docs)
	case cfg.Line:
		return newLineHandler(p, cfg)
	case docs != nil:
		return newFrameDocumentHandler(newFrameHandler(p, cfg), cfg, docs)
	case cfg.Blocks:
		return frameBlockHandler{frameHandler: newFrameHandler(p, cfg)}
	}
	return newFrameHandler(p, cfg)
}

// Control has the methods by which a node runs and inspects a handler's long-running processes. The zero value has no
// processes.
type Control struct {
	pool    *pool.Pool
	imports *remember.ImportTracker // nil unless the program is a function
}

// ReportImports connects a function to the data directory of its run. The node calls it before each start of the role.
func (c Control) ReportImports(reporter importlist.Reporter) {
	if c.imports != nil {
		c.imports.Reset(reporter)
	}
}

// Waits returns the reason why a process of the role is waiting to be restarted, or "" if none is.
func (c Control) Waits() string {
	if c.pool == nil {
		return ""
	}
	return c.pool.Waits()
}

// LoadingTime returns for how long a process of the role's function has been loading, or 0 if none is.
func (c Control) LoadingTime() time.Duration {
	if c.pool == nil {
		return 0
	}
	return c.pool.LoadingTime()
}

// EditedModules returns the modules of which the processes of a function have loaded different versions.
func (c Control) EditedModules() []string { return c.imports.EditedModules() }

// Audit ends the input of each process, and waits until its responses are final. It returns an error if responses may have
// gone to the wrong records, or if the close of a function has failed, or else the cause of ctx. It may be called again to
// continue the wait.
func (c Control) Audit(ctx context.Context) error {
	if c.pool == nil {
		return nil
	}
	if _, err := c.imports.SyncLoaded(ctx); err != nil && ctx.Err() != nil { // Records have carried any other error.
		return context.Cause(ctx)
	}
	return c.pool.Finish(ctx)
}

// Preload starts one process of a function ahead of its first record. It does nothing for any other program.
func (c Control) Preload(ctx context.Context) {
	if c.imports != nil {
		c.pool.Preload(ctx)
	}
}

// beginBatch is called with each batch that the handler receives.
func (c Control) beginBatch(b *stream.Batch) {
	if c.pool != nil {
		c.pool.SetProbed(b.Probe())
	}
}

// Handler4 is what the handlers of long-running programs have in common. It passes records to the pool as they are.
type Handler4 struct {
	*Role
	Control
}

func poolConfig(p *Role) pool.Config {
	return pool.Config{Program: &p.Program, Calls: &p.Tracker, Procs: p.Procs, Screen: p.ScreenResponse}
}

// Handle returns when every record has a response, or was nacked because its process exited.
func (h *Handler4) Handle(ctx context.Context, b *stream.Batch) error {
	h.beginBatch(b)
	return h.HandleRecords(ctx, b.Records, b)
}

// HandleRecords is Handle for any records. results receives their outputs and errors, by index.
func (h *Handler4) HandleRecords(ctx context.Context, records []stream.Record, results pool.Results) error {
	if h.Checker != nil {
		var release func()
		results, release = h.holdForCheck(ctx, records, results)
		defer release()
	}
	return h.submit(ctx, records, results)
}

// submit is handle without the check of the key accept.
func (h *Handler4) submit(ctx context.Context, records []stream.Record, results pool.Results) error {
	if err := h.pool.Submit(ctx, records, results); err != nil {
		return err
	}
	_, err := h.imports.Sync(ctx)
	return err
}

// HandleOne sends a single record to a process, and returns the record's error.
func (h *Handler4) HandleOne(ctx context.Context, r stream.Record, em stream.Emitter) error {
	b := singleRecordBatch{em: em}
	if err := h.HandleRecords(ctx, []stream.Record{r}, &b); err != nil {
		return err
	}
	return b.err
}

// Run runs the processes until ctx is done.
func (h *Handler4) Run(ctx context.Context) error {
	var reporter sync.WaitGroup
	defer reporter.Wait()
	reporter.Go(func() { h.imports.Run(ctx, h.pool.Load) })
	return h.pool.Run(ctx)
}

// Hungry reports whether the pool is waiting for input.
func (h *Handler4) Hungry() bool { return h.pool.Hungry() }

// CallSlots implements takeover.SlotReporter.
func (h *Handler4) CallSlots() takeover.Slots { return h.pool.CallSlots() }

// AwaitsFirstResponse reports whether no process of the program has responded yet.
func (h *Handler4) AwaitsFirstResponse() bool { return !h.pool.HasResponded() }

// SendBatch implements batch.Target. It submits a batch to one process, and waits for the responses.
func (h *Handler4) SendBatch(ctx, callerCtx context.Context, process int, lines []stream.Record, results Buffers, countCalls func()) {
	h.pool.SubmitBatch(ctx, callerCtx, process, lines, results, countCalls)
	_, _ = h.imports.Sync(ctx) // An error means that the role is ending, or has too many modules to list.
}

// CalledService describes a long-running program.
func (*Handler4) CalledService() (breaker.Service, bool) {
	return breaker.Service{KeepsState: true}, true
}

// lineHandler is the handler of mode line.
type lineHandler struct {
	*Handler4
	protocol   *line.Protocol
	tombstones bool // Kafka tombstones (messages without a value) bypass the program
}

// newLineHandler returns the handler of mode line for records of any text.
func newLineHandler(p *Role, cfg workerconfig.Config) *lineHandler {
	protocol := line.New(line.Config{
		Config: poolConfig(p), Role: cfg.Role, Batched: cfg.Batch != nil, PairsResponses: pairsResponses(cfg),
		UnbufferedCommand: shellcmd.UnbufferedHint(cfg.Exec, cfg.Sh), HadCountMismatch: &p.HadCountMismatch,
	})
	return &lineHandler{&Handler4{p, Control{pool: protocol.Pool}}, protocol, cfg.Tombstones}
}

// pairsResponses reports whether each response is merged into its record, or stored under that record.
func pairsResponses(c workerconfig.Config) bool {
	return c.Remember != nil || c.Document != nil && c.Document.Merge
}

// frameHandler is the handler of mode frame.
type frameHandler struct {
	*Handler4
	protocol *frame.Protocol
}

// newFrameHandler returns the handler of mode frame for records of any text.
func newFrameHandler(p *Role, cfg workerconfig.Config) *frameHandler {
	settings := frame.Config{
		Config: poolConfig(p), Capacity: cfg.Capacity, Batched: cfg.Batch != nil, EmitsDrops: pairsResponses(cfg),
		MaxTaskRecords: workerconfig.WindowRecords / 2,
	}
	if cfg.Remember != nil { // Only quick lines come in groups, so their frames can share one write.
		settings.MaxTaskRecords = workerconfig.WindowRecords
	}
	var imports *remember.ImportTracker
	if cfg.Function != nil {
		imports = remember.NewImportTracker(p.StderrLog.Log)
		settings.Runner = &frame.Runner{
			Node: cfg.Node, LoadTimeout: function.LoadTimeout, UsesFiles: cfg.UsesFiles(), TakesSlices: cfg.Slices != nil,
			Threads: cfg.Function.Threads, AllowsThreads: !function.IsJavaScript(cfg.Exec[0]),
			PrintLog:  &proc.OutputLog{Log: p.StderrLog.Log, Name: "stdout", Level: plainlog.LevelPrint},
			OnImports: importHook(cfg, imports), Reads: cfg.Function.Reads,
		}
	}
	protocol := frame.New(settings)
	return &frameHandler{&Handler4{p, Control{protocol.Pool, imports}}, protocol}
}

// TakesGroups reports that the handler may be given several records at a time, because a process can work on the others
// while one is waiting for its response.
func (*frameHandler) TakesGroups() bool { return true }

// IsSequential reports whether each process is known to work on one record at a time.
func (h *frameHandler) IsSequential() bool { return h.protocol.IsSequential() }

// HasDefaultCapacity reports that the role's settings leave the number of its records to weir.
func (h *frameHandler) HasDefaultCapacity() bool { return h.protocol.HasDefaultCapacity() }

// importHook returns the frame.Runner.OnImports that passes the modules of a function to its tracker.
func importHook(cfg workerconfig.Config, tracker *remember.ImportTracker) func([]frame.Module) {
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

// loadFunction loads a function in a process that gets no record, and ends that process.
func loadFunction(ctx context.Context, p *Role, cfg workerconfig.Config) error {
	processes := newFrameHandler(p, cfg).pool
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

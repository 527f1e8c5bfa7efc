package worker

import (
	"context"
	"sync"
	"time"

	"weir/internal/base/plainlog"
	"weir/internal/base/shellcmd"
	"weir/internal/failure/breaker"
	"weir/internal/responsecache/importlist"
	"weir/internal/worker/frame"
	"weir/internal/worker/function"
	"weir/internal/worker/line"
	"weir/internal/worker/pool"
	"weir/internal/worker/proc"
	"weir/internal/worker/remember"
	"weir/stream"
)

// poolControl has the methods by which a node runs and inspects a handler's long-running processes. The zero value has no
// processes.
type poolControl struct {
	pool    *pool.Pool
	imports *remember.ImportTracker // nil unless the program is a function
}

// ReportImports connects a function to the data directory of its run. The node calls it before each start of the role.
func (c poolControl) ReportImports(reporter importlist.Reporter) {
	if c.imports != nil {
		c.imports.Reset(reporter)
	}
}

// Waits returns the reason why a process of the role is waiting to be restarted, or "" if none is.
func (c poolControl) Waits() string {
	if c.pool == nil {
		return ""
	}
	return c.pool.Waits()
}

// LoadingTime returns for how long a process of the role's function has been loading, or 0 if none is.
func (c poolControl) LoadingTime() time.Duration {
	if c.pool == nil {
		return 0
	}
	return c.pool.LoadingTime()
}

// EditedModules returns the modules of which the processes of a function have loaded different versions.
func (c poolControl) EditedModules() []string { return c.imports.EditedModules() }

// Audit ends the input of each process, and waits until its responses are final. It returns an error if responses may have
// gone to the wrong records, or if the close of a function has failed, or else the cause of ctx. It may be called again to
// continue the wait.
func (c poolControl) Audit(ctx context.Context) error {
	if c.pool == nil {
		return nil
	}
	if _, err := c.imports.SyncLoaded(ctx); err != nil && ctx.Err() != nil { // Records have carried any other error.
		return context.Cause(ctx)
	}
	return c.pool.Finish(ctx)
}

// beginBatch is called with each batch that the handler receives.
func (c poolControl) beginBatch(b *stream.Batch) {
	if c.pool != nil {
		c.pool.SetProbed(b.Probe())
	}
}

// poolHandler is what the handlers of long-running programs have in common. It passes records to the pool as they are.
type poolHandler struct {
	*program
	poolControl
}

func (p *program) poolConfig() pool.Config {
	return pool.Config{Program: &p.Program, Calls: &p.calls, Procs: cap(p.processSlots), Screen: p.screenResponse}
}

// Handle returns when every record has a response, or was nacked because its process exited.
func (h *poolHandler) Handle(ctx context.Context, b *stream.Batch) error {
	h.beginBatch(b)
	return h.handle(ctx, b.Records, b)
}

// handle is Handle for any records. results receives their outputs and errors, by index.
func (h *poolHandler) handle(ctx context.Context, records []stream.Record, results pool.Results) error {
	if h.checker != nil {
		var release func()
		results, release = h.holdForCheck(ctx, records, results)
		defer release()
	}
	return h.submit(ctx, records, results)
}

// submit is handle without the check of the key accept.
func (h *poolHandler) submit(ctx context.Context, records []stream.Record, results pool.Results) error {
	if err := h.pool.Submit(ctx, records, results); err != nil {
		return err
	}
	_, err := h.imports.Sync(ctx)
	return err
}

// handleOne sends a single record to a process, and returns the record's error.
func (h *poolHandler) handleOne(ctx context.Context, r stream.Record, em stream.Emitter) error {
	b := singleRecordBatch{em: em}
	if err := h.handle(ctx, []stream.Record{r}, &b); err != nil {
		return err
	}
	return b.err
}

// Run runs the processes until ctx is done.
func (h *poolHandler) Run(ctx context.Context) error {
	var reporter sync.WaitGroup
	defer reporter.Wait()
	reporter.Go(func() { h.imports.Run(ctx, h.pool.Load) })
	return h.pool.Run(ctx)
}

// Hungry reports whether the pool is waiting for input.
func (h *poolHandler) Hungry() bool { return h.pool.Hungry() }

// CalledService describes a long-running program.
func (*poolHandler) CalledService() (breaker.Service, bool) {
	return breaker.Service{KeepsState: true}, true
}

// lineHandler is the handler of mode line.
type lineHandler struct {
	*poolHandler
	protocol   *line.Protocol
	tombstones bool // Kafka tombstones (messages without a value) bypass the program
}

func newLineHandler(p *program, cfg Config) *lineHandler {
	protocol := line.New(line.Config{
		Config: p.poolConfig(), Role: cfg.Role, Batched: cfg.Batch != nil, PairsResponses: cfg.pairsResponses(),
		UnbufferedCommand: shellcmd.UnbufferedHint(cfg.Exec, cfg.Sh), HadCountMismatch: &p.hadCountMismatch,
	})
	return &lineHandler{&poolHandler{p, poolControl{pool: protocol.Pool}}, protocol, cfg.Tombstones}
}

// pairsResponses reports whether each response is merged into its record, or stored under that record.
func (c Config) pairsResponses() bool {
	return c.Remember != nil || c.Document != nil && c.Document.Merge
}

// frameHandler is the handler of mode frame.
type frameHandler struct {
	*poolHandler
	protocol *frame.Protocol
}

func newFrameHandler(p *program, cfg Config) *frameHandler {
	settings := frame.Config{
		Config: p.poolConfig(), Capacity: cfg.Capacity, Batched: cfg.Batch != nil, EmitsDrops: cfg.pairsResponses(),
		MaxTaskRecords: WindowRecords / 2,
	}
	if cfg.Remember != nil { // Only quick lines come in groups, so their frames can share one write.
		settings.MaxTaskRecords = WindowRecords
	}
	var imports *remember.ImportTracker
	if cfg.Function != nil {
		imports = remember.NewImportTracker(p.StderrLog.Log)
		settings.Runner = &frame.Runner{
			Node: cfg.Node, LoadTimeout: function.LoadTimeout, UsesFiles: cfg.usesFiles(), TakesSlices: cfg.Slices != nil,
			Threads: cfg.Function.Threads, AllowsThreads: !function.IsJavaScript(cfg.Exec[0]),
			PrintLog:  &proc.OutputLog{Log: p.StderrLog.Log, Name: "stdout", Level: plainlog.LevelPrint},
			OnImports: importHook(cfg, imports), Reads: cfg.Function.Reads,
		}
	}
	protocol := frame.New(settings)
	return &frameHandler{&poolHandler{p, poolControl{protocol.Pool, imports}}, protocol}
}

// TakesGroups reports that the handler may be given several records at a time, because a process can work on the others
// while one is waiting for its response.
func (*frameHandler) TakesGroups() bool { return true }

// IsSequential reports whether each process is known to work on one record at a time.
func (h *frameHandler) IsSequential() bool { return h.protocol.IsSequential() }

// HasDefaultCapacity reports that the role's settings leave the number of its records to weir.
func (h *frameHandler) HasDefaultCapacity() bool { return h.protocol.HasDefaultCapacity() }

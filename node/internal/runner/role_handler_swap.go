package runner

import (
	"context"
	"sync"
	"time"

	"weir/internal/base/fieldpath"
	"weir/internal/base/wait"
	"weir/internal/failure/breaker"
	"weir/internal/responsecache"
	"weir/stream"
)

// swappableHandler is the handler of a shipped role, whose program can be replaced by weir apply. It lets the new
// program take over while the role's links stay open, so no record is resent: each batch is finished by the program
// that received it. Its methods may be called concurrently.
type swappableHandler struct {
	mu       sync.Mutex        // protects the fields below
	versions []*handlerVersion // oldest first; the last one receives new batches

	pastCalls responsecache.Calls // the calls to programs or endpoints that were made by handlers no longer in versions
}

// handlerVersion is one of the successive handlers of a swappableHandler.
type handlerVersion struct {
	stream.Handler
	activeBatches int           // protected by swappableHandler.mu
	drained       chan struct{} // closed when it has been replaced and has finished its batches
	exited        chan struct{} // closed when its processes have exited after that
}

// swap directs all further batches to h. The returned channel is closed when h has itself been replaced and has exited.
func (sw *swappableHandler) swap(h stream.Handler) (exited <-chan struct{}) {
	v := &handlerVersion{Handler: h, drained: make(chan struct{}), exited: make(chan struct{})}
	sw.mu.Lock()
	defer sw.mu.Unlock()
	if len(sw.versions) > 0 && sw.newestHandlerLocked().activeBatches == 0 {
		close(sw.newestHandlerLocked().drained)
	}
	sw.versions = append(sw.versions, v)
	return v.exited
}

func (sw *swappableHandler) newestHandlerLocked() *handlerVersion {
	return sw.versions[len(sw.versions)-1]
}

// Handle passes a batch to the newest handler.
func (sw *swappableHandler) Handle(ctx context.Context, b *stream.Batch) error {
	sw.mu.Lock()
	v := sw.newestHandlerLocked()
	v.activeBatches++
	sw.mu.Unlock()
	defer func() {
		sw.mu.Lock()
		defer sw.mu.Unlock()
		if v.activeBatches--; v.activeBatches == 0 && v != sw.newestHandlerLocked() {
			close(v.drained)
		}
	}()
	return v.Handle(ctx, b)
}

// Run runs the handlers one after another, oldest first. A long-running program therefore starts only after its
// previous version has exited. That matters because the previous version may hold a file lock or a TCP port.
func (sw *swappableHandler) Run(ctx context.Context) error {
	for {
		v := sw.oldestHandler()
		runCtx, stop := context.WithCancelCause(ctx)
		var group sync.WaitGroup
		if h, ok := v.Handler.(stream.HandlerRunner); ok {
			group.Go(func() { _ = h.Run(runCtx) }) // runs until stop is called; its error only repeats the cause of that
		}
		_ = wait.For(ctx, v.drained)
		stop(errProgramReplaced)
		if group.Wait(); ctx.Err() != nil {
			return context.Cause(ctx)
		}
		sw.mu.Lock()
		sw.pastCalls = sw.pastCalls.Plus(callStats(v.Handler))
		sw.versions[0], sw.versions = nil, sw.versions[1:]
		sw.mu.Unlock()
		close(v.exited)
	}
}

// oldestHandler returns the handler whose processes are running.
func (sw *swappableHandler) oldestHandler() *handlerVersion {
	sw.mu.Lock()
	defer sw.mu.Unlock()
	return sw.versions[0]
}

// NumberedPorts forwards to the running handler. It returns nil unless that handler is a portNumberer.
func (sw *swappableHandler) NumberedPorts() []string {
	if h, ok := sw.oldestHandler().Handler.(portNumberer); ok {
		return h.NumberedPorts()
	}
	return nil
}

// A portNumberer is a handler that changes how the outputs of a record are numbered. An output's number is part of its
// record ID, and normally follows the order of emission. The outputs of a portNumberer are instead numbered as if it had
// emitted all those for the first port in NumberedPorts, then all those for the second, and so on.
type portNumberer interface{ NumberedPorts() []string }

// Waits returns why the running handler cannot work at present, or "". It implements stream.HandlerWaiter.
func (sw *swappableHandler) Waits() string {
	if h, ok := sw.oldestHandler().Handler.(stream.HandlerWaiter); ok {
		return h.Waits()
	}
	return ""
}

// DescribeFunction forwards to the running handler. It implements functionReporter.
func (sw *swappableHandler) DescribeFunction() (isFunction, hasBody bool) {
	if h, ok := sw.oldestHandler().Handler.(functionReporter); ok {
		return h.DescribeFunction()
	}
	return false, false
}

// LoadingTime forwards to the running handler. It implements loadingReporter.
func (sw *swappableHandler) LoadingTime() time.Duration {
	if h, ok := sw.oldestHandler().Handler.(loadingReporter); ok {
		return h.LoadingTime()
	}
	return 0
}

// EditedModules forwards to the running handler. It implements loadingReporter.
func (sw *swappableHandler) EditedModules() []string {
	if h, ok := sw.oldestHandler().Handler.(loadingReporter); ok {
		return h.EditedModules()
	}
	return nil
}

// CalledService describes what the running handler calls. It implements breaker.Caller.
func (sw *swappableHandler) CalledService() (breaker.Service, bool) {
	return breaker.ServiceOf(sw.oldestHandler().Handler)
}

// ErrLost returns how many stderr lines the running program could not emit. It implements stream.StderrCounter.
func (sw *swappableHandler) ErrLost() uint64 {
	if h, ok := sw.oldestHandler().Handler.(stream.StderrCounter); ok {
		return h.ErrLost()
	}
	return 0
}

// Missing returns, for each JSON field that the running handler looks up, how many input lines have lacked it. It
// implements fieldpath.MissingCounter.
func (sw *swappableHandler) Missing() []fieldpath.Count {
	if h, ok := sw.oldestHandler().Handler.(fieldpath.MissingCounter); ok {
		return h.Missing()
	}
	return nil
}

// Interpreted returns the parts of the handler's jq filters that weir cannot compile, and runs in the slower interpreter.
func (sw *swappableHandler) Interpreted() []string {
	if h, ok := sw.oldestHandler().Handler.(interpretedReporter); ok {
		return h.Interpreted()
	}
	return nil
}

// BlockMax returns the size in bytes of the largest block that the handler accepts, or 0 if the setting "record-max"
// applies. The size is the same for all versions.
func (sw *swappableHandler) BlockMax() int { return maxBlockBytes(sw.oldestHandler().Handler) }

// TakesGroups reports whether the running program may be given several records at a time.
func (sw *swappableHandler) TakesGroups() bool {
	h, ok := sw.oldestHandler().Handler.(interface{ TakesGroups() bool })
	return ok && h.TakesGroups()
}

// IsSequential reports whether each process of the running program works on one record at a time.
func (sw *swappableHandler) IsSequential() bool {
	h, ok := sw.oldestHandler().Handler.(interface{ IsSequential() bool })
	return ok && h.IsSequential()
}

// HasDefaultCapacity reports that the settings of the running program leave the number of its records to weir.
func (sw *swappableHandler) HasDefaultCapacity() bool {
	h, ok := sw.oldestHandler().Handler.(interface{ HasDefaultCapacity() bool })
	return ok && h.HasDefaultCapacity()
}

// Package hotswap replaces the program of a role while the role keeps running, as weir apply does for a shipped role.
//
// The role's inlet has one [Handler] for its entire life. New batches go to the newest program, and the previous one exits
// once it has finished those that it has. Handler forwards the optional methods that an inlet looks for. For any others,
// ask [Running].
package hotswap

import (
	"context"
	"errors"
	"sync"

	"weir/internal/base/wait"
	"weir/internal/failure/breaker"
	"weir/internal/record/takeover"
	"weir/internal/responsecache"
	"weir/stream"
)

// ErrReplaced is the cause with which a replaced program is stopped.
var ErrReplaced = errors.New("the pipeline has a different program for it")

// Handler is the handler of a shipped role, whose program can be replaced by weir apply. It lets the new
// program take over while the role's links stay open, so no record is resent: each batch is finished by the program
// that received it. Its methods may be called concurrently.
type Handler struct {
	mu       sync.Mutex        // protects the fields below
	versions []*handlerVersion // oldest first; the last one receives new batches

	pastCalls responsecache.Calls // the calls to programs or endpoints that were made by handlers no longer in versions
}

// handlerVersion is one of the successive handlers of a Handler.
type handlerVersion struct {
	stream.Handler
	activeBatches int           // protected by Handler.mu
	drained       chan struct{} // closed when it has been replaced and has finished its batches
	exited        chan struct{} // closed when its processes have exited after that
}

// Swap directs all further batches to h. The returned channel is closed when h has itself been replaced and has exited.
func (sw *Handler) Swap(h stream.Handler) (exited <-chan struct{}) {
	v := &handlerVersion{Handler: h, drained: make(chan struct{}), exited: make(chan struct{})}
	sw.mu.Lock()
	defer sw.mu.Unlock()
	if len(sw.versions) > 0 && sw.newestHandlerLocked().activeBatches == 0 {
		close(sw.newestHandlerLocked().drained)
	}
	sw.versions = append(sw.versions, v)
	return v.exited
}

func (sw *Handler) newestHandlerLocked() *handlerVersion {
	return sw.versions[len(sw.versions)-1]
}

// Handle passes a batch to the newest handler.
func (sw *Handler) Handle(ctx context.Context, b *stream.Batch) error {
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
func (sw *Handler) Run(ctx context.Context) error {
	for {
		v := sw.oldestHandler()
		runCtx, stop := context.WithCancelCause(ctx)
		var group sync.WaitGroup
		if h, ok := v.Handler.(stream.HandlerRunner); ok {
			group.Go(func() { _ = h.Run(runCtx) }) // runs until stop is called; its error only repeats the cause of that
		}
		_ = wait.For(ctx, v.drained)
		stop(ErrReplaced)
		if group.Wait(); ctx.Err() != nil {
			return context.Cause(ctx)
		}
		sw.mu.Lock()
		sw.pastCalls = sw.pastCalls.Plus(CallStats(v.Handler))
		sw.versions[0], sw.versions = nil, sw.versions[1:]
		sw.mu.Unlock()
		close(v.exited)
	}
}

// oldestHandler returns the handler whose processes are running.
func (sw *Handler) oldestHandler() *handlerVersion {
	sw.mu.Lock()
	defer sw.mu.Unlock()
	return sw.versions[0]
}

// NumberedPorts forwards to the running handler. It returns nil unless that handler is a portNumberer.
func (sw *Handler) NumberedPorts() []string {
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
func (sw *Handler) Waits() string {
	if h, ok := sw.oldestHandler().Handler.(stream.HandlerWaiter); ok {
		return h.Waits()
	}
	return ""
}

// CalledService describes what the running handler calls. It implements breaker.Caller.
func (sw *Handler) CalledService() (breaker.Service, bool) {
	return breaker.ServiceOf(sw.oldestHandler().Handler)
}

// BlockMax returns the size in bytes of the largest block that the handler accepts, or 0 if the setting "record-max"
// applies. The size is the same for all versions.
func (sw *Handler) BlockMax() int { return MaxBlockBytes(sw.oldestHandler().Handler) }

// TakesGroups reports whether the running program may be given several records at a time.
func (sw *Handler) TakesGroups() bool {
	h, ok := sw.oldestHandler().Handler.(interface{ TakesGroups() bool })
	return ok && h.TakesGroups()
}

// IsSequential reports whether each process of the running program works on one record at a time.
func (sw *Handler) IsSequential() bool {
	h, ok := sw.oldestHandler().Handler.(interface{ IsSequential() bool })
	return ok && h.IsSequential()
}

// HasDefaultCapacity reports that the settings of the running program leave the number of its records to weir.
func (sw *Handler) HasDefaultCapacity() bool {
	h, ok := sw.oldestHandler().Handler.(interface{ HasDefaultCapacity() bool })
	return ok && h.HasDefaultCapacity()
}

// Calls returns the call stats summed over the current handler and all the handlers that it has replaced.
func (sw *Handler) Calls() responsecache.Calls {
	sw.mu.Lock()
	defer sw.mu.Unlock()
	// pastCalls covers the replaced handlers that have exited. versions holds the current handler, and the replaced ones
	// that are still finishing their records.
	sum := sw.pastCalls
	for _, v := range sw.versions {
		sum = sum.Plus(CallStats(v.Handler))
	}
	return sum
}

// Hungry reports whether one of the role's processes has read all its input and wants more. Work stealing uses that to
// tell whether the node is idle.
func (sw *Handler) Hungry() bool {
	h, ok := sw.oldestHandler().Handler.(interface{ Hungry() bool })
	return !ok || h.Hungry()
}

// CallSlots forwards to the running handler. It implements takeover.SlotReporter.
func (sw *Handler) CallSlots() takeover.Slots {
	return takeover.SlotsOf(sw.oldestHandler().Handler)
}

// CallStats returns, for status reports, how many calls a handler has made to its program or endpoint since it was
// created. The stats are zero for a handler that makes no such calls.
func CallStats(h stream.Handler) responsecache.Calls {
	if counter, ok := h.(interface{ Calls() responsecache.Calls }); ok {
		return counter.Calls()
	}
	return responsecache.Calls{}
}

// MaxBlockBytes returns the size of the largest block that a handler accepts regardless of "record-max", the pipeline's
// limit on the size of a record. It returns 0 if that limit applies.
func MaxBlockBytes(h stream.Handler) int {
	if limiter, ok := h.(interface{ BlockMax() int }); ok {
		return limiter.BlockMax()
	}
	return 0
}

// Running returns the handler whose processes are running. That is h itself, unless h is a Handler.
func Running(h stream.Handler) stream.Handler {
	if sw, ok := h.(*Handler); ok {
		return sw.oldestHandler().Handler
	}
	return h
}

// Preload forwards to the running handler, if that can start a process ahead of its first record.
func (sw *Handler) Preload(ctx context.Context) {
	if h, ok := sw.oldestHandler().Handler.(interface{ Preload(context.Context) }); ok {
		h.Preload(ctx)
	}
}

package runner

import (
	"context"
	"sync"

	"weir/internal/base/fieldpath"
	"weir/internal/responsecache"
	"weir/stream"
)

// relay is the handler of a role with a Spec. It lets another program take over while the role's links stay, so no record is sent again:
// each batch is finished by the program that got it. Its methods may be called concurrently.
type relay struct {
	mu   sync.Mutex
	legs []*leg // the oldest first; the last one gets the batches

	endedCalls responsecache.Calls // of the legs that have ended
}

// leg is one handler of a relay.
type leg struct {
	stream.Handler
	batches int           // that it has; guarded by relay.mu
	idle    chan struct{} // closed when it has no batch and gets no more
	ended   chan struct{} // closed when its processes have ended after that
}

// pass gives all further batches to h. The channel is closed when h has been replaced in turn, and has ended.
func (r *relay) pass(h stream.Handler) (ended <-chan struct{}) {
	l := &leg{Handler: h, idle: make(chan struct{}), ended: make(chan struct{})}
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.legs) > 0 && r.lastLocked().batches == 0 {
		close(r.lastLocked().idle)
	}
	r.legs = append(r.legs, l)
	return l.ended
}

func (r *relay) lastLocked() *leg { return r.legs[len(r.legs)-1] }

// Handle gives a batch to the newest handler.
func (r *relay) Handle(ctx context.Context, b *stream.Batch) error {
	r.mu.Lock()
	l := r.lastLocked()
	l.batches++
	r.mu.Unlock()
	defer func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if l.batches--; l.batches == 0 && l != r.lastLocked() {
			close(l.idle)
		}
	}()
	return l.Handle(ctx, b)
}

// Run runs the handlers in turn. So a program that stays starts after its older version has ended, which may hold a lock or a port.
func (r *relay) Run(ctx context.Context) error {
	for {
		l := r.oldest()
		running, stop := context.WithCancelCause(ctx)
		var group sync.WaitGroup
		if h, ok := l.Handler.(stream.HandlerRunner); ok {
			group.Go(func() { _ = h.Run(running) }) // ended by stop, whose cause is its error
		}
		select {
		case <-l.idle:
		case <-ctx.Done():
		}
		stop(errShipped)
		if group.Wait(); ctx.Err() != nil {
			return context.Cause(ctx)
		}
		r.mu.Lock()
		r.endedCalls = r.endedCalls.Plus(callsOf(l.Handler))
		r.legs[0], r.legs = nil, r.legs[1:]
		r.mu.Unlock()
		close(l.ended)
	}
}

// oldest returns the handler whose processes run.
func (r *relay) oldest() *leg {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.legs[0]
}

// NumberedPorts returns what the oldest handler says of the IDs of its outputs.
func (r *relay) NumberedPorts() []string {
	if h, ok := r.oldest().Handler.(portNumberer); ok {
		return h.NumberedPorts()
	}
	return nil
}

// portNumberer is a handler whose outputs package stream numbers port by port.
type portNumberer interface{ NumberedPorts() []string }

// Waits implements stream.HandlerWaiter.
func (r *relay) Waits() string {
	if h, ok := r.oldest().Handler.(stream.HandlerWaiter); ok {
		return h.Waits()
	}
	return ""
}

// ErrLost implements stream.StderrCounter.
func (r *relay) ErrLost() uint64 {
	if h, ok := r.oldest().Handler.(stream.StderrCounter); ok {
		return h.ErrLost()
	}
	return 0
}

// Missing implements fieldpath.MissingCounter.
func (r *relay) Missing() []fieldpath.Count {
	if h, ok := r.oldest().Handler.(fieldpath.MissingCounter); ok {
		return h.Missing()
	}
	return nil
}

// Interpreted implements interpreter.
func (r *relay) Interpreted() []string {
	if h, ok := r.oldest().Handler.(interpreter); ok {
		return h.Interpreted()
	}
	return nil
}

// BlockMax is the blockMax of its handlers, which all have the same.
func (r *relay) BlockMax() int { return blockMax(r.oldest().Handler) }

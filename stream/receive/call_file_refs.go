package receive

import (
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	"weir/internal/base/wait"
	"weir/internal/record/fileref"
	"weir/stream"
	"weir/stream/internal/errclass"
	"weir/stream/internal/recordconv"
	"weir/stream/sinkhandler"
	"weir/stream/wire"
)

// A file above record-max travels as a reference: a small record from which a handler fetches the content. The data path
// never touches such a file. It keeps references from the handlers that would mistake them for content, and tells a
// handler when the files that it has emitted may be deleted. internal/ship/largefile/DESIGN.md has the entire design.

const (
	// maxFileRefsPerWrite limits the references in a sink's batch. None is acked before the largest is stored.
	maxFileRefsPerWrite = 8
	// maxSmallFileRefsPerWrite is that limit for files below record-max, whose uploads mostly wait for round trips.
	maxSmallFileRefsPerWrite = 256
	// fileRefPollInterval is how often a call with references checks its links, and looks for a file to prefetch.
	fileRefPollInterval = 50 * time.Millisecond
)

// isolatesFileRef reports whether r is a reference that must start a batch of its own. Only a sink gets several, since it
// writes them concurrently.
func (b *handlerBatch) isolatesFileRef(r *wire.Record) bool {
	cfg := &b.inlet.cfg
	if !cfg.isVisibleFileRef(r.Header) {
		return false
	}
	limit := maxFileRefsPerWrite
	if fileref.Size(r.Header, r.Body) <= int64(cfg.RecordMax) {
		limit = maxSmallFileRefsPerWrite
	}
	return !cfg.Serial || !cfg.ConsumesFileRefs || len(b.Records) >= limit
}

// firstFileRef returns the first record or merged part that is a reference for the handler, or nil.
func (cfg *InletConfig) firstFileRef(records []stream.Record) *stream.Record {
	for i := range records {
		r := &records[i]
		if cfg.isVisibleFileRef(r.Header) {
			return r
		}
		if r.Parts != nil {
			if part := cfg.firstFileRef(r.Parts); part != nil {
				return part
			}
		}
	}
	return nil
}

// fileRefCalls makes the calls for batches that contain references.
type fileRefCalls struct {
	cfg      *InletConfig
	prefetch func() // called repeatedly during a call
	call     callFunc
}

// divertFrom wraps next, which then gets only the batches without references.
func (f fileRefCalls) divertFrom(next callFunc) callFunc {
	return func(ctx context.Context, b *handlerBatch) error {
		if first := f.cfg.firstFileRef(b.Records); first != nil {
			return f.run(ctx, b, first)
		}
		return next(ctx, b)
	}
}

// run calls the handler for a batch that contains the reference first. The call is cancelled if nobody awaits
// the ack of a reference any more: its file may be gone, and an upstream node sends the input again anyway.
func (f fileRefCalls) run(ctx context.Context, b *handlerBatch, first *stream.Record) error {
	if !f.cfg.ConsumesFileRefs || b.Records[0].Parts != nil {
		return stream.Poison(fmt.Errorf("%s has %d bytes, more than record-max: only programs in mode: each without documents, "+
			"functions without input: json, and sinks with a file or an object for each record, take such files", fileref.Describe(first.Header), recordconv.CountedBytes(&first.Out)))
	}
	if f.hasOrphan(b) {
		return errclass.ErrHalted // like a halt, this uses no attempt, and says nothing about the role or the node
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	watcher.Go(func() { // exits on cancel
		for ctx.Err() == nil {
			f.prefetch()
			if wait.Sleep(ctx, fileRefPollInterval) == nil && f.hasOrphan(b) {
				cancel(errclass.ErrHalted)
			}
		}
	})
	if sink, ok := f.cfg.Handler.(*sinkhandler.Handler); ok {
		sink.WriteTimer().CopiesFiles.Store(true)
		defer sink.WriteTimer().CopiesFiles.Store(false)
	}
	err := f.call(ctx, b)
	cancel(nil)
	watcher.Wait()
	if f.hasOrphan(b) {
		for i := range b.Records {
			b.Nack(i, errclass.ErrHalted)
		}
	}
	return err
}

// hasOrphan reports whether nobody awaits the ack of one of the batch's references. The records of an ordered
// role are exempt, because they outlive their links.
func (f fileRefCalls) hasOrphan(b *handlerBatch) bool {
	for i, t := range b.Trackers {
		if f.cfg.Assembly == nil && fileref.In(b.Records[i].Header) && t.IsOrphan() {
			return true
		}
	}
	return false
}

// prefetchNextFile announces the reference at the head of the queue, if there is one. The record stays in the queue, so its
// sender can still recall it for an idle node.
func (in *Inlet) prefetchNextFile() {
	if in.cfg.PrefetchFile == nil {
		return
	}
	var header map[string]string
	in.mu.Lock()
	if len(in.queue) > 0 && in.queue[0].remaining > 0 && !in.halt.IsActive() {
		if rb := in.queue[0]; rb.peek() == nil && in.cfg.isVisibleFileRef(rb.rec.Header) {
			header = maps.Clone(rb.rec.Header)
		}
	}
	in.mu.Unlock()
	if header != nil {
		in.cfg.PrefetchFile(header)
	}
}

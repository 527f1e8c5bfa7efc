package remember

// This file applies --redo-where and --redo-file to a role with remember. The older response of a selected line is deleted just
// before its lookup, which then misses like any other.

import (
	"context"
	"slices"
	"sync/atomic"

	"weir/internal/record/docbuffer"
	"weir/internal/responsecache"
	"weir/internal/worker/callfilter"
	"weir/stream"
)

// pendingRedo is the compiled form of a responsecache.Redo.
type pendingRedo struct {
	responsecache.Redo
	filters          []*callfilter.Accept
	hasReportedMatch atomic.Bool
}

// loadRedo returns the redo of the run, or nil if it has none. Concurrent first calls may each ask the store.
func (h *Handler) loadRedo(ctx context.Context, v *roleVersion) (*pendingRedo, error) {
	redo := h.redo.Load()
	if cache, supportsRedo := v.Cache.(responsecache.Redoer); redo == nil && supportsRedo {
		stored, err := cache.PendingRedo(ctx)
		if err != nil {
			return nil, err
		}
		redo = &pendingRedo{Redo: stored}
		for _, text := range stored.Filters {
			filter, err := callfilter.CompileAccept(text, nil)
			if err != nil {
				return nil, &stream.ConfigError{Err: err}
			}
			redo.filters = append(redo.filters, filter)
		}
		h.redo.Store(redo)
	}
	if redo == nil || redo.IsEmpty() {
		return nil, nil
	}
	return redo, nil
}

// keepInputsForRedo gives each of lines its document of r, if the key body has replaced that and a redo may need it.
func (h *Handler) keepInputsForRedo(ctx context.Context, r stream.Record, lines []*lineRequest) {
	if redo := h.redo.Load(); redo != nil && redo.IsEmpty() {
		return
	}
	entire := h.document.WithoutBody()
	if entire == nil {
		return
	}
	_ = entire.EachRequest(ctx, r, func(r stream.Record) error {
		lines[0].blockLine, lines = slices.Clone(r.Body), lines[1:]
		return nil
	}) // The same record was just split without an error.
}

// applyRedo deletes the response for a line that the redo selects. A filter that fails on a line does not select it.
func (h *Handler) applyRedo(ctx context.Context, l *lineRequest) error {
	redo, err := h.loadRedo(ctx, l.version)
	if redo == nil {
		return err
	}
	cache := l.version.Cache.(responsecache.Redoer) // loadRedo has checked the type.
	input := l.record.Body
	if l.blockLine != nil {
		input = l.blockLine
	}
	if l.record.Buffers != nil {
		input = docbuffer.ForFilter(input, l.record.Buffers)
	}
	matches := slices.ContainsFunc(redo.filters, func(f *callfilter.Accept) bool { return f.Check(ctx, input) == nil })
	if !matches && !redo.HasFile(l.record.Header[headerPath]) {
		return ctx.Err()
	}
	if matches && !redo.hasReportedMatch.Load() {
		if err := cache.ReportRedoMatch(ctx); err != nil {
			return err
		}
		redo.hasReportedMatch.Store(true)
	}
	for _, key := range append([]responsecache.Key{l.key}, h.earlierKeys(ctx, l)...) {
		if err := cache.DeleteOlder(ctx, key, redo.SinceMS); err != nil {
			return err
		}
	}
	return nil
}

package longrun

// This file gives a Python function the slices of `records: table`. The runner decodes them, retries and bisects their
// rows, and encodes the results (sdk/python/weir_sdk/_table_attempts.py). The handler finds the rows that kill the
// process, and has the input's own columns copied into the outputs and the dead letters.

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"weir/internal/failure/breaker"
	"weir/internal/failure/deadreason"
	"weir/internal/record/tableslice"
	"weir/internal/worker/callee"
	"weir/internal/worker/frame"
	"weir/internal/worker/workerconfig"
	"weir/stream"
)

const (
	// maxCrashesPerSlice limits the search for rows that kill their process, since each crash repeats the calls before it.
	maxCrashesPerSlice = 100
	// badRowsPerPass is how many dead letters are built together. Each pass reads the slice again.
	badRowsPerPass = 2048
)

// sliceFunctionHandler is the handler of a function that takes slices.
type sliceFunctionHandler struct {
	*Handler
	slices *workerconfig.Slices
	merges bool
}

// NewSliceHandler returns the handler of a function with Config.Slices.
func NewSliceHandler(p *callee.Role, cfg workerconfig.Config) stream.Handler {
	sequential := *cfg.Function
	sequential.Threads = 0
	cfg.Function, cfg.Batch, cfg.Capacity = &sequential, nil, 0
	return &sliceFunctionHandler{NewFrameHandler(p, cfg).Handler, cfg.Slices, cfg.Document != nil && cfg.Document.Merge}
}

// CalledService keeps the breaker from probing with a line of a slice, which has none.
func (*sliceFunctionHandler) CalledService() (breaker.Service, bool) {
	return breaker.Service{KeepsState: true, IsFunction: true, ProbesBlocks: true}, true
}

// Handle passes each slice to a process.
func (h *sliceFunctionHandler) Handle(ctx context.Context, b *stream.Batch) error {
	h.BeginBatch(b)
	return stream.Each(h.handleSlice).Handle(ctx, b)
}

func (h *sliceFunctionHandler) handleSlice(ctx context.Context, r stream.Record, em stream.Emitter) error {
	input, isSlice := tableslice.Of(r.Body, r.Header)
	if !isSlice {
		return stream.Poison(fmt.Errorf("role %s takes slices of a table, and this record is none", h.RoleName))
	}
	source, err := h.slices.Open(r.Body, input)
	if err != nil {
		return h.stopRun(input, err)
	}
	r.Body, r.Header = source.Body(), tableslice.Mark(source.Body(), r.Header, input)
	// A report of each call costs more than a small function, so only a slice that has failed before gets them.
	call := &frame.SliceCall{Request: frame.SliceRequest{ReportsCalls: r.Attempt > 1}}
	call.Emit = func(results []tableslice.Result) error { return h.emitResults(ctx, &r, input, source, results, em) }
	for range maxCrashesPerSlice {
		err := h.HandleOne(frame.WithSliceCall(ctx, call), r, em)
		switch {
		case call.EmitErr != nil:
			return call.EmitErr
		case err == nil && call.Unusable != "":
			return h.stopRun(input, errors.New(call.Unusable))
		case err == nil:
			return h.emitSlices(ctx, &r, input, source, &call.SliceResponse, em)
		case call.IsAnswered || !h.IsPermanentFailure(ctx, err, r.Attempt) || !h.narrowDownCrash(call, err):
			return fmt.Errorf("%s: %w", input, err)
		}
		r.Calls.Discard() // The calls so far count as repeated.
	}
	return h.stopRun(input, fmt.Errorf("they have ended %d processes: fix the function, or have it skip such rows", maxCrashesPerSlice))
}

// stopRun returns the error for a failure that neither a retry nor a dead letter would resolve.
func (h *sliceFunctionHandler) stopRun(input tableslice.Info, err error) error {
	return &stream.ConfigError{Err: fmt.Errorf("%s: %s: %w", h.Name, input, err)}
}

// narrowDownCrash changes the request of a slice whose process has died with err, so that the next process gets further.
// It reports false if no call was at fault.
func (h *sliceFunctionHandler) narrowDownCrash(call *frame.SliceCall, err error) bool {
	request, open := &call.Request, slices.Collect(maps.Keys(call.OpenCalls))
	switch {
	case !request.ReportsCalls:
		request.ReportsCalls = true
	case len(open) == 0:
		return false
	case len(open) == 1:
		reason := strings.TrimPrefix(err.Error(), h.Name+": ") // The dead letter adds the name again.
		request.Crashes = append(request.Crashes, frame.Crash{Rows: open[0], Error: deadreason.Shorten(reason, callee.MaxReasonBytes)})
	default:
		request.Suspects = append(request.Suspects, open...)
	}
	return true
}

// emitResults emits the slices that the results make of the input.
func (h *sliceFunctionHandler) emitResults(ctx context.Context, r *stream.Record, input tableslice.Info, source tableslice.Source,
	results []tableslice.Result, em stream.Emitter,
) error {
	for _, result := range results {
		result.Merges = h.merges
		outputs, err := source.Derive(result)
		if err != nil {
			return h.stopRun(input, err)
		}
		for _, o := range outputs {
			if err := em.Emit(ctx, stream.Out{Body: o.Body, Key: r.Key, Header: tableslice.Mark(o.Body, r.Header, o.Info)}); err != nil {
				return err
			}
		}
	}
	return nil
}

// emitSlices emits the remaining results of a slice, and then its bad rows on port dead.
func (h *sliceFunctionHandler) emitSlices(ctx context.Context, r *stream.Record, input tableslice.Info, source tableslice.Source,
	response *frame.SliceResponse, em stream.Emitter,
) (err error) {
	if err := h.emitResults(ctx, r, input, source, response.Results, em); err != nil {
		return err
	}
	slices.SortFunc(response.BadRows, func(a, b frame.BadRow) int { return cmp.Compare(a.Row, b.Row) })
	for badRows, count := response.BadRows, 0; len(badRows) > 0; {
		var letters []stream.Out
		if count < callee.MaxSeparateDeadLetters {
			pass := badRows[:min(len(badRows), badRowsPerPass)]
			letters, err = h.deadLettersFor(r, pass, source.Separate)
			badRows, count = badRows[len(pass):], count+len(pass)
		} else {
			letters, err = h.deadLettersFor(r, badRows, func(rows []int32) ([]tableslice.Output, error) {
				return source.Derive(tableslice.Result{Sources: rows, Merges: true})
			})
			badRows = nil
		}
		if err != nil {
			return h.stopRun(input, err)
		}
		switch err := em.EmitBatch(ctx, letters); {
		case errors.Is(err, stream.ErrNoEdge): // Port dead has no edge, and dead letters are not stored.
			return breaker.Mark(stream.Poison(errors.New(letters[0].Header[stream.HeaderReason])), breaker.Bad)
		case err != nil:
			return err
		}
	}
	return nil
}

// deadLettersFor returns a dead letter for each slice into which extract puts the bad rows. A replay then has their types.
func (h *sliceFunctionHandler) deadLettersFor(r *stream.Record, badRows []frame.BadRow,
	extract func(rows []int32) ([]tableslice.Output, error),
) (letters []stream.Out, _ error) {
	rows := make([]int32, len(badRows))
	for i, bad := range badRows {
		rows[i] = bad.Row
	}
	outputs, err := extract(rows)
	for _, o := range outputs {
		header, first := tableslice.Mark(o.Body, r.Header, o.Info), badRows[0]
		location := tableslice.Info{Rows: 1, FirstRow: o.Info.FirstRow, File: o.Info.File}.String()
		if o.IsNumbered {
			header[stream.HeaderLine] = strconv.FormatInt(o.Info.FirstRow+1, 10)
		} else {
			location += " or a later one, as another function has changed it"
		}
		if o.Info.Rows > 1 {
			location += fmt.Sprintf(", and %d more", o.Info.Rows-1)
		}
		header[stream.HeaderReason] = deadreason.Shorten(location+": "+h.Name+": "+first.Error, callee.MaxReasonBytes)
		header[stream.HeaderRole], header[stream.HeaderAttempts] = h.RoleName, strconv.Itoa(first.Attempts)
		letters = append(letters, stream.Out{Body: o.Body, Key: r.Key, Header: header, Port: stream.PortDead})
		badRows = badRows[o.Info.Rows:]
	}
	return letters, err
}

package receive

// Files that would fit into a record travel by reference too, if that lets a node exchange them with an object store itself. The
// handler knows nothing of that: it gets the content of its inputs, and emits the content of its outputs.

import (
	"context"
	"slices"
	"time"

	"weir/internal/record/fileref"
	"weir/stream"
	"weir/stream/internal/handlercall"
	"weir/stream/wire"
)

const (
	// maxSmallInputsAhead is how many references an inlet accepts ahead of its calls, to hide the latency of a store.
	maxSmallInputsAhead = 64
	// tolerableWaitDivisor gives the part of a call's duration that it may have waited for the store, without asking for more.
	tolerableWaitDivisor = 10
)

// SmallInputs loads the objects that fit into a record.
type SmallInputs interface {
	// SizeOf returns the size of the object to which a record refers, and whether HandleLoaded loads it.
	SizeOf(header map[string]string) (size int64, isSmall bool)
	// Announce says that a call will need an object. It must not block.
	Announce(header map[string]string)
	// HandleLoaded calls h with the content in place of those references, and returns how long it has waited for that.
	HandleLoaded(ctx context.Context, b *stream.Batch, h stream.Handler) (waited time.Duration, _ error)
}

// SmallOutputs keeps the output files that a sink has uploaded from this node.
type SmallOutputs interface {
	handlercall.OutputHolder
	// AwaitHeldOutputs blocks while too many are unacked.
	AwaitHeldOutputs(ctx context.Context) error
}

// smallInputSize returns the size of an object that SmallInputs loads, and 0 and false for any other record.
func (cfg *InletConfig) smallInputSize(header map[string]string) (int64, bool) {
	if cfg.SmallInputs != nil {
		if size, isSmall := cfg.SmallInputs.SizeOf(header); isSmall {
			return size, true
		}
	}
	return 0, false
}

// isVisibleFileRef reports whether a record is a reference that reaches the handler as such.
func (cfg *InletConfig) isVisibleFileRef(header map[string]string) bool {
	if !fileref.In(header) {
		return false
	}
	_, isSmall := cfg.smallInputSize(header)
	return !isSmall
}

// smallFileHandler wraps the handler of a role with SmallInputs and SmallOutputs.
type smallFileHandler struct{ inlet *Inlet }

// withSmallFiles returns the handler for the role's calls.
func (in *Inlet) withSmallFiles() stream.Handler {
	if in.cfg.SmallInputs == nil {
		return in.cfg.Handler
	}
	return smallFileHandler{in}
}

func (h smallFileHandler) Handle(ctx context.Context, b *stream.Batch) error {
	in := h.inlet
	if err := in.cfg.SmallOutputs.AwaitHeldOutputs(ctx); err != nil {
		return err
	}
	if !slices.ContainsFunc(b.Records, func(r stream.Record) bool { return r.Header != nil }) {
		return in.cfg.Handler.Handle(ctx, b)
	}
	startedAt := time.Now()
	waited, err := in.cfg.SmallInputs.HandleLoaded(ctx, b, in.cfg.Handler)
	if waited > time.Since(startedAt)/tolerableWaitDivisor {
		in.mu.Lock()
		defer in.mu.Unlock()
		in.credit.MinTotal = max(in.credit.MinTotal, min(2*in.credit.MinTotal, maxSmallInputsAhead))
		in.credit.Total = max(in.credit.Total, in.credit.MinTotal)
	}
	return err
}

// announceSmallInputs starts the downloads for a frame that has arrived, and reports whether it has any. A frame that does not
// begin with a reference is not searched.
func (in *Inlet) announceSmallInputs(frame wire.Batch) (hasAny bool) {
	if in.cfg.SmallInputs == nil {
		return false
	}
	var r wire.Record
	for range frame.Count {
		if frame.Next(&r) != nil || !fileref.In(r.Header) {
			break
		}
		if _, isSmall := in.cfg.smallInputSize(r.Header); isSmall {
			in.cfg.SmallInputs.Announce(r.Header)
			hasAny = true
		}
	}
	return hasAny
}

// appendRefPreference tells a new sender of PrefersFileRefs, before that has any output.
func (cfg *InletConfig) appendRefPreference(frames []byte) []byte {
	if !cfg.PrefersFileRefs {
		return frames
	}
	return (&wire.Share{Kind: wire.SharePrefersFileRefs}).Append(frames)
}

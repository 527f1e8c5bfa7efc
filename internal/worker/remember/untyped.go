package remember

// A function that has responses of release 0.13.0 goes on as it did then: its cache keys have the JSON of typed values, and its new
// responses lose their types. No response is thus paid for again, and no column has two types. Any other function tells a decimal
// from the string with its digits.

import (
	"context"

	"weir/internal/record/docbuffer"
	"weir/internal/responsecache"
	"weir/stream"
)

// isUntyped reports whether the version has such responses. That is assumed while the store cannot tell.
func (v *roleVersion) isUntyped(ctx context.Context) bool {
	if known := v.untyped.Load(); known != nil {
		return *known
	}
	reply, found, err := v.Cache.Recall(ctx, responsecache.UntypedKey)
	if !found && err == nil {
		v.Cache.Release(responsecache.UntypedKey)
	}
	isUntyped := string(reply) != responsecache.AllowsTypes
	if found && v.untyped.CompareAndSwap(nil, &isUntyped) && isUntyped {
		v.log.Warn("the role has stored responses of release 0.13.0, so it returns dates, decimals and other typed values as text; " +
			"to change that, drop them with --forget")
	}
	return isUntyped
}

// hasTypesInKey reports whether the cache key of a line depends on the types of its values.
func (l *lineRequest) hasTypesInKey(ctx context.Context) bool {
	return l.record.Buffers.HasTypedValues() && l.record.Buffers.UsedBy(l.record.Body).HasTypedValues() && !l.version.isUntyped(ctx)
}

// withoutMarkers returns a request whose typed values have the same text in every run, and pass for no JSON.
func withoutMarkers(r *stream.Record) []byte {
	return new(docbuffer.Marker).AppendForPipe(nil, r.Body, r.Buffers)
}

// dropTypesIfUntyped replaces the typed values in the new response to a line by their JSON, if its version needs that.
func (l *lineRequest) dropTypesIfUntyped(ctx context.Context) {
	hasTypes := l.IsOnDisk()
	for i := range l.Outs {
		hasTypes = hasTypes || l.Outs[i].Buffers.HasTypedValues()
	}
	if hasTypes && l.Err == nil && l.version.isUntyped(ctx) {
		l.Rewrite(func(o *stream.Out) bool {
			o.Body = o.Buffers.Untyped(o.Body)
			return true
		})
	}
}

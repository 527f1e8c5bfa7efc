package remember

// This file keeps a bad response from staying in the response cache once it has caused a dead letter.
//
//   - A replay that enters at the caching role calls again, and replaces the cached response.
//   - With output: merge, a header lets package letters restore the role's input from a dead letter of the next role.
//     Such a replay enters at the caching role too.
//   - Any other dead letter lacks the role's input. Each output therefore has a header that names its cache entry. If
//     the replayed record fails again, package letters deletes that entry, so the line is requested again when it is next read.

import (
	"maps"

	"weir/internal/base/jsonl"
	"weir/internal/record/brokermsg"
	"weir/internal/responsecache"
	"weir/internal/worker/docmerge"
	"weir/stream"
)

const (
	// A record with maxTaggedHeaders headers, or maxTaggedHeaderBytes in them, gets no header for its cache entry. Both are
	// half the limits of a stream.Out, so that this optional header cannot displace those of later roles.
	maxTaggedHeaders     = 16
	maxTaggedHeaderBytes = 2 << 10
)

// mustCallForReplay reports whether a replay needs a new response in place of the cached one in l.outs. In a record of
// several lines or documents, most cached responses belong to those that have not failed, and remain in use.
func (h *Handler) mustCallForReplay(l *lineRequest) bool {
	return entersAsReplay(&l.record) && (l.isEntireRecord || h.causesDeadLetter(l)) && !h.replayed.Contains(&l.record, l.key)
}

// tagWithCacheEntry adds the header that names l's cache entry to its outputs. r gets the header too, because output:
// merge emits r itself if there is no response.
func (h *Handler) tagWithCacheEntry(l *lineRequest, r *stream.Record) {
	if !h.tagsOutputs || l.version == nil || l.Err != nil || h.Tracker.NonIdempotent { // The header allows a replay to repeat the call.
		return
	}
	name, value := brokermsg.HeaderResponsePrefix+h.RoleName, responsecache.Entry{Fingerprint: l.version.Digest, Key: l.key}.String()
	r.Header = withOptionalHeader(r.Header, name, value)
	l.Rewrite(func(o *stream.Out) bool {
		o.Header = withOptionalHeader(o.Header, name, value)
		return true
	})
	// If a line has several outputs, a second call would duplicate those that have not failed.
	if h.document.Merges() && len(l.Outs) == 1 && jsonl.Valid(l.Outs[0].Body) {
		l.Outs[0].Header = withOptionalHeader(l.Outs[0].Header, name+responsecache.InputMarkerSuffix, responsecache.InputMarker(docmerge.Normalize(r.Body)))
	}
}

// withOptionalHeader returns a copy of header with one more entry, or header itself if it is too large already.
func withOptionalHeader(header map[string]string, name, value string) map[string]string {
	size := 0
	for k, v := range header {
		size += len(k) + len(v)
	}
	if len(header) >= maxTaggedHeaders || size >= maxTaggedHeaderBytes {
		return header
	}
	extended := make(map[string]string, len(header)+1)
	maps.Copy(extended, header)
	extended[name] = value
	return extended
}

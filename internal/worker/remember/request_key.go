package remember

// A response is cached under what the program or endpoint receives. Release 0.5.0 used the entire line and the absolute
// path of its file instead, and releases up to 0.12.0 sent a function lists and spelled bytes in place of buffers. Where the keys
// differ, a miss is followed by a lookup of those earlier keys.

import (
	"context"
	"maps"
	"slices"
	"strings"

	"weir/internal/record/docbuffer"
	"weir/internal/responsecache"
	"weir/internal/worker/workerconfig"
)

// headerPath names the file that a record came from. It duplicates text.HeaderPath.
const headerPath = "path"

// requestKey returns the cache key of a line, which must have its version.
func (h *Handler) requestKey(ctx context.Context, l *lineRequest) responsecache.Key {
	r := l.record
	if l.keyRequest != nil {
		r.Body = l.keyRequest
	}
	if h.requestContent != nil {
		r.Body = h.requestContent(ctx, r.Body)
	}
	if l.hasTypesInKey(ctx) {
		r.Body = withoutMarkers(&r)
	}
	r.Body = r.Buffers.WithDigests(r.Body)
	r.Header, r.Parts = h.withRelativePath(r.Header), slices.Clone(r.Parts)
	for i := range r.Parts {
		r.Parts[i].Header = h.withRelativePath(r.Parts[i].Header)
	}
	return h.cacheKeyFields.CacheKey(&r)
}

// useKeyBody keeps the credentials in a program's body out of its cache keys. That is not possible in mode line, where
// storedResponses must derive each key from what the process has received.
func (h *Handler) useKeyBody(cfg workerconfig.Config) {
	if text := cfg.Remember.KeyBody; text != "" && text != cfg.Body && !cfg.Line {
		h.keyDocument, _ = h.document.WithBody(text) // If the placeholder is invalid there, the requests are the keys.
	}
}

// withRelativePath returns header with a path that stays the same when the project's folder moves.
func (h *Handler) withRelativePath(header map[string]string) map[string]string {
	folder := h.projectDir
	if path, inFolder := strings.CutPrefix(header[headerPath], folder+"/"); inFolder && folder != "" {
		header = maps.Clone(header)
		header[headerPath] = path
	}
	return header
}

// recall looks up l.key, as Memory.Recall does, after any redo. If only an earlier key has a response, that key
// becomes l.key.
func (h *Handler) recall(ctx context.Context, l *lineRequest) (stored []byte, found bool, err error) {
	if err := h.applyRedo(ctx, l); err != nil {
		return nil, false, err
	}
	cache := l.version.Cache
	if stored, found, err = cache.Recall(ctx, l.key); found || err != nil {
		return stored, found, err
	}
	for _, key := range h.earlierKeys(ctx, l) {
		if stored, found, err = cache.Recall(ctx, key); found || err != nil {
			cache.Release(l.key)
			l.key = key
			return stored, found, err
		}
		cache.Release(key)
	}
	return nil, false, nil
}

// earlierKeys returns the keys, other than l.key, under which earlier releases would have stored the response to a line.
func (h *Handler) earlierKeys(ctx context.Context, l *lineRequest) []responsecache.Key {
	if l.hasTypesInKey(ctx) {
		return nil
	}
	keys, asText := []responsecache.Key{l.key}, lineRequest{record: l.record, keyRequest: l.keyRequest, version: l.version}
	if used := l.record.Buffers.UsedBy(l.record.Body); used != nil {
		const maxDataPerTextByte = 8                       // An element has at most 16 bytes, and its JSON at least two.
		if used.Bytes() > maxDataPerTextByte*h.MaxOutput { // The request as text would have exceeded record-max.
			return nil
		}
		asText.record.Body = docbuffer.ForFilter(l.record.Body, used)
		if l.keyRequest != nil {
			asText.keyRequest = docbuffer.ForFilter(l.keyRequest, used)
		}
		if key := h.requestKey(ctx, &asText); key != l.key { // With only typed values, l.key is already that of the text.
			keys = append(keys, key)
		}
	}
	if key := h.cacheKeyFields.CacheKey(&asText.record); !slices.Contains(keys, key) {
		keys = append(keys, key)
	}
	return keys[1:]
}

package remember

import (
	"slices"
	"testing"

	"weir/internal/record/docbuffer"
	"weir/internal/worker/callee"
	"weir/stream"
)

// A lookup that misses locks its key, so looking the same key up as an earlier one would wait forever.
func TestUntypedRoleLooksUpTheKeyOfTheTextOnce(t *testing.T) {
	marker, version := docbuffer.NewMarker(1), new(roleVersion)
	version.untyped.Store(new(true))
	json := []byte(`"2026-01-02"`)
	typed := &lineRequest{version: version, record: stream.Record{
		Body: marker.AppendValue(nil, docbuffer.Date, docbuffer.AsParquet, "", json), Buffers: docbuffer.NewSet(marker.Buffer()),
	}}
	h := &Handler{Role: new(callee.Role)}
	h.MaxOutput = 1 << 20
	typed.key = h.requestKey(t.Context(), typed)
	if want := h.requestKey(t.Context(), &lineRequest{version: version, record: stream.Record{Body: json}}); typed.key != want {
		t.Errorf("the key is %x, want that of the text, %x", typed.key, want)
	}
	if earlier := h.earlierKeys(t.Context(), typed); slices.Contains(earlier, typed.key) {
		t.Errorf("the earlier keys %x include the line's own", earlier)
	}
}

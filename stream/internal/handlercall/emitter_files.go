package handlercall

// If a role's output files go only to sinks that have them uploaded from its node, the emitter sends references in their place.

import (
	"maps"

	"weir/internal/record/docbuffer"
	"weir/internal/record/fileref"
	"weir/stream"
)

// minHeldFileBytes is the size below which a file is smaller than the requests that would have this node upload it.
const minHeldFileBytes = 2 << 10

// An OutputHolder serves the content of output files to other nodes.
type OutputHolder interface {
	// HoldOutput serves a copy of content until release is called. release is nil if it does not. Neither function may block.
	HoldOutput(content []byte) (ref fileref.Ref, release func())
}

// WouldHoldFile reports whether a packed output may stay on this node.
func (e *Emitter) WouldHoldFile(o *stream.Out) bool {
	b := e.batch
	isFile := len(o.Body) >= minHeldFileBytes && o.Port == "" && o.IsFile()
	return isFile && b.role.SmallOutputs != nil && !b.CaptureOnly && b.outlet.PrefersFileRefs()
}

// holdFile returns the reference that stands for a packed output until the input is acked, or else the output itself.
func (e *Emitter) holdFile(o *stream.Out) *stream.Out {
	content, header, buffers := docbuffer.Unpack(o.Body, o.Header)
	if buffers != nil {
		// Plain bytes are the file's new content, as in Batch.convertToText.
		plain := buffers.Lookup(content)
		if plain == nil || plain.Kind != docbuffer.Bytes {
			return o
		}
		content = plain.Data
	}
	ref, release := e.batch.role.SmallOutputs.HoldOutput(content)
	if release == nil {
		return o
	}
	e.batch.Trackers[e.index].AddCleanup(release)
	header = maps.Clone(header)
	header[fileref.Header] = ref.String()
	return &stream.Out{Body: ref.Body(), Key: o.Key, Header: header}
}

package kinds

import (
	"cmp"

	"weir/internal/connector"
	"weir/stream"
)

// WithInputsOf returns a stub that takes buffers, and files above record-max, exactly if the sink that it replaces does. If
// replaced is nil, the stub replaces no sink, and takes both.
func WithInputsOf(replaced *Sink, stub stream.Sink) stream.Sink {
	traits := SinkTraits(replaced)
	return sinkStub{stub, replaced == nil || replaced.Discard || traits.RecordName != "" && !traits.ReadsJSON, SinkTakesBuffers(replaced)}
}

// SinkTakesBuffers reports whether the sink s, once it is open, gets documents with their bytes and arrays. It is true for nil.
func SinkTakesBuffers(s *Sink) bool {
	traits := SinkTraits(s)
	return s == nil || s.Discard || connector.IsParquet(cmp.Or(traits.File, traits.Objects, traits.RecordName))
}

type sinkStub struct {
	stream.Sink
	consumesFileRefs, takesBuffers bool
}

// ConsumesFileRefs implements fileref.Consumer.
func (s sinkStub) ConsumesFileRefs() bool { return s.consumesFileRefs }

// TakesBuffers implements docbuffer.Consumer.
func (s sinkStub) TakesBuffers() bool { return s.takesBuffers }

package kinds

import "weir/stream"

// WithFileRefsOf returns a stub that takes files above record-max exactly if the sink that it replaces does. If replaced
// is nil, the stub replaces no sink, and takes them.
func WithFileRefsOf(replaced *Sink, stub stream.Sink) stream.Sink {
	traits := SinkTraits(replaced)
	return fileRefStub{stub, replaced == nil || replaced.Discard || traits.RecordName != "" && !traits.ReadsJSON}
}

type fileRefStub struct {
	stream.Sink
	consumesFileRefs bool
}

// ConsumesFileRefs implements fileref.Consumer.
func (s fileRefStub) ConsumesFileRefs() bool { return s.consumesFileRefs }

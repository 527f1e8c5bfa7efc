package send

import (
	"weir/internal/record/docbuffer"
	"weir/stream"
)

// PrepareBuffers checks the size of an output's buffers, which must all be in use. o may be nil.
func (o *Outlet) PrepareBuffers(out *stream.Out) error {
	if o == nil || out.Buffers == nil {
		return nil
	}
	if out.Buffers.Bytes() > docbuffer.MaxBytes || docbuffer.BodyBytes(out.Body, out.Buffers) > docbuffer.MaxRecordBytes {
		return stream.Poison(docbuffer.ErrTooLarge)
	}
	return nil
}

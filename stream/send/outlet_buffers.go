package send

import (
	"weir/internal/record/docbuffer"
	"weir/stream"
)

// PrepareBuffers checks the buffers of an output, which must all be in use. While a node of the cluster could not read them, it turns
// them into text. o may be nil.
func (o *Outlet) PrepareBuffers(out *stream.Out) error {
	switch {
	case o == nil || out.Buffers == nil:
		return nil
	case out.Buffers.Bytes() > docbuffer.MaxBytes || docbuffer.BodyBytes(out.Body, out.Buffers) > docbuffer.MaxRecordBytes:
		return stream.Poison(docbuffer.ErrTooLarge)
	case o.cfg.NeedsText == nil || !o.cfg.NeedsText():
		return nil
	}
	text, err := docbuffer.AppendText(nil, out.Body, out.Buffers)
	if err != nil {
		return stream.Poison(err)
	}
	out.Body, out.Buffers = text, nil
	return nil
}

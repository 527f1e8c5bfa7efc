package linkio

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"slices"

	"weir/stream/wire"
)

// ReadFrame reads one frame of the link protocol, and returns its type and body. It uses buf for the body if buf is
// large enough. maxRecordBytes is the record size limit, from which the limit for a BATCH frame is derived.
func ReadFrame(r *bufio.Reader, buf []byte, maxRecordBytes int) (wire.Type, []byte, error) {
	t, n, err := PeekHeader(r, maxRecordBytes)
	if err != nil {
		return 0, nil, err
	}
	if _, err := r.Discard(wire.HeaderBytes); err != nil {
		return 0, nil, err
	}
	body := slices.Grow(buf[:0], n)[:n]
	if _, err := io.ReadFull(r, body); err != nil {
		return 0, nil, fmt.Errorf("frame of %d bytes: %w", n, err)
	}
	return t, body, nil
}

// PeekHeader returns the type and body length of the next frame without consuming it. It returns io.EOF only if the
// stream ends between frames.
func PeekHeader(r *bufio.Reader, maxRecordBytes int) (t wire.Type, n int, err error) {
	header, err := r.Peek(wire.HeaderBytes)
	if len(header) > 0 && errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		return 0, 0, err
	}
	return wire.Header(header, maxRecordBytes)
}

package stream

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"slices"

	"weir/stream/wire"
)

// readFrame reads one frame; the body is in buf where that is large enough.
func readFrame(r *bufio.Reader, buf []byte, recordMax int) (wire.Type, []byte, error) {
	t, n, err := peekHeader(r, recordMax)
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

// peekHeader looks at the next frame's header; io.EOF where the stream ends between frames.
func peekHeader(r *bufio.Reader, recordMax int) (t wire.Type, n int, err error) {
	head, err := r.Peek(wire.HeaderBytes)
	if len(head) > 0 && errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		return 0, 0, err
	}
	return wire.Header(head, recordMax)
}

// Package wire frames the messages and the States that the nodes of package consensus send each other.
package wire

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
)

const (
	// MaxFrameBytes is the maximum size of a message between nodes. It is enough for a full Raft AppendEntries request,
	// with entries of the maximum size in base64, or for a snapshot of the replicated state. The job backlogs of a snapshot
	// can be much larger, and are streamed outside of any frame.
	MaxFrameBytes = 16 << 20
)

// WriteFrame sends v as one frame, in a single Write. A frame is a 4-byte big-endian length, followed by that many bytes
// of JSON. Frames carry Raft RPCs, proposals, and the streams over which observers follow the log.
func WriteFrame(w io.Writer, v any) error {
	b := bytes.NewBuffer(make([]byte, 4))
	if err := json.NewEncoder(b).Encode(v); err != nil {
		return fmt.Errorf("encode %T: %w", v, err)
	}
	if b.Len()-4 > MaxFrameBytes {
		return fmt.Errorf("%T holds %d bytes; the limit is %d", v, b.Len()-4, MaxFrameBytes)
	}
	binary.BigEndian.PutUint32(b.Bytes(), uint32(b.Len()-4))
	_, err := w.Write(b.Bytes())
	return err
}

// ReadFrame reads a frame of at most limit bytes and decodes it into v. It allocates memory only as bytes arrive, so a
// bogus length cannot cause a large allocation.
func ReadFrame(r io.Reader, limit int, v any) error {
	var header [4]byte
	if _, err := io.ReadFull(r, header[:]); err != nil {
		return err
	}
	n := int64(binary.BigEndian.Uint32(header[:]))
	if n > int64(limit) {
		return fmt.Errorf("a message announces %d bytes; the limit is %d", n, limit)
	}
	var b bytes.Buffer
	if _, err := io.CopyN(&b, r, n); err != nil {
		if err == io.EOF {
			err = io.ErrUnexpectedEOF
		}
		return err
	}
	if err := json.Unmarshal(b.Bytes(), v); err != nil {
		return fmt.Errorf("decode %T: %w", v, err)
	}
	return nil
}

package consensus

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
)

const (
	// frameBytesMax is the greatest size of a message between nodes: appendMax entries of state.EntryBytesMax in base64, or a State.
	frameBytesMax = 16 << 20
)

// writeFrame writes the length of v as JSON, then the JSON, in one write.
func writeFrame(w io.Writer, v any) error {
	b := bytes.NewBuffer(make([]byte, 4))
	if err := json.NewEncoder(b).Encode(v); err != nil {
		return fmt.Errorf("encode %T: %w", v, err)
	}
	if b.Len()-4 > frameBytesMax {
		return fmt.Errorf("%T holds %d bytes, %d is the most", v, b.Len()-4, frameBytesMax)
	}
	binary.BigEndian.PutUint32(b.Bytes(), uint32(b.Len()-4))
	_, err := w.Write(b.Bytes())
	return err
}

// readFrame reads a frame of at most limit bytes. It allocates memory only for bytes that have arrived.
func readFrame(r io.Reader, limit int, v any) error {
	var head [4]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return err
	}
	n := int64(binary.BigEndian.Uint32(head[:]))
	if n > int64(limit) {
		return fmt.Errorf("a message announces %d bytes, %d is the most", n, limit)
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

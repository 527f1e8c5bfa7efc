package replica

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"

	"weir/internal/state/store"
)

// frame is a message between an owner and a follower: its head, big-endian, and then its batch.
type frame struct {
	head
	batch *store.Batch // nil = empty
}

type head struct {
	Type     frameType
	Number   uint64 // the epoch in a hello, and the store's ID in a welcome
	From, To store.Version
	Size     uint32 // of the batch, in bytes
}

// frameType says what a frame means. Another version of the protocol begins with another type.
type frameType uint8

const (
	frameHello   frameType = iota + 1 // The owner has version To.
	frameWelcome                      // The follower has version To. A batch is the commit that the owner lacks.
	frameCommit                       // The batch leads from version From to version To.
	frameBegin                        // A copy begins.
	framePiece                        // The batch belongs to the copy.
	frameEnd                          // The copy is complete, and has version To.
	frameFlush                        // The follower sends this back when it has applied all before it.
	frameRefuse                       // The follower sends this in the place of a welcome while its disk takes no writes.
)

// allocateMax is the most memory that a frame gets before its bytes have come.
const allocateMax = 4 << 20

var errProtocol = errors.New("the other replica has sent an unexpected frame")

func (f frame) write(w io.Writer) error {
	if f.batch != nil {
		f.Size = uint32(f.batch.Size())
	}
	if err := binary.Write(w, binary.BigEndian, f.head); err != nil || f.Size == 0 {
		return err
	}
	_, err := w.Write(f.batch.Bytes())
	return err
}

func readFrame(r io.Reader) (f frame, err error) {
	if err := binary.Read(r, binary.BigEndian, &f.head); err != nil {
		return f, err
	}
	if f.Size > store.MaxBatchBytes {
		return f, errProtocol
	}
	body := bytes.NewBuffer(make([]byte, 0, min(f.Size, allocateMax)+bytes.MinRead))
	if _, err := io.CopyN(body, r, int64(f.Size)); err != nil {
		return f, err
	}
	f.batch, err = store.ParseBatch(body.Bytes())
	return f, err
}

// expect reads a frame of one type.
func expect(r io.Reader, want frameType) (frame, error) {
	f, err := readFrame(r)
	if err == nil && f.Type != want {
		err = errProtocol
	}
	return f, err
}

// leads reports whether f is the commit between two versions.
func (f frame) leads(from, to store.Version) bool {
	return f.Type == frameCommit && f.From == from && f.To == to
}

package replica

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"

	"weir/internal/state/store"
)

// frame is a message of the replication protocol between a shard's owner and a follower, which here means its backup or
// a candidate. On the wire it is the header in big-endian order, followed by the batch of key-value changes.
//
// Each replica has a key-value store. The store's version identifies its content, and every commit advances it.
//
//  1. The owner opens a stream with a hello, and the follower responds with a welcome. Both state their store's version.
//  2. If either side is exactly one commit behind, and the other still has that commit in memory, the other sends it. If
//     the stores differ in any other way, the owner sends a full copy.
//  3. From then on, the owner sends each new commit.
//
// The owner ends every group of frames with a flush frame. The follower acknowledges the group by sending it back.
type frame struct {
	frameHeader
	batch *store.Batch // nil means empty
}

type frameHeader struct {
	Type     frameType
	Number   uint64        // in a hello, the owner's epoch; in a welcome, the ID of the follower's store
	From, To store.Version // versions of the store's content; the frame types below give their meaning
	Size     uint32        // of the batch, in bytes
}

// frameType is the kind of a frame. If a future release changes the protocol, it must open its streams with a type other
// than frameHello.
type frameType uint8

const (
	frameHello     frameType = iota + 1 // The owner has version To.
	frameWelcome                        // The follower has version To. If it is one commit ahead of the owner, the batch may hold that commit.
	frameCommit                         // The batch changes version From into version To.
	frameCopyBegin                      // A full copy of the store begins.
	frameCopyChunk                      // The batch is a part of the copy.
	frameCopyEnd                        // The copy is complete, and has version To.
	frameFlush                          // The follower echoes this frame once it has applied all earlier ones.
	frameReject                         // The follower sends this instead of a welcome while its disk accepts no writes.
)

// maxPreallocBytes is how much memory is allocated for a frame before its bytes have arrived.
const maxPreallocBytes = 4 << 20

var errProtocol = errors.New("the other replica has sent an unexpected frame")

func (f frame) writeTo(w io.Writer) error {
	if f.batch != nil {
		f.Size = uint32(f.batch.Size())
	}
	if err := binary.Write(w, binary.BigEndian, f.frameHeader); err != nil || f.Size == 0 {
		return err
	}
	_, err := w.Write(f.batch.Bytes())
	return err
}

func readFrame(r io.Reader) (f frame, err error) {
	if err := binary.Read(r, binary.BigEndian, &f.frameHeader); err != nil {
		return f, err
	}
	if f.Size > store.MaxBatchBytes {
		return f, errProtocol
	}
	body := bytes.NewBuffer(make([]byte, 0, min(f.Size, maxPreallocBytes)+bytes.MinRead))
	if _, err := io.CopyN(body, r, int64(f.Size)); err != nil {
		return f, err
	}
	f.batch, err = store.ParseBatch(body.Bytes())
	return f, err
}

// expectFrame reads a frame, and returns errProtocol unless it has the given type.
func expectFrame(r io.Reader, want frameType) (frame, error) {
	f, err := readFrame(r)
	if err == nil && f.Type != want {
		err = errProtocol
	}
	return f, err
}

// isCommitBetween reports whether f is the commit that changes version from into version to.
func (f frame) isCommitBetween(from, to store.Version) bool {
	return f.Type == frameCommit && f.From == from && f.To == to
}

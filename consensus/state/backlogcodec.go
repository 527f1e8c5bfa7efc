package state

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/zeebo/xxh3"
)

// The stored form of a Backlog, from rules 4 on. Numbers are little-endian.
//
//	backlog: count and sum of checksums (8 bytes each), then the jobs
//	job:     ticket, turn, accepted, at, timeout (8 each), priority, attempt, ends of ID, callback and document (4 each), flags (1), text
//
// From rules 5 on, a job with flagNonce has its nonce (4) before the text.

const (
	backlogHeadBytes = 2 * 8
	waitingHeadBytes = 5*8 + 5*4 + 1
	nonceBytes       = 4

	flagPartial = 1
	flagNonce   = 2
)

var (
	littleEndian = binary.LittleEndian

	errBacklogDamaged = errors.New("the backlog of jobs is damaged")
)

func (w *waiting) appendHead(b []byte) []byte {
	for _, n := range [...]uint64{w.ticket, w.turn, uint64(w.acceptedMS), uint64(w.atMS), uint64(w.timeoutMS)} {
		b = littleEndian.AppendUint64(b, n)
	}
	for _, n := range [...]uint32{uint32(w.priority), uint32(w.attempt), w.idEnd, w.callbackEnd, uint32(len(w.text))} {
		b = littleEndian.AppendUint32(b, n)
	}
	var flags byte
	if w.allowPartial {
		flags = flagPartial
	}
	if w.nonce == 0 {
		return append(b, flags)
	}
	return littleEndian.AppendUint32(append(b, flags|flagNonce), w.nonce)
}

// parseHead returns a job without its nonce and its text, and the length of the text.
func parseHead(b []byte) (w *waiting, size uint32, hasNonce bool) {
	return &waiting{
		ticket:       littleEndian.Uint64(b),
		turn:         littleEndian.Uint64(b[8:]),
		acceptedMS:   int64(littleEndian.Uint64(b[16:])),
		atMS:         int64(littleEndian.Uint64(b[24:])),
		timeoutMS:    int64(littleEndian.Uint64(b[32:])),
		priority:     int32(littleEndian.Uint32(b[40:])),
		attempt:      int32(littleEndian.Uint32(b[44:])),
		idEnd:        littleEndian.Uint32(b[48:]),
		callbackEnd:  littleEndian.Uint32(b[52:]),
		allowPartial: b[60]&flagPartial != 0,
	}, littleEndian.Uint32(b[56:]), b[60]&flagNonce != 0
}

func (w *waiting) encodedSize() int64 {
	size := waitingHeadBytes + int64(len(w.text))
	if w.nonce != 0 {
		size += nonceBytes
	}
	return size
}

func (w *waiting) checksum() uint64 {
	var head [waitingHeadBytes + nonceBytes]byte
	return xxh3.HashSeed(w.appendHead(head[:0]), xxh3.HashString(w.text))
}

// EncodedSize returns how many bytes WriteTo writes.
func (b *Backlog) EncodedSize() int64 { return backlogHeadBytes + b.encoded }

// WriteTo writes a backlog that is not nil, with one Write for each job.
func (b *Backlog) WriteTo(to io.Writer) (written int64, err error) {
	buf := littleEndian.AppendUint64(nil, uint64(b.Len()))
	buf = littleEndian.AppendUint64(buf, b.sum)
	write := func() bool {
		var n int
		n, err = to.Write(buf)
		written += int64(n)
		return err == nil
	}
	if write() {
		b.byAge.Ascend(func(w *waiting) bool {
			buf = append(w.appendHead(buf[:0]), w.text...)
			return write()
		})
	}
	return written, err
}

// ReadBacklog reads what WriteTo wrote, and no byte more. It verifies the checksums.
func ReadBacklog(r io.Reader) (*Backlog, error) { return readBacklog(r, nil) }

// readBacklog shares the jobs that known has too.
func readBacklog(r io.Reader, known *Backlog) (*Backlog, error) {
	var buf []byte
	read := func(n int) error {
		buf = slices.Grow(buf[:0], n)[:n]
		if _, err := io.ReadFull(r, buf); err != nil {
			return fmt.Errorf("read the backlog of jobs: %w", err)
		}
		return nil
	}
	if err := read(backlogHeadBytes); err != nil {
		return nil, err
	}
	count, sum := littleEndian.Uint64(buf), littleEndian.Uint64(buf[8:])
	b := newBacklog()
	for range count {
		if err := read(waitingHeadBytes); err != nil {
			return nil, err
		}
		w, size, hasNonce := parseHead(buf)
		if w.idEnd > w.callbackEnd || w.callbackEnd > size || size > EntryBytesMax || b.bytes > backlogsBytesMax {
			return nil, errBacklogDamaged
		}
		if hasNonce {
			err := read(nonceBytes)
			if err != nil {
				return nil, err
			}
			w.nonce = littleEndian.Uint32(buf)
		}
		if err := read(int(size)); err != nil {
			return nil, err
		}
		w.text = string(buf)
		if old := known.find(w.id()); old != nil && *old == *w {
			w = old
		}
		b.add(w)
	}
	if b.sum != sum || uint64(b.Len()) != count || b.byAge.Len() != b.Len() {
		return nil, errBacklogDamaged
	}
	return b, nil
}

// MarshalJSON returns the stored form in base64. That takes several times the backlog's memory, unlike WriteTo.
func (b *Backlog) MarshalJSON() ([]byte, error) {
	var stored bytes.Buffer
	if _, err := b.WriteTo(&stored); err != nil {
		return nil, err
	}
	return json.Marshal(stored.Bytes())
}

// UnmarshalJSON reads what MarshalJSON returned.
func (b *Backlog) UnmarshalJSON(text []byte) error {
	var stored []byte
	if err := json.Unmarshal(text, &stored); err != nil {
		return err
	}
	read, err := ReadBacklog(bytes.NewReader(stored))
	if err == nil {
		*b = *read
	}
	return err
}

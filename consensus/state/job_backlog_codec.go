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

// This file encodes a Backlog, the queue of waiting jobs, for snapshots and state transfers. The format exists from
// feature version 4 on. Integers are little-endian, and sizes are in bytes.
//
//	backlog: job count (8), sum of the job checksums (8), jobs
//	job:     enqueueSeq, readySeq, acceptedMS, notBeforeMS, timeoutMS (8 each),
//	         priority, attempt, end offsets of the ID, callback and document (4 each),
//	         flags (1), data
//
// enqueueSeq numbers the jobs in order of arrival. readySeq numbers them in the order in which they became due, and is 0
// while a job is scheduled for later. The data is the job's ID, its callback URL and its document, concatenated.
//
// From feature version 5 on, a job may have a nonce, a random number that identifies its submission. The job then has
// flagNonce, and the nonce (4) comes between the flags and the data.

const (
	backlogHeaderBytes = 2 * 8
	jobHeaderBytes     = 5*8 + 5*4 + 1
	nonceBytes         = 4

	flagAllowPartial = 1 // the job counts as done if it has a result, even if a branch of a fork has failed
	flagNonce        = 2 // a nonce follows the flags
)

var (
	littleEndian = binary.LittleEndian

	errBacklogCorrupt = errors.New("the backlog of jobs is damaged")
)

// appendHeader appends everything that precedes the job's data, including the nonce if there is one.
func (w *waitingJob) appendHeader(b []byte) []byte {
	for _, n := range [...]uint64{w.enqueueSeq, w.readySeq, uint64(w.acceptedMS), uint64(w.notBeforeMS), uint64(w.timeoutMS)} {
		b = littleEndian.AppendUint64(b, n)
	}
	for _, n := range [...]uint32{uint32(w.priority), uint32(w.attempt), w.idEnd, w.callbackEnd, uint32(len(w.data))} {
		b = littleEndian.AppendUint32(b, n)
	}
	var flags byte
	if w.allowPartial {
		flags = flagAllowPartial
	}
	if w.nonce == 0 {
		return append(b, flags)
	}
	return littleEndian.AppendUint32(append(b, flags|flagNonce), w.nonce)
}

// parseJobHeader decodes the first jobHeaderBytes of a job. The caller must still read the nonce and the data.
func parseJobHeader(b []byte) (w *waitingJob, dataLen uint32, hasNonce bool) {
	return &waitingJob{
		enqueueSeq:   littleEndian.Uint64(b),
		readySeq:     littleEndian.Uint64(b[8:]),
		acceptedMS:   int64(littleEndian.Uint64(b[16:])),
		notBeforeMS:  int64(littleEndian.Uint64(b[24:])),
		timeoutMS:    int64(littleEndian.Uint64(b[32:])),
		priority:     int32(littleEndian.Uint32(b[40:])),
		attempt:      int32(littleEndian.Uint32(b[44:])),
		idEnd:        littleEndian.Uint32(b[48:]),
		callbackEnd:  littleEndian.Uint32(b[52:]),
		allowPartial: b[60]&flagAllowPartial != 0,
	}, littleEndian.Uint32(b[56:]), b[60]&flagNonce != 0
}

func (w *waitingJob) encodedSize() int64 {
	size := jobHeaderBytes + int64(len(w.data))
	if w.nonce != 0 {
		size += nonceBytes
	}
	return size
}

func (w *waitingJob) checksum() uint64 {
	var header [jobHeaderBytes + nonceBytes]byte
	return xxh3.HashSeed(w.appendHeader(header[:0]), xxh3.HashString(w.data))
}

// EncodedSize returns the number of bytes that WriteTo writes.
func (b *Backlog) EncodedSize() int64 { return backlogHeaderBytes + b.encodedBytes }

// WriteTo encodes the backlog, which must not be nil. It calls Write once for each job, so dst should be buffered.
func (b *Backlog) WriteTo(dst io.Writer) (written int64, err error) {
	buf := littleEndian.AppendUint64(nil, uint64(b.Len()))
	buf = littleEndian.AppendUint64(buf, b.checksumSum)
	write := func() bool {
		var n int
		n, err = dst.Write(buf)
		written += int64(n)
		return err == nil
	}
	if write() {
		b.byAge.Ascend(func(w *waitingJob) bool {
			buf = append(w.appendHeader(buf[:0]), w.data...)
			return write()
		})
	}
	return written, err
}

// ReadBacklog decodes the output of WriteTo and verifies its checksums. It does not read past the end of the backlog.
func ReadBacklog(r io.Reader) (*Backlog, error) { return readBacklog(r, nil) }

// readBacklog implements ReadBacklog. To save memory, it reuses the jobs of previous, which may be nil, where they are
// identical to the decoded ones.
func readBacklog(r io.Reader, previous *Backlog) (*Backlog, error) {
	var buf []byte
	read := func(n int) error {
		buf = slices.Grow(buf[:0], n)[:n]
		if _, err := io.ReadFull(r, buf); err != nil {
			return fmt.Errorf("read the backlog of jobs: %w", err)
		}
		return nil
	}
	if err := read(backlogHeaderBytes); err != nil {
		return nil, err
	}
	count, sum := littleEndian.Uint64(buf), littleEndian.Uint64(buf[8:])
	b := newBacklog()
	for range count {
		if err := read(jobHeaderBytes); err != nil {
			return nil, err
		}
		w, dataLen, hasNonce := parseJobHeader(buf)
		// Check the lengths before allocating. No job is larger than the log entry that submitted it, and no backlog is larger
		// than the limit for all pipelines together.
		if w.idEnd > w.callbackEnd || w.callbackEnd > dataLen || dataLen > EntryBytesMax || b.totalBytes > maxTotalBacklogBytes {
			return nil, errBacklogCorrupt
		}
		if hasNonce {
			err := read(nonceBytes)
			if err != nil {
				return nil, err
			}
			w.nonce = littleEndian.Uint32(buf)
		}
		if err := read(int(dataLen)); err != nil {
			return nil, err
		}
		w.data = string(buf)
		if old := previous.find(w.id()); old != nil && *old == *w {
			w = old
		}
		b.add(w)
	}
	// b indexes the jobs twice, by ID and by age. If either index has fewer jobs than were read, some were duplicates.
	if b.checksumSum != sum || uint64(b.Len()) != count || b.byAge.Len() != b.Len() {
		return nil, errBacklogCorrupt
	}
	return b, nil
}

// MarshalJSON returns the binary encoding as a base64 string. Unlike WriteTo, it needs several times as much memory as
// the backlog itself.
func (b *Backlog) MarshalJSON() ([]byte, error) {
	var stored bytes.Buffer
	if _, err := b.WriteTo(&stored); err != nil {
		return nil, err
	}
	return json.Marshal(stored.Bytes())
}

// UnmarshalJSON decodes the output of MarshalJSON.
func (b *Backlog) UnmarshalJSON(text []byte) error {
	var stored []byte
	if err := json.Unmarshal(text, &stored); err != nil {
		return err
	}
	decoded, err := ReadBacklog(bytes.NewReader(stored))
	if err == nil {
		*b = *decoded
	}
	return err
}

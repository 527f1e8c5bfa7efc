package state

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/zeebo/xxh3"
)

// This file encodes JobIDs for snapshots and state transfers. JobIDs has a small entry, a pastJob, for each ended job
// whose full record has been discarded, so that a repeated submission is still recognized as a duplicate. The format
// exists from feature version 5 on. Integers are little-endian, and sizes are in bytes.
//
//	ids: job count (8), sum of the job checksums (8), jobs
//	job: idHash, acceptedMS, endedMS (8 each), docHash, nonce, attempt (4 each), state (1)
//
// idHash and docHash are hashes of the job's ID and document. nonce is a random number that identifies its submission, and
// attempt is the number of its last attempt. A job's state says whether it succeeded, failed, timed out or was canceled.
// It is an index into finalStates, the list of those four outcomes.

const (
	idsHeaderBytes = 2 * 8
	pastJobBytes   = 3*8 + 3*4 + 1
)

var errIDsCorrupt = errors.New("the remembered IDs of jobs are damaged")

func (p *pastJob) appendTo(b []byte) []byte {
	for _, n := range [...]uint64{p.idHash, uint64(p.acceptedMS), uint64(p.endedMS)} {
		b = littleEndian.AppendUint64(b, n)
	}
	for _, n := range [...]uint32{p.docHash, p.nonce, uint32(p.attempt)} {
		b = littleEndian.AppendUint32(b, n)
	}
	return append(b, p.state)
}

func parsePastJob(b []byte) *pastJob {
	return &pastJob{
		idHash:     littleEndian.Uint64(b),
		acceptedMS: int64(littleEndian.Uint64(b[8:])),
		endedMS:    int64(littleEndian.Uint64(b[16:])),
		docHash:    littleEndian.Uint32(b[24:]),
		nonce:      littleEndian.Uint32(b[28:]),
		attempt:    int32(littleEndian.Uint32(b[32:])),
		state:      b[36],
	}
}

func (p *pastJob) checksum() uint64 {
	var b [pastJobBytes]byte
	return xxh3.Hash(p.appendTo(b[:0]))
}

// EncodedSize returns the number of bytes that WriteTo writes.
func (ids *JobIDs) EncodedSize() int64 { return idsHeaderBytes + int64(ids.Len())*pastJobBytes }

// WriteTo encodes the IDs, which must not be nil. It calls Write once for each job, so dst should be buffered.
func (ids *JobIDs) WriteTo(dst io.Writer) (written int64, err error) {
	buf := littleEndian.AppendUint64(nil, uint64(ids.Len()))
	buf = littleEndian.AppendUint64(buf, ids.checksumSum)
	write := func() bool {
		var n int
		n, err = dst.Write(buf)
		written += int64(n)
		return err == nil
	}
	if write() {
		ids.byAge.Ascend(func(p *pastJob) bool {
			buf = p.appendTo(buf[:0])
			return write()
		})
	}
	return written, err
}

// readJobIDs decodes the output of WriteTo and verifies its checksums. It does not read past the end of the IDs.
func readJobIDs(r io.Reader) (*JobIDs, error) {
	buf := make([]byte, pastJobBytes)
	_, err := io.ReadFull(r, buf[:idsHeaderBytes])
	if err != nil {
		return nil, fmt.Errorf("read the IDs of jobs: %w", err)
	}
	count, sum := littleEndian.Uint64(buf), littleEndian.Uint64(buf[8:])
	if count > maxPastJobs {
		return nil, errIDsCorrupt
	}
	// Start with an empty set that can be modified. A nil *JobIDs is empty too, but read-only.
	ids := (*JobIDs)(nil).mutableCopy()
	for range count {
		_, err := io.ReadFull(r, buf)
		if err != nil {
			return nil, fmt.Errorf("read the IDs of jobs: %w", err)
		}
		p := parsePastJob(buf)
		if int(p.state) >= len(finalStates) {
			return nil, errIDsCorrupt
		}
		ids.add(p)
	}
	if ids.checksumSum != sum || uint64(ids.Len()) != count {
		return nil, errIDsCorrupt
	}
	return ids, nil
}

// MarshalJSON returns the binary encoding as a base64 string.
func (ids *JobIDs) MarshalJSON() ([]byte, error) {
	var stored bytes.Buffer
	_, _ = ids.WriteTo(&stored) // writing to a bytes.Buffer cannot fail
	return json.Marshal(stored.Bytes())
}

// UnmarshalJSON decodes the output of MarshalJSON.
func (ids *JobIDs) UnmarshalJSON(text []byte) error {
	var stored []byte
	err := json.Unmarshal(text, &stored)
	if err != nil {
		return err
	}
	decoded, err := readJobIDs(bytes.NewReader(stored))
	if err == nil {
		*ids = *decoded
	}
	return err
}

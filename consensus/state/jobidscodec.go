package state

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/zeebo/xxh3"
)

// The stored form of JobIDs, under rules 5. Numbers are little-endian.
//
//	ids: count and sum of checksums (8 bytes each), then the jobs
//	job: hash of the ID, accepted, ended (8 each), hash of the document, nonce, attempt (4 each), state (1)

const (
	idsHeadBytes = 2 * 8
	pastJobBytes = 3*8 + 3*4 + 1
)

var errIDsDamaged = errors.New("the remembered IDs of jobs are damaged")

func (p *pastJob) appendTo(b []byte) []byte {
	for _, n := range [...]uint64{p.key, uint64(p.acceptedMS), uint64(p.endedMS)} {
		b = littleEndian.AppendUint64(b, n)
	}
	for _, n := range [...]uint32{p.docHash, p.nonce, uint32(p.attempt)} {
		b = littleEndian.AppendUint32(b, n)
	}
	return append(b, p.state)
}

func parsePastJob(b []byte) *pastJob {
	return &pastJob{
		key:        littleEndian.Uint64(b),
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

// EncodedSize returns how many bytes WriteTo writes.
func (ids *JobIDs) EncodedSize() int64 { return idsHeadBytes + int64(ids.Len())*pastJobBytes }

// WriteTo writes IDs that are not nil, with one Write for each.
func (ids *JobIDs) WriteTo(to io.Writer) (written int64, err error) {
	buf := littleEndian.AppendUint64(nil, uint64(ids.Len()))
	buf = littleEndian.AppendUint64(buf, ids.sum)
	write := func() bool {
		var n int
		n, err = to.Write(buf)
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

// readJobIDs reads what WriteTo wrote, and no byte more. It verifies the checksums.
func readJobIDs(r io.Reader) (*JobIDs, error) {
	buf := make([]byte, pastJobBytes)
	_, err := io.ReadFull(r, buf[:idsHeadBytes])
	if err != nil {
		return nil, fmt.Errorf("read the IDs of jobs: %w", err)
	}
	count, sum := littleEndian.Uint64(buf), littleEndian.Uint64(buf[8:])
	if count > idsMax {
		return nil, errIDsDamaged
	}
	ids := (*JobIDs)(nil).edit()
	for range count {
		_, err := io.ReadFull(r, buf)
		if err != nil {
			return nil, fmt.Errorf("read the IDs of jobs: %w", err)
		}
		p := parsePastJob(buf)
		if int(p.state) >= len(endStates) {
			return nil, errIDsDamaged
		}
		ids.add(p)
	}
	if ids.sum != sum || uint64(ids.Len()) != count {
		return nil, errIDsDamaged
	}
	return ids, nil
}

// MarshalJSON returns the stored form in base64.
func (ids *JobIDs) MarshalJSON() ([]byte, error) {
	var stored bytes.Buffer
	_, _ = ids.WriteTo(&stored) // a buffer takes all
	return json.Marshal(stored.Bytes())
}

// UnmarshalJSON reads what MarshalJSON returned.
func (ids *JobIDs) UnmarshalJSON(text []byte) error {
	var stored []byte
	err := json.Unmarshal(text, &stored)
	if err != nil {
		return err
	}
	read, err := readJobIDs(bytes.NewReader(stored))
	if err == nil {
		*ids = *read
	}
	return err
}

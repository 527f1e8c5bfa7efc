// Package store holds what the sinks for external stores have in common: the encoding of record IDs, and the
// classification of errors.
package store

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"weir/stream"
)

// ResponseTimeout is how long a server may take to respond before its connection is considered dead and the sink retries
// the write on another one. It is longer than any supported server normally stalls. Roles that call an HTTP endpoint
// wait equally long.
const ResponseTimeout = 30 * time.Second

// NetworkCause returns the underlying cause of a network error, without the operation and the address.
func NetworkCause(err error) error {
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded) {
		return errors.New("no response in time")
	}
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return op.Err
	}
	if dns, ok := errors.AsType[*net.DNSError](err); ok {
		return dns
	}
	return err
}

// IDBytes is the size of an encoded record ID.
const IDBytes = 40

// AppendID appends the binary encoding of a record ID. Encoded IDs sort in the order of the records of their source.
func AppendID(b []byte, id stream.ID) []byte {
	// An ID has five parts. Source is a number that identifies the partition, Gen is its generation, and Seq is the
	// sequence number of the source record. Path tells apart the records that descend from that source record: it hashes the
	// roles that this one has passed, and which output of each it was. Sum is the checksum of the body.
	for _, part := range [...]uint64{id.Source, id.Gen, id.Seq, id.Path, id.Sum} {
		b = binary.BigEndian.AppendUint64(b, part)
	}
	return b
}

// ParseID decodes an ID that AppendID encoded.
func ParseID(b []byte) stream.ID {
	part := func(i int) uint64 { return binary.BigEndian.Uint64(b[8*i:]) }
	return stream.ID{Source: part(0), Gen: part(1), Seq: part(2), Path: part(3), Sum: part(4)}
}

// HexID returns an ID as 80 hex digits.
func HexID(id stream.ID) string { return hex.EncodeToString(AppendID(nil, id)) }

// HexSource returns the Source of an ID, the number that identifies a partition, as 16 hex digits.
func HexSource(source uint64) string { return fmt.Sprintf("%016x", source) }

// NoDedup can be embedded in a sink that stores no dedup set (stream.Seen), and so cannot recognize redelivered records
// after a restart.
type NoDedup struct{}

// Load is the method by which a stream.Sink returns its stored dedup set. There is none here, so Load returns nil.
func (NoDedup) Load(context.Context, uint64) ([]byte, error) { return nil, nil }

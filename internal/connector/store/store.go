// Package store holds what sinks share: the form in which they store IDs, and what an error of their store means.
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

// ResponseTimeout is how long a server may take to answer before the connection is taken for dead
// and the Write is tried on another: longer than any of them stalls by itself, and as long as an
// HTTP endpoint gets.
const ResponseTimeout = 30 * time.Second

// NetworkCause returns the cause of a network error, without the operation and the address.
func NetworkCause(err error) error {
	if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded) {
		return errors.New("no answer in time")
	}
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return op.Err
	}
	if dns, ok := errors.AsType[*net.DNSError](err); ok {
		return dns
	}
	return err
}

// IDBytes is the size of an ID as stores have it, in bytes.
const IDBytes = 40

// AppendID appends the ID in a form that sorts as the records of a source do.
func AppendID(b []byte, id stream.ID) []byte {
	for _, part := range [...]uint64{id.Source, id.Gen, id.Seq, id.Path, id.Sum} {
		b = binary.BigEndian.AppendUint64(b, part)
	}
	return b
}

// ParseID reads what appendID has written.
func ParseID(b []byte) stream.ID {
	part := func(i int) uint64 { return binary.BigEndian.Uint64(b[8*i:]) }
	return stream.ID{Source: part(0), Gen: part(1), Seq: part(2), Path: part(3), Sum: part(4)}
}

// HexID returns an ID as 80 hex digits.
func HexID(id stream.ID) string { return hex.EncodeToString(AppendID(nil, id)) }

// HexSource returns the number of a source as 16 hex digits.
func HexSource(source uint64) string { return fmt.Sprintf("%016x", source) }

// NoDedup is the part of a sink that does not remember what it has seen.
type NoDedup struct{}

// Load implements stream.Sink.
func (NoDedup) Load(context.Context, uint64) ([]byte, error) { return nil, nil }

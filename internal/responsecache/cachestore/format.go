package cachestore

import (
	"encoding/binary"
	"slices"
	"time"

	"weir/internal/base/varint"
	"weir/internal/exitcode"
	"weir/internal/responsecache"
	"weir/internal/state/store"
)

// This file has the keys and values of a store. DESIGN.md has a table of them.

const (
	formatVersion = "1"

	deciderBytes = 16
	// keyBytes is the length of a decider and the hash of a line.
	keyBytes = deciderBytes + len(responsecache.Key{})
)

// table is the first byte of a key.
type table byte

const (
	tableAnswers table = 'a'
	tableJournal table = 'j'
	tableRoles   table = 'r'
	tableVersion table = 'v'
)

func (t table) key(rest []byte) []byte { return slices.Concat([]byte{byte(t)}, rest) }

// checkFormat returns an error if a later release has written the store.
func checkFormat(s store.Store) error {
	version, found, err := s.Get(tableVersion.key(nil))
	if found && string(version) != formatVersion {
		return exitcode.Errorf(exitcode.Config, "the stored answers have format %.8q, which this release cannot read: upgrade weir", version)
	}
	return err
}

// rolePrefix begins the keys of the deciders that a role has used.
func rolePrefix(role string) []byte { return tableRoles.key(varint.AppendBytes(nil, role)) }

func deciderOf(roleKey []byte) []byte { return roleKey[len(roleKey)-deciderBytes:] }

// stamp returns the value of an answer that is stored now.
func stamp(now time.Time, text []byte) []byte {
	return append(binary.AppendUvarint(nil, uint64(now.UnixMilli())), text...)
}

// unstamp returns the answer in a value, and whether it has not expired.
func unstamp(value []byte, now time.Time, maxAge time.Duration) (text []byte, fresh bool) {
	r := varint.Reader{Rest: value}
	stored := time.UnixMilli(int64(r.Uvarint()))
	return r.Rest, !r.Short && (maxAge == 0 || now.Sub(stored) < maxAge)
}

// journalKey returns the start of a key in the journal. The numbers are a source, its generation and a record, or the first of these.
func journalKey(scope string, numbers ...uint64) []byte {
	key := varint.AppendBytes(nil, scope)
	for _, n := range numbers {
		key = binary.BigEndian.AppendUint64(key, n)
	}
	return key
}

func appendPiece(b []byte, p responsecache.Piece) []byte {
	b = binary.AppendUvarint(b, uint64(p.First))
	b = binary.AppendUvarint(b, uint64(p.Lines))
	return varint.AppendBytes(b, p.Outputs)
}

// parsePieces returns the pieces that b has, up to the first malformed one. They point into b.
func parsePieces(b []byte) []responsecache.Piece {
	var pieces []responsecache.Piece
	r := varint.Reader{Rest: b}
	for len(r.Rest) > 0 {
		first := r.Uvarint()
		lines := r.Uvarint()
		outputs := r.Bytes()
		if r.Short || max(first, lines) > responsecache.MaxResponseBytes {
			break
		}
		pieces = append(pieces, responsecache.Piece{First: int(first), Lines: int(lines), Outputs: outputs})
	}
	return pieces
}

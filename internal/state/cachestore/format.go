package cachestore

import (
	"encoding/binary"
	"slices"
	"time"

	"weir/internal/base/varint"
	"weir/internal/failure/exitcode"
	"weir/internal/formatversion"
	"weir/internal/responsecache"
	"weir/internal/state/store"
)

// This file defines the keys and values with which cached responses and output journals are stored in a key-value
// store. DESIGN.md has a table of them.

const (
	// digestBytes is the length of a role's digest, which is also called its fingerprint. That is a hash of everything
	// besides the input line that determines the role's response.
	digestBytes = 16
	// cacheKeyBytes is the length of a cache key: a role's digest followed by the hash of a line.
	cacheKeyBytes = digestBytes + len(responsecache.Key{})
)

// cacheKey is a cache key in a form that a map takes without an allocation.
type cacheKey [cacheKeyBytes]byte

// keyPrefix is the first byte of a key, and identifies the kind of entry.
type keyPrefix byte

const (
	prefixResponses keyPrefix = 'a' // cached responses
	prefixJournal   keyPrefix = 'j' // chunks of output journals
	prefixRoles     keyPrefix = 'r' // the digests that each role has had
	prefixMarked    keyPrefix = 't' // markUntypedNamespaces has run
	prefixVersion   keyPrefix = 'v' // formatversion.ResponseStore
)

func (p keyPrefix) key(rest []byte) []byte { return slices.Concat([]byte{byte(p)}, rest) }

// checkFormat returns an error if the store was written in the format of a later release.
func checkFormat(s store.Store) error {
	version, found, err := s.Get(prefixVersion.key(nil))
	if found && string(version) != formatversion.ResponseStore {
		return exitcode.Errorf(exitcode.Config, "the stored responses have format %.8q, which this release cannot read: upgrade weir", version)
	}
	return err
}

// roleKeyPrefix returns the common prefix of the keys that list a role's digests. Each such key ends with one digest.
func roleKeyPrefix(role string) []byte { return prefixRoles.key(varint.AppendBytes(nil, role)) }

// digestOfRoleKey returns the digest at the end of a key that starts with a roleKeyPrefix.
func digestOfRoleKey(roleKey []byte) []byte { return roleKey[len(roleKey)-digestBytes:] }

// appendResponse appends the stored value for a response: the time now, followed by text.
func appendResponse(b []byte, now time.Time, text []byte) []byte {
	return append(binary.AppendUvarint(b, uint64(now.UnixMilli())), text...)
}

// decodeResponse returns the response in a stored value, and whether it is still unexpired.
func decodeResponse(value []byte, now time.Time, maxAge time.Duration) (text []byte, fresh bool) {
	r := varint.Reader{Rest: value}
	storedAt := time.UnixMilli(int64(r.Uvarint()))
	return r.Rest, !r.Short && (maxAge == 0 || now.Sub(storedAt) < maxAge) // Short means that the value was truncated
}

// journalKey returns a prefix of journal keys. scope is the pipeline's name, or "" if the store belongs to one run of a
// CLI command, and so has only one pipeline. numbers are the leading fields of a record's ID, starting with the ID of its
// tap's partition and that partition's generation.
func journalKey(scope string, numbers ...uint64) []byte {
	key := varint.AppendBytes(nil, scope)
	for _, n := range numbers {
		key = binary.BigEndian.AppendUint64(key, n)
	}
	return key
}

// appendChunk encodes a journal chunk (responsecache.Piece): the outputs for some adjacent lines of a record.
func appendChunk(b []byte, chunk responsecache.Piece) []byte {
	b = binary.AppendUvarint(b, uint64(chunk.First))
	b = binary.AppendUvarint(b, uint64(chunk.Lines))
	return varint.AppendBytes(b, chunk.Outputs)
}

// parseChunks decodes the chunks in b, up to the first malformed one. They point into b.
func parseChunks(b []byte) []responsecache.Piece {
	var chunks []responsecache.Piece
	r := varint.Reader{Rest: b}
	for len(r.Rest) > 0 {
		first := r.Uvarint()
		lines := r.Uvarint()
		outputs := r.Bytes()
		if r.Short || max(first, lines) > responsecache.MaxResponseBytes { // the chunk is truncated, or its line numbers are implausibly large
			break
		}
		chunks = append(chunks, responsecache.Piece{First: int(first), Lines: int(lines), Outputs: outputs})
	}
	return chunks
}

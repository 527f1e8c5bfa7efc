package s3

// A sink that writes numbered objects must not store a record again after a restart. So it saves the updates to its
// dedup set in the user metadata of each object. An update is a stream.Seen, and belongs to one source (the reader of
// one tap partition). This file has the encoding, and does no I/O. The metadata is the base64 of:
//
//	hash of the role (8 bytes), then for each entry: source (8), length (2), that many bytes of stream.Seen
//
// An entry lists only records that are stored, so any subset of the entries is still correct. Omitting an entry may
// cause duplicates, but never loses data.
//
// An update consists of pages, which are bitmaps of sequence numbers. Most pages list the IDs of stored records. Result
// pages instead list the source records for which all outputs, their result, are stored.

import (
	"encoding/base64"
	"encoding/binary"
	"math/bits"
	"slices"

	"github.com/zeebo/xxh3"
)

const (
	dedupMetadataKey = "Weir-Seen"
	// maxDedupMetadataBytes is the limit before base64 encoding. Together with the random token that identifies an upload,
	// the result fits into the 2 KB of user metadata that S3 allows.
	maxDedupMetadataBytes = 1440
	// maxObjectsToRecover is the number of newest objects whose metadata a sink reads when it starts. A tap's checkpoint is
	// rarely older than those.
	maxObjectsToRecover   = 32
	dedupEntryHeaderBytes = 8 + 2
)

// dedupMetadata encodes and decodes the dedup metadata of one role.
type dedupMetadata struct {
	roleHash uint64
	loaded   map[uint64][]byte // dedup sets that load has collected, by source
}

func newDedupMetadata(role string) dedupMetadata {
	return dedupMetadata{xxh3.HashString(role), make(map[uint64][]byte)}
}

// encode returns the metadata for an object, or "" if nothing fits. writes are the calls of the sink's Write whose
// records are all stored once that object is. If space is short, encode keeps only the record IDs, and drops the result
// pages. The IDs usually suffice, since most redelivered records are unchanged.
func (d dedupMetadata) encode(writes []pendingWrite) string {
	meta, complete := d.encodeEntries(writes, func(seen []byte) []byte { return seen })
	if !complete {
		meta, _ = d.encodeEntries(writes, stripResultPages)
	}
	return meta
}

// encodeEntries encodes the dedup update of each Write, newest first, after passing it through filter. It reports
// whether all of them fit.
func (d dedupMetadata) encodeEntries(writes []pendingWrite, filter func(seen []byte) []byte) (meta string, complete bool) {
	complete = true
	b := binary.BigEndian.AppendUint64(nil, d.roleHash)
	hasSnapshot := make(map[uint64]bool) // by source: a newer entry is a snapshot, which replaces all older ones
	for _, w := range slices.Backward(writes) {
		if hasSnapshot[w.dedupUpdate.Source] {
			continue
		}
		entry := filter(w.dedupUpdate.Bytes)
		if len(b)+dedupEntryHeaderBytes+len(entry) > maxDedupMetadataBytes {
			complete = false
			continue
		}
		hasSnapshot[w.dedupUpdate.Source] = w.dedupUpdate.Whole // Whole: the update is a complete snapshot
		b = binary.BigEndian.AppendUint64(b, w.dedupUpdate.Source)
		b = binary.BigEndian.AppendUint16(b, uint16(len(entry)))
		b = append(b, entry...)
	}
	if len(hasSnapshot) == 0 {
		return "", complete
	}
	return base64.RawURLEncoding.EncodeToString(b), complete
}

// These constants belong to the encoding of stream.Seen, which stream/dedup_set.go describes. It is part of stored
// objects, so it does not change. An update starts with a version byte and a 4-byte length. Each of its pages is a
// bitmap of 64 sequence numbers. A page starts with an 8-byte path, which is not a file path, but the part of a record's
// ID that tells the outputs of one source record apart.
const (
	seenVersion      = 1
	seenHeaderBytes  = 1 + 4
	resultPathPrefix = "rslt" // starts the path of each result page
)

// stripResultPages returns one encoded update of a dedup set without its result pages. Those only serve to drop the
// outputs of a source record that is processed again, if they differ from the first ones. Bytes in an unknown format are
// returned unchanged.
func stripResultPages(update []byte) []byte {
	if len(update) < seenHeaderBytes || update[0] != seenVersion {
		return update
	}
	out := slices.Clone(update[:seenHeaderBytes])
	// Each iteration handles one generation: its ID and low-water mark, the number of its pages, and the pages.
	for rest := update[seenHeaderBytes:]; len(rest) > 0; {
		headerLen := uint64AndVarintLen(rest)
		count, size := binary.Uvarint(rest[headerLen:])
		if headerLen == 0 || size <= 0 {
			return update
		}
		out = append(out, rest[:headerLen]...)
		rest = rest[headerLen+size:]
		var kept [][]byte
		for range count {
			page := firstPage(rest)
			if page == nil {
				return update
			}
			if string(page[:len(resultPathPrefix)]) != resultPathPrefix {
				kept = append(kept, page)
			}
			rest = rest[len(page):]
		}
		out = binary.AppendUvarint(out, uint64(len(kept)))
		out = append(out, slices.Concat(kept...)...)
	}
	binary.BigEndian.PutUint32(out[1:], uint32(len(out)-seenHeaderBytes))
	return out
}

// firstPage returns the page at the start of b, or nil if it is truncated. A page consists of an 8-byte path, a
// varint, a 64-bit bitmap, and 4 bytes for each bit that is set.
func firstPage(b []byte) []byte {
	headerLen := uint64AndVarintLen(b)
	if headerLen == 0 || len(b) < headerLen+8 {
		return nil
	}
	size := headerLen + 8 + 4*bits.OnesCount64(binary.BigEndian.Uint64(b[headerLen:]))
	if len(b) < size {
		return nil
	}
	return b[:size]
}

// uint64AndVarintLen returns the length of the uint64 and the varint at the start of b, or 0 if they are truncated.
func uint64AndVarintLen(b []byte) int {
	_, size := binary.Uvarint(b[min(8, len(b)):])
	if size <= 0 {
		return 0
	}
	return 8 + size
}

// load adds the entries in an object's metadata to loaded. It ignores metadata that another role has written.
func (d dedupMetadata) load(meta string) {
	b, err := base64.RawURLEncoding.DecodeString(meta)
	if err != nil || len(b) < 8 || binary.BigEndian.Uint64(b) != d.roleHash {
		return
	}
	for b = b[8:]; len(b) >= dedupEntryHeaderBytes; {
		source, end := binary.BigEndian.Uint64(b), dedupEntryHeaderBytes+int(binary.BigEndian.Uint16(b[8:]))
		if end > len(b) {
			return
		}
		d.loaded[source] = append(d.loaded[source], b[dedupEntryHeaderBytes:end]...)
		b = b[end:]
	}
}

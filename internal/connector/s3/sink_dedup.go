package s3

// If its key template has {n}, the S3 sink collects many records in each of a series of numbered objects. It must not
// store a record again after a restart, so it saves the updates to its dedup set in the user metadata of each object. An
// update is a stream.Seen, and belongs to one source (the reader of one tap partition). This file has the encoding, and
// does no I/O. The metadata is the base64 of:
//
//	hash of the role (8 bytes), then for each entry: source (8), length (2), that many bytes of stream.Seen
//
// An entry lists only records that are stored, so any subset of the entries is still correct. Omitting an entry may
// cause duplicates, but never loses data.
//
// An update consists of pages, which are bitmaps of sequence numbers. Most pages list the IDs of stored records. The
// others are result pages. The result of a source record is the set of all outputs that descend from it, and a result
// page lists the source records whose result is completely stored.

import (
	"encoding/base64"
	"encoding/binary"
	"math/bits"
	"slices"

	"github.com/zeebo/xxh3"
)

const (
	dedupMetadataKey = "Weir-Seen"
	// maxDedupMetadataBytes is the limit before base64 encoding. Together with the token of an upload and its owner mark,
	// the result fits into the 2 KB of user metadata that S3 allows.
	maxDedupMetadataBytes = 1440
	// maxObjectsToRecover is the number of newest objects whose metadata a sink reads when it starts. Only records after a
	// tap's checkpoint are delivered again, and those are rarely in older objects.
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

// encode returns the metadata for an object, or "" if nothing fits. writes has an element for each call of the sink's
// Write that this object completes, which means that none of the call's records is left for a later object.
//
// If space is short, encode drops the result pages, and keeps the pages of record IDs. Those suffice to recognize a record
// that is redelivered unchanged, which is the usual case.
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

// These constants belong to the encoding of stream.Seen, which stream/internal/dedup describes. That encoding is part of
// stored objects, so it does not change. An update starts with a version byte and a 4-byte length.
//
// Each page covers 64 sequence numbers of one ID path. The ID path is the 8-byte hash in a record's ID that tells the
// outputs of one source record apart. Result pages use reserved ID paths.
const (
	seenVersion      = 1
	seenHeaderBytes  = 1 + 4
	resultPathPrefix = "rslt" // starts the ID path of each result page
)

// stripResultPages returns one encoded update of a dedup set without its result pages. Those matter only if a source
// record is processed again and yields different outputs, whose IDs the sink would not recognize as duplicates. Bytes in
// an unknown format are returned unchanged.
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

// firstPage returns the page at the start of b, or nil if it is truncated. A page consists of an 8-byte ID path, a varint
// that locates its sequence numbers, a 64-bit bitmap, and a 4-byte hash of the record's body for each bit that is set.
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

// Package readhistory encodes which files the earlier generations of a partition have read, and how far.
//
// The encoded History is stored in the Raft log, which truncates a long one. A LocalStore keeps complete copies on the node that
// wrote them, and History.FindFilesWithLostEntries lets any other node reconstruct what was lost.
package readhistory

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"

	"weir/internal/base/varint"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/text"
)

// History records which files the earlier generations of a partition have read, and how far. It lets a later run
// read only new files, and the new ends of files that have grown.
//
// The encoded history is stored in the Raft log, which truncates it if space is short. The encoding is designed so that
// a prefix can still be decoded, and has a summary of the entries that were lost. With LostEntries and
// OldestUnreadCtime, a later run can then try to work out which of the files without an entry were already read.
type History struct {
	Files             map[uint64]filepos.Entry // by path hash
	OldestUnreadCtime int64                    // ctime of the oldest file that remains to be read; 0 if there is none
	LostEntries       *lostEntrySummary        // nil if no entry is missing
	Departed          filepos.DepartedList     // what was read of the files that have recently disappeared or been replaced
}

// lostEntrySummary summarizes the entries that were lost when an encoded history was truncated.
type lostEntrySummary struct {
	digest   uint64 // sum of the hashes of their fingerprints, to verify a guess at which files they were
	maxCtime int64  // upper bound on their ctimes
}

// Covers reports whether the file with fingerprint fp was read to its end, and has not changed since.
func (h History) Covers(fp filepos.Fingerprint) bool {
	return h.Files[fp.PathHash].Fingerprint == fp
}

const (
	// Format is the first byte of an encoded History. This format is for taps that read a fixed set of files
	// in one pass. Taps that follow growing log files use other formats, which have other first bytes.
	Format = 1
	// historyIDEnd is the offset after the format byte and the ID, which is a hash of all that follows.
	historyIDEnd = 1 + 8
	// historyHeaderBytes is the size of the header: the format byte, the ID, and the sum of the hashes of all fingerprints.
	// Subtracting the entries that survive a truncation from that sum gives lostEntrySummary.digest.
	historyHeaderBytes = historyIDEnd + 8
	// entryFixedBytes is the size of an entry's PathHash, StatHash, crc and RotationIdentity.
	entryFixedBytes = 8 + 4*4
	// overlapEntryBytes is the size of a path hash with its EventOverlap. These pairs follow all entries, where older
	// releases ignore them.
	overlapEntryBytes = 8 + 2*4
)

// historyID returns the ID of an encoded history, and whether the history is complete.
func historyID(b []byte) (id uint64, intact bool) {
	if len(b) < historyIDEnd {
		return 0, len(b) == 0
	}
	id = binary.LittleEndian.Uint64(b[1:])
	return id, id == filepos.Hash64(b[historyIDEnd:])
}

// Encode serializes the history with the most recently changed file first. Truncation therefore loses the entries of
// the files that are least likely to change.
func (h History) Encode() []byte {
	entries := slices.SortedFunc(maps.Values(h.Files), func(a, b filepos.Entry) int {
		return cmp.Or(cmp.Compare(b.Ctime, a.Ctime), cmp.Compare(a.PathHash, b.PathHash))
	})
	ctime, digest := int64(0), uint64(0)
	for _, e := range entries {
		ctime, digest = max(ctime, e.Ctime), digest+e.Hash()
	}
	b := binary.LittleEndian.AppendUint64(make([]byte, historyIDEnd), digest)
	for _, n := range []int64{h.OldestUnreadCtime, int64(len(entries)), ctime} {
		b = binary.AppendUvarint(b, uint64(n))
	}
	for _, e := range entries {
		b = binary.AppendUvarint(b, uint64(ctime-e.Ctime))
		b = binary.AppendUvarint(b, uint64(e.Size))
		b = binary.LittleEndian.AppendUint64(b, e.PathHash)
		for _, n := range []uint32{e.StatHash, e.CRC, e.InodeHash, e.LogPathHash} {
			b = binary.LittleEndian.AppendUint32(b, n)
		}
		ctime = e.Ctime
	}
	for _, e := range entries {
		if e.EventOverlap != (text.ConsumedAhead{}) {
			b = filepos.AppendEventOverlap(binary.LittleEndian.AppendUint64(b, e.PathHash), e.EventOverlap)
		}
	}
	// The departed files come last. An overlap entry of all zeros marks their start, because no path hashes to 0.
	if len(h.Departed) > 0 {
		b = h.Departed.Append(append(b, make([]byte, overlapEntryBytes)...))
	}
	b[0] = Format
	binary.LittleEndian.PutUint64(b[1:], filepos.Hash64(b[historyIDEnd:]))
	return b
}

var errBadHistory = errors.New("the list of files that were read is damaged, or was written by a newer weir")

// Decode is the inverse of History.encode. It also accepts a prefix, and then sets History.LostEntries.
func Decode(b []byte) (History, error) {
	h := History{Files: make(map[uint64]filepos.Entry)}
	if len(b) == 0 {
		return h, nil
	}
	if b[0] != Format || len(b) < historyHeaderBytes {
		return h, errBadHistory
	}
	digest := binary.LittleEndian.Uint64(b[historyIDEnd:])
	r := varint.Reader{Rest: b[historyHeaderBytes:]}
	h.OldestUnreadCtime = int64(r.Uvarint())
	count, ctime := int64(r.Uvarint()), int64(r.Uvarint())
	// r.Short is set if a read has run past the end of the input.
	if r.Short {
		return h, errBadHistory
	}
	for range count {
		ctimeDelta, size := int64(r.Uvarint()), int64(r.Uvarint())
		if b = r.Rest; len(b) < entryFixedBytes {
			h.LostEntries = &lostEntrySummary{digest, ctime}
			break
		}
		ctime -= ctimeDelta
		uint32At := func(i int) uint32 { return binary.LittleEndian.Uint32(b[8+4*i:]) }
		fp := filepos.Fingerprint{PathHash: binary.LittleEndian.Uint64(b), Ctime: ctime, StatHash: uint32At(0)}
		h.Files[fp.PathHash] = filepos.Entry{Fingerprint: fp, Size: size, CRC: uint32At(1),
			RotationIdentity: filepos.RotationIdentity{InodeHash: uint32At(2), LogPathHash: uint32At(3)}}
		r.Rest, digest = b[entryFixedBytes:], digest-fp.Hash()
	}
	for b = r.Rest; h.LostEntries == nil && len(b) >= overlapEntryBytes; b = b[overlapEntryBytes:] {
		if binary.LittleEndian.Uint64(b) == 0 {
			h.Departed = filepos.DecodeDeparted(b[overlapEntryBytes:])
			break
		}
		if e, known := h.Files[binary.LittleEndian.Uint64(b)]; known {
			e.EventOverlap = filepos.DecodeEventOverlap(b[8:])
			h.Files[e.PathHash] = e
		}
	}
	return h, nil
}

// AddWithoutPath stores e under a key that is not the hash of any path. The next pass finds no file for that key, and so
// treats e like the entry of a renamed file: it searches for the file, and stores the entry under the file's new path.
func (h History) AddWithoutPath(e filepos.Entry) {
	e.PathHash = filepos.Hash64(fmt.Append(nil, e.FileIdentity()))
	h.Files[e.PathHash] = e
}

// MayHaveLostEntry reports whether f, which has no entry in the history, may nevertheless have been read. The Raft log
// truncates a long history, and only the newest ctime of the entries that were cut off is known. f may be one of those
// if it is no newer than that, and is older than every file that is known to be unread.
func (h History) MayHaveLostEntry(f filelist.File) bool {
	return h.LostEntries != nil && f.Ctime <= h.LostEntries.maxCtime && (h.OldestUnreadCtime == 0 || f.Ctime < h.OldestUnreadCtime)
}

package follow

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"

	"weir/internal/base/varint"
	"weir/internal/connector/file/read/filepos"
	"weir/stream"
)

// This file defines how taps with the key "follow", which read files as they grow, store their progress: the offset of
// each followed file, and the offset store that holds all of them. Such a tap follows either a single path, or all paths
// that match a glob. The file does no I/O.
//
// The store remembers files that are no longer being read in two ways:
//
//   - A file is retired when a tap that follows a glob has stopped reading it. Its Offset is kept for a while, so
//     that reading can continue there if the file reappears under a rotated name that the glob matches.
//   - A file has departed when it is no longer at its followed path, as after a rotation. A bounded list records what
//     was read of such files, so that a tap whose paths have been edited does not read them again.

// FileOffset records how far one followed file has been read, and how to recognize that file later.
type FileOffset struct {
	filepos.Position       // the inode, the byte offset, and checksums of the text before that offset
	birthTime        int64 // see FileID
	// prefixChecksum covers the first bytes of the file. A copy of the file may end before the offset, so that the checksums
	// in Position cannot be compared. It can still be recognized by this one.
	prefixChecksum filepos.HeadChecksum
	// RetiredAt is when the file was retired, in Unix seconds, or 0 while the file is being read.
	RetiredAt int64
}

func (o *FileOffset) id() filepos.FileID {
	return filepos.FileID{Inode: o.Inode, BirthTime: o.birthTime}
}

// Append appends the offset to b. An encoded Position normally ends with a file name. A Offset has no name,
// and stores its other fields in that space, so that it can still be decoded as a Position.
func (o *FileOffset) Append(b []byte) []byte {
	b = o.Position.Append(b)
	for _, n := range []int64{o.birthTime, o.prefixChecksum.End, int64(o.prefixChecksum.CRC), o.RetiredAt} {
		b = binary.AppendUvarint(b, uint64(n))
	}
	return b
}

// decodeFileOffset is the inverse of Offset.appendTo. It also accepts a Position without the additional fields.
func decodeFileOffset(entry string) (FileOffset, error) {
	offset, _, err := cutFileOffset(entry)
	return offset, err
}

// cutFileOffset is decodeFileOffset, and also returns the bytes that follow the offset.
func cutFileOffset(entry string) (offset FileOffset, rest []byte, err error) {
	pos, err := filepos.Decode(stream.Position(entry))
	// The additional fields are stored in place of the file name; see appendTo.
	r := varint.Reader{Rest: []byte(pos.Name)}
	pos.Name = ""
	offset = FileOffset{Position: pos, birthTime: int64(r.Uvarint())}
	offset.prefixChecksum = filepos.HeadChecksum{End: int64(min(r.Uvarint(), prefixChecksumBytes)), CRC: uint32(r.Uvarint())}
	offset.RetiredAt = int64(r.Uvarint())
	return offset, r.Rest, err
}

// keyValueList is an encoded list of keys and values, each prefixed with its length.
type keyValueList []byte

func (l *keyValueList) add(key string, value []byte) {
	*l = varint.AppendBytes(varint.AppendBytes(*l, key), value)
}

// has reports whether the list contains key.
func (l keyValueList) has(key string) bool {
	for other := range l.all {
		if string(other) == key {
			return true
		}
	}
	return false
}

// all iterates over the pairs, and stops at an incomplete one.
func (l keyValueList) all(yield func(key, value []byte) bool) {
	for r := (varint.Reader{Rest: l}); len(r.Rest) > 0; {
		key, value := r.Bytes(), r.Bytes()
		// Short means that the input ended too early.
		if r.Short || !yield(key, value) {
			return
		}
	}
}

// recordSerial identifies a record that a following tap has sent and written to its journal, by the record's generation
// and its number in that generation. Every position of such a tap ends with one.
type recordSerial struct {
	generationID uint64 // chosen at random; 0 if unknown
	count        uint64 // number of the generation's records up to and including this one
}

const serialBytes = 2 * 8

func (s recordSerial) appendTo(b []byte) []byte {
	return binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(b, s.generationID), s.count)
}

// decodeSerial decodes the end of a position that is known to have a serial.
func decodeSerial(position []byte) recordSerial {
	position = position[len(position)-serialBytes:]
	return recordSerial{binary.LittleEndian.Uint64(position), binary.LittleEndian.Uint64(position[8:])}
}

// An encoded OffsetStore starts with one of these bytes.
const (
	// FormatFileAcked is followed by a position in a single file. Everything before that position is acked.
	FormatFileAcked = 'b'
	// formatFileUnacked is also followed by a position, but nothing is acked. The position only identifies the file in
	// which reading started.
	formatFileUnacked = 'w'
	// FormatGlob is followed by a serial and the deflated entries of the store. A tap that follows a glob uses this format
	// for its positions too, which consist of only this byte and a serial.
	FormatGlob = 'g'
)

// The key of an OffsetStore entry is normally a followed path, and its value that file's Offset. These keys are
// special.
const (
	keySingleFile = "" // the Offset of a tap that follows a single path
	// keyTrackedSince holds a time, in Unix nanoseconds as a uvarint. A tap that follows a glob may have forgotten files that
	// were written before that time.
	keyTrackedSince = "\x00h"
	keyRetired      = "\x00r" // prefix, followed by a FileID: the Offset of a retired file
	// keyDeparted holds the list of departed files. A new value for this key does not replace the list, but is added to it.
	keyDeparted = "\x00g"
)

// maxOffsetStoreBytes limits the inflated size of the entries. It allows for maxFollowedFiles paths of 4 KiB, and as
// many retired files.
const maxOffsetStoreBytes = 64 << 20

// entriesPerDeflatePart is the average number of entries that are compressed together, into about 2 KB.
const entriesPerDeflatePart = 61

// OffsetStore holds the offsets of all followed files as of one record. Each record carries the changes that it makes
// to the entries, and the reader applies them when the record is acked. The encoded store serves as the tap's read
// history, from which the next generation starts.
type OffsetStore struct {
	recordSerial      // the last record that was applied
	format       byte // first byte of the encoding; 0 if nothing was stored
	entries      map[string]string
	truncated    bool // entries are missing, because the Raft log limits the size of a read history
}

// apply advances the store past the next record, which carries changes. An empty value deletes its key.
func (s *OffsetStore) apply(changes keyValueList) {
	s.count++
	if s.format == formatFileUnacked {
		s.format = FormatFileAcked
	}
	for key, value := range changes.all {
		switch {
		case len(value) == 0:
			delete(s.entries, string(key))
		case string(key) == keyDeparted && s.entries[keyDeparted] != "":
			s.AddDeparted(filepos.DecodeDeparted(value)...)
		default:
			s.entries[string(key)] = string(value)
		}
	}
}

// Departed returns the files that are no longer at their followed path.
func (s OffsetStore) Departed() filepos.DepartedList {
	return filepos.DecodeDeparted([]byte(s.entries[keyDeparted]))
}

// AddDeparted records files that are no longer at their followed path.
func (s OffsetStore) AddDeparted(files ...filepos.Departed) {
	if departed := s.Departed().WithFiles(filepos.MaxDeparted, files...); len(departed) > 0 {
		s.entries[keyDeparted] = string(departed.Append(nil))
	}
}

func (s OffsetStore) clone() OffsetStore {
	s.entries = maps.Clone(s.entries)
	return s
}

// encode serializes the store in its format. ../../DESIGN.md describes the layouts.
func (s OffsetStore) encode() []byte {
	if s.format != FormatGlob {
		encoded := append([]byte{s.format}, s.entries[keySingleFile]...)
		if departed := s.entries[keyDeparted]; departed != "" {
			// An entry may be just a Position, which ends with a file name of any length, so a decoder could not tell where the
			// list begins. Re-encode it as a Offset, which has a fixed number of fields.
			offset, _ := decodeFileOffset(s.entries[keySingleFile])
			encoded = append(offset.Append(encoded[:1]), departed...)
		}
		return s.recordSerial.appendTo(encoded)
	}
	buf := bytes.NewBuffer(s.recordSerial.appendTo([]byte{FormatGlob}))
	w, _ := flate.NewWriter(buf, flate.BestSpeed) // The level is valid, and writing to a buffer cannot fail.
	var entry keyValueList
	for _, key := range slices.Sorted(maps.Keys(s.entries)) {
		entry = entry[:0]
		entry.add(key, []byte(s.entries[key]))
		_, _ = w.Write(entry)
		// Restart the compression after certain keys, like gzip --rsyncable. A new offset then changes only a small part of
		// the result, which is still one deflate stream. The special keys with long values get a part of their own.
		if filepos.HashPath(key)%entriesPerDeflatePart == 0 || key == keyDeparted || key == keyUnfollowableFiles {
			_ = w.Flush()
			w.Reset(buf)
		}
	}
	_ = w.Close()
	return buf.Bytes()
}

// decodeOffsetStore decodes as much of an encoded store as it can. Files whose entries are missing are read again.
func decodeOffsetStore(encoded []byte) OffsetStore {
	store := OffsetStore{entries: make(map[string]string)}
	if len(encoded) < 1+serialBytes {
		return store
	}
	switch format, rest := encoded[0], encoded[1:]; format {
	case FormatGlob:
		all, err := io.ReadAll(io.LimitReader(flate.NewReader(bytes.NewReader(rest[serialBytes:])), maxOffsetStoreBytes))
		store.apply(all) // Insert the entries as changes to the empty store.
		store.format = format
		store.recordSerial = decodeSerial(rest[:serialBytes])
		store.truncated = err != nil
	case FormatFileAcked, formatFileUnacked:
		store.format = format
		// Decode takes all trailing bytes as the file name, so a serial shows up as a name of at least serialBytes. The
		// positions of release 0.3.0 have no serial.
		if pos, err := filepos.Decode(rest); err != nil || len(pos.Name) >= serialBytes {
			store.recordSerial = decodeSerial(rest)
			rest = rest[:len(rest)-serialBytes]
		}
		if _, departed, _ := cutFileOffset(string(rest)); len(departed) >= filepos.DepartedFileBytes {
			store.entries[keyDeparted] = string(departed)
			rest = rest[:len(rest)-len(departed)]
		}
		store.entries[keySingleFile] = string(rest)
	}
	return store
}

// AsDeparted describes as departed the file that a follower has read up to o. pathHash is the hash of the followed path.
func (o *FileOffset) AsDeparted(pathHash uint64) filepos.Departed {
	return filepos.Departed{Size: o.Offset, NoticedAt: time.Now().UnixNano(), TrailingSum: o.TrailingSum, InodeHash: o.id().Hash(), PathHash: uint32(pathHash)}
}

// retiredKey returns the key under which the file's offset is stored in the tap's read history once it is retired.
func retiredKey(id filepos.FileID) string {
	return fmt.Sprintf("%s%x.%x", keyRetired, id.Inode, id.BirthTime)
}

package s3

// What a series of objects has seen, in the metadata of each object. Pure.
//
//	base64 of: a hash of the role (8 bytes), then for each source: its number (8), a length (2), that many bytes of stream.Seen
//
// Each part says only what is stored, so any choice of them is true. A part that is left out costs duplicates, and loses nothing.

import (
	"encoding/base64"
	"encoding/binary"
	"math/bits"
	"slices"

	"github.com/zeebo/xxh3"
)

const (
	metaSeen = "Weir-Seen"
	// objectSeenMax fits, in base64 and beside the token, into the 2 KB of metadata that S3 takes.
	objectSeenMax = 1440
	// objectsRecalled is of how many objects a sink reads the metadata when it starts. The checkpoint of a tap is seldom further behind.
	objectsRecalled = 32
	seenPartHead    = 8 + 2
)

// objectsSeen codes and decodes the metadata of one role.
type objectsSeen struct {
	role   uint64
	loaded map[uint64][]byte // by source
}

func newObjectsSeen(role string) objectsSeen {
	return objectsSeen{xxh3.HashString(role), make(map[uint64][]byte)}
}

// code returns the metadata of the object in which these Writes end; "": nothing fits. If room is short, it has only the IDs, since
// most records that come again are the same as before.
func (s objectsSeen) code(writes []objectWrite) string {
	meta, complete := s.codeParts(writes, func(seen []byte) []byte { return seen })
	if !complete {
		meta, _ = s.codeParts(writes, withoutResults)
	}
	return meta
}

// codeParts codes what choose takes of each Write, the newest first. It reports whether all of that has fitted.
func (s objectsSeen) codeParts(writes []objectWrite, choose func(seen []byte) []byte) (meta string, complete bool) {
	complete = true
	b := binary.BigEndian.AppendUint64(nil, s.role)
	whole := make(map[uint64]bool) // the sources whose earlier parts are replaced
	for _, w := range slices.Backward(writes) {
		if whole[w.seen.Source] {
			continue
		}
		part := choose(w.seen.Bytes)
		if len(b)+seenPartHead+len(part) > objectSeenMax {
			complete = false
			continue
		}
		whole[w.seen.Source] = w.seen.Whole
		b = binary.BigEndian.AppendUint64(b, w.seen.Source)
		b = binary.BigEndian.AppendUint16(b, uint16(len(part)))
		b = append(b, part...)
	}
	if len(whole) == 0 {
		return "", complete
	}
	return base64.RawURLEncoding.EncodeToString(b), complete
}

// These belong to the form of stream.Seen, which stream/seen.go describes. Stored objects have it, so it does not change.
const (
	seenVersion = 1
	seenHead    = 1 + 4
	resultPath  = "rslt" // It begins the path of each page that is about results.
)

// withoutResults returns one part of a stream.Seen without its pages about results. It returns bytes of another form as they are.
func withoutResults(seen []byte) []byte {
	if len(seen) < seenHead || seen[0] != seenVersion {
		return seen
	}
	out := slices.Clone(seen[:seenHead])
	for rest := seen[seenHead:]; len(rest) > 0; {
		mark := wordAndVarint(rest)
		count, size := binary.Uvarint(rest[mark:])
		if mark == 0 || size <= 0 {
			return seen
		}
		out = append(out, rest[:mark]...)
		rest = rest[mark+size:]
		var kept [][]byte
		for range count {
			page := firstPage(rest)
			if page == nil {
				return seen
			}
			if string(page[:len(resultPath)]) != resultPath {
				kept = append(kept, page)
			}
			rest = rest[len(page):]
		}
		out = binary.AppendUvarint(out, uint64(len(kept)))
		out = append(out, slices.Concat(kept...)...)
	}
	binary.BigEndian.PutUint32(out[1:], uint32(len(out)-seenHead))
	return out
}

// firstPage returns the page with which b begins, or nil if that is cut off.
func firstPage(b []byte) []byte {
	head := wordAndVarint(b)
	if head == 0 || len(b) < head+8 {
		return nil
	}
	size := head + 8 + 4*bits.OnesCount64(binary.BigEndian.Uint64(b[head:]))
	if len(b) < size {
		return nil
	}
	return b[:size]
}

// wordAndVarint returns the size of the eight bytes and the varint with which b begins, or 0 if they are cut off.
func wordAndVarint(b []byte) int {
	_, size := binary.Uvarint(b[min(8, len(b)):])
	if size <= 0 {
		return 0
	}
	return 8 + size
}

// load adds the metadata of an object, if this role has written it.
func (s objectsSeen) load(meta string) {
	b, err := base64.RawURLEncoding.DecodeString(meta)
	if err != nil || len(b) < 8 || binary.BigEndian.Uint64(b) != s.role {
		return
	}
	for b = b[8:]; len(b) >= seenPartHead; {
		source, end := binary.BigEndian.Uint64(b), seenPartHead+int(binary.BigEndian.Uint16(b[8:]))
		if end > len(b) {
			return
		}
		s.loaded[source] = append(s.loaded[source], b[seenPartHead:end]...)
		b = b[end:]
	}
}

package s3

// What a series of objects has seen, in the metadata of each object. Pure.
//
//	base64 of: a hash of the role (8 bytes), then for each source: its number (8), a length (2), that many bytes of stream.Seen
//
// Each part says only what is stored, so any choice of them is true. A part that is left out costs duplicates, and loses nothing.

import (
	"encoding/base64"
	"encoding/binary"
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

// code returns the metadata of the object in which these Writes end; "": nothing fits.
func (s objectsSeen) code(writes []objectWrite) string {
	b := binary.BigEndian.AppendUint64(nil, s.role)
	whole := make(map[uint64]bool) // the sources whose earlier parts are replaced
	for _, w := range slices.Backward(writes) {
		if whole[w.seen.Source] || len(b)+seenPartHead+len(w.seen.Bytes) > objectSeenMax {
			continue
		}
		whole[w.seen.Source] = w.seen.Whole
		b = binary.BigEndian.AppendUint64(b, w.seen.Source)
		b = binary.BigEndian.AppendUint16(b, uint16(len(w.seen.Bytes)))
		b = append(b, w.seen.Bytes...)
	}
	if len(whole) == 0 {
		return ""
	}
	return base64.RawURLEncoding.EncodeToString(b)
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

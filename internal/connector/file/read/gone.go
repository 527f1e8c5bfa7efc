package read

import (
	"cmp"
	"encoding/binary"
	"slices"
	"time"
)

// A file that was moved or rotated out of a pattern may be found by a later, wider one. So a ledger remembers the last files that have
// gone. Only a heritage uses that memory. To an unchanged tap, a file that comes back is new input.

const (
	// goneMax is how many files a tap remembers after they have gone. They add 36 KB to its ledger.
	goneMax = 1000
	// goneApartMax is that limit for one partition of a shared glob. It is twice an even share, since names are spread by a hash.
	goneApartMax = 32
	// goneBytes is the size of an encoded goneFile.
	goneBytes = 2*8 + 5*4
)

// goneFile says what was read of a file that its path does not have any more.
type goneFile struct {
	size    int64  // So many bytes of text were read.
	noticed int64  // The tap missed it at this time, in ns since 1970.
	sum     uint32 // It is the CRC-32C of all that text, or 0 if a follower has read it.
	windows sum    // A follower has these checksums instead.
	inode   uint32 // See lineage.
	name    uint32 // It is the lower half of the key of its path.
}

func (e entry) gone() goneFile {
	return goneFile{size: e.size, noticed: time.Now().UnixNano(), sum: e.sum, inode: e.inode, name: uint32(e.key)}
}

// gone takes the key of the followed path.
func (m *bookmark) gone(key uint64) goneFile {
	return goneFile{size: m.offset, noticed: time.Now().UnixNano(), windows: m.sum, inode: m.id().hash(), name: uint32(key)}
}

// endsAt reports whether a point of some file is the end of the text that was read.
func (f goneFile) endsAt(p point) bool {
	if f.windows != (sum{}) {
		return p.offset == f.size && p.sum == f.windows
	}
	return p.offset == f.size && p.all == f.sum
}

// goneList has the file that has gone first at its start.
type goneList []goneFile

// with returns the list with more files, and without the oldest ones beyond a limit. A file that is renamed again keeps its first name.
func (l goneList) with(limit int, files ...goneFile) goneList {
	l = slices.Clone(l)
	for _, f := range files[max(0, len(files)-limit):] {
		same := slices.IndexFunc(l, func(other goneFile) bool {
			return other.size == f.size && other.sum == f.sum && other.windows == f.windows && other.inode == f.inode
		})
		if same >= 0 {
			f.name = l[same].name
			l = slices.Delete(l, same, same+1)
		}
		if f.size > 0 {
			l = append(l, f)
		}
	}
	return l[max(0, len(l)-limit):]
}

// append writes the list. It begins with a zero byte, so nobody takes it for a mark.
func (l goneList) append(b []byte) []byte {
	for _, f := range l {
		b = binary.BigEndian.AppendUint64(b, uint64(f.size))
		b = binary.BigEndian.AppendUint64(b, uint64(f.noticed))
		for _, n := range []uint32{f.sum, f.windows.last, f.windows.now, f.inode, f.name} {
			b = binary.BigEndian.AppendUint32(b, n)
		}
	}
	return b
}

// parseGone reads what append wrote, or the start of it.
func parseGone(b []byte) (l goneList) {
	for ; len(b) >= goneBytes && b[0] == 0; b = b[goneBytes:] {
		word := func(i int) uint32 { return binary.BigEndian.Uint32(b[2*8+4*i:]) }
		l = append(l, goneFile{
			size: int64(binary.BigEndian.Uint64(b)), noticed: int64(binary.BigEndian.Uint64(b[8:])),
			sum: word(0), windows: sum{word(1), word(2)}, inode: word(3), name: word(4),
		})
	}
	return l
}

// goneLimit returns how many files one partition remembers.
func (t *filesTap) goneLimit() int {
	if t.apart() {
		return goneApartMax
	}
	return goneMax
}

// remember notes that the files of some entries have gone. Objects are never renamed.
func (p *pass) remember(entries ...entry) {
	if p.view != nil || len(entries) == 0 {
		return
	}
	slices.SortFunc(entries, func(a, b entry) int { return cmp.Compare(a.changed, b.changed) })
	files := make([]goneFile, len(entries))
	for i, e := range entries {
		files[i] = e.gone()
	}
	p.ledger.gone = p.ledger.gone.with(p.tap.goneLimit(), files...)
}

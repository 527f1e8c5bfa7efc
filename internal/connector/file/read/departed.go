package read

import (
	"encoding/binary"
	"slices"
	"time"
)

// A file has "departed" if a tap has read it, and it was then moved or rotated to a name that the tap's glob pattern does
// not match. If the user later widens the pattern, the tap finds the file again, and must not read it twice. The read
// history therefore also lists the most recently departed files. The position migrator consults this list after the
// pattern was edited, and to find missing input. If the pattern is unchanged and the tap does not follow its files, a
// file that comes back is new input.

const (
	// maxDeparted is how many departed files a tap remembers. They add 36 KB to its history.
	maxDeparted = 1000
	// maxDepartedPerPartition is the limit for one partition if the tap's files are divided by hash among 64 partitions.
	// It is about twice maxDeparted / 64, since hashing spreads the files unevenly.
	maxDepartedPerPartition = 32
	// departedFileBytes is the size of an encoded Departed.
	departedFileBytes = 2*8 + 5*4
)

// Departed records what was read of a file that is no longer at its path.
type Departed struct {
	size        int64            // bytes of text that were read
	noticedAt   int64            // when the tap noticed the departure, in Unix nanoseconds
	CRC         uint32           // CRC-32C of all that text; 0 if a follower read it
	trailingSum trailingChecksum // checksum of the last few KiB of that text; what a follower has instead of crc
	inodeHash   uint32           // hash of inode and birth time, which survive a rename
	pathHash    uint32           // low 32 bits of the hash of the file's former path
}

// asDeparted describes as departed the file of e, which is the read history's entry for one file.
func (e Entry) asDeparted() Departed {
	return Departed{size: e.size, noticedAt: time.Now().UnixNano(), CRC: e.CRC, inodeHash: e.inodeHash, pathHash: uint32(e.pathHash)}
}

// TextID uses the checksum of a pass or that of a follower, whichever f has.
func (f Departed) TextID() textID {
	return textID{f.size, f.CRC ^ f.trailingSum.previous ^ f.trailingSum.current}
}

// matchesTextUpTo reports whether another file, from its start up to offset p, holds the same text that was read of f.
// It compares the sizes and the checksums.
func (f Departed) matchesTextUpTo(p checksummedOffset) bool {
	if f.trailingSum != (trailingChecksum{}) {
		return p.offset == f.size && p.trailingSum == f.trailingSum
	}
	return p.offset == f.size && p.fullCRC == f.CRC
}

// textID identifies the first Size bytes of a file.
type textID struct {
	Size     int64  `json:"size"`
	Checksum uint32 `json:"sum"`
}

// departedList lists departed files, the earliest departure first.
type departedList []Departed

// withFiles returns a copy of the list with files added, and the oldest entries beyond limit dropped. If a file is
// already in the list, because it has been renamed before, its entry moves to the end but keeps the original path.
func (l departedList) withFiles(limit int, files ...Departed) departedList {
	l = slices.Clone(l)
	for _, f := range files[max(0, len(files)-limit):] {
		same := slices.IndexFunc(l, func(other Departed) bool {
			return other.size == f.size && other.CRC == f.CRC && other.trailingSum == f.trailingSum && other.inodeHash == f.inodeHash
		})
		if same >= 0 {
			f.pathHash = l[same].pathHash
			l = slices.Delete(l, same, same+1)
		}
		if f.size > 0 {
			l = append(l, f)
		}
	}
	return l[max(0, len(l)-limit):]
}

// Append appends the encoded list to b. The encoding starts with a zero byte, the top byte of a size. An offsetStore
// keeps the list among the positions of followed files. An encoded position never starts with zero, so decodeDeparted
// cannot mistake one for a list.
func (l departedList) Append(b []byte) []byte {
	for _, f := range l {
		b = binary.BigEndian.AppendUint64(b, uint64(f.size))
		b = binary.BigEndian.AppendUint64(b, uint64(f.noticedAt))
		for _, n := range []uint32{f.CRC, f.trailingSum.previous, f.trailingSum.current, f.inodeHash, f.pathHash} {
			b = binary.BigEndian.AppendUint32(b, n)
		}
	}
	return b
}

// decodeDeparted is the inverse of departedList.appendTo. If b is truncated, it returns the complete entries.
func decodeDeparted(b []byte) (l departedList) {
	for ; len(b) >= departedFileBytes && b[0] == 0; b = b[departedFileBytes:] {
		uint32At := func(i int) uint32 { return binary.BigEndian.Uint32(b[2*8+4*i:]) }
		l = append(l, Departed{
			size: int64(binary.BigEndian.Uint64(b)), noticedAt: int64(binary.BigEndian.Uint64(b[8:])),
			CRC: uint32At(0), trailingSum: trailingChecksum{uint32At(1), uint32At(2)}, inodeHash: uint32At(3), pathHash: uint32At(4),
		})
	}
	return l
}

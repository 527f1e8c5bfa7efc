package filepos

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
	// MaxDeparted is how many departed files a tap remembers. They add 36 KB to its history.
	MaxDeparted = 1000
	// MaxDepartedPerPartition is the limit for one partition if the tap's files are divided by hash among 64 partitions.
	// It is about twice MaxDeparted / 64, since hashing spreads the files unevenly.
	MaxDepartedPerPartition = 32
	// DepartedFileBytes is the size of an encoded Departed.
	DepartedFileBytes = 2*8 + 5*4
)

// Departed records what was read of a file that is no longer at its path.
type Departed struct {
	Size        int64            // bytes of text that were read
	NoticedAt   int64            // when the tap noticed the departure, in Unix nanoseconds
	CRC         uint32           // CRC-32C of all that text; 0 if a follower read it
	TrailingSum TrailingChecksum // checksum of the last few KiB of that text; what a follower has instead of crc
	InodeHash   uint32           // hash of inode and birth time, which survive a rename
	PathHash    uint32           // low 32 bits of the hash of the file's former path
}

// AsDeparted describes as departed the file of e, which is the read history's entry for one file.
func (e Entry) AsDeparted() Departed {
	return Departed{Size: e.Size, NoticedAt: time.Now().UnixNano(), CRC: e.CRC, InodeHash: e.InodeHash, PathHash: uint32(e.PathHash)}
}

// TextID uses the checksum of a pass or that of a follower, whichever f has.
func (f Departed) TextID() TextID {
	return TextID{f.Size, f.CRC ^ f.TrailingSum.previous ^ f.TrailingSum.current}
}

// MatchesTextUpTo reports whether another file, from its start up to offset p, holds the same text that was read of f.
// It compares the sizes and the checksums.
func (f Departed) MatchesTextUpTo(p ChecksummedOffset) bool {
	if f.TrailingSum != (TrailingChecksum{}) {
		return p.Offset == f.Size && p.TrailingSum == f.TrailingSum
	}
	return p.Offset == f.Size && p.FullCRC == f.CRC
}

// TextID identifies the first Size bytes of a file.
type TextID struct {
	Size     int64  `json:"size"`
	Checksum uint32 `json:"sum"`
}

// DepartedList lists departed files, the earliest departure first.
type DepartedList []Departed

// WithFiles returns a copy of the list with files added, and the oldest entries beyond limit dropped. If a file is
// already in the list, because it has been renamed before, its entry moves to the end but keeps the original path.
func (l DepartedList) WithFiles(limit int, files ...Departed) DepartedList {
	l = slices.Clone(l)
	for _, f := range files[max(0, len(files)-limit):] {
		same := slices.IndexFunc(l, func(other Departed) bool {
			return other.Size == f.Size && other.CRC == f.CRC && other.TrailingSum == f.TrailingSum && other.InodeHash == f.InodeHash
		})
		if same >= 0 {
			f.PathHash = l[same].PathHash
			l = slices.Delete(l, same, same+1)
		}
		if f.Size > 0 {
			l = append(l, f)
		}
	}
	return l[max(0, len(l)-limit):]
}

// Append appends the encoded list to b. The encoding starts with a zero byte, the top byte of a size. An OffsetStore
// keeps the list among the positions of followed files. An encoded position never starts with zero, so DecodeDeparted
// cannot mistake one for a list.
func (l DepartedList) Append(b []byte) []byte {
	for _, f := range l {
		b = binary.BigEndian.AppendUint64(b, uint64(f.Size))
		b = binary.BigEndian.AppendUint64(b, uint64(f.NoticedAt))
		for _, n := range []uint32{f.CRC, f.TrailingSum.previous, f.TrailingSum.current, f.InodeHash, f.PathHash} {
			b = binary.BigEndian.AppendUint32(b, n)
		}
	}
	return b
}

// DecodeDeparted is the inverse of DepartedList.Append. If b is truncated, it returns the complete entries.
func DecodeDeparted(b []byte) (l DepartedList) {
	for ; len(b) >= DepartedFileBytes && b[0] == 0; b = b[DepartedFileBytes:] {
		uint32At := func(i int) uint32 { return binary.BigEndian.Uint32(b[2*8+4*i:]) }
		l = append(l, Departed{
			Size: int64(binary.BigEndian.Uint64(b)), NoticedAt: int64(binary.BigEndian.Uint64(b[8:])),
			CRC: uint32At(0), TrailingSum: TrailingChecksum{uint32At(1), uint32At(2)}, InodeHash: uint32At(3), PathHash: uint32At(4),
		})
	}
	return l
}

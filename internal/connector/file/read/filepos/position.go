// Package filepos defines the values that say how far a file was read, and whether it is still the same file. It opens no file.
//
//   - A Position is where a record ends. It is stored with each checkpoint.
//   - An Entry is what a read history stores about a file, and a Departed what it keeps once the file has left its path.
//   - A Fingerprint shows that a file is unchanged without reading it. A TrailingChecksum and a HeadChecksum compare its text.
//
// All of them are stored, so their encodings and hashes must not change.
package filepos

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"strings"

	"weir/internal/base/varint"
	"weir/internal/connector/parquet"
	"weir/internal/connector/text"
	"weir/stream"
)

// Position is the decoded form of a file tap's stream.Position: the point in a partition at which a record ends.
//
// An offset alone is not enough to resume, because the file may have been replaced in the meantime. A position
// therefore also carries checksums of the text before it, and a hash of the settings that split the text into records.
// If either differs after a restart, the tap returns stream.ErrReset and a new generation starts.
//
// Two kinds of reader share this type. A pass reads a fixed set of files once, and a follower reads a growing log.
type Position struct {
	// RuleHash is a hash of the framing rule, that is, of the settings that decide where each record ends. A different rule
	// would make different records of the same bytes.
	RuleHash uint32
	// PartitionOffset counts the bytes before this position in the whole partition, across all its files.
	PartitionOffset int64
	// Offset is the byte offset in the decompressed text of the current file.
	Offset int64
	// TrailingSum covers the text just before offset.
	TrailingSum TrailingChecksum
	// Head covers the start of the text. Only the first position of a generation has it, because TrailingSum may cover as
	// little as one line there.
	Head HeadChecksum
	// AgeCutoff separates old files from new ones, in a way that depends on the reader:
	//
	//   - A pass stores the newest ctime among its files, in Unix nanoseconds. Newer files are left for the next generation.
	//   - A follower stores which rotated files are older than its current file, and must not be read. The value is either
	//     a modification time, or a summary of those files that is packed into an integer (logrotate.OlderFilesSummary).
	AgeCutoff int64
	// Inode is the inode of a followed file. A pass reuses the field for its progress, chiefly the checksum of the current
	// file so far and the number of files left, packed into one integer.
	Inode uint64
	// Name identifies the current file if there are several. A trailing zero byte means "just after that file".
	Name string

	// Digests lets a pass that resumes verify that it sees the same files or objects as the earlier reader.
	Digests Digests
	// EventOverlap is for container logs, in which the lines of stdout and stderr are interleaved. A multi-line event of
	// stdout may then end after an event of stderr has begun, or vice versa. offset stops at the start of the unfinished
	// event, so some lines after it have already been emitted. EventOverlap has one byte count for stdout and one for
	// stderr, and a reader that resumes skips that stream's lines within that many bytes. It is zero unless events overlap.
	EventOverlap text.ConsumedAhead
	// RowGroup is the Parquet row group from which decoding can resume.
	RowGroup parquet.RowPosition
	// AtPassEnd is set if a pass ended here, and no follower has read anything since. A pass stops at the end of the file,
	// so such a position may lie within a line or a multi-line event.
	AtPassEnd bool
}

// Advance moves the position past b, the next bytes of its file.
func (p *Position) Advance(b []byte) {
	if p.PartitionOffset > 0 {
		p.Head = HeadChecksum{}
	}
	p.AtPassEnd = p.AtPassEnd && len(b) == 0
	p.TrailingSum.Update(b, p.Offset)
	p.Offset += int64(len(b))
	p.PartitionOffset += int64(len(b))
}

// positionVersion is the first byte of the mandatory part of an encoded position. Optional tagged fields may precede
// it. A position with any other byte here belongs to another tap or version.
const positionVersion = 3

// tagDigests introduces Position.digests, as two uint32. The field directly precedes positionVersion.
const tagDigests = 4

// tagEventOverlap introduces Position.EventOverlap, as two uint32. The field precedes tagDigests.
const tagEventOverlap = 5

// tagPassEnd is the very first byte of a position that has Position.atPassEnd set.
const tagPassEnd = 6

// tagRowGroup introduces Position.RowGroup, as two uint64. The field precedes tagEventOverlap, and is present only
// after the first row group of a Parquet file.
const tagRowGroup = 'P'

// Append appends the encoded position to b. ../../DESIGN.md describes the format.
func (p *Position) Append(b []byte) []byte {
	if p.AtPassEnd {
		b = append(b, tagPassEnd)
	}
	if p.RowGroup != (parquet.RowPosition{}) {
		b = binary.LittleEndian.AppendUint64(append(b, tagRowGroup), uint64(p.RowGroup.Row))
		b = binary.LittleEndian.AppendUint64(b, uint64(p.RowGroup.Offset))
	}
	if p.EventOverlap != (text.ConsumedAhead{}) {
		b = AppendEventOverlap(append(b, tagEventOverlap), p.EventOverlap)
	}
	if p.Digests != (Digests{}) {
		b = binary.LittleEndian.AppendUint32(append(b, tagDigests), p.Digests.Finished)
		b = binary.LittleEndian.AppendUint32(b, p.Digests.Remaining)
	}
	b = append(b, positionVersion)
	b = binary.LittleEndian.AppendUint32(b, p.RuleHash)
	b = binary.LittleEndian.AppendUint32(b, p.TrailingSum.previous)
	b = binary.LittleEndian.AppendUint32(b, p.TrailingSum.current)
	b = binary.LittleEndian.AppendUint32(b, p.Head.CRC)
	b = binary.AppendUvarint(b, uint64(p.PartitionOffset))
	b = binary.AppendUvarint(b, uint64(p.Offset))
	b = binary.AppendUvarint(b, uint64(p.AgeCutoff))
	b = binary.AppendUvarint(b, uint64(p.Head.End))
	b = binary.AppendUvarint(b, p.Inode)
	return append(b, p.Name...)
}

// Decode is the inverse of Position.Append. An empty position is an error.
func Decode(encoded stream.Position) (Position, error) {
	const fixedBytes = 1 + 4*4
	encoded, atPassEnd := bytes.CutPrefix(encoded, []byte{tagPassEnd})
	var group parquet.RowPosition
	if len(encoded) > 1+2*8 && encoded[0] == tagRowGroup {
		group = parquet.RowPosition{Row: int64(binary.LittleEndian.Uint64(encoded[1:])), Offset: int64(binary.LittleEndian.Uint64(encoded[9:]))}
		encoded = encoded[17:]
	}
	var overlap text.ConsumedAhead
	if len(encoded) > 1+2*4 && encoded[0] == tagEventOverlap {
		overlap = DecodeEventOverlap(encoded[1:])
		encoded = encoded[9:]
	}
	var d Digests
	if len(encoded) > 1+2*4 && encoded[0] == tagDigests {
		d, encoded = Digests{binary.LittleEndian.Uint32(encoded[1:]), binary.LittleEndian.Uint32(encoded[5:])}, encoded[9:]
	}
	if len(encoded) < fixedBytes || encoded[0] != positionVersion {
		return Position{}, fmt.Errorf("checkpoint %x: written by a different tap or version", []byte(encoded))
	}
	p := Position{
		RuleHash:    binary.LittleEndian.Uint32(encoded[1:]),
		TrailingSum: TrailingChecksum{binary.LittleEndian.Uint32(encoded[5:]), binary.LittleEndian.Uint32(encoded[9:])},
		Head:        HeadChecksum{CRC: binary.LittleEndian.Uint32(encoded[13:])},

		Digests:      d,
		RowGroup:     group,
		EventOverlap: overlap,
		AtPassEnd:    atPassEnd,
	}
	r := varint.Reader{Rest: encoded[fixedBytes:]}
	var v [5]uint64
	for i := range v {
		v[i] = r.Uvarint()
		// Short means that the input ended too early. All values but the last, the inode, must fit into an int64.
		if r.Short || i < 4 && v[i] > 1<<62 {
			return Position{}, fmt.Errorf("checkpoint %x: truncated or damaged", []byte(encoded))
		}
	}
	p.PartitionOffset = int64(v[0])
	p.Offset = int64(v[1])
	p.AgeCutoff = int64(v[2])
	p.Head.End = int64(v[3])
	p.Inode = v[4]
	p.Name = string(r.Rest)
	return p, nil
}

// AppendEventOverlap appends a as two uint32.
func AppendEventOverlap(b []byte, a text.ConsumedAhead) []byte {
	b = binary.LittleEndian.AppendUint32(b, uint32(a[0]))
	return binary.LittleEndian.AppendUint32(b, uint32(a[1]))
}

// DecodeEventOverlap is the inverse of AppendEventOverlap. b must have at least 8 bytes.
func DecodeEventOverlap(b []byte) text.ConsumedAhead {
	return text.ConsumedAhead{int(binary.LittleEndian.Uint32(b)), int(binary.LittleEndian.Uint32(b[4:]))}
}

// DecodeToResume decodes the position from which reading continues. An empty position is the start of the partition.
// The error is a stream.ErrReset if the position is damaged, or was made with a framing rule or settings that the tap
// cannot continue. settings are the tap's other options that affect its records. They are hashed with the rule.
func DecodeToResume(rule text.FramingRule, position stream.Position, settings ...any) (Position, error) {
	ruleHash := rule.Hash(settings...)
	if len(position) == 0 {
		return Position{RuleHash: ruleHash}, nil
	}
	p, err := Decode(position)
	if err != nil {
		return p, text.ResetErrorf("%v", err)
	}
	// FindByHash accepts the hash of rule itself, and of the few other rules that the tap can continue with.
	if _, ok := rule.FindByHash(p.RuleHash, settings...); !ok {
		return p, text.ResetErrorf("the input is split into records differently than before")
	}
	return p, nil
}

// AppendCountPosition appends a position that holds only the number of bytes read from a partition. It serves taps
// whose text cannot change, such as one that generates synthetic lines.
func AppendCountPosition(b []byte, ruleHash uint32, count int64) []byte {
	return (&Position{RuleHash: ruleHash, PartitionOffset: count}).Append(b)
}

// ParseCountPosition returns the count in a position from AppendCountPosition, or 0 for an empty position. The error is
// a stream.ErrReset unless the position was made with the hash of rule and settings.
func ParseCountPosition(rule text.FramingRule, position stream.Position, settings ...any) (int64, error) {
	p, err := DecodeToResume(rule, position, settings...)
	return p.PartitionOffset, err
}

// Path returns the path of the file that the position is in, or directly after.
func (p *Position) Path() string { return PathFromName(p.Name) }

// Digests holds sums of the hashes of fingerprints. Each position of a pass over several files has them.
type Digests struct {
	// Finished covers the files before the position that this generation has read, except those that were already in the
	// read history when the reader started. For local files, it includes a seed, so that it is never 0.
	Finished uint32
	// Remaining covers the object that the position is in, and all later ones that the pass reads. For local files, it
	// instead covers the finished files that remain outside the history if the reader stops cleanly.
	Remaining uint32
}

// The tap's position identifies the current file by a sort name, and files are read in the order of their sort names. A
// sort name is normally just the path. If the patterns require a different order, it starts with a rank prefix: a zero
// byte and the eight bytes of Match.rank. rankPrefixBytes is the length of that prefix.
const rankPrefixBytes = 1 + 8

// HasRankPrefix reports whether a sort name has a rank before its path.
func HasRankPrefix(name string) bool { return len(name) > rankPrefixBytes && name[0] == 0 }

// PathFromName returns the path in a sort name. It drops the rank prefix, and the trailing zero byte that marks a
// position just after the file.
func PathFromName(name string) string {
	if HasRankPrefix(name) {
		name = name[rankPrefixBytes:]
	}
	return strings.TrimSuffix(name, "\x00")
}

// PassProgress is extra state in the position of a pass. It is packed into the position's inode field, so that the
// stored format stays compatible: releases without read histories ignore that field.
type PassProgress struct {
	FullCRC          uint32 // CRC-32C of the current file up to the position
	FilesLeft        int    // number of files after the current one; -1 if the position was stored without a PassProgress
	InaccessibleDirs uint8  // number of paths that could not be listed because a directory was inaccessible
}

// HasFullCRC reports whether the position was stored with a PassProgress, so that FullCRC is valid.
func (p PassProgress) HasFullCRC() bool { return p.FilesLeft >= 0 }

// Pack returns the value for Position.Inode.
func (p PassProgress) Pack() uint64 {
	return uint64(p.FullCRC)<<32 | uint64(p.InaccessibleDirs)<<filesLeftBits | uint64(p.FilesLeft+1)
}

// filesLeftBits is the width of PassProgress.FilesLeft when packed. It allows 16 million files.
const filesLeftBits = 24

// PassProgress unpacks the Inode field of a position that a pass has made.
func (p *Position) PassProgress() PassProgress {
	return PassProgress{uint32(p.Inode >> 32), int(p.Inode&(1<<filesLeftBits-1)) - 1, uint8(p.Inode >> filesLeftBits)}
}

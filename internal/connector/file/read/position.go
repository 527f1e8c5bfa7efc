package read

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

// This file defines the position of a file tap and the checksums in it. It does no I/O.

// Position is the decoded form of a file tap's stream.Position: the point in a partition at which a record ends.
//
// An offset alone is not enough to resume, because the file may have been replaced in the meantime. A position
// therefore also carries checksums of the text before it, and a hash of the settings that split the text into records.
// If either differs after a restart, the tap returns stream.ErrReset and a new generation starts.
//
// Two kinds of reader share this type. A pass reads a fixed set of files once, and a follower reads a growing log.
type Position struct {
	// ruleHash is a hash of the framing rule, that is, of the settings that decide where each record ends. A different rule
	// would make different records of the same bytes.
	ruleHash uint32
	// partitionOffset counts the bytes before this position in the whole partition, across all its files.
	partitionOffset int64
	// offset is the byte offset in the decompressed text of the current file.
	offset int64
	// trailingSum covers the text just before offset.
	trailingSum trailingChecksum
	// head covers the start of the text. Only the first position of a generation has it, because trailingSum may cover as
	// little as one line there.
	head headChecksum
	// ageCutoff separates old files from new ones, in a way that depends on the reader:
	//
	//   - A pass stores the newest ctime among its files, in Unix nanoseconds. Newer files are left for the next generation.
	//   - A follower stores which rotated files are older than its current file, and must not be read. The value is either
	//     a modification time, or a summary of those files that is packed into an integer (logrotate.OlderFilesSummary).
	ageCutoff int64
	// inode is the inode of a followed file. A pass reuses the field for its progress, chiefly the checksum of the current
	// file so far and the number of files left, packed into one integer.
	inode uint64
	// name identifies the current file if there are several. A trailing zero byte means "just after that file".
	name string

	// digests lets a pass that resumes verify that it sees the same files or objects as the earlier reader.
	digests Digests
	// eventOverlap is for container logs, in which the lines of stdout and stderr are interleaved. A multi-line event of
	// stdout may then end after an event of stderr has begun, or vice versa. offset stops at the start of the unfinished
	// event, so some lines after it have already been emitted. eventOverlap has one byte count for stdout and one for
	// stderr, and a reader that resumes skips that stream's lines within that many bytes. It is zero unless events overlap.
	eventOverlap text.ConsumedAhead
	// rowGroup is the Parquet row group from which decoding can resume.
	rowGroup parquet.RowPosition
	// atPassEnd is set if a pass ended here, and no follower has read anything since. A pass stops at the end of the file,
	// so such a position may lie within a line or a multi-line event.
	atPassEnd bool
}

// advance moves the position past b, the next bytes of its file.
func (p *Position) advance(b []byte) {
	if p.partitionOffset > 0 {
		p.head = headChecksum{}
	}
	p.atPassEnd = p.atPassEnd && len(b) == 0
	p.trailingSum.update(b, p.offset)
	p.offset += int64(len(b))
	p.partitionOffset += int64(len(b))
}

// positionVersion is the first byte of the mandatory part of an encoded position. Optional tagged fields may precede
// it. A position with any other byte here belongs to another tap or version.
const positionVersion = 3

// tagDigests introduces Position.digests, as two uint32. The field directly precedes positionVersion.
const tagDigests = 4

// tagEventOverlap introduces Position.eventOverlap, as two uint32. The field precedes tagDigests.
const tagEventOverlap = 5

// tagPassEnd is the very first byte of a position that has Position.atPassEnd set.
const tagPassEnd = 6

// tagRowGroup introduces Position.rowGroup, as two uint64. The field precedes tagEventOverlap, and is present only
// after the first row group of a Parquet file.
const tagRowGroup = 'P'

// Append appends the encoded position to b. ../DESIGN.md describes the format.
func (p *Position) Append(b []byte) []byte {
	if p.atPassEnd {
		b = append(b, tagPassEnd)
	}
	if p.rowGroup != (parquet.RowPosition{}) {
		b = binary.LittleEndian.AppendUint64(append(b, tagRowGroup), uint64(p.rowGroup.Row))
		b = binary.LittleEndian.AppendUint64(b, uint64(p.rowGroup.Offset))
	}
	if p.eventOverlap != (text.ConsumedAhead{}) {
		b = appendEventOverlap(append(b, tagEventOverlap), p.eventOverlap)
	}
	if p.digests != (Digests{}) {
		b = binary.LittleEndian.AppendUint32(append(b, tagDigests), p.digests.finished)
		b = binary.LittleEndian.AppendUint32(b, p.digests.remaining)
	}
	b = append(b, positionVersion)
	b = binary.LittleEndian.AppendUint32(b, p.ruleHash)
	b = binary.LittleEndian.AppendUint32(b, p.trailingSum.previous)
	b = binary.LittleEndian.AppendUint32(b, p.trailingSum.current)
	b = binary.LittleEndian.AppendUint32(b, p.head.CRC)
	b = binary.AppendUvarint(b, uint64(p.partitionOffset))
	b = binary.AppendUvarint(b, uint64(p.offset))
	b = binary.AppendUvarint(b, uint64(p.ageCutoff))
	b = binary.AppendUvarint(b, uint64(p.head.end))
	b = binary.AppendUvarint(b, p.inode)
	return append(b, p.name...)
}

// Decode is the inverse of Position.appendTo. An empty position is an error.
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
		overlap = decodeEventOverlap(encoded[1:])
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
		ruleHash:    binary.LittleEndian.Uint32(encoded[1:]),
		trailingSum: trailingChecksum{binary.LittleEndian.Uint32(encoded[5:]), binary.LittleEndian.Uint32(encoded[9:])},
		head:        headChecksum{CRC: binary.LittleEndian.Uint32(encoded[13:])},

		digests:      d,
		rowGroup:     group,
		eventOverlap: overlap,
		atPassEnd:    atPassEnd,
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
	p.partitionOffset = int64(v[0])
	p.offset = int64(v[1])
	p.ageCutoff = int64(v[2])
	p.head.end = int64(v[3])
	p.inode = v[4]
	p.name = string(r.Rest)
	return p, nil
}

func appendEventOverlap(b []byte, a text.ConsumedAhead) []byte {
	b = binary.LittleEndian.AppendUint32(b, uint32(a[0]))
	return binary.LittleEndian.AppendUint32(b, uint32(a[1]))
}

func decodeEventOverlap(b []byte) text.ConsumedAhead {
	return text.ConsumedAhead{int(binary.LittleEndian.Uint32(b)), int(binary.LittleEndian.Uint32(b[4:]))}
}

// DecodeToResume decodes the position from which reading continues. An empty position is the start of the partition.
// The error is a stream.ErrReset if the position is damaged, or was made with a framing rule or settings that the tap
// cannot continue. settings are the tap's other options that affect its records. They are hashed with the rule.
func DecodeToResume(rule text.FramingRule, position stream.Position, settings ...any) (Position, error) {
	ruleHash := rule.Hash(settings...)
	if len(position) == 0 {
		return Position{ruleHash: ruleHash}, nil
	}
	p, err := Decode(position)
	if err != nil {
		return p, text.ResetErrorf("%v", err)
	}
	// FindByHash accepts the hash of rule itself, and of the few other rules that the tap can continue with.
	if _, ok := rule.FindByHash(p.ruleHash, settings...); !ok {
		return p, text.ResetErrorf("the input is split into records differently than before")
	}
	return p, nil
}

// AppendCountPosition appends a position that holds only the number of bytes read from a partition. It serves taps
// whose text cannot change, such as one that generates synthetic lines.
func AppendCountPosition(b []byte, ruleHash uint32, count int64) []byte {
	return (&Position{ruleHash: ruleHash, partitionOffset: count}).Append(b)
}

// ParseCountPosition returns the count in a position from AppendCountPosition, or 0 for an empty position. The error is
// a stream.ErrReset unless the position was made with the hash of rule and settings.
func ParseCountPosition(rule text.FramingRule, position stream.Position, settings ...any) (int64, error) {
	p, err := DecodeToResume(rule, position, settings...)
	return p.partitionOffset, err
}

// Path returns the path of the file that the position is in, or directly after.
func (p *Position) Path() string { return pathFromName(p.name) }

// Digests holds sums of the hashes of fingerprints. Each position of a pass over several files has them.
type Digests struct {
	// finished covers the files before the position that this generation has read, except those that were already in the
	// read history when the reader started. For local files, it includes localDigestSeed.
	finished uint32
	// remaining covers the object that the position is in, and all later ones that the pass reads. For local files, it
	// instead covers the finished files that remain outside the history if the reader stops cleanly: pass.alreadyRead.
	remaining uint32
}

// The tap's position identifies the current file by a sort name, and files are read in the order of their sort names. A
// sort name is normally just the path. If the patterns require a different order, it starts with a rank prefix: a zero
// byte and the eight bytes of Match.rank. rankPrefixBytes is the length of that prefix.
const rankPrefixBytes = 1 + 8

func hasRankPrefix(name string) bool { return len(name) > rankPrefixBytes && name[0] == 0 }

// pathFromName returns the path in a sort name. It drops the rank prefix, and the trailing zero byte that marks a
// position just after the file.
func pathFromName(name string) string {
	if hasRankPrefix(name) {
		name = name[rankPrefixBytes:]
	}
	return strings.TrimSuffix(name, "\x00")
}

// passProgress is extra state in the position of a pass. It is packed into the position's inode field, so that the
// stored format stays compatible: releases without read histories ignore that field.
type passProgress struct {
	fullCRC          uint32 // CRC-32C of the current file up to the position
	filesLeft        int    // number of files after the current one; -1 if the position was stored without a passProgress
	inaccessibleDirs uint8  // number of paths that could not be listed because a directory was inaccessible
}

// hasFullCRC reports whether the position was stored with a passProgress, so that fullCRC is valid.
func (p passProgress) hasFullCRC() bool { return p.filesLeft >= 0 }

func (p passProgress) pack() uint64 {
	return uint64(p.fullCRC)<<32 | uint64(p.inaccessibleDirs)<<filesLeftBits | uint64(p.filesLeft+1)
}

// filesLeftBits is the width of passProgress.filesLeft when packed. It allows 16 million files.
const filesLeftBits = 24

func (p *Position) PassProgress() passProgress {
	return passProgress{uint32(p.inode >> 32), int(p.inode&(1<<filesLeftBits-1)) - 1, uint8(p.inode >> filesLeftBits)}
}

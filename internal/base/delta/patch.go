// Package delta stores and sends the changes of a large value instead of the value. A patch turns one byte string into
// another, and a File holds the versions of a value as a series of patches.
package delta

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc64"
	"slices"

	"weir/internal/base/varint"
)

// A patch starts with the Checksum and the length of its result. Each of the instructions that follow has a literal to
// insert, prefixed with its length, and then the offset and the length of a range to copy from the base. All numbers are
// uvarints. Patches are stored in the Raft log, so their meaning must never change.

// matchBytes is the size of the blocks of the base that Diff looks for in the target.
const matchBytes = 32

// ErrMismatch means that a patch is damaged, or was made for another base.
var ErrMismatch = errors.New("the patch does not fit the value that it changes")

// Checksum returns the CRC-64 of a value.
func Checksum(value []byte) uint64 { return crc64.Checksum(value, crc64.MakeTable(crc64.ECMA)) }

// Diff returns a patch that turns base into target. Like rsync, it also finds text that has moved.
func Diff(base, target []byte) []byte {
	blockOffsets := make(map[[matchBytes]byte]int, len(base)/matchBytes)
	for offset := len(base) - matchBytes; offset >= 0; offset -= matchBytes { // Of equal blocks, the first one stays.
		blockOffsets[[matchBytes]byte(base[offset:])] = offset
	}
	patch := binary.AppendUvarint(binary.AppendUvarint(nil, Checksum(target)), uint64(len(target)))
	for len(target) > 0 {
		literalBytes, offset, length := findMatch(base, blockOffsets, target)
		patch = varint.AppendBytes(patch, target[:literalBytes])
		patch = binary.AppendUvarint(binary.AppendUvarint(patch, uint64(offset)), uint64(length))
		target = target[literalBytes+length:]
	}
	return patch
}

// findMatch finds the first block of base in target, and extends the match in both directions. If there is none, it
// returns an empty match at the end of target.
func findMatch(base []byte, blockOffsets map[[matchBytes]byte]int, target []byte) (inTarget, inBase, length int) {
	for ; inTarget+matchBytes <= len(target); inTarget++ {
		inBase, found := blockOffsets[[matchBytes]byte(target[inTarget:])]
		if !found {
			continue
		}
		for min(inTarget, inBase) > 0 && target[inTarget-1] == base[inBase-1] {
			inTarget, inBase = inTarget-1, inBase-1
		}
		maxLength := min(len(target)-inTarget, len(base)-inBase)
		for length < maxLength && target[inTarget+length] == base[inBase+length] {
			length++
		}
		return inTarget, inBase, length
	}
	return len(target), 0, 0
}

// Apply applies one or more patches to base, in order, and verifies the result. It returns ErrMismatch if they do not
// fit, or if a result would exceed maxBytes.
func Apply(base []byte, maxBytes int, patches ...[]byte) ([]byte, error) {
	var current, next pieceTable
	current.add(base)
	var checksum uint64
	for _, patch := range patches {
		r := varint.Reader{Rest: patch}
		checksum = r.Uvarint()
		size := r.Uvarint()
		if size > uint64(maxBytes) {
			return nil, ErrMismatch
		}
		for len(r.Rest) > 0 && next.size <= size {
			next.add(r.Bytes())
			offset, length := r.Uvarint(), r.Uvarint()
			if offset > current.size || length > current.size-offset {
				return nil, ErrMismatch
			}
			next.addRange(&current, offset, offset+length)
		}
		if r.Short || next.size != size {
			return nil, ErrMismatch
		}
		current, next = next, pieceTable{pieces: current.pieces[:0], ends: current.ends[:0]}
	}
	result := bytes.Join(current.pieces, nil)
	if Checksum(result) != checksum {
		return nil, ErrMismatch
	}
	return result, nil
}

// pieceTable is a byte string that consists of slices of others, so that a series of patches copies the text only once.
type pieceTable struct {
	pieces [][]byte
	ends   []uint64 // the offset after each piece
	size   uint64
}

func (t *pieceTable) add(piece []byte) {
	if len(piece) > 0 {
		t.size += uint64(len(piece))
		t.pieces, t.ends = append(t.pieces, piece), append(t.ends, t.size)
	}
}

// addRange appends the bytes [from, to) of source.
func (t *pieceTable) addRange(source *pieceTable, from, to uint64) {
	for i, _ := slices.BinarySearch(source.ends, from+1); from < to; i++ {
		pieceStart, end := source.ends[i]-uint64(len(source.pieces[i])), min(to, source.ends[i])
		t.add(source.pieces[i][from-pieceStart : end-pieceStart])
		from = end
	}
}

// Package idpath derives the field Path of a record's ID. Sinks store these hashes, so they must never change.
package idpath

import (
	"encoding/binary"

	"github.com/zeebo/xxh3"

	"weir/topology"
)

// RoleHash returns a hash of a role's name, which goes into the ID paths of the role's outputs.
//
// An ID path (the field ID.Path) tells apart the records that descend from the same source record. It is a single 64-bit
// hash of the path that led to a record: the roles that it passed, and which of each role's outputs it was.
func RoleHash(pipeline, role string) uint64 {
	return xxh3.HashString(topology.FirstPass(pipeline) + "/" + role)
}

// Root returns the ID path of the records that a tap role reads. The lowest bit of an ID path is set if the record
// is the last output of its input. A source record counts as the only output of its tap, so the bit is always set here.
func Root(pipeline, role string) uint64 { return RoleHash(pipeline, role) | 1 }

// Child returns the ID path of an output. It hashes the ID path of the input, the hash of the role, and the
// output's ordinal, so every attempt computes the same value. The lowest bit says whether the output is the last one of
// its input.
func Child(inputPath, hashOfRole uint64, ordinal int, last bool) uint64 {
	var b [24]byte
	binary.LittleEndian.PutUint64(b[:], inputPath)
	binary.LittleEndian.PutUint64(b[8:], hashOfRole)
	binary.LittleEndian.PutUint64(b[16:], uint64(ordinal))
	h := xxh3.Hash(b[:]) &^ 1
	if last {
		h |= 1
	}
	return h
}

// Part returns the ID path of the lines that fall into one slot, when a keyed edge splits a block by key. path is
// the ID path of the block, and last is set for the last of its slots. The result has the lowest bit set only if the block
// was itself a last output.
func Part(path uint64, slot uint8, last bool) uint64 {
	return Child(path, 0, int(slot), last && path&1 == 1) // 0: no role is involved
}

package stream

import (
	"encoding/binary"

	"github.com/zeebo/xxh3"

	"weir/topology"
)

func hashString(s string) uint64 { return xxh3.HashString(s) }

// SourceID returns the ID of the source that reads the given partition of a tap. When a pipeline is run again, the
// cluster knows the new run under a name with a suffix, such as "etl~2". topology.FirstPass strips that suffix, so that
// records have the same IDs in every run.
func SourceID(pipeline, role, partition string) uint64 {
	return hashString(topology.FirstPass(pipeline) + "\x00" + role + "\x00" + partition)
}

// roleHash returns the hash of a role. It goes into the ID path (ID.Path) of the role's outputs, a hash that tells apart
// the records that descend from the same source record.
func roleHash(pipeline, role string) uint64 {
	return hashString(topology.FirstPass(pipeline) + "/" + role)
}

// rootIDPath returns the ID path of the records that a tap role reads. The lowest bit of an ID path marks the last
// output of an input. It is set here, because a source record has no siblings.
func rootIDPath(pipeline, role string) uint64 { return roleHash(pipeline, role) | 1 }

// childIDPath returns the ID path of an output. It hashes the ID path of the input, the hash of the role, and the
// output's ordinal, so every attempt computes the same value. The lowest bit says whether the output is the last one of
// its input.
func childIDPath(parent, role uint64, ordinal int, last bool) uint64 {
	var b [24]byte
	binary.LittleEndian.PutUint64(b[:], parent)
	binary.LittleEndian.PutUint64(b[8:], role)
	binary.LittleEndian.PutUint64(b[16:], uint64(ordinal))
	h := xxh3.Hash(b[:]) &^ 1
	if last {
		h |= 1
	}
	return h
}

// partIDPath returns the ID path of one part of a block that a keyed edge has split by key slot. Only the last part of
// a last output is marked as last.
func partIDPath(path uint64, slot uint8, last bool) uint64 {
	return childIDPath(path, 0, int(slot), last && path&1 == 1) // 0: no role is involved
}

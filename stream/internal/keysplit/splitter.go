// Package keysplit finds the keys of a record, and splits it by their slots.
//
// A keyed edge routes each record by its slot, which is the hash bucket of its key. A block has many lines with
// different keys, so it must be split before it can be routed. It is split into one smaller block for each slot, and not
// into single lines, so that programs still receive blocks. This package calls those smaller blocks parts, whether or not
// the pipeline has a fork. The split depends only on the body, so the parts and their IDs are the same on every attempt,
// regardless of which nodes exist.
//
// Each part needs its own value for two fields:
//
//   - Record.Path is the ID path, a hash that identifies a record among the descendants of its source record.
//   - Record.SequencePath is set only in records bound for a merge or an ordered role.
package keysplit

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"slices"
	"sync"

	"github.com/zeebo/xxh3"

	"weir/internal/base/fieldpath"
	"weir/internal/record/docbuffer"
	"weir/internal/record/document"
	"weir/stream/internal/idpath"
	"weir/stream/internal/lineage"
	"weir/stream/internal/seqpath"
	"weir/stream/wire"
	"weir/topology"
)

var newline = []byte{'\n'}

// Splitter extracts the keys of a record, and splits the record into parts by slot. It reuses its buffers from one
// record to the next.
type Splitter struct {
	parts     []wire.Record // their bodies point into the original record or into buf
	lineSlots []uint8       // the slot of each line
	buf       []byte
	jsonPath  fieldpath.Path // parsed form of the most recently used JSON key
	jsonKey   []byte         // buffer for the most recently extracted JSON key
	buffers   *docbuffer.Set // of the record that is being split

	// Statistics for the most recent record. Blank lines are not counted.
	lineCount, missingKeyCount uint64 // all lines, and those without a key
	missingKeySample           []byte // the last line without a key
}

var Pool = sync.Pool{New: func() any { return new(Splitter) }}

// Split returns the parts of r, each with its slot set. The result is valid until the next call.
func (ks *Splitter) Split(k *topology.Key, r *wire.Record) []wire.Record {
	if k.IsForAssembly() || !docbuffer.IsMarked(r.Body, r.Header) {
		return ks.splitText(k, r)
	}
	text := *r
	text.Body, text.Header, ks.buffers = docbuffer.Unpack(r.Body, r.Header)
	parts := ks.splitText(k, &text)
	if len(parts) == 1 {
		parts[0].Body, parts[0].Header = r.Body, r.Header
	} else {
		for i := range parts {
			parts[i].Body, parts[i].Header = docbuffer.Pack(parts[i].Body, parts[i].Header, ks.buffers)
		}
	}
	ks.buffers = nil
	return parts
}

// splitText is Split for a record whose buffers, if it has any, are in ks.buffers.
func (ks *Splitter) splitText(k *topology.Key, r *wire.Record) []wire.Record {
	ks.parts, ks.lineCount, ks.missingKeyCount, ks.missingKeySample = append(ks.parts[:0], *r), 0, 0, nil
	// Each slot is divided into finer hash buckets, called lanes, which a receiver may process concurrently. Lane 0 means
	// that the record may have any key of its slot.
	ks.parts[0].Keyed, ks.parts[0].Lane = true, 0
	if k.IsForAssembly() { // the edge leads to a merge or an ordered role
		ks.parts[0].Slot = assemblySlot(k, r)
		return ks.parts
	}
	if !hasKeyPerLine(k, r) {
		ks.parts[0].Slot, ks.parts[0].Lane = ks.SlotAndLane(k, r, r.Body)
		return ks.parts
	}
	var bytesPerSlot [topology.Slots]int // including newlines
	slots := 0
	ks.lineSlots = ks.lineSlots[:0]
	for rest, more := r.Body, true; more; {
		var line []byte
		line, rest, more = bytes.Cut(rest, newline)
		slot, _ := ks.SlotAndLane(k, r, line)
		ks.lineSlots = append(ks.lineSlots, slot)
		if bytesPerSlot[slot] == 0 {
			slots++
		}
		bytesPerSlot[slot] += len(line) + 1
	}
	if slots == 1 {
		ks.parts[0].Slot = ks.lineSlots[0]
		return ks.parts
	}
	if r.SequencePath != nil { // the record has a sequence path
		ks.splitAtSlotChanges(r)
	} else {
		ks.splitBySlot(r, &bytesPerSlot, slots)
	}
	lineage.Split(ks.parts, r.Lineage) // divides the block's lineage weight among its parts
	return ks.parts
}

// splitAtSlotChanges creates one part for each group of adjacent lines with the same slot. It is used upstream of a
// merge or an ordered role, which must be able to restore the order of the lines.
func (ks *Splitter) splitAtSlotChanges(r *wire.Record) {
	ks.parts = ks.parts[:0]
	start, rest := 0, r.Body
	// A merge or an ordered role must not combine parts from two attempts that split the record differently. The sequence
	// path therefore includes a digest of the body. The digest also covers the slots, because another release of weir may
	// compute other slots for the same lines.
	digest := xxh3.HashSeed(r.Body, xxh3.Hash(ks.lineSlots))
	basePath := slices.Clip(slices.Clip(seqpath.Path(r.SequencePath)).AppendDigest(digest)) // clipped, so that each append copies it
	for i, slot := range ks.lineSlots {
		line, after, more := bytes.Cut(rest, newline)
		end := len(r.Body) - len(rest) + len(line)
		if rest = after; more && ks.lineSlots[i+1] == slot {
			continue
		}
		part := *r
		part.Keyed, part.Slot, part.Body = true, slot, r.Body[start:end]
		// Derive the part's ID path from its index. Adding topology.Slots keeps it distinct from the ID paths that splitBySlot
		// derives from slot numbers. The lowest bit of an ID path marks a handler's last output for an input. If r has that bit,
		// only its last part inherits it.
		part.Path = idpath.Child(r.Path, 0, topology.Slots+len(ks.parts), !more && r.Path&1 == 1)
		part.SequencePath = basePath.AppendIndex(len(ks.parts), !more)
		ks.parts, start = append(ks.parts, part), end+1
	}
}

// splitBySlot creates one part for each slot, and copies the lines of that slot into it.
func (ks *Splitter) splitBySlot(r *wire.Record, bytesPerSlot *[topology.Slots]int, slots int) {
	if cap(ks.buf) < len(r.Body)+1 {
		ks.buf = make([]byte, len(r.Body)+1)
	}
	var bodies [topology.Slots][]byte
	offset := 0
	for slot, n := range bytesPerSlot {
		bodies[slot] = ks.buf[offset : offset : offset+n]
		offset += n
	}
	rest := r.Body
	for _, slot := range ks.lineSlots {
		var line []byte
		line, rest, _ = bytes.Cut(rest, newline)
		bodies[slot] = append(append(bodies[slot], line...), '\n')
	}
	ks.parts = ks.parts[:0]
	for slot, body := range bodies {
		if len(body) == 0 {
			continue
		}
		part := *r
		part.Keyed, part.Slot, part.Body = true, uint8(slot), body[:len(body)-1]
		part.Path = idpath.Part(r.Path, part.Slot, len(ks.parts) == slots-1)
		ks.parts = append(ks.parts, part)
	}
}

// hasKeyPerLine reports whether r has several lines, each with its own key. A document has only one key.
func hasKeyPerLine(k *topology.Key, r *wire.Record) bool {
	return k.OfLines() && bytes.Contains(r.Body, newline) && !document.IsMarked(r.Body, r.Header)
}

// SlotAndLane returns the slot for the key of a line, and the lane, which is a finer hash bucket within the slot.
func (ks *Splitter) SlotAndLane(k *topology.Key, r *wire.Record, line []byte) (slot, lane uint8) {
	key := ks.extractKey(k, r, line)
	if len(key) > 0 {
		ks.lineCount++
	} else if k.Kind == topology.KeyHeader || !fieldpath.IsBlank(line) {
		ks.lineCount, ks.missingKeyCount, ks.missingKeySample = ks.lineCount+1, ks.missingKeyCount+1, line
	}
	hash := xxh3.Hash(key) // all nodes and all versions must use the same hash
	return uint8(hash), uint8(1 + hash>>8%wire.Lanes)
}

// extractKey returns the key of one line of r, or an empty slice if it has none. The result is valid until the next
// call.
func (ks *Splitter) extractKey(k *topology.Key, r *wire.Record, line []byte) []byte {
	if ks.buffers != nil {
		line = ks.withKeyAsText(k, line)
	}
	switch k.Kind {
	case topology.KeyField:
		return fieldpath.NthField(fieldpath.TrimLine(line), k.Field, k.Sep)
	case topology.KeyJSON:
		if ks.jsonPath.String() != k.Name {
			ks.jsonPath = fieldpath.Parse(k.Name)
		}
		ks.jsonKey = fieldpath.AppendCanonicalKey(ks.jsonKey[:0], ks.jsonPath.Find(line))
		return ks.jsonKey
	case topology.KeyHeader:
		return fieldpath.TrimLine([]byte(r.Header[k.Name]))
	case topology.KeyRecord:
		return encodeID(r, r.Path)
	}
	return fieldpath.TrimLine(line)
}

// withKeyAsText returns a line in which the key has no reference to a buffer. Equal values may have different references.
func (ks *Splitter) withKeyAsText(k *topology.Key, line []byte) []byte {
	switch k.Kind {
	case topology.KeyHeader, topology.KeyRecord:
		return line
	case topology.KeyJSON:
		if key := fieldpath.Parse(k.Name).Find(line); len(key) > 0 && ks.buffers.UsedBy(key) == nil {
			return line
		}
	}
	if text, err := docbuffer.AppendSpelledText(nil, line, ks.buffers); err == nil {
		return text
	}
	return line
}

// AddKeyStats adds the line counts of r, the most recently split record, to the statistics of its edge.
func (ks *Splitter) AddKeyStats(stats *fieldpath.Count, k *topology.Key, r *wire.Record) {
	stats.Lines += ks.lineCount
	stats.Missing += ks.missingKeyCount
	// The key may be misspelled. Search the first few lines that lack it for a similar key, to suggest to the user.
	if ks.missingKeyCount > 0 && stats.WantsSample() {
		stats.Near = suggestKey(*k, r, ks.missingKeySample)
	}
}

// suggestKey returns a key similar to k that is present in a line which lacks k, as a hint for the user. It returns ""
// if there is none.
func suggestKey(k topology.Key, r *wire.Record, line []byte) string {
	switch k.Kind {
	case topology.KeyJSON:
		k.Name = fieldpath.SuggestPath(k.Name, line)
	case topology.KeyHeader:
		k.Name = fieldpath.SuggestHeader(k.Name, r.Header)
	case topology.KeyField:
		for _, sep := range []string{"\t", ",", ";", "|"} {
			if len(fieldpath.NthField(fieldpath.TrimLine(line), k.Field, sep)) > 0 {
				return fmt.Sprintf("field:%d with the separator %q", k.Field, sep)
			}
		}
	}
	if k.Name == "" {
		return ""
	}
	return k.String()
}

// assemblySlot returns the slot of a record on an edge to a merge or an ordered role. For a merge, all records that
// descend from the same forked record get the same slot. For an ordered role, all records do.
func assemblySlot(k *topology.Key, r *wire.Record) uint8 {
	if k.Kind == topology.KeyAll { // the key of an ordered role
		return 0
	}
	_, forkID, _, ok := seqpath.Path(r.SequencePath).SplitAtLastFork()
	if !ok { // the record has not passed through a fork
		forkID = r.Path
	}
	return uint8(xxh3.Hash(encodeID(r, forkID)))
}

// encodeID returns the ID of r as bytes, with path in place of r's own ID path.
func encodeID(r *wire.Record, path uint64) []byte {
	id := make([]byte, 0, 32)
	for _, n := range [...]uint64{r.Source, r.Gen, r.Seq, path} {
		id = binary.LittleEndian.AppendUint64(id, n)
	}
	return id
}

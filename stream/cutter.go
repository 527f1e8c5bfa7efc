package stream

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"slices"
	"sync"

	"github.com/zeebo/xxh3"

	"weir/internal/base/fieldpath"
	"weir/stream/wire"
	"weir/topology"
)

// What leaves on a keyed edge. A body of several lines leaves in parts, one for each slot that has lines in it, so that programs
// still get blocks. The parts follow from the body alone: they and their IDs are the same on every attempt, whatever nodes there
// are.

var newline = []byte{'\n'}

// cutter makes the parts of a record. It keeps its buffers from record to record.
type cutter struct {
	parts []wire.Record // their bodies are parts of the record's or of buf
	lines []uint8       // the slot of each line
	buf   []byte
	path  fieldpath.Path // of the last key of JSON
	key   []byte         // the last value of such a key

	// Of the last record. Empty lines do not count.
	seen, noKey uint64 // lines, and those without a key
	sample      []byte // the last line without a key
}

var cutters = sync.Pool{New: func() any { return new(cutter) }}

// cut returns the parts of a record, by slot. They are lent until the next call.
func (c *cutter) cut(k *topology.Key, r *wire.Record) []wire.Record {
	c.parts, c.seen, c.noKey, c.sample = append(c.parts[:0], *r), 0, 0, nil
	c.parts[0].Keyed, c.parts[0].Lane = true, 0
	if k.Gathers() {
		c.parts[0].Slot = gatherSlot(k, r)
		return c.parts
	}
	if !inLines(k, r.Body) {
		c.parts[0].Slot, c.parts[0].Lane = c.slot(k, r, r.Body)
		return c.parts
	}
	var bytesOf [topology.Slots]int // with newlines
	slots := 0
	c.lines = c.lines[:0]
	for rest, more := r.Body, true; more; {
		var line []byte
		line, rest, more = bytes.Cut(rest, newline)
		slot, _ := c.slot(k, r, line)
		c.lines = append(c.lines, slot)
		if bytesOf[slot] == 0 {
			slots++
		}
		bytesOf[slot] += len(line) + 1
	}
	if slots == 1 {
		c.parts[0].Slot = c.lines[0]
		return c.parts
	}
	if r.Trail != nil {
		c.runs(r)
	} else {
		c.sort(r, &bytesOf, slots)
	}
	shareAmong(c.parts, r.Lineage)
	return c.parts
}

// runs makes a part of each run of lines that have one slot. So a role that gathers gets the lines in their order.
func (c *cutter) runs(r *wire.Record) {
	c.parts = c.parts[:0]
	from, rest := 0, r.Body
	digest := xxh3.HashSeed(r.Body, xxh3.Hash(c.lines))              // another version may cut the body elsewhere
	block := slices.Clip(slices.Clip(trail(r.Trail)).digest(digest)) // each step copies it
	for i, slot := range c.lines {
		line, behind, more := bytes.Cut(rest, newline)
		to := len(r.Body) - len(rest) + len(line)
		if rest = behind; more && c.lines[i+1] == slot {
			continue
		}
		part := *r
		part.Keyed, part.Slot, part.Body = true, slot, r.Body[from:to]
		part.Path = childPath(r.Path, 0, topology.Slots+len(c.parts), !more && r.Path&1 == 1)
		part.Trail = block.step(len(c.parts), !more)
		c.parts, from = append(c.parts, part), to+1
	}
}

// sort copies the lines of a body into a part for each slot.
func (c *cutter) sort(r *wire.Record, bytesOf *[topology.Slots]int, slots int) {
	if cap(c.buf) < len(r.Body)+1 {
		c.buf = make([]byte, len(r.Body)+1)
	}
	var bodies [topology.Slots][]byte
	at := 0
	for slot, n := range bytesOf {
		bodies[slot] = c.buf[at : at : at+n]
		at += n
	}
	rest := r.Body
	for _, slot := range c.lines {
		var line []byte
		line, rest, _ = bytes.Cut(rest, newline)
		bodies[slot] = append(append(bodies[slot], line...), '\n')
	}
	c.parts = c.parts[:0]
	for slot, body := range bodies {
		if len(body) == 0 {
			continue
		}
		part := *r
		part.Keyed, part.Slot, part.Body = true, uint8(slot), body[:len(body)-1]
		part.Path = partPath(r.Path, part.Slot, len(c.parts) == slots-1)
		c.parts = append(c.parts, part)
	}
}

// inLines reports whether each line of a body has a key of its own. A JSON value of several lines has one key.
func inLines(k *topology.Key, body []byte) bool {
	if !k.OfLines() {
		return false
	}
	first, _, more := bytes.Cut(body, newline)
	return more && (k.Kind != topology.KeyJSON || json.Valid(fieldpath.TrimLine(first)) || !json.Valid(fieldpath.TrimLine(body)))
}

// slot returns the slot and the lane that the key of a line falls into.
func (c *cutter) slot(k *topology.Key, r *wire.Record, line []byte) (slot, lane uint8) {
	key := c.keyOf(k, r, line)
	if len(key) > 0 {
		c.seen++
	} else if k.Kind == topology.KeyHeader || !fieldpath.IsBlank(line) {
		c.seen, c.noKey, c.sample = c.seen+1, c.noKey+1, line
	}
	hash := xxh3.Hash(key) // all nodes and versions must agree on it
	return uint8(hash), uint8(1 + hash>>8%wire.Lanes)
}

// keyOf returns the key of a line of a record; empty: it has none. It is lent until the next call.
func (c *cutter) keyOf(k *topology.Key, r *wire.Record, line []byte) []byte {
	switch k.Kind {
	case topology.KeyField:
		return fieldOf(fieldpath.TrimLine(line), k.Field, k.Sep)
	case topology.KeyJSON:
		if c.path.String() != k.Name {
			c.path = fieldpath.Parse(k.Name)
		}
		c.key = fieldpath.AppendCanonicalKey(c.key[:0], c.path.Find(line))
		return c.key
	case topology.KeyHeader:
		return fieldpath.TrimLine([]byte(r.Header[k.Name]))
	case topology.KeyRecord:
		return idOf(r, r.Path)
	}
	return fieldpath.TrimLine(line)
}

// count adds the lines of the last record, r, to the count of its edge.
func (c *cutter) count(k *keyedEdge, r *wire.Record) {
	k.found.Lines += c.seen
	k.found.Missing += c.noKey
	if c.noKey > 0 && k.found.WantsSample() {
		k.found.Near = nearKey(k.key, r, c.sample)
	}
}

// nearKey returns a key like k that a line without k has; "": there is none.
func nearKey(k topology.Key, r *wire.Record, line []byte) string {
	switch k.Kind {
	case topology.KeyJSON:
		k.Name = fieldpath.SuggestPath(k.Name, line)
	case topology.KeyHeader:
		k.Name = fieldpath.SuggestHeader(k.Name, r.Header)
	case topology.KeyField:
		for _, sep := range []string{"\t", ",", ";", "|"} {
			if len(fieldOf(fieldpath.TrimLine(line), k.Field, sep)) > 0 {
				return fmt.Sprintf("field:%d with the separator %q", k.Field, sep)
			}
		}
	}
	if k.Name == "" {
		return ""
	}
	return k.String()
}

// gatherSlot returns the slot of a record before a role that gathers. All parts of a fork have one, or all records.
func gatherSlot(k *topology.Key, r *wire.Record) uint8 {
	if k.Kind == topology.KeyAll {
		return 0
	}
	_, fork, _, ok := trail(r.Trail).cut()
	if !ok { // no fork has sent it
		fork = r.Path
	}
	return uint8(xxh3.Hash(idOf(r, fork)))
}

// idOf returns the bytes of a record's ID, with this path.
func idOf(r *wire.Record, path uint64) []byte {
	id := make([]byte, 0, 32)
	for _, n := range [...]uint64{r.Source, r.Gen, r.Seq, path} {
		id = binary.LittleEndian.AppendUint64(id, n)
	}
	return id
}

// fieldOf returns the n-th field of a line, from 1; nil: it has fewer. Without a separator, blanks separate fields as in awk.
func fieldOf(line []byte, n int, sep string) []byte {
	if sep == "" {
		return wordOf(line, n)
	}
	for ; n > 1; n-- {
		_, rest, ok := bytes.Cut(line, []byte(sep))
		if !ok {
			return nil
		}
		line = rest
	}
	line, _, _ = bytes.Cut(line, []byte(sep))
	return line
}

func wordOf(line []byte, n int) []byte {
	blank := func(c byte) bool { return c == ' ' || c == '\t' }
	for i := 0; i < len(line); n-- {
		for i < len(line) && blank(line[i]) {
			i++
		}
		start := i
		for i < len(line) && !blank(line[i]) {
			i++
		}
		if n == 1 {
			return line[start:i]
		}
	}
	return nil
}

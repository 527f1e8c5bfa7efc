package operator

import (
	"encoding/binary"
	"maps"
	"strings"

	"weir/internal/state/store"
	"weir/stream"
	"weir/stream/wire"
)

const (
	// pageBytes ends a page of the outbox. Single lines share a page, so that they do not cost a key each.
	pageBytes = 64 << 10
	// reasonBytesMax is how much of its reason a line has that leaves by the port dead. All headers have 4 KiB.
	reasonBytesMax = 1 << 10
)

// Tx gathers what one call of an Operator does. All of it is committed together when the call returns.
//
// Reads see only what earlier calls have committed. An operator's keys begin with a byte of 'A' or more. All arguments are copied.
// Get, Scan, At and HasEdge are safe for concurrent use.
type Tx struct {
	in    *instance
	batch store.Batch
	sets  bool // The operator has stored something.

	next  uint64 // the number of the next output
	page  []byte // the outputs that are not in batch yet
	pages []page // those that are

	records []stream.Record
	at      []string
	letter  error // the reason of the first dead letter
	letters uint64
	dropped uint64
	ended   bool
	marks   []wire.LowWater
}

// Get returns the value of a key.
func (tx *Tx) Get(key []byte) (value []byte, found bool, err error) { return tx.in.store.Get(key) }

// Scan lends yield the keys from from up to to, in order, until it returns false.
func (tx *Tx) Scan(from, to []byte, yield func(key, value []byte) bool) error {
	return tx.in.store.Scan(from, to, yield)
}

// Set gives a key a value.
func (tx *Tx) Set(key, value []byte) {
	tx.batch.Set(key, value)
	tx.sets = true
}

// Delete removes a key.
func (tx *Tx) Delete(key []byte) { tx.batch.Delete(key) }

// DeleteRange removes the keys from from up to to.
func (tx *Tx) DeleteRange(from, to []byte) { tx.batch.DeleteRange(from, to) }

// Size is how many bytes there are to commit.
func (tx *Tx) Size() int { return tx.batch.Size() + len(tx.page) }

// At returns the stream.HeaderAt of record i of Apply; "": it has none.
func (tx *Tx) At(i int) string {
	if i < len(tx.at) {
		return tx.at[i]
	}
	return ""
}

// InputEnded reports, in Advance, whether all input is there. A second run or a replay takes that back.
func (tx *Tx) InputEnded() bool { return tx.ended }

// LowWaterMarks returns, in Advance, the newest low-water mark of each source that has sent one since the last Advance.
func (tx *Tx) LowWaterMarks() []wire.LowWater { return tx.marks }

// HasEdge reports whether an edge starts at a named port.
func (tx *Tx) HasEdge(port string) bool { return tx.in.cfg.HasEdge(port) }

// Emit adds a record to the output. It must be within the limits of a record.
func (tx *Tx) Emit(out stream.Out) {
	if cfg := &tx.in.cfg; cfg.UntilAck != "" && !cfg.HoldAcks {
		out.Header = maps.Clone(out.Header)
		maps.DeleteFunc(out.Header, func(name, _ string) bool { return strings.HasPrefix(name, cfg.UntilAck) })
	}
	tx.add(entryRecord, out)
}

// CountDropped counts lines that the operator has dropped as repeats.
func (tx *Tx) CountDropped(lines uint64) { tx.dropped += lines }

// Stamp adds a gap to the output. Its position and all later ones carry the note, of at most 1 KiB: see StampOf.
func (tx *Tx) Stamp(note []byte) { tx.add(entryStamp, stream.Out{Body: note}) }

// FailLine makes a dead letter of a line of record i of Apply. It leaves by the port dead if that has an edge.
func (tx *Tx) FailLine(i int, l stream.FailedLine) {
	r := &tx.records[i]
	if tx.HasEdge(stream.PortDead) {
		tx.Emit(stream.Out{Body: l.Body, Key: r.Key, Header: tx.letterHeader(r, l), Port: stream.PortDead})
		return
	}
	if tx.letter == nil {
		tx.letter = l.Err
	}
	tx.in.failures.add(&tx.batch, r.ID, tx.letters, l)
	tx.letters++
}

// letterHeader returns the headers of a line that leaves by the port dead. They include its own if there is room.
func (tx *Tx) letterHeader(r *stream.Record, l stream.FailedLine) map[string]string {
	reason := l.Err.Error()
	why := map[string]string{
		stream.HeaderRole:     tx.in.cfg.Role,
		stream.HeaderAttempts: "1",
		stream.HeaderReason:   reason[:min(len(reason), reasonBytesMax)],
	}
	all := wire.Record{Header: make(map[string]string)}
	for _, header := range []map[string]string{r.Header, l.Header, why} {
		maps.Copy(all.Header, header)
	}
	if all.Check() != nil {
		return why
	}
	return all.Header
}

func (tx *Tx) add(kind uint64, out stream.Out) {
	if len(tx.page) == 0 {
		tx.page = binary.AppendUvarint(tx.page, tx.next)
	}
	tx.page = appendOut(binary.AppendUvarint(tx.page, kind), out)
	tx.next++
	if len(tx.page) >= pageBytes {
		tx.endPage()
	}
}

func (tx *Tx) endPage() {
	if len(tx.page) > 0 {
		tx.batch.Set(key(keyOutbox, tx.next), tx.page)
		tx.pages = append(tx.pages, page{tx.next, len(tx.page)})
		tx.page = tx.page[:0]
	}
}

// reset readies tx for the next call.
func (tx *Tx) reset() {
	tx.batch.Reset()
	*tx = Tx{in: tx.in, batch: tx.batch, next: tx.next, page: tx.page[:0], pages: tx.pages[:0]}
}

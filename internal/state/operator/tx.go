package operator

import (
	"encoding/binary"
	"maps"
	"strings"

	"weir/internal/record/docbuffer"
	"weir/internal/state/store"
	"weir/stream"
	"weir/stream/wire"
)

const (
	// targetPageBytes is the size at which a page of output is complete. The outbox, the stored queue of an operator's
	// output, packs consecutive entries into pages. Each page is one value in the key-value store, so that small outputs do
	// not cost one key each.
	targetPageBytes = 64 << 10
	// maxReasonBytes limits the reason header of a line that is emitted on the port `dead`. All headers of a record
	// together are limited to 4 KiB.
	maxReasonBytes = 1 << 10
)

// Tx is the transaction of one call to an Operator: either Apply, which processes a list of input records, or Advance,
// which does work that no record triggers, such as closing windows. Tx collects the state changes, the output and the
// failed lines of that call, which are committed atomically when the call returns.
//
// Reads see only what earlier transactions have committed, not this one's writes. An operator's keys must begin with a
// byte of 'A' or greater, because lower ones are reserved for this package. All arguments are copied. Get, Scan,
// At and HasEdge are safe for concurrent use.
type Tx struct {
	inst       *instance   // the running operator, with its store and configuration
	batch      store.Batch // the writes to commit
	wroteState bool        // the operator has called Set

	nextEntry   uint64     // the number of the next entry in the outbox; Emit and Annotate each add one
	openPage    []byte     // the page that is being filled, and is not in batch yet
	sealedPages []pageInfo // the complete pages, which are in batch

	records         []stream.Record // the records passed to Apply
	inputLocations  []string        // for each record, where it starts in the tap's input
	firstLineErr    error           // the reason of the first failed line that was stored
	failedLineCount uint64          // how many failed lines were stored
	droppedLines    uint64          // the sum of the calls to CountDropped
	inputEnded      bool            // returned by InputEnded
	isLastRun       bool            // returned by IsLastRun
	lowWater        []wire.LowWater // returned by LowWaterMarks
}

// StoredFormat returns the Config.Format with which the state began, or "" if the operator was opened without state.
func (tx *Tx) StoredFormat() string { return tx.inst.storedFormat }

// Get returns the value of a key.
func (tx *Tx) Get(key []byte) (value []byte, found bool, err error) { return tx.inst.store.Get(key) }

// Scan calls yield for each key in [from, to), in order, until yield returns false. The slices are valid only
// during the call.
func (tx *Tx) Scan(from, to []byte, yield func(key, value []byte) bool) error {
	return tx.inst.store.Scan(from, to, yield)
}

// Set sets the value of a key.
func (tx *Tx) Set(key, value []byte) {
	tx.batch.Set(key, value)
	tx.wroteState = true
}

// Delete removes a key.
func (tx *Tx) Delete(key []byte) { tx.batch.Delete(key) }

// DeleteRange removes the keys in [from, to).
func (tx *Tx) DeleteRange(from, to []byte) { tx.batch.DeleteRange(from, to) }

// Size returns how many bytes the transaction would commit.
func (tx *Tx) Size() int { return tx.batch.Size() + len(tx.openPage) }

// At returns the location in the tap's input at which the i-th record passed to Apply starts, or "" if that is unknown.
func (tx *Tx) At(i int) string {
	if i < len(tx.inputLocations) {
		return tx.inputLocations[i]
	}
	return ""
}

// InputEnded reports, during Advance, whether all input has arrived. More input may still follow later, from a second
// run or from replayed dead letters.
func (tx *Tx) InputEnded() bool { return tx.inputEnded }

// IsLastRun reports, during Advance, whether the state will be deleted after the end of the input.
func (tx *Tx) IsLastRun() bool { return tx.isLastRun }

// LowWaterMarks returns, during Advance, the latest low-water mark of each source that has sent one since the previous
// Advance. All records of a source below its mark are acked.
func (tx *Tx) LowWaterMarks() []wire.LowWater { return tx.lowWater }

// HasEdge reports whether an edge starts at the named output port.
func (tx *Tx) HasEdge(port string) bool { return tx.inst.cfg.HasEdge(port) }

// Emit adds a record to the output. The record must be within weir's size limits.
func (tx *Tx) Emit(out stream.Out) {
	// The headers whose names start with the prefix cfg.UntilAck, such as a job's ID, are valid only until the input record
	// is acked. That normally happens at the commit, before the output is sent, so remove them. They can stay if
	// cfg.HoldAcks delays the ack until the output is acked.
	if cfg := &tx.inst.cfg; cfg.UntilAck != "" && !cfg.HoldAcks {
		out.Header = maps.Clone(out.Header)
		maps.DeleteFunc(out.Header, func(name, _ string) bool { return strings.HasPrefix(name, cfg.UntilAck) })
	}
	if out.Buffers != nil {
		out.Body, out.Header = docbuffer.Pack(out.Body, out.Header, out.Buffers)
	}
	tx.appendEntry(entryRecord, out)
}

// CountDropped counts lines that the operator has dropped as duplicates.
func (tx *Tx) CountDropped(lines uint64) { tx.droppedLines += lines }

// Annotate passes at most 1 KiB of the operator's own metadata to the code that reads its output. The annotation becomes
// an entry of the outbox, but is not a record. The outbox is read like a tap's partition, so each entry has a
// stream.Position. The position of this entry, and of those up to the next annotation, contains the metadata, and
// AnnotationOf extracts it.
func (tx *Tx) Annotate(annotation []byte) {
	tx.appendEntry(entryAnnotation, stream.Out{Body: annotation})
}

// FailLine makes a dead letter of a line of the i-th record passed to Apply. If the port `dead` has an edge, the line is
// emitted there. Otherwise it goes to the dead-letter store after the commit. To survive a crash in between, the line is
// also committed with the state, and kept there until its record is acked.
func (tx *Tx) FailLine(i int, line stream.FailedLine) {
	r := &tx.records[i]
	if tx.HasEdge(stream.PortDead) {
		tx.Emit(stream.Out{Body: line.Body, Key: r.Key, Header: tx.deadLetterHeaders(r, line), Port: stream.PortDead, Buffers: r.Buffers})
		return
	}
	if tx.firstLineErr == nil {
		tx.firstLineErr = line.Err
	}
	tx.inst.failedLines.add(&tx.batch, r.ID, tx.failedLineCount, line)
	tx.failedLineCount++
}

// deadLetterHeaders returns the headers for a line that is emitted on the port `dead`. They describe the failure, and
// include the headers of the record and of the line if all of them fit the size limit.
func (tx *Tx) deadLetterHeaders(r *stream.Record, line stream.FailedLine) map[string]string {
	reason := line.Err.Error()
	diagnostics := map[string]string{
		stream.HeaderRole:     tx.inst.cfg.Role,
		stream.HeaderAttempts: "1",
		stream.HeaderReason:   reason[:min(len(reason), maxReasonBytes)],
	}
	merged := wire.Record{Header: make(map[string]string)}
	for _, header := range []map[string]string{r.Header, line.Header, diagnostics} {
		maps.Copy(merged.Header, header)
	}
	if merged.Check() != nil { // The headers exceed the size limit.
		return diagnostics
	}
	return merged.Header
}

// appendEntry adds an entry to the open page. A page begins with the number of its first entry.
func (tx *Tx) appendEntry(kind uint64, out stream.Out) {
	if len(tx.openPage) == 0 {
		tx.openPage = binary.AppendUvarint(tx.openPage, tx.nextEntry)
	}
	tx.openPage = appendRecord(binary.AppendUvarint(tx.openPage, kind), out)
	tx.nextEntry++
	if len(tx.openPage) >= targetPageBytes {
		tx.sealPage()
	}
}

// sealPage adds the open page to the batch, keyed by the number that follows its last entry.
func (tx *Tx) sealPage() {
	if len(tx.openPage) > 0 {
		tx.batch.Set(makeKey(keyOutbox, tx.nextEntry), tx.openPage)
		tx.sealedPages = append(tx.sealedPages, pageInfo{tx.nextEntry, len(tx.openPage)})
		tx.openPage = tx.openPage[:0]
	}
}

// reset prepares tx for the next call, and keeps its buffers.
func (tx *Tx) reset() {
	tx.batch.Reset()
	*tx = Tx{inst: tx.inst, batch: tx.batch, nextEntry: tx.nextEntry, openPage: tx.openPage[:0], sealedPages: tx.sealedPages[:0]}
}

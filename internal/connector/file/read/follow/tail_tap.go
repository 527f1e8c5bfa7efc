package follow

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"

	"weir/internal/base/atomicfile"
	"weir/internal/connector"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/readhistory"
	"weir/internal/connector/text"
	"weir/stream"
)

// JournaledTap follows one or more growing files, in the cases where the division into records depends on when the
// text arrives: blocks, multi-line events, or the interleaved lines of several files. The embedded followTap is the plain
// variant, which follows one file and emits a record per line.
//
// A second reader could not divide and number the text as the first one did, and sinks would drop its records as
// duplicates of different ones. Each generation therefore has only one reader of the files. After a restart:
//
//  1. A journalReplayer resends the old generation's unacked records from the journal on disk, and ends that
//     generation.
//  2. The read history carries the file offsets over to a new generation.
//  3. A tailReader continues in the files from those offsets.
//
// A record's serial consists of its generation ID and its number in that generation, the field count. Every position
// ends with a serial. The read history is an encoded OffsetStore, which holds a record's serial and the offset of each
// file just after that record. Its first byte is its format:
//
//   - FormatGlob is for several files.
//   - FormatFileAcked is for a single file, and has the offset up to which it is acked.
//   - formatFileUnacked is for a single file of which nothing is acked. It only identifies the file to start in.
//
// The tap asks for a new generation by returning the error connector.RoutineReset, called a reset. The node then calls
// ReadHistory, stores the result in the Raft log, and opens the tap again.
type JournaledTap struct {
	*followTap
	globLister      *filelist.Lister                 // finds the files of a glob; nil if the tap follows a single path
	untilEnd        bool                             // stop at the current end of the files instead of waiting for more text
	unreadable      *sync.Map                        // with untilEnd, the error of each path that is left for the next run
	incompleteBytes *atomic.Int64                    // with untilEnd, bytes that wait for the end of their line or event
	history         []byte                           // encoded OffsetStore
	firstPosition   *atomic.Pointer[stream.Position] // where the generation's first record ended; set by Again
	activeReader    *atomic.Pointer[tailReader]      // nil while no reader of the files is open
}

func newJournaledFollowTap(t *followTap, globLister *filelist.Lister) JournaledTap {
	return JournaledTap{
		followTap: t, globLister: globLister, unreadable: new(sync.Map), incompleteBytes: new(atomic.Int64),
		firstPosition: new(atomic.Pointer[stream.Position]), activeReader: new(atomic.Pointer[tailReader]),
	}
}

// Open implements stream.Tap. Without a position, it starts a new generation at the offsets in the history. With a
// position, it replays the journal from there.
func (t JournaledTap) Open(ctx context.Context, partition string, position stream.Position) (stream.Reader, error) {
	switch err := t.checkPartition(partition); {
	case err != nil:
		return nil, err
	case t.isLineGeneration(position):
		// The plain followTap continues such a generation. With untilEnd, stopLineGenerationAtEnd makes its reader stop at the file's end.
		return t.stopLineGenerationAtEnd(t.followTap.Open(ctx, partition, position))
	case len(position) > 0:
		return t.openReplayer(position, true)
	// This is the first start, since format 0 means that no offsets are stored. The current ends of the files must be
	// stored before anything is read. The reset makes the node call ReadHistory, which returns them.
	case t.fromEnd && t.LoadOffsets(t.history).format == 0:
		return nil, connector.RoutineReset("the ends of the followed files are recorded first")
	}
	return newTailReader(t), nil
}

// Again reopens the generation whose first record ended at first. Records after that one may have been sent too, so it
// replays the entire journal. Again implements stream.Comparer.
func (t JournaledTap) Again(ctx context.Context, partition string, first stream.Position) (stream.Reader, error) {
	t.firstPosition.Store(&first)
	if t.isLineGeneration(first) {
		return t.stopLineGenerationAtEnd(t.followTap.Again(ctx, partition, first))
	}
	return t.openReplayer(first, false)
}

// isLineGeneration reports whether position belongs to a generation that a plain followTap started, with one record per
// line. Single lines are valid blocks too, so such a generation simply continues.
func (t JournaledTap) isLineGeneration(position stream.Position) bool {
	pos, err := filepos.Decode(position)
	// A position has a hash of the rule by which the text was divided into records.
	return err == nil && t.globLister == nil && t.cfg.Events == nil && pos.RuleHash == t.lineFramingRule().Hash("follow")
}

// openReplayer returns a reader of the journal, or a reset if there is nothing to replay. The arguments are those of
// recoverJournal.
func (t JournaledTap) openReplayer(position stream.Position, positionAcked bool) (stream.Reader, error) {
	r := t.recoverJournal(t.history, position, positionAcked)
	if len(r.records) == 0 {
		return nil, connector.RoutineReset("the records of followed files cannot be split the same way again")
	}
	return r, nil
}

// recoverJournal returns a replayer of the journal of position's generation. If positionAcked is set, it replays the
// records after position. Otherwise position is that of the first record, and it replays from the start.
func (t JournaledTap) recoverJournal(history []byte, position stream.Position, positionAcked bool) *journalReplayer {
	offsets, positionOffsets := t.LoadOffsets(history), decodeOffsetStore(position)
	// A position of a glob is already an encoded OffsetStore. That of a single file lacks only the format byte.
	if t.globLister == nil {
		positionOffsets = decodeOffsetStore(append([]byte{FormatFileAcked}, position...))
	}
	if !positionAcked {
		positionOffsets.count = 0
		positionOffsets.format = formatFileUnacked
	}
	switch {
	case t.globLister != nil:
		offsets.format = FormatGlob
	case positionAcked || offsets.format == 0:
		positionOffsets.AddDeparted(offsets.Departed()...) // Keep the list of files that recently disappeared or were replaced.
		offsets = positionOffsets
	}
	if offsets.generationID != positionOffsets.generationID {
		offsets.recordSerial = recordSerial{generationID: positionOffsets.generationID}
	}
	r := &journalReplayer{tap: t, offsets: offsets}
	if j := t.journalFor(positionOffsets.generationID); j != nil {
		r.offsets, r.records = j.recover(offsets)
	}
	// Skip the journal's records up to position, which are acked.
	for r.offsets.count < positionOffsets.count && len(r.records) > 0 {
		r.offsets.apply(r.records[0].changes)
		r.records = r.records[1:]
	}
	if i := slices.IndexFunc(r.records, func(r journalRecord) bool { return len(r.body) > text.MaxRecordBytes(t.cfg) }); i >= 0 {
		r.records = r.records[:i] // The user has lowered the limit `record-max` since this record was read.
	}
	r.recordBuilder = newRecordBuilder(r.offsets, positionOffsets.recordSerial)
	return r
}

// journalFor returns the journal of a generation, or nil on a node without a data directory.
func (t JournaledTap) journalFor(generationID uint64) *recordJournal {
	if t.cfg.LedgerDir == "" { // the node's directory for read histories and journals
		return nil
	}
	return &recordJournal{dir: filepath.Join(t.cfg.LedgerDir, fmt.Sprintf("%016x.follow", filepos.HashPath(t.path))), generationID: generationID}
}

// LoadOffsets decodes a read history. The Raft log keeps only the first bytes of a history if it is short of space. In
// that case LoadOffsets looks for the complete copy that SaveOffsets has left on this node's disk.
func (t JournaledTap) LoadOffsets(history []byte) OffsetStore {
	offsets := decodeOffsetStore(history)
	// Only the journal's directory is needed, so any generation ID will do.
	if j := t.journalFor(0); offsets.truncated && j != nil {
		if full, _ := os.ReadFile(filepath.Join(j.dir, "ledger")); bytes.HasPrefix(full, history) {
			return decodeOffsetStore(full)
		}
	}
	return offsets
}

// SaveOffsets returns the read history with which the next generation starts. If that is so large that the Raft log may
// truncate it, SaveOffsets also writes a complete copy to the local disk.
func (t JournaledTap) SaveOffsets(offsets OffsetStore) ([]byte, error) {
	history, j := offsets.encode(), t.journalFor(0)
	if j == nil || len(history) < readhistory.MinStoredBytes {
		return history, nil
	}
	if err := os.MkdirAll(j.dir, 0o700); err != nil {
		return nil, err
	}
	return history, atomicfile.Write(filepath.Join(j.dir, "ledger"), history)
}

// SkipHistory returns a tap that starts at the offsets in the read history. It implements stream.RereadTap.
func (t JournaledTap) SkipHistory(history []byte) stream.Tap {
	t.history = history
	return t
}

// ReadHistory returns the read history for the next generation after a reset. At the first start with fromEnd, that holds
// the current ends of the files. ReadHistory implements stream.RereadTap.
func (t JournaledTap) ReadHistory(_ context.Context, _ string, history []byte, position stream.Position) ([]byte, error) {
	switch first := t.firstPosition.Swap(nil); {
	case len(position) > 0:
		return t.SaveOffsets(t.recoverJournal(history, position, true).offsets)
	case first != nil:
		return t.SaveOffsets(t.recoverJournal(history, *first, false).offsets)
	case t.fromEnd && t.LoadOffsets(history).format == 0:
		offsets, err := t.endOffsets()
		if err != nil {
			return nil, err
		}
		return t.SaveOffsets(offsets)
	}
	return history, nil
}

// Input describes the partition to the node, and implements stream.RereadTap. The tap sets two flags for the sake of
// their effects on the node:
//
//   - Watched says that the partition is unbounded. The node then waits until the cluster is able to store read histories.
//   - Several says that the partition may have several files, and is set even for a single one. The node then does not
//     read while there is no leader. Its copy of the cluster's state may be stale at such a time, and it could start a
//     second reader for a generation that has already had one.
func (t JournaledTap) Input(partition string) stream.Input {
	isOwnPartition := t.checkPartition(partition) == nil
	return stream.Input{Several: isOwnPartition, Watched: isOwnPartition && !t.untilEnd}
}

// recordBuilder converts journal records to the results of Next, and assigns their positions.
type recordBuilder struct {
	lastSerial     recordSerial      // generation ID and number of the last record that was returned
	positionPrefix []byte            // the part of a position before the serial: the offset of the only file, or the byte FormatGlob
	header         map[string]string // reused for each record
}

func newRecordBuilder(offsets OffsetStore, lastSerial recordSerial) recordBuilder {
	b := recordBuilder{lastSerial, []byte(offsets.entries[keySingleFile]), make(map[string]string)}
	if offsets.format == FormatGlob {
		b.positionPrefix = []byte{FormatGlob}
	}
	return b
}

func (b *recordBuilder) buildRecord(r journalRecord) (stream.Out, stream.Position, error) {
	out := stream.Out{Body: r.body}
	clear(b.header)
	for name, value := range r.header.all {
		b.header[string(name)] = string(value)
		out.Header = b.header
	}
	// Each journal record lists the offsets that it changes. A tap with only one file stores its offset under keySingleFile.
	for key, value := range r.changes.all {
		if string(key) == keySingleFile {
			b.positionPrefix = append(b.positionPrefix[:0], value...)
		}
	}
	b.lastSerial.count++
	b.positionPrefix = slices.Grow(b.positionPrefix, serialBytes)
	return out, b.lastSerial.appendTo(b.positionPrefix), r.readErr // readErr is nil, or tells the caller to skip this record number.
}

// journalReplayer resends the records in a journal. It then ends its generation, because records with later numbers may
// already have been sent.
type journalReplayer struct {
	recordBuilder
	tap     JournaledTap
	offsets OffsetStore // as of just before records[0]
	records []journalRecord
}

func (r *journalReplayer) Next(context.Context) (stream.Out, stream.Position, error) {
	// The node resumes at its checkpoint, but the journal may show that later records were acked too. Those are not sent
	// again. ErrGap skips the number of each, so that the records after them keep theirs.
	if r.lastSerial.count < r.offsets.count {
		return r.buildRecord(journalRecord{readErr: stream.ErrGap})
	}
	if len(r.records) == 0 {
		return stream.Out{}, nil, io.EOF
	}
	record := r.records[0]
	r.records = r.records[1:]
	r.offsets.apply(record.changes)
	return r.buildRecord(record)
}

func (r *journalReplayer) Done(stream.Position, error) {}

func (r *journalReplayer) Close() error { return nil }

// ReadHistory returns a read history only once all records have been replayed and acked. It implements stream.HistoryReader.
func (r *journalReplayer) ReadHistory(_ context.Context, _ stream.Position, done bool) ([]byte, error) {
	if !done {
		return nil, nil
	}
	return r.tap.SaveOffsets(r.offsets)
}

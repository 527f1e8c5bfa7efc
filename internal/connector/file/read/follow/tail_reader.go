package follow

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"weir/internal/connector/badinput"
	"weir/internal/connector/file/logrotate"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/text"
	"weir/internal/record/brokermsg"
	"weir/stream"
)

const (
	// tailTickInterval is how often the files that have changed are read.
	tailTickInterval = 100 * time.Millisecond
	// The followed files are read in turns, called time slices, so that a busy file does not starve the others. A time
	// slice ends after a quota of bytes: lineQuotaBytes if the tap emits single lines, and blockQuotaBytes if it emits blocks.
	lineQuotaBytes  = 32 << 10
	blockQuotaBytes = text.DefaultMaxBlockBytes
	// quotasPerBatch is how many full time slices share one sync of the journal.
	quotasPerBatch = 4
	// A tap that follows a glob stores its file offsets in the Raft log, as its read history. It does so once per second,
	// but at no more than maxHistoryBytesPerSecond, since every node receives them. If no other node sees the files, only
	// this node can continue the partition, and it can recover recent offsets from its journal. With a journal, the interval
	// is then localHistoryIntervalFactor times longer.
	maxHistoryBytesPerSecond   = 16 << 10
	localHistoryIntervalFactor = 30
)

// tailReader is the reader of a tap that follows log files, as tail -F does. Each followed path has a tail (fileTail),
// which reads the file at that path. The tailReader multiplexes the tails into one partition, without a goroutine of its
// own. It tracks progress in an offset store, a key-value map with the acked offset of each file.
//
// Records go through four steps:
//
//  1. Next gives each tail that may have text a time slice, and collects the records in a batch. Each record carries
//     the changes that it makes to the file offsets.
//  2. The batch is synced to the journal, so that a restarted node can resend it with the same IDs.
//  3. Next returns the records one by one.
//  4. Done applies the changes of acked records to the offset store, in record order.
//
// The offset store thus never gets ahead of the acks. Its encoding is the read history from which the next generation
// starts.
type tailReader struct {
	recordBuilder
	tap      JournaledTap
	log      *slog.Logger
	tailSet  *tailSet       // manages the tails of a glob; nil if the tap follows a single path
	journal  *recordJournal // nil if the node has no data directory
	warnOnce sync.Once      // limits the warning about journal errors

	ready      []*fileTail // queue of tails that are waiting for a time slice
	waiting    []*fileTail // tails that become ready at the next tick
	lastTickAt time.Time
	buffers    text.SharedBuffers
	dirCache   logrotate.DirCache
	// departed lists the files that have been rotated away from their paths. Unlike the list in ackedStore, it includes
	// files with unacked records.
	departed   filepos.DepartedList
	changes    keyValueList    // offset changes to attach to the next record
	scratch    keyValueList    // reused buffer for a record's header
	batch      []byte          // encoded journalRecords
	records    []journalRecord // batch, decoded
	nextRecord int             // index in records of the next one to return

	mu         sync.Mutex       // protects the fields below
	ackedStore OffsetStore      // the offsets after the last contiguously acked record
	unacked    []inflightRecord // the records returned since then, in order
	unsaved    bool             // ackedStore has changes that the cluster has not stored
	nextSaveAt time.Time        // earliest time to send those changes
	caughtUpAt time.Time        // when the tails last had nothing to read
}

// inflightRecord is a record that Next has returned, and whose changes are not in the offset store yet.
type inflightRecord struct {
	changes keyValueList
	acked   bool
}

// newTailReader starts a new generation at the offsets in the tap's read history.
func newTailReader(t JournaledTap) *tailReader {
	offsets := t.LoadOffsets(t.history)
	// Each record is identified by a recordSerial, which consists of a random ID of its generation and a running count of
	// records. Setting the lowest bit keeps the ID from being 0, which means unknown.
	offsets.recordSerial = recordSerial{generationID: rand.Uint64() | 1}
	r := &tailReader{tap: t, log: text.Logger(t.cfg), journal: t.journalFor(offsets.generationID), departed: offsets.Departed()}
	if offsets.truncated {
		r.log.Warn("the list of followed files is too long for the cluster, and this node has no copy: some are read again", "glob", t.path)
	}
	if t.globLister != nil {
		offsets.format = FormatGlob
		r.tailSet = newTailSet(r, offsets)
	} else {
		// The format of the store says whether any record of the file has been acked. A stored format is kept.
		offsets.format = cmp.Or(offsets.format, FormatFileAcked)
		from, _ := decodeFileOffset(offsets.entries[keySingleFile]) // Without an offset, everything is read.
		tail := newFileTail(r, t.path, from)
		// A tail with a stored offset must first search for its file, which may have been rotated. If nothing of that file is
		// acked, the offset only serves to find it, and the file is then read from its start.
		tail.rewindWhenFound = tail.needsSearch && offsets.format == formatFileUnacked
		r.wake(tail)
	}
	r.recordBuilder = newRecordBuilder(offsets, offsets.recordSerial)
	r.ackedStore = offsets
	t.incompleteBytes.Store(0)
	t.activeReader.Store(r)
	return r
}

func (r *tailReader) Next(ctx context.Context) (stream.Out, stream.Position, error) {
	for r.nextRecord == len(r.records) {
		if err := r.fillBatch(ctx); err != nil {
			return stream.Out{}, nil, err
		}
	}
	record := r.records[r.nextRecord]
	r.nextRecord++
	r.mu.Lock()
	r.unacked = append(r.unacked, inflightRecord{changes: bytes.Clone(record.changes)})
	r.mu.Unlock()
	return r.buildRecord(record)
}

// fillBatch builds the next batch and writes it to the journal. If the files have no new text, it waits for the next
// tick instead.
func (r *tailReader) fillBatch(ctx context.Context) (err error) {
	r.batch = r.batch[:0]
	if time.Since(r.lastTickAt) >= tailTickInterval {
		r.lastTickAt = time.Now()
		r.ready = append(r.ready, r.waiting...)
		r.waiting = nil
		// Drop the cached directory listings. The cache compares a directory's ctime with the local clock to decide whether it
		// is valid, and so could miss a change if a file server's clock is wrong.
		r.dirCache = logrotate.DirCache{}
		if r.tailSet != nil {
			err = r.tailSet.checkForChanges()
			r.tailSet.publishFileList()
		}
	}
	for startedAt := time.Now(); err == nil && len(r.ready) > 0; {
		if len(r.batch) >= quotasPerBatch*r.quotaBytes() || len(r.batch) > 0 && time.Since(startedAt) >= tailTickInterval {
			break
		}
		t := r.ready[0]
		r.ready = r.ready[1:]
		err = r.runTimeSlice(ctx, t)
	}
	// With untilEnd, the tap stops at the current end of its files, and lists them only once. A failed listing would thus
	// not be repeated at the next tick, so return the error now, before the tap can count as finished.
	if err != nil && len(r.batch) == 0 && r.tap.untilEnd {
		return err
	}
	if r.isFinished() && r.tailSet != nil {
		r.tailSet.queueFinalChanges()
	}
	if len(r.changes) > 0 && (r.tailSet != nil || r.tap.untilEnd) || len(r.batch) == 0 && r.needsCheckpoint() {
		// Only an ack advances the offsets and triggers a checkpoint, and there is no record to be acked. So send a gap, which
		// has a position but no content.
		r.addRecord(stream.Out{}, stream.ErrGap)
	}
	switch {
	case len(r.batch) > 0: // Deliver the records first. If there was an error, the next call will get it again.
	case err != nil:
		return err
	case r.isFinished():
		return io.EOF
	default:
		r.mu.Lock()
		r.caughtUpAt = time.Now()
		r.mu.Unlock()
		return text.SleepIdle(ctx, tailTickInterval-time.Since(r.lastTickAt))
	}
	if r.journal != nil {
		if err := r.journal.appendBatch(r.lastSerial.count, r.batch, r.ackedOffsets); err != nil {
			r.warnOnce.Do(func() {
				r.log.Warn("the records of followed files are not kept in the data directory: a crash may repeat lines", "err", err)
			})
		}
	}
	r.records = decodeJournalRecords(r.records[:0], r.batch)
	r.nextRecord = 0
	return nil
}

func (r *tailReader) quotaBytes() int {
	if r.tap.cfg.Block {
		return blockQuotaBytes
	}
	return lineQuotaBytes
}

// wake queues t for a time slice, unless it is queued already. A tail that is not queued sleeps until its file changes.
func (r *tailReader) wake(t *fileTail) {
	if !t.awake {
		t.awake = true
		r.ready = append(r.ready, t)
	}
}

// runTimeSlice adds the records of one tail to the batch, and then requeues the tail, lets it sleep, or removes it.
func (r *tailReader) runTimeSlice(ctx context.Context, t *fileTail) error {
	t.quota = r.quotaBytes()
	err := r.collectRecords(ctx, t)
	isWaiting := errors.Is(err, text.ErrWouldBlock) || errors.Is(err, errRetrySoon)
	switch {
	case ctx.Err() != nil, !isWaiting && r.tailSet == nil:
		r.ready = append(r.ready, t)
		return cmp.Or(context.Cause(ctx), err)
	case !isWaiting:
		if !t.done {
			if err := badinput.Report(ctx, err, nil); err != nil {
				r.ready = append(r.ready, t)
				return err
			}
			r.tailSet.rejectFile(t.path)
			r.recordUnreadable(t.path, err)
		}
		r.tailSet.removeTail(t)
	case t.quota == 0:
		r.ready = append(r.ready, t)
	case r.tap.untilEnd && errors.Is(err, text.ErrWouldBlock):
		return r.finishTail(t)
	case !r.tap.untilEnd && r.tailSet != nil && r.tailSet.trySleep(t):
		t.awake = false
	default:
		r.waiting = append(r.waiting, t)
	}
	return nil
}

// collectRecords adds the records of t to the batch, and returns the error that ended its time slice.
func (r *tailReader) collectRecords(ctx context.Context, t *fileTail) error {
	t.splitter.AcquireBuffers(&r.buffers)
	defer t.splitter.ReleaseBuffers(&r.buffers)
	for {
		out, err := t.splitter.Next(ctx)
		// Besides nil, journaledReadErrors has the errors that still use up a sequence number: a skipped record, or a gap.
		madeRecord := slices.Contains(journaledReadErrors, err)
		t.queueOffsetUpdate(madeRecord)
		if !madeRecord {
			return err
		}
		r.addRecord(out, err)
	}
}

// addRecord appends a record to the batch, and attaches all queued offset changes to it.
func (r *tailReader) addRecord(out stream.Out, outcome error) {
	r.scratch = r.scratch[:0]
	for name, value := range out.Header {
		r.scratch.add(name, []byte(value))
	}
	// A windowed aggregate downstream tracks event time for each followed file, and gets their list from the Raft log.
	// A header tells it which version of that list this record belongs to.
	if r.tailSet != nil && r.tailSet.fileList.header != nil {
		r.scratch.add(brokermsg.HeaderFiles, r.tailSet.fileList.header)
	}
	r.batch = journalRecord{outcome, out.Body, r.scratch, r.changes}.appendTo(r.batch)
	r.changes = r.changes[:0]
}

// Done implements stream.Reader. It marks a record as acked, and applies the changes of all contiguously acked records
// to the offset store.
func (r *tailReader) Done(position stream.Position, _ error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.unacked[decodeSerial(position).count-r.ackedStore.count-1].acked = true
	for len(r.unacked) > 0 && r.unacked[0].acked {
		r.ackedStore.apply(r.unacked[0].changes)
		switch changes := r.unacked[0].changes; {
		// Two kinds of changes must be saved without delay. One is a new list of followed files, because windowed aggregates
		// downstream wait for it. The other is a departed file, if the tap follows a single path. Such a tap otherwise relies on
		// the checkpoint's position, which does not include the departed files.
		case changes.has(keyFileList), r.tailSet == nil && changes.has(keyDeparted):
			r.unsaved = true
			r.nextSaveAt = time.Time{}
		case r.tailSet != nil && len(changes) > 0:
			r.unsaved = true
		}
		r.unacked = r.unacked[1:]
	}
}

func (r *tailReader) ackedOffsets() OffsetStore {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.ackedStore.clone()
}

// needsCheckpoint reports whether the offsets are due to be saved, but no ack is outstanding that would trigger a
// checkpoint.
func (r *tailReader) needsCheckpoint() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.isSaveDueLocked() && len(r.unacked) == 0
}

func (r *tailReader) isSaveDueLocked() bool {
	return r.unsaved && !time.Now().Before(r.nextSaveAt)
}

// Interim returns the read history so far, while the generation is still open. The node calls it at each checkpoint and
// stores the result, because the checkpoint's position is too small to hold all offsets. The result is the encoded
// offset store if that is due to be saved, and nil otherwise.
func (r *tailReader) Interim() []byte {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.isSaveDueLocked() {
		return nil
	}
	history := r.ackedStore.encode()
	interval := time.Second * time.Duration(1+len(history)/maxHistoryBytesPerSecond)
	if r.journal != nil && !text.OthersMayContinue(r.tap.cfg) {
		interval *= localHistoryIntervalFactor
	}
	r.unsaved = false
	r.nextSaveAt = time.Now().Add(interval)
	return history
}

// ExpediteInterim makes any unsaved offsets due now.
func (r *tailReader) ExpediteInterim() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.nextSaveAt = time.Time{}
}

// ReadHistory returns the acked offsets as the read history. It implements stream.HistoryReader.
func (r *tailReader) ReadHistory(context.Context, stream.Position, bool) ([]byte, error) {
	return r.ackedOffsets().encode(), nil
}

func (r *tailReader) Close() error {
	r.tap.activeReader.CompareAndSwap(r, nil)
	for _, t := range slices.Concat(r.ready, r.waiting) {
		t.saveToCatalog(t.pending)
		_ = t.Close() // The file was only read.
	}
	if r.tailSet != nil {
		r.tailSet.close()
	}
	if r.journal != nil && r.journal.file != nil {
		if acked := r.ackedOffsets(); acked.count == r.lastSerial.count && r.journal.isWorthEmptying() {
			_ = r.journal.startSegment(acked.count, acked) // Everything is acked, so free the space of the old segments.
		}
		r.journal.close()
	}
	return nil
}

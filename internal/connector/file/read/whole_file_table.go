package read

// With `records: file`, the read history advances only with the checkpoint, and only at the end of a pass. The file table
// has a row for each ack, and so knows better:
//
//   - A file that the history covers is due if its row contradicts the history (loadRows).
//   - A file that the history lacks is skipped if its row is done (wholeFileReader.Next).
//
// Such a skip uses up the file's sequence number, so the numbers do not depend on how far the table has got.

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/zeebo/xxh3"

	"weir/internal/base/wait"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/readhistory"
	"weir/internal/connector/filetable"
	"weir/internal/connector/text"
)

// rowCommitInterval is the minimum time between two commits of a reader's rows. A crash loses the rows of that interval,
// and the checkpoint and the ack receipts then stand in for them.
const rowCommitInterval = 20 * time.Millisecond

// tableRow is what the table has about a listed file.
type tableRow struct {
	filetable.Input
	// writtenDigest is the digest of the output with which the pipeline has replaced this input, or 0.
	writtenDigest uint64
	// overridesHistory is set if the file is due whatever the read history says.
	overridesHistory bool
	// hasOutputs is set if each sink with {input} has published this version of the file.
	hasOutputs bool
}

// table returns the table in which the tap keeps its rows, or nil.
func (t *filesTap) table() (_ *filetable.Table, role string) {
	if tracking := text.TrackingOf(t.Config); text.TracksEachFile(t.Config) {
		return tracking.Table, tracking.Tap
	}
	return nil, ""
}

// versionMemory holds the last version of each file for a tap without a table.
type versionMemory struct {
	once  sync.Once
	table *filetable.Table
}

// nextVersion returns the version of a file whose record has the given body. previous is the version in its row.
func (t *filesTap) nextVersion(path string, previous filetable.Version, body []byte) (next filetable.Version) {
	digest := xxh3.Hash(body)
	if table, _ := t.table(); table != nil {
		return previous.Next(digest, time.Now())
	}
	t.versions.once.Do(func() { t.versions.table = filetable.New("", "", "") })
	_ = t.versions.table.Update(func(tx *filetable.Tx) { // cannot fail in memory
		next = tx.Input("", path).Next(digest, time.Now())
		tx.PutInput("", path, filetable.Input{Version: next})
	})
	return next
}

// loadRows fills in p.rows. old is the history that the pass starts with.
func (p *pass) loadRows(old readhistory.History) error {
	table, role := p.tap.table()
	if table == nil {
		return nil
	}
	p.rows = make(map[string]tableRow)
	if p.tap.hasPerInputSinks() {
		return table.View(p.loadPerInputRows)
	}
	isCurrent := !text.OthersMayContinue(p.tap.Config) || text.TrackingOf(p.tap.Config).IsComplete // Otherwise another node may have newer rows.
	return table.View(func(tx *filetable.Tx) {
		for _, f := range p.files {
			row := tableRow{Input: tx.Input(role, f.Path)}
			e, known := old.Files[f.PathHash]
			if !old.Covers(f.Fingerprint) {
				if out, found := tx.Output(f.Path); found && out.Source == f.Path {
					row.writtenDigest = out.ContentDigest
				}
			}
			hasChecksum := f.Object == nil && old.LostEntries == nil
			contradicts := row.Status != filetable.Done || hasChecksum && (row.Size != e.Size || row.CRC != e.CRC)
			row.overridesHistory = known && row.Status != 0 && isCurrent && contradicts
			if row != (tableRow{}) {
				p.rows[f.Path] = row
			}
		}
	})
}

// forgetRows deletes the rows of a partition that starts without a read history, as after --from-start or after its
// pipeline was removed. Rows must not outlive the positions that they refine.
func (p *pass) forgetRows() error {
	table, role := p.tap.table()
	if table == nil {
		return nil
	}
	for path, row := range p.rows {
		p.rows[path] = tableRow{writtenDigest: row.writtenDigest}
	}
	bucket, _ := p.tap.BucketOfPartition(p.partition)
	return table.Update(func(tx *filetable.Tx) {
		for _, path := range tx.InputPaths(role) {
			if p.tap.BucketOfHash(filepos.HashPath(path)) == bucket {
				tx.DeleteInput(role, path)
			}
		}
	})
}

// finishByRow records a file before the checkpoint as read, and reports whether its row has made reading it unnecessary.
func (p *pass) finishByRow(f filelist.File) bool {
	row := p.rows[f.Path].Input
	if row.Fingerprint != f.Hash() || row.Status == filetable.Redo {
		return false
	}
	p.history.Files[f.PathHash] = f.NewEntry(row.Size, row.CRC)
	if row.Status != filetable.Done {
		row.Status = filetable.Done
		p.rowWriter.put(f.Path, row)
	}
	return true
}

// rowWriter stores the rows of one pass in the background, many in each commit. A nil rowWriter stores nothing.
type rowWriter struct {
	table      *filetable.Table
	role       string
	hasPending chan struct{}

	mu      sync.Mutex
	pending map[string]filetable.Input // by path
	unacked map[int64]sentFile         // by the partitionOffset after the file
}

type sentFile struct {
	path string
	row  filetable.Input
}

func (t *filesTap) newRowWriter() *rowWriter {
	table, role := t.table()
	if table == nil {
		return nil
	}
	return &rowWriter{table: table, role: role, hasPending: make(chan struct{}, 1), unacked: make(map[int64]sentFile)}
}

func (w *rowWriter) put(path string, row filetable.Input) {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.pending == nil {
		w.pending = make(map[string]filetable.Input)
	}
	w.pending[path] = row
	wait.Notify(w.hasPending)
}

// markSent stores the row of a file that is about to be sent, and remembers it for markAcked.
func (w *rowWriter) markSent(partitionOffset int64, path string, row filetable.Input) {
	if w == nil {
		return
	}
	row.Status = filetable.Sent
	w.put(path, row)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.unacked[partitionOffset] = sentFile{path, row}
}

func (w *rowWriter) markAcked(partitionOffset int64) {
	if w == nil {
		return
	}
	w.mu.Lock()
	sent, wasSent := w.unacked[partitionOffset] // A gap is acked too.
	delete(w.unacked, partitionOffset)
	w.mu.Unlock()
	if wasSent {
		sent.row.Status = filetable.Done
		w.put(sent.path, sent.row)
	}
}

// start commits rows in a goroutine. stop ends it, and commits the rest.
func (w *rowWriter) start() (stop func() error) {
	if w == nil {
		return func() error { return nil }
	}
	ctx, cancel := context.WithCancel(context.Background())
	var group sync.WaitGroup
	group.Go(func() {
		for wait.For(ctx, w.hasPending) == nil {
			_ = w.commit() // The rows stay pending, and stop reports an error that lasts.
			_ = wait.Sleep(ctx, rowCommitInterval)
		}
	})
	return func() error {
		cancel()
		group.Wait()
		return w.commit()
	}
}

// commit stores the pending rows. Only one goroutine at a time may call it.
func (w *rowWriter) commit() error {
	if w == nil {
		return nil
	}
	w.mu.Lock()
	rows := w.pending
	w.pending = nil
	w.mu.Unlock()
	if len(rows) == 0 {
		return nil
	}
	err := w.table.Update(func(tx *filetable.Tx) {
		for _, path := range slices.Sorted(maps.Keys(rows)) { // bbolt is slow to insert many keys out of order.
			// A node that has lost its partition may be late to store a file as sent that its successor has finished.
			row, stored := rows[path], tx.Input(w.role, path)
			if stored.Status != filetable.Done || stored.Digest != row.Digest || row.Status == filetable.Done {
				tx.PutInput(w.role, path, row)
			}
		}
	})
	if err != nil {
		w.mu.Lock()
		defer w.mu.Unlock()
		maps.Copy(rows, w.pending)
		w.pending = rows
	}
	return err
}

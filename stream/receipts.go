package stream

import (
	"context"
	"encoding/binary"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"weir/internal/base/wait"
)

const (
	// receiptBytes is the size of a receipt, so a file of them has 8 MiB at most.
	receiptBytes = 8
	// receiptsEvery is the least time between two writes. A kill loses the receipts of that time.
	receiptsEvery = time.Millisecond
)

// receipts remembers on disk which roots of a source are acked. One slow root holds back the checkpoint, and after a crash the tap reads
// all later roots again. Those with a receipt are not sent, so no role makes a second result of them.
//
// The file is a ring with a slot for each of sourceSpan seqs. A receipt is a hash of the generation, the seq and the body. So neither an
// old receipt nor a damaged one matches, and nor does that of input which has changed. A missing receipt only has the root sent again, as
// on another node. Therefore nothing is synced, and errors are ignored.
type receipts struct {
	path   string
	gen    uint64
	before []byte        // This is the file as an earlier run has left it. Only the reading goroutine uses it.
	until  uint64        // From this seq on, before is forgotten.
	some   chan struct{} // a flag: unwritten has receipts

	mu        sync.Mutex
	unwritten receiptRuns
}

// receiptRuns is receipts in runs of adjacent slots.
type receiptRuns struct {
	runs  []receiptRun
	bytes []byte
}

type receiptRun struct{ slot, count int }

// openReceipts reads the receipts of a source. It returns nil if the source keeps none.
func openReceipts(cfg *SourceConfig) *receipts {
	if cfg.ReceiptsDir == "" {
		return nil
	}
	r := &receipts{
		path: filepath.Join(cfg.ReceiptsDir, fmt.Sprintf("%016x", cfg.ID)), gen: cfg.Gen, until: cfg.Next + 2*sourceSpan,
		some: make(chan struct{}, 1),
	}
	if info, err := os.Stat(r.path); err == nil && info.Size() <= sourceSpan*receiptBytes {
		r.before, _ = os.ReadFile(r.path)
	}
	return r
}

// of returns the receipt of a root whose body has this hash, and whether an earlier run has left it. No receipt is 0.
func (r *receipts) of(seq, sum uint64) (receipt uint64, acked bool) {
	const golden = 0x9e3779b97f4a7c15 // It spreads a seq over all bits (Knuth, TAOCP 6.4).
	receipt = (sum ^ r.gen ^ seq*golden) | 1
	if seq >= r.until {
		r.before = nil
	}
	at := int(seq%sourceSpan) * receiptBytes
	return receipt, at+receiptBytes <= len(r.before) && binary.LittleEndian.Uint64(r.before[at:]) == receipt
}

// add notes the receipts of acked roots from the seq lo on.
func (r *receipts) add(lo uint64, all []uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	u := &r.unwritten
	if len(u.bytes) >= sourceSpan*receiptBytes { // The disk hangs.
		return
	}
	for i, receipt := range all {
		slot, last := int((lo+uint64(i))%sourceSpan), len(u.runs)-1
		if last >= 0 && u.runs[last].slot+u.runs[last].count == slot {
			u.runs[last].count++
		} else {
			u.runs = append(u.runs, receiptRun{slot, 1})
		}
		u.bytes = binary.LittleEndian.AppendUint64(u.bytes, receipt)
	}
	wait.Notify(r.some)
}

// run writes receipts until ctx is done, and then the rest.
func (r *receipts) run(ctx context.Context) {
	if wait.For(ctx, r.some) != nil {
		return
	}
	_ = os.MkdirAll(filepath.Dir(r.path), 0o700) // OpenFile fails too.
	f, err := os.OpenFile(r.path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return
	}
	defer f.Close()
	var spare receiptRuns
	for r.write(f, &spare); ctx.Err() == nil; r.write(f, &spare) {
		if wait.Sleep(ctx, receiptsEvery) == nil {
			_ = wait.For(ctx, r.some)
		}
	}
}

// write writes what is unwritten, whose buffers it swaps with those of taken.
func (r *receipts) write(f *os.File, taken *receiptRuns) {
	r.mu.Lock()
	*taken, r.unwritten = r.unwritten, receiptRuns{taken.runs[:0], taken.bytes[:0]}
	r.mu.Unlock()
	rest := taken.bytes
	for _, run := range taken.runs {
		size := run.count * receiptBytes
		_, _ = f.WriteAt(rest[:size], int64(run.slot)*receiptBytes)
		rest = rest[size:]
	}
}

// remove removes the file, when all that the source has read is acked.
func (r *receipts) remove() { _ = os.Remove(r.path) }

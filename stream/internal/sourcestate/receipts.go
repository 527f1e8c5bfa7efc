package sourcestate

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
	// ReceiptBytes is the size of one ack receipt. A ReceiptFile holds about a million of them, so it takes at most 8 MiB.
	ReceiptBytes = 8
	// receiptWriteInterval is the minimum time between two writes. A crash loses the receipts of that interval.
	receiptWriteInterval = time.Millisecond
)

// ReceiptFile records on disk which records of a source, the reader of one tap partition, are acked. One slow record holds
// back the checkpoint, so after a crash the tap rereads all later records. Those that have an ack receipt are not sent
// again, so the roles downstream do not process them twice.
//
// The file is a ring, indexed by sequence number. It has MaxSpan entries, which is the furthest that a source reads
// beyond its oldest unacked record. A receipt is a hash of the generation, the sequence number and the body. A stale or
// corrupt receipt therefore never matches, and neither does one for input that has changed.
//
// A missing receipt is harmless: the record is just sent again, as it also is when another node takes over the partition.
// For that reason the file is never synced, and errors are ignored.
type ReceiptFile struct {
	path              string
	gen               uint64
	previous          []byte        // the file as the previous run left it; used only by the reading goroutine
	discardPreviousAt uint64        // previous is freed at this sequence number, which is well beyond what the previous run can have read
	hasUnwritten      chan struct{} // signaled when unwritten gets receipts

	mu        sync.Mutex
	unwritten receiptRanges
}

// receiptRanges holds encoded receipts, grouped into ranges of adjacent entries so that each range needs one write.
type receiptRanges struct {
	ranges []receiptRange
	bytes  []byte
}

// receiptRange is count adjacent entries of the ring, starting at index.
type receiptRange struct{ index, count int }

// OpenReceipts reads the receipts that a previous run left for a source. It returns nil if the source does not use
// receipts.
func OpenReceipts(dir string, source, gen, next uint64) *ReceiptFile {
	if dir == "" {
		return nil
	}
	// next is the first sequence number that this run reads.
	r := &ReceiptFile{
		path: filepath.Join(dir, fmt.Sprintf("%016x", source)), gen: gen, discardPreviousAt: next + 2*MaxSpan,
		hasUnwritten: make(chan struct{}, 1),
	}
	if info, err := os.Stat(r.path); err == nil && info.Size() <= MaxSpan*ReceiptBytes {
		r.previous, _ = os.ReadFile(r.path)
	}
	return r
}

// Lookup computes the receipt for a record, and reports whether the previous run stored that receipt. A receipt is never 0,
// so an unwritten entry matches none.
func (r *ReceiptFile) Lookup(seq, bodyHash uint64) (receipt uint64, acked bool) {
	const goldenRatio = 0x9e3779b97f4a7c15 // spreads seq over all bits (Knuth, TAOCP 6.4)
	receipt = (bodyHash ^ r.gen ^ seq*goldenRatio) | 1
	if seq >= r.discardPreviousAt {
		r.previous = nil
	}
	offset := int(seq%MaxSpan) * ReceiptBytes
	return receipt, offset+ReceiptBytes <= len(r.previous) && binary.LittleEndian.Uint64(r.previous[offset:]) == receipt
}

// Add queues the receipts of consecutive acked records, starting at the sequence number lo.
func (r *ReceiptFile) Add(lo uint64, receipts []uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	queue := &r.unwritten
	if len(queue.bytes) >= MaxSpan*ReceiptBytes { // A full ring of receipts is waiting, so the disk must be hanging. Drop the new ones.
		return
	}
	for i, receipt := range receipts {
		index, last := int((lo+uint64(i))%MaxSpan), len(queue.ranges)-1
		if last >= 0 && queue.ranges[last].index+queue.ranges[last].count == index {
			queue.ranges[last].count++
		} else {
			queue.ranges = append(queue.ranges, receiptRange{index, 1})
		}
		queue.bytes = binary.LittleEndian.AppendUint64(queue.bytes, receipt)
	}
	wait.Notify(r.hasUnwritten)
}

// Run writes queued receipts until ctx is done, and then writes the remaining ones.
func (r *ReceiptFile) Run(ctx context.Context) {
	if wait.For(ctx, r.hasUnwritten) != nil {
		return
	}
	_ = os.MkdirAll(filepath.Dir(r.path), 0o700) // on failure, OpenFile fails too
	f, err := os.OpenFile(r.path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return
	}
	defer f.Close()
	var spare receiptRanges
	for r.writePending(f, &spare); ctx.Err() == nil; r.writePending(f, &spare) {
		if wait.Sleep(ctx, receiptWriteInterval) == nil {
			_ = wait.For(ctx, r.hasUnwritten)
		}
	}
}

// writePending writes the queued receipts. It swaps the buffers of r.unwritten with those of spare, so that it does not
// hold the lock during the write.
func (r *ReceiptFile) writePending(f *os.File, spare *receiptRanges) {
	r.mu.Lock()
	*spare, r.unwritten = r.unwritten, receiptRanges{spare.ranges[:0], spare.bytes[:0]}
	r.mu.Unlock()
	rest := spare.bytes
	for _, rng := range spare.ranges {
		size := rng.count * ReceiptBytes
		_, _ = f.WriteAt(rest[:size], int64(rng.index)*ReceiptBytes)
		rest = rest[size:]
	}
}

// Remove deletes the file. It is called once everything that the source has read is acked.
func (r *ReceiptFile) Remove() { _ = os.Remove(r.path) }

package memory

import (
	"sync"
	"sync/atomic"
)

// Backpressure cannot limit the records that wait at a merge or an ordered role, because the records that they are
// waiting for may be queued after them. Instead, a buffer that would take a node over its memory budget is spilled: it
// is appended to a temporary file, a spillSegment, and used through a memory mapping from then on. That can happen at
// three points: when a sender has written the buffer to its link, when the merge or ordered role receives it, and when
// a handler emits it.
//
// To charge a buffer is to count its bytes against the budget. A spilled buffer stays charged. Its bytes are left out
// when a node decides whether to spill another buffer, but they count when it decides whether to accept more input, so
// they eventually stop the tap.

// HeldSet is the set of buffers that an inlet or an outlet holds for records on their way to a merge or an ordered
// role. An inlet adds buffers both in memory and on disk. An outlet adds only spilled ones, and charges all its buffers
// itself. The set releases its buffers when the role stops. It is safe for concurrent use.
type HeldSet struct {
	Budget          *Budget
	NeverSpills     bool   // a bug that the simulator can inject
	OnSpill, OnHold func() // report to the simulator; must not be nil
	// ReceivedBytes is the total size of the received batches among the buffers, whether in memory or on disk. It includes
	// an allowance for the bookkeeping of each record.
	ReceivedBytes atomic.Int64

	mu             sync.Mutex
	buffers        map[*Held]struct{}
	closed         bool
	segmentsToFree []*spillSegment // one for each buffer that was still spilled at Close, until FreeDisk
}

// Held is the accounting for one buffer in a HeldSet. A nil *Held stands for an untracked buffer.
type Held struct {
	set           *HeldSet
	charged       int64         // bytes that the set has charged to the budget; 0 for a buffer of an outlet
	spilled       int64         // bytes on disk
	receivedBytes int64         // its contribution to HeldSet.ReceivedBytes
	segment       *spillSegment // nil if the buffer is in memory
}

// withinBudget reports whether the node would stay within its memory budget with extra more bytes.
func (s *HeldSet) withinBudget(extra int64) bool {
	return s.Budget.Held()+extra <= s.Budget.Limit || s.NeverSpills // Budget.Held counts only the bytes in memory
}

// SpillIfOverBudget copies buf, which is already charged, to disk if the node is over its budget. It returns the mapped
// copy and its accounting. Otherwise both results are nil.
func (s *HeldSet) SpillIfOverBudget(buf []byte) ([]byte, *Held) {
	if s.withinBudget(0) {
		return nil, nil
	}
	return s.writeToDisk(buf)
}

// writeToDisk returns a mapped copy of buf on disk. Both results are nil if the write fails.
func (s *HeldSet) writeToDisk(buf []byte) ([]byte, *Held) {
	mapped, seg := s.Budget.Spill.Write(buf)
	if seg == nil {
		return nil, nil
	}
	s.OnSpill()
	return mapped, &Held{set: s, spilled: int64(len(buf)), segment: seg}
}

// Add tracks and charges a buffer until it is released. It reports false if the role has stopped, in which case the
// buffer must not be used.
func (s *HeldSet) Add(held *Held) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.addLocked(held)
}

// addIfWithinBudget is like Add, but also reports false if the buffer does not fit into the budget. It checks under the
// lock, because otherwise all handlers that wait for the lock would claim the same free memory.
func (s *HeldSet) addIfWithinBudget(held *Held) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.withinBudget(held.charged) && s.addLocked(held)
}

func (s *HeldSet) addLocked(held *Held) bool {
	if s.closed {
		if held.segment != nil {
			s.Budget.Spill.free(held.segment)
		}
		return false
	}
	if s.buffers == nil {
		s.buffers = make(map[*Held]struct{})
	}
	s.buffers[held] = struct{}{}
	s.Budget.Spill.Bytes.Add(held.spilled)
	s.Budget.Charge(held.charged)
	return true
}

// HoldOrSpill charges buf to the budget. If it does not fit, HoldOrSpill also returns a mapped copy on disk, which the
// caller must use instead of buf. inspect, which may be nil, is called with that copy before Close can free it.
func (s *HeldSet) HoldOrSpill(buf []byte, inspect func(mapped []byte)) (mapped []byte, held *Held) {
	if held = (&Held{set: s, charged: int64(cap(buf))}); !s.addIfWithinBudget(held) {
		var onDisk *Held
		if mapped, onDisk = s.writeToDisk(buf); onDisk != nil {
			held = onDisk
			if held.charged = held.spilled; inspect != nil {
				inspect(mapped)
			}
		}
		if !s.Add(held) {
			return nil, nil
		}
	}
	s.OnHold()
	return mapped, held
}

// Close uncharges all buffers. The spilled ones stay readable until FreeDisk.
func (s *HeldSet) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for held := range s.buffers {
		if held.uncharge(); held.OnDisk() {
			s.segmentsToFree = append(s.segmentsToFree, held.segment)
		}
	}
	s.buffers, s.closed = nil, true
}

// FreeDisk frees the disk space of the buffers that were still spilled at Close.
func (s *HeldSet) FreeDisk() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, seg := range s.segmentsToFree {
		s.Budget.Spill.free(seg)
	}
	s.segmentsToFree = nil
}

// Release uncharges and frees the buffer, unless HeldSet.Close has already done so.
func (held *Held) Release() {
	if held == nil {
		return
	}
	held.set.mu.Lock()
	defer held.set.mu.Unlock()
	if !held.set.closed {
		delete(held.set.buffers, held)
		held.set.ReceivedBytes.Add(-held.receivedBytes)
		if held.uncharge(); held.OnDisk() {
			held.set.Budget.Spill.free(held.segment)
		}
	}
}

func (held *Held) uncharge() {
	held.set.Budget.Charge(-held.charged)
	held.set.Budget.Spill.Bytes.Add(-held.spilled)
}

// OnDisk reports whether the buffer is spilled.
func (held *Held) OnDisk() bool { return held != nil && held.segment != nil }

// DropPages should be called after the buffer has been read, so that a spilled buffer does not stay in memory.
func (held *Held) DropPages() {
	if held != nil {
		held.segment.dropPages()
	}
}

// CountAsReceived adds the buffer, and overhead bytes of bookkeeping, to the ReceivedBytes of its set.
func (held *Held) CountAsReceived(overhead int64) {
	held.receivedBytes = held.charged + overhead
	held.set.ReceivedBytes.Add(held.receivedBytes)
}

// QueuedRecordOverhead is the memory, in bytes, that a waiting record needs in addition to its body.
const QueuedRecordOverhead = 256

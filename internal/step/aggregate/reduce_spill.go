package aggregate

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"

	"weir/internal/base/tempdir"
	"weir/internal/base/varint"
)

var errSpillCorrupt = errors.New("a temporary file of the aggregate is damaged")

// spillStore holds the groups that do not fit in memory while an aggregate is computed. As in an external merge sort, it
// writes them to sorted files, called runs. A group is what GROUP BY forms in SQL. It consists of a sort key, which is a
// byte-comparable encoding of the group's key, and of states, which are the partial results of the aggregate functions,
// one for each output column.
//
// spillStore uses tiered compaction: as soon as fanIn runs have the same level, they are merged into one run of the next
// level. The number of open files, and the number of times that a group is written, therefore grow logarithmically with
// the input.
type spillStore struct {
	dir     string
	fanIn   int
	columns []column
	runs    []sortedRun // higher levels first
}

// sortedRun is an unlinked temporary file with a sequence of frames.
//
// A frame is a 4-byte length, a 4-byte CRC-32C, and one or more complete groups. A group is a sort key and its encoded
// states, each prefixed with its length as a varint. A frame's checksum is verified before any of its groups is used.
type sortedRun struct {
	file   *os.File
	frames int
	level  int
}

const frameHeaderBytes = 8

// groupSource calls a function with the sort key and the states of each group, in sort key order, each key once.
type groupSource func(context.Context, yieldFunc) error

// addRun writes groups as a new run, and compacts the levels that are full.
func (s *spillStore) addRun(ctx context.Context, groups groupSource) error {
	r, err := s.writeRun(ctx, groups)
	if err != nil {
		return err
	}
	s.runs = append(s.runs, r)
	for n := len(s.runs); n >= s.fanIn && s.runs[n-s.fanIn].level == s.runs[n-1].level; n = len(s.runs) {
		if err := s.compact(ctx, s.fanIn); err != nil {
			return err
		}
	}
	return nil
}

// yieldMerged yields the merged groups of all runs, in key order.
func (s *spillStore) yieldMerged(ctx context.Context, yield yieldFunc) error {
	for len(s.runs) > s.fanIn {
		if err := s.compact(ctx, min(s.fanIn, len(s.runs)-s.fanIn+1)); err != nil {
			return err
		}
	}
	return s.mergeRuns(ctx, s.runs, yield)
}

func (s *spillStore) close() { s.closeFrom(0) }

func (s *spillStore) closeFrom(first int) {
	for _, r := range s.runs[first:] {
		r.file.Close() // the contents are no longer needed, so errors do not matter
	}
	s.runs = s.runs[:first]
}

// compact merges the last n runs into one.
func (s *spillStore) compact(ctx context.Context, n int) error {
	first := len(s.runs) - n
	r, err := s.writeRun(ctx, func(ctx context.Context, yield yieldFunc) error { return s.mergeRuns(ctx, s.runs[first:], yield) })
	if err != nil {
		return err
	}
	r.level = s.runs[first].level + 1
	s.closeFrom(first)
	s.runs = append(s.runs, r)
	return nil
}

func (s *spillStore) writeRun(ctx context.Context, groups groupSource) (r sortedRun, err error) {
	if r.file, err = os.CreateTemp(s.dir, tempdir.Prefix+"aggregate-"); err == nil {
		if err = os.Remove(r.file.Name()); err == nil {
			r.frames, err = writeFrames(ctx, r.file, groups)
		}
		if err != nil {
			r.file.Close()
		}
	}
	if err != nil {
		return sortedRun{}, fmt.Errorf("spill groups to disk: %w", err)
	}
	return r, nil
}

func writeFrames(ctx context.Context, w io.Writer, groups groupSource) (frames int, err error) {
	frame := make([]byte, frameHeaderBytes, ioBufferBytes)
	flush := func() error {
		binary.LittleEndian.PutUint32(frame, uint32(len(frame)-frameHeaderBytes))
		binary.LittleEndian.PutUint32(frame[4:], crc32.Checksum(frame[frameHeaderBytes:], castagnoli))
		_, err := w.Write(frame)
		frame, frames = frame[:frameHeaderBytes], frames+1
		return err
	}
	err = groups(ctx, func(sortKey, states []byte) error {
		if len(frame) > frameHeaderBytes && len(frame)+len(sortKey)+len(states)+2*binary.MaxVarintLen32 > ioBufferBytes {
			if err := flush(); err != nil {
				return err
			}
		}
		frame = varint.AppendBytes(varint.AppendBytes(frame, sortKey), states)
		return nil
	})
	if err == nil && len(frame) > frameHeaderBytes {
		err = flush()
	}
	return frames, err
}

// runCursor iterates over the groups of a run.
type runCursor struct {
	sortedRun              // a copy, in which frames counts down as they are read
	offset          int64  // file offset of the next frame
	frame, unread   []byte // the contents of the current frame, and the rest of it after the current group
	sortKey, states []byte // of the current group
}

// next advances to the next group, and reports whether there is one.
func (c *runCursor) next(maxFrameBytes int) (bool, error) {
	if len(c.unread) == 0 {
		if c.frames == 0 {
			return false, nil
		}
		if err := c.readFrame(maxFrameBytes); err != nil {
			return false, fmt.Errorf("read spilled groups: %w", err)
		}
	}
	fields := varint.Reader{Rest: c.unread}
	c.sortKey, c.states = fields.Bytes(), fields.Bytes()
	c.unread = fields.Rest
	return true, nil
}

func (c *runCursor) readFrame(maxFrameBytes int) error {
	var header [frameHeaderBytes]byte
	if err := c.read(header[:]); err != nil {
		return err
	}
	size := int(binary.LittleEndian.Uint32(header[:]))
	if size <= 0 || size > maxFrameBytes {
		return errSpillCorrupt
	}
	c.frame = slices.Grow(c.frame[:0], size)[:size]
	if err := c.read(c.frame); err != nil {
		return err
	}
	if crc32.Checksum(c.frame, castagnoli) != binary.LittleEndian.Uint32(header[4:]) {
		return errSpillCorrupt
	}
	c.unread, c.frames = c.frame, c.frames-1
	return nil
}

func (c *runCursor) read(p []byte) error {
	_, err := c.file.ReadAt(p, c.offset)
	if c.offset += int64(len(p)); err == io.EOF {
		return errSpillCorrupt
	}
	return err
}

// cursorHeap is a binary min-heap of cursors, ordered by their current sort key.
type cursorHeap []*runCursor

// advance moves the top cursor to its next group, or removes it at the end of its run, and restores the heap order.
func (h *cursorHeap) advance(maxFrameBytes int) error {
	more, err := (*h)[0].next(maxFrameBytes)
	if err != nil {
		return err
	}
	heap := *h
	if !more {
		heap[0], heap = heap[len(heap)-1], heap[:len(heap)-1]
		*h = heap
	}
	for parent, child := 0, 1; child < len(heap); parent, child = child, 2*child+1 {
		if child+1 < len(heap) && bytes.Compare(heap[child+1].sortKey, heap[child].sortKey) < 0 {
			child++
		}
		if bytes.Compare(heap[parent].sortKey, heap[child].sortKey) <= 0 {
			break
		}
		heap[parent], heap[child] = heap[child], heap[parent]
	}
	return nil
}

// hasDuplicateMin reports whether another cursor has the same sort key as the top one.
func (h cursorHeap) hasDuplicateMin() bool {
	return len(h) > 1 && bytes.Equal(h[1].sortKey, h[0].sortKey) || len(h) > 2 && bytes.Equal(h[2].sortKey, h[0].sortKey)
}

// mergeMin advances all cursors that are at sortKey, the smallest key, and returns their states, combined by m. It builds
// the result in buffer, which must be empty.
func (h *cursorHeap) mergeMin(buffer, sortKey []byte, m *Merger, maxFrameBytes int) (_ []byte, err error) {
	// A group can take several entries of a run. Its "head" entry has the states of functions such as sum and count. The
	// functions distinct and collect can hold any number of values, so each of those follows as an "item" entry, under a
	// sort key of its own. All entries with one sort key are of the same kind.
	isItemEntry := isItem((*h)[0].states)
	m.reset()
	for len(*h) > 0 && bytes.Equal((*h)[0].sortKey, sortKey) {
		switch states := (*h)[0].states; {
		case !isItemEntry:
			err = m.addHead(states)
		case len(buffer) == 0:
			buffer = append(buffer, states...)
		default:
			buffer, err = m.Merge(buffer[:0], buffer, states)
		}
		if err != nil {
			return nil, errSpillCorrupt
		}
		if err := h.advance(maxFrameBytes); err != nil {
			return nil, err
		}
	}
	if !isItemEntry {
		buffer = append(buffer, m.mergedHead()...)
	}
	return buffer, nil
}

// mergeRuns yields the groups of runs in key order, merging groups with equal keys.
func (s *spillStore) mergeRuns(ctx context.Context, runs []sortedRun, yield yieldFunc) error {
	// Compute the size of the largest valid frame, so that a damaged length cannot cause a huge allocation. maxValueBytes
	// limits both the key of a group and the value in each column. A sort key is at most seven times as long as the group's
	// key, which is rounded up to eight here.
	maxFrameBytes := (8 + len(s.columns)) * (maxValueBytes + 1)
	for _, c := range s.columns {
		if c.function.hasCollectionState() {
			// Allow for a state that is a list, as that of the function top is. Its values have up to maxArrayBytes of JSON. Each
			// also has a byte-comparable key, of at most four times its size, which makes five times in all.
			maxFrameBytes = min(maxFrameBytes+5*maxArrayBytes, 1<<30)
		}
	}
	var heap cursorHeap
	for _, r := range runs {
		c := &runCursor{sortedRun: r}
		if more, err := c.next(maxFrameBytes); err != nil {
			return err
		} else if more {
			heap = append(heap, c)
		}
	}
	slices.SortFunc(heap, func(a, b *runCursor) int { return bytes.Compare(a.sortKey, b.sortKey) })
	merger := newMerger(s.columns)
	var sortKey, states []byte
	for i := 0; len(heap) > 0; i++ {
		if i%cancelCheckInterval == 0 && ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if first := heap[0]; !heap.hasDuplicateMin() {
			if err := yield(first.sortKey, first.states); err != nil {
				return err
			}
			if err := heap.advance(maxFrameBytes); err != nil {
				return err
			}
			continue
		}
		sortKey = append(sortKey[:0], heap[0].sortKey...)
		var err error
		if states, err = heap.mergeMin(states[:0], sortKey, merger, maxFrameBytes); err != nil {
			return err
		}
		if err := yield(sortKey, states); err != nil {
			return err
		}
	}
	return nil
}

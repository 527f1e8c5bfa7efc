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
)

var errSpillDamaged = errors.New("a temporary file of the aggregate is damaged")

// spill keeps sorted runs of groups on disk. As soon as fanIn runs have the same level, they become one of the next
// level. So the open files, and the times that a group is written, grow with the logarithm of the input.
type spill struct {
	dir     string
	fanIn   int
	columns []column
	runs    []run // higher levels first
}

// run is an unlinked file of frames. A frame is a length and a CRC-32C, of four bytes each, and then whole groups: a sort
// key and its states, each after its length as a varint. A frame is checked before any of its groups is used.
type run struct {
	file   *os.File
	frames int
	level  int
}

const frameHeaderBytes = 8

// source yields groups in the order of their sort keys, each key once.
type source func(context.Context, yield) error

// add writes a new run.
func (s *spill) add(ctx context.Context, groups source) error {
	r, err := s.write(ctx, groups)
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

// drain yields the groups of all runs.
func (s *spill) drain(ctx context.Context, yield yield) error {
	for len(s.runs) > s.fanIn {
		if err := s.compact(ctx, min(s.fanIn, len(s.runs)-s.fanIn+1)); err != nil {
			return err
		}
	}
	return s.merge(ctx, s.runs, yield)
}

func (s *spill) close() { s.closeFrom(0) }

func (s *spill) closeFrom(first int) {
	for _, r := range s.runs[first:] {
		r.file.Close() // nothing in it is needed any more
	}
	s.runs = s.runs[:first]
}

// compact replaces the last n runs by one.
func (s *spill) compact(ctx context.Context, n int) error {
	first := len(s.runs) - n
	r, err := s.write(ctx, func(ctx context.Context, yield yield) error { return s.merge(ctx, s.runs[first:], yield) })
	if err != nil {
		return err
	}
	r.level = s.runs[first].level + 1
	s.closeFrom(first)
	s.runs = append(s.runs, r)
	return nil
}

func (s *spill) write(ctx context.Context, groups source) (r run, err error) {
	if r.file, err = os.CreateTemp(s.dir, "weir-aggregate-"); err == nil {
		if err = os.Remove(r.file.Name()); err == nil {
			r.frames, err = writeFrames(ctx, r.file, groups)
		}
		if err != nil {
			r.file.Close()
		}
	}
	if err != nil {
		return run{}, fmt.Errorf("spill groups to disk: %w", err)
	}
	return r, nil
}

func writeFrames(ctx context.Context, w io.Writer, groups source) (frames int, err error) {
	frame := make([]byte, frameHeaderBytes, bufferBytes)
	flush := func() error {
		binary.LittleEndian.PutUint32(frame, uint32(len(frame)-frameHeaderBytes))
		binary.LittleEndian.PutUint32(frame[4:], crc32.Checksum(frame[frameHeaderBytes:], castagnoli))
		_, err := w.Write(frame)
		frame, frames = frame[:frameHeaderBytes], frames+1
		return err
	}
	err = groups(ctx, func(sortKey, states []byte) error {
		if len(frame) > frameHeaderBytes && len(frame)+len(sortKey)+len(states)+2*binary.MaxVarintLen32 > bufferBytes {
			if err := flush(); err != nil {
				return err
			}
		}
		frame = appendGroup(frame, sortKey, states)
		return nil
	})
	if err == nil && len(frame) > frameHeaderBytes {
		err = flush()
	}
	return frames, err
}

func appendGroup(frame, sortKey, states []byte) []byte {
	frame = append(binary.AppendUvarint(frame, uint64(len(sortKey))), sortKey...)
	return append(binary.AppendUvarint(frame, uint64(len(states))), states...)
}

// cutSized splits a frame after its first sort key or states.
func cutSized(frame []byte) (text, rest []byte) {
	size, n := uint64(frame[0]), 1
	if size >= 0x80 {
		size, n = binary.Uvarint(frame)
	}
	return frame[n:][:size], frame[n:][size:]
}

// cursor reads the groups of a run.
type cursor struct {
	run
	offset          int64
	frame, unread   []byte
	sortKey, states []byte // of the current group
}

// next goes to the next group, and reports whether there is one.
func (c *cursor) next(frameBytesMax int) (bool, error) {
	if len(c.unread) == 0 {
		if c.frames == 0 {
			return false, nil
		}
		if err := c.readFrame(frameBytesMax); err != nil {
			return false, fmt.Errorf("read spilled groups: %w", err)
		}
	}
	c.sortKey, c.unread = cutSized(c.unread)
	c.states, c.unread = cutSized(c.unread)
	return true, nil
}

func (c *cursor) readFrame(frameBytesMax int) error {
	var header [frameHeaderBytes]byte
	if err := c.read(header[:]); err != nil {
		return err
	}
	size := int(binary.LittleEndian.Uint32(header[:]))
	if size <= 0 || size > frameBytesMax {
		return errSpillDamaged
	}
	c.frame = slices.Grow(c.frame[:0], size)[:size]
	if err := c.read(c.frame); err != nil {
		return err
	}
	if crc32.Checksum(c.frame, castagnoli) != binary.LittleEndian.Uint32(header[4:]) {
		return errSpillDamaged
	}
	c.unread, c.frames = c.frame, c.frames-1
	return nil
}

func (c *cursor) read(p []byte) error {
	_, err := c.file.ReadAt(p, c.offset)
	if c.offset += int64(len(p)); err == io.EOF {
		return errSpillDamaged
	}
	return err
}

// cursors is a binary heap with the least sort key first.
type cursors []*cursor

// advance moves the first cursor to its next group, and drops it at the end of its run.
func (h *cursors) advance(frameBytesMax int) error {
	more, err := (*h)[0].next(frameBytesMax)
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

// tied reports whether another cursor has the sort key of the first.
func (h cursors) tied() bool {
	return len(h) > 1 && bytes.Equal(h[1].sortKey, h[0].sortKey) || len(h) > 2 && bytes.Equal(h[2].sortKey, h[0].sortKey)
}

// sum advances all cursors that are at the least sort key. It returns the sum of their states, which it builds in an empty buffer.
func (h *cursors) sum(buffer, sortKey []byte, m *Merger, frameBytesMax int) (_ []byte, err error) {
	item := isItem((*h)[0].states)
	m.reset()
	for len(*h) > 0 && bytes.Equal((*h)[0].sortKey, sortKey) {
		switch states := (*h)[0].states; {
		case !item:
			err = m.add(states)
		case len(buffer) == 0:
			buffer = append(buffer, states...)
		default:
			buffer, err = m.Merge(buffer[:0], buffer, states)
		}
		if err != nil {
			return nil, errSpillDamaged
		}
		if err := h.advance(frameBytesMax); err != nil {
			return nil, err
		}
	}
	if !item {
		buffer = append(buffer, m.sum()...)
	}
	return buffer, nil
}

// merge yields the groups of runs. Those with equal keys become one.
func (s *spill) merge(ctx context.Context, runs []run, yield yield) error {
	// A sort key has at most seven bytes for each byte of its key.
	frameBytesMax := (8 + len(s.columns)) * (valueBytesMax + 1)
	for _, c := range s.columns {
		if c.function.hasElements() {
			frameBytesMax = min(frameBytesMax+5*arrayBytesMax, 1<<30) // A list of top has ranks besides its values.
		}
	}
	var heap cursors
	for _, r := range runs {
		c := &cursor{run: r}
		if more, err := c.next(frameBytesMax); err != nil {
			return err
		} else if more {
			heap = append(heap, c)
		}
	}
	slices.SortFunc(heap, func(a, b *cursor) int { return bytes.Compare(a.sortKey, b.sortKey) })
	merger := newMerger(s.columns)
	var sortKey, states []byte
	for i := 0; len(heap) > 0; i++ {
		if i%stepsPerCheck == 0 && ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if first := heap[0]; !heap.tied() {
			if err := yield(first.sortKey, first.states); err != nil {
				return err
			}
			if err := heap.advance(frameBytesMax); err != nil {
				return err
			}
			continue
		}
		sortKey = append(sortKey[:0], heap[0].sortKey...)
		var err error
		if states, err = heap.sum(states[:0], sortKey, merger, frameBytesMax); err != nil {
			return err
		}
		if err := yield(sortKey, states); err != nil {
			return err
		}
	}
	return nil
}

package write

// This file sorts a large batch into its partitions on several cores, with the result that sift and add have.

import (
	"bytes"
	"sync"
	"time"

	"weir/internal/base/gctune"
	"weir/internal/base/jsonl"
	"weir/internal/base/platform"
	"weir/internal/connector"
	"weir/internal/connector/fileseries"
	"weir/stream"
)

const (
	// spreadBytes is the size from which a batch is worth some goroutines.
	spreadBytes = 64 << 10
	// spreadLines is how many lines are sorted together, which takes 6 MB.
	spreadLines = 1 << 16
	// workersMax limits the goroutines of a sink, since each needs some megabytes to compress.
	workersMax = 4
)

// sortedLine is a line on its way to a partition.
type sortedLine struct {
	body          []byte
	row           []byte // what is written of it
	record, index int32
	next          int32 // the next line of its partition, counted from 1; 0: none
	to            *partition
	err           error
}

// spreads reports whether a batch goes by spread.
func (s *parts) spreads(rs []stream.Record) bool {
	return (s.encoding != nil || s.readsFields()) && textBytes(rs) >= spreadBytes
}

func (s *parts) spread(rs []stream.Record, now time.Time) {
	if s.encoding != nil {
		gctune.LimitHeapGrowth() // The rows and the records that wait for their acks will be most of the heap.
	}
	for i := range rs {
		s.refused[rs[i].ID] = nil
		index := int32(0)
		for line := range bytes.SplitSeq(rs[i].Body, newline) {
			if !jsonl.IsBlank(line) {
				s.sorted = append(s.sorted, sortedLine{body: line, row: line, record: int32(i), index: index})
			}
			if len(s.sorted) == spreadLines {
				s.addSorted(rs, now)
			}
			index++
		}
	}
	s.addSorted(rs, now)
}

// addSorted adds the lines that spread has collected.
func (s *parts) addSorted(rs []stream.Record, now time.Time) {
	lines := s.sorted
	all := s.group(lines, now)
	if len(all) != 1 || !s.addInPieces(all[0], lines) {
		s.addByPartition(all, lines)
	}
	for _, p := range all {
		p.first = 0
		s.noteRows(p, now)
	}
	for i := range lines {
		if l := &lines[i]; l.err != nil {
			id := rs[l.record].ID
			s.refused[id] = append(s.refused[id], stream.FailedLine{Index: int(l.index), Body: l.body, Err: s.advise(l.err)})
		}
	}
	clear(lines)
	s.sorted = lines[:0]
}

// addByPartition adds the lines of one partition after the other, which also suits the caches of the processor.
func (s *parts) addByPartition(all []*partition, lines []sortedLine) {
	var grown [workersMax]int
	inShares(all, func(worker int, share []*partition) {
		sum := 0
		for _, p := range share {
			for at := p.first; at > 0; at = lines[at-1].next {
				n, err := s.addTo(p, lines[at-1].row)
				if err != nil {
					lines[at-1].err = err
				}
				sum += n
			}
		}
		grown[worker] = sum
	})
	for _, n := range grown {
		s.bytes += n
	}
}

// addInPieces shares the lines of a single partition among the cores. It adds nothing, and returns false, if the Rows cannot be filled
// that way, or if a new file might have to begin among these lines.
func (s *parts) addInPieces(p *partition, lines []sortedLine) bool {
	last := s.rowsFor(p)
	if len(p.rows) > 0 {
		last = p.rows[len(p.rows)-1]
	}
	rows, ok := last.(connector.ChunkedRowBuffer)
	if !ok {
		return false
	}
	total, longest := 0, 0
	for i := range lines {
		total += len(lines[i].body)
		longest = max(longest, len(lines[i].body))
	}
	if !s.fits(rows, total) {
		return false
	}
	var packing sync.WaitGroup
	packing.Go(rows.EncodePending) // It ends with what the last pieces have left unpacked.
	workers := inShares(lines, s.fillPiece)
	packing.Wait()
	pieces := s.pieces[:workers]
	grown := 0
	for _, piece := range pieces {
		grown += piece.Size()
	}
	if !s.fits(rows, grown+longest) { // Rows can be larger than their lines.
		clear(pieces)
		return false
	}
	for _, piece := range pieces {
		rows.MoveFrom(piece)
	}
	if len(p.rows) == 0 && grown > 0 {
		p.rows = append(p.rows, rows)
	}
	s.bytes += grown
	return true
}

func (s *parts) fillPiece(worker int, share []sortedLine) {
	if s.pieces[worker] == nil {
		s.pieces[worker] = s.newRows().(connector.ChunkedRowBuffer)
	}
	piece := s.pieces[worker]
	for i := range share {
		if l := &share[i]; l.err == nil {
			l.err = piece.Add(l.row)
		}
	}
	piece.EncodePending()
}

// group links the lines of each partition, and returns these partitions.
func (s *parts) group(lines []sortedLine, now time.Time) (all []*partition) {
	inShares(lines, func(worker int, share []sortedLine) {
		for i := range share {
			if i > 0 && !s.readsFields() { // All lines have the same name.
				share[i].to = share[0].to
				continue
			}
			name, row, err := s.place(s.namers[worker], share[i].body, now)
			if err == nil {
				share[i].row = row
				share[i].to = s.byName[string(name)]
			}
		}
	})
	for i := range lines {
		l := &lines[i]
		p := l.to
		if p == nil || p.first == 0 && now.Sub(p.used) > partitionIdle { // An idle one may have made room for a new one.
			var name []byte
			name, l.row, l.err = s.place(s.namer, l.body, now)
			if l.err != nil {
				continue
			}
			if p = s.partitionOf(name, now); p == nil {
				continue
			}
		}
		if p.first == 0 {
			p.first = int32(i + 1)
			p.used = now
			all = append(all, p)
		} else {
			lines[p.last].next = int32(i + 1)
		}
		p.last = int32(i)
	}
	return all
}

func newNamers(name, timeField string, zone fileseries.Zone) (namers [workersMax]*fileseries.Namer) {
	for i := range namers {
		namers[i] = fileseries.NewNamer(name, timeField, fileseries.PathAlphabet).WithZone(zone)
	}
	return namers
}

func workersFor(items int) int { return min(platform.WorkerCount(), workersMax, items) }

// inShares gives each worker a share of the items, and waits for all. It returns their number, which may differ from call to call.
func inShares[T sortedLine | *partition](items []T, do func(worker int, share []T)) int {
	var wg sync.WaitGroup
	n := workersFor(len(items))
	for i := range n {
		wg.Go(func() { do(i, items[i*len(items)/n:(i+1)*len(items)/n]) }) // ended by its share
	}
	wg.Wait()
	return n
}

package write

// This file sorts a large batch into its partitions on several cores, with the result that sift and add have.

import (
	"bytes"
	"runtime"
	"sync"
	"time"

	"weir/internal/base/jsonl"
	"weir/internal/base/series"
	"weir/stream"
)

const (
	// spreadBytes is the size from which a batch is worth some goroutines.
	spreadBytes = 64 << 10
	// spreadLines is how many lines are sorted together, which takes 4 MB.
	spreadLines = 1 << 16
	// workersMax limits the goroutines of a sink, since each needs some megabytes to compress.
	workersMax = 4
)

// sortedLine is a line on its way to a partition.
type sortedLine struct {
	body          []byte
	record, index int32
	next          int32 // the next line of its partition, counted from 1; 0: none
	to            *partition
	err           error
}

// spreads reports whether a batch goes by spread. The Rows of CSV share their buffers.
func (s *parts) spreads(rs []stream.Record) bool {
	return !s.learning && !s.cfg.CSV && s.namer.ReadsJSON() && textBytes(rs) >= spreadBytes
}

func (s *parts) spread(rs []stream.Record, now time.Time) {
	for i := range rs {
		s.refused[rs[i].ID] = nil
		index := int32(0)
		for line := range bytes.SplitSeq(rs[i].Body, newline) {
			if !jsonl.Blank(line) {
				s.sorted = append(s.sorted, sortedLine{body: line, record: int32(i), index: index})
			}
			if len(s.sorted) == spreadLines {
				s.addSorted(rs, now)
			}
			index++
		}
	}
	s.addSorted(rs, now)
}

// addSorted adds the lines of one partition after the other, which also suits the caches of the processor.
func (s *parts) addSorted(rs []stream.Record, now time.Time) {
	lines := s.sorted
	all := s.group(lines, now)
	var grown [workersMax]int
	inShares(all, func(worker int, share []*partition) {
		sum := 0
		for _, p := range share {
			for at := p.first; at > 0; at = lines[at-1].next {
				n, err := s.addTo(p, lines[at-1].body)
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
	for _, p := range all {
		p.first = 0
		s.noteRows(p, now)
	}
	for i := range lines {
		if l := &lines[i]; l.err != nil {
			id := rs[l.record].ID
			s.refused[id] = append(s.refused[id], stream.FailedLine{Index: int(l.index), Body: l.body, Err: l.err})
		}
	}
	clear(lines)
	s.sorted = lines[:0]
}

// group links the lines of each partition, and returns these partitions.
func (s *parts) group(lines []sortedLine, now time.Time) (all []*partition) {
	inShares(lines, func(worker int, share []sortedLine) {
		for i := range share {
			if name, err := s.namers[worker].Name(share[i].body, now); err == nil {
				share[i].to = s.byName[string(name)]
			}
		}
	})
	for i := range lines {
		l := &lines[i]
		p := l.to
		if p == nil || p.first == 0 && now.Sub(p.used) > partitionIdle { // An idle one may have made room for a new one.
			var name []byte
			name, l.err = s.namer.Name(l.body, now)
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

func newNamers(name, timeField string) (namers [workersMax]*series.Namer) {
	for i := range namers {
		namers[i] = series.NewNamer(name, timeField, series.Paths)
	}
	return namers
}

// inShares gives each worker a share of the items, and waits for all.
func inShares[T sortedLine | *partition](items []T, do func(worker int, share []T)) {
	var wg sync.WaitGroup
	n := min(runtime.GOMAXPROCS(0), workersMax, len(items))
	for i := range n {
		wg.Go(func() { do(i, items[i*len(items)/n:(i+1)*len(items)/n]) }) // ended by its share
	}
	wg.Wait()
}

package write

// This file lets a sink that distributes lines among output files buffer a large batch on several cores. The sink
// computes a file name for each line, by expanding a template with the time and the line's fields. In this file, a
// partition is the buffer for all lines that get the same name. The result is the same as if the lines were added one by
// one, including the order within each partition:
//
//  1. Split the records into lines.
//  2. Compute each line's partition in parallel, and then link the lines of each partition into a list.
//  3. Divide the partitions among worker goroutines, which encode their lines. If there is only one partition, divide
//     its lines into chunks instead, and concatenate the encoded chunks.
//
// If lines are added one by one, a run that converts JSON lines to one Parquet file takes 1.3 times the CPU time.

import (
	"slices"
	"sync"
	"time"

	"weir/internal/base/gctune"
	"weir/internal/base/platform"
	"weir/internal/connector"
	"weir/internal/connector/file/textformat"
	"weir/internal/connector/fileseries"
	"weir/internal/record/docbuffer"
	"weir/stream"
)

const (
	// minParallelBytes is the smallest batch that is worth starting goroutines for.
	minParallelBytes = 64 << 10
	// maxRoutedLines is how many lines addRoutedLines processes at a time. Their routedLine structs take 8 MB.
	maxRoutedLines = 1 << 16
	// maxWorkers limits the goroutines of one sink, because each needs several megabytes for compression.
	maxWorkers = 4
)

// routedLine is a line on its way to its partition.
type routedLine struct {
	body, text             []byte         // the original line, and the form in which linesOf passes it on
	row                    []byte         // the line as it is written; with the option `hive`, it lacks the fields that are in the file's path
	buffers                *docbuffer.Set // of the record
	recordIndex, lineIndex int32          // the record's index in the batch, and the line's index in the record
	next                   int32          // 1-based index of the next line of the same partition; 0 for none
	partition              *partition     // nil if the partition did not exist yet or the line has no valid name
	err                    error          // why the line is rejected
}

// shouldParallelize reports whether a batch is large enough, and its lines costly enough, for addInParallel. Lines are
// costly if they are encoded, as for Parquet, or if they must be parsed because their file name depends on their fields.
func (s *partitionedSink) shouldParallelize(records []stream.Record) bool {
	size := textformat.MaxTextSize(records)
	for i := range records {
		size += records[i].Buffers.Bytes()
	}
	return (s.encoding != nil || s.readsFields()) && size >= minParallelBytes
}

// addInParallel buffers the lines of the records in their partitions, and records which lines were rejected.
func (s *partitionedSink) addInParallel(records []stream.Record, now time.Time) {
	if s.encoding != nil {
		// The buffered rows and the unacked records will make up most of the heap. Collect garbage more often, so that this
		// large heap does not double between collections.
		gctune.LimitHeapGrowth()
	}
	for i := range records {
		s.rejectedLines[records[i].ID] = nil // Every record of the batch needs an entry, even if none of its lines is rejected.
		index := int32(0)
		for line, text := range linesOf(&records[i], true) { // true: only sinks that read JSON work in parallel
			if !s.skipsLine(line) {
				s.routedLines = append(s.routedLines, routedLine{body: line, text: text, row: text, buffers: records[i].Buffers,
					recordIndex: int32(i), lineIndex: index})
			}
			if len(s.routedLines) == maxRoutedLines {
				s.addRoutedLines(records, now)
			}
			index++
		}
	}
	s.addRoutedLines(records, now)
}

// addRoutedLines buffers the lines that addInParallel has collected in s.routedLines, and empties that slice.
func (s *partitionedSink) addRoutedLines(records []stream.Record, now time.Time) {
	lines := s.routedLines
	partitions := s.groupByPartition(lines, now)
	if len(partitions) != 1 || !s.addInChunks(partitions[0], lines) {
		s.addByPartition(partitions, lines)
	} else {
		partitions[0].firstLine = 0
	}
	for _, p := range partitions {
		for ; p.firstLine > 0; p.firstLine = lines[p.firstLine-1].next { // A worker has stopped at a line that needs wider columns.
			l := &lines[p.firstLine-1]
			var addedBytes int
			addedBytes, l.err = s.addWidening(p, l.row, l.buffers)
			s.bufferedBytes += addedBytes
		}
		s.markDirty(p, now) // Include it in the next Flush.
	}
	for i := range lines {
		if l := &lines[i]; l.err != nil {
			id := records[l.recordIndex].ID
			s.rejectedLines[id] = append(s.rejectedLines[id], stream.FailedLine{Index: int(l.lineIndex), Body: l.body, Err: s.withSchemaAdvice(l.err)})
		}
	}
	clear(lines)
	s.routedLines = lines[:0]
}

// addByPartition divides the partitions among the workers. Each worker finishes one partition before it starts the
// next, which also suits the CPU caches. It leaves a partition's lines in its list from the first one that may widen the columns.
func (s *partitionedSink) addByPartition(partitions []*partition, lines []routedLine) {
	var addedBytes [maxWorkers]int
	runInParallel(partitions, func(worker int, subset []*partition) {
		sum := 0
		for _, p := range subset {
			for ; p.firstLine > 0; p.firstLine = lines[p.firstLine-1].next {
				l := &lines[p.firstLine-1]
				n, err := s.addToPartition(p, l.row, l.buffers)
				if s.mayWidenFor(err) {
					break
				}
				l.err = err
				sum += n
			}
		}
		addedBytes[worker] = sum
	})
	for _, n := range addedBytes {
		s.bufferedBytes += n
	}
}

// addInChunks divides the lines of a single partition among the workers. Each worker encodes a chunk, and the chunks are
// then appended to the partition's last buffer. addInChunks adds nothing and returns false if that kind of buffer does
// not support chunks, if the buffer might outgrow the maximum size of one file, or if the columns may have to widen.
func (s *partitionedSink) addInChunks(p *partition, lines []routedLine) bool {
	last := s.newRowBufferFor(p)
	if len(p.buffers) > 0 {
		last = p.buffers[len(p.buffers)-1]
	}
	rows, ok := last.(connector.ChunkedRowBuffer)
	if !ok || p.late != nil {
		return false
	}
	total, longest := 0, 0
	for i := range lines {
		total += len(lines[i].body)
		longest = max(longest, len(lines[i].body))
	}
	if !s.hasCapacity(rows, total) {
		return false
	}
	var wg sync.WaitGroup
	// While the workers fill their chunks, compress the full Parquet columns that earlier calls have left in rows.
	wg.Go(rows.EncodePending)
	workers := runInParallel(lines, s.fillChunk)
	wg.Wait()
	chunks := s.workerChunks[:workers]
	addedBytes := 0
	for _, chunk := range chunks {
		addedBytes += chunk.Size()
	}
	needsWidening := slices.ContainsFunc(lines, func(l routedLine) bool { return s.mayWidenFor(l.err) })
	if needsWidening || !s.hasCapacity(rows, addedBytes+longest) { // Encoded rows can be larger than their lines.
		clear(chunks)
		return false
	}
	for _, chunk := range chunks {
		rows.MoveFrom(chunk)
	}
	if len(p.buffers) == 0 && addedBytes > 0 {
		p.buffers = append(p.buffers, rows)
	}
	s.bufferedBytes += addedBytes
	return true
}

// fillChunk encodes lines into the worker's own row buffer.
func (s *partitionedSink) fillChunk(worker int, lines []routedLine) {
	if s.workerChunks[worker] == nil {
		s.workerChunks[worker] = s.newRowBuffer().(connector.ChunkedRowBuffer)
	}
	chunk := s.workerChunks[worker]
	for i := range lines {
		if l := &lines[i]; l.err == nil {
			l.err = chunk.Add(l.row, l.buffers)
		}
	}
	chunk.EncodePending()
}

// groupByPartition links the lines of each partition into a list, and returns the partitions that received lines. The
// parallel phase only looks up existing partitions. The sequential phase creates the missing ones.
func (s *partitionedSink) groupByPartition(lines []routedLine, now time.Time) (partitions []*partition) {
	runInParallel(lines, func(worker int, subset []routedLine) {
		for i := range subset {
			if i > 0 && !s.readsFields() { // All lines have the same name.
				subset[i].partition = subset[0].partition
				continue
			}
			name, row, err := s.routeLine(s.workerExpanders[worker], subset[i].text, subset[i].buffers, now)
			if err == nil {
				subset[i].row = row
				subset[i].partition = s.partitions[string(name)]
			}
		}
	})
	for i := range lines {
		l := &lines[i]
		p := l.partition
		// Route the line again if it has no partition yet. Do so too if its partition has long been idle: when the sink has too
		// many partitions, creating one for an earlier line of this loop deletes the idle ones.
		if p == nil || p.firstLine == 0 && now.Sub(p.lastUsedAt) > partitionIdleTimeout {
			var name []byte
			name, l.row, l.err = s.routeLine(s.nameExpander, l.text, l.buffers, now)
			if l.err != nil {
				continue
			}
			if p = s.getOrCreatePartition(name, now); p == nil {
				continue
			}
		}
		if p.firstLine == 0 {
			p.firstLine = int32(i + 1)
			p.lastUsedAt = now
			partitions = append(partitions, p)
		} else {
			lines[p.lastLine].next = int32(i + 1)
		}
		p.lastLine = int32(i)
	}
	return partitions
}

// newWorkerExpanders returns one NameExpander for each worker. A NameExpander computes a line's file name from the
// template.
func newWorkerExpanders(template, timeField string, zone fileseries.Zone) (nameExpanders [maxWorkers]*fileseries.NameExpander) {
	for i := range nameExpanders {
		// PathAlphabet escapes characters that are unsafe in paths.
		nameExpanders[i] = fileseries.NewNameExpander(template, timeField, fileseries.PathAlphabet).WithZone(zone)
	}
	return nameExpanders
}

func workerCount(items int) int { return min(platform.WorkerCount(), maxWorkers, items) }

// runInParallel splits items into contiguous subsets, calls fn for each on its own goroutine, and waits for all of
// them. It returns the number of workers, which can change between calls along with the number of available cores.
func runInParallel[T routedLine | *partition](items []T, fn func(worker int, subset []T)) int {
	var wg sync.WaitGroup
	n := workerCount(len(items))
	for i := range n {
		wg.Go(func() { fn(i, items[i*len(items)/n:(i+1)*len(items)/n]) })
	}
	wg.Wait()
	return n
}

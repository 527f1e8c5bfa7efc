package line

// This file counts a role's calls. The lines that are still waiting in the pipe of a process are no calls yet. The first line
// of a record is counted when the process reaches it, and the others when the record's response is complete, or when the
// process has exited. The lines of a batch are all counted when it is sent.

import (
	"bytes"

	"weir/internal/worker/calls"
	"weir/internal/worker/pool"
	"weir/stream"
)

// countFirstLine is called when the process gets a task.
func (s *session) countFirstLine(t *pool.Task) {
	s.Pool.CountCalls(t, 1, func(*stream.Record) uint64 { return 1 })
}

// countFinishedRecord is called when the record at index has its response. It counts the remaining lines of that
// record, and the first line of the next one.
func (s *session) countFinishedRecord(t *pool.Task, index int) {
	r := &t.Records[index]
	s.reader.linesCounted += int(stream.Lines(r.Body))
	if s.cfg.Batched {
		return
	}
	if count := calls.Needed(r, r.Body); count > 1 {
		s.cfg.Calls.Add(r, count-1, false) // false: these are not repeated calls
	}
	if index+1 < len(t.Records) {
		s.cfg.Calls.Add(&t.Records[index+1], 1, false)
	}
}

// countUnfinishedTaskLocked is called when a process has exited in the middle of its task. It counts the lines that the
// process had read, because a concurrent program may have started all of them. A sequential program has started only those
// with a response and the next one, unless it skipped some and exited successfully after its stdin was closed.
func (s *session) countUnfinishedTaskLocked() {
	if s.cfg.Batched {
		return
	}
	records := s.task.Records[s.reader.recordsDone:]
	unreadBytes := int(s.conn.WatchedStdin.BytesWritten() - s.conn.StdinBytesRead)
	lines := linesRead(records, s.lines.sent-s.reader.linesCounted, unreadBytes)
	if hasReadToEnd := s.conn.IsClosing() && s.conn.ProcessState.Success(); s.isSequential.Load() && !hasReadToEnd {
		lines = min(lines, s.lines.answered-s.reader.linesCounted+1)
	}
	for i := 0; i < len(records) && lines > 0; i++ {
		r := &records[i]
		count := min(calls.Needed(r, r.Body), uint64(lines))
		if i == 0 {
			count-- // its first line was counted when the process reached it
		}
		s.cfg.Calls.Add(r, count, false)
		lines -= int(stream.Lines(r.Body))
	}
}

// linesRead returns how many lines a process has begun to read, if it was sent that many lines of records, and left
// unreadBytes in its pipe.
func linesRead(records []stream.Record, sent, unreadBytes int) int {
	var sizes []int
	for i := range records {
		for line := range bytes.SplitSeq(records[i].Body, newline) {
			sizes = append(sizes, len(line)+len(newline))
		}
	}
	lines := min(sent, len(sizes))
	for ; lines > 0 && unreadBytes >= sizes[lines-1]; lines-- {
		unreadBytes -= sizes[lines-1]
	}
	return lines
}

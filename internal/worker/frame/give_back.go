package frame

// A quick function gets many records at a time. If its calls then become slow, those records would wait for one process
// while others are idle, and no stop could withdraw them. A runner therefore gives back what has waited in it for about 100 ms:
//
//  1. The runner sends {"runner":"returned","from":ID}, and starts no request from that ID on, unless it is pinned.
//  2. The session moves those calls to the pool's queues, from which they may go on to other nodes. They use no attempt.
//  3. The session's next write starts with resumeLine. The runner discards the requests that are not pinned until then.
//
// The runner thus need not read its pipe during a call. A request is pinned if the pool could not take it back.

import (
	"context"

	"weir/internal/record/takeover"
	"weir/internal/worker/pool"
)

var resumeLine = []byte("-\n")

// takeBack requeues the calls that the runner has returned. Only the reader calls it.
func (s *session) takeBack(ctx context.Context, from uint64) {
	s.mu.Lock()
	returned := s.window.removeUnpinned(from)
	s.queue.SetInFlight(len(s.window.calls))
	s.completions, s.reader.completedInRead = recentCompletions{}, 0 // The process is no longer quick.
	s.owesResumeLine = true
	s.mu.Unlock()
	if len(returned) > 0 { // The call before them probably had as many lines.
		takeover.ReportSlowCall(returned[0].Context(), int(returned[0].Records[0].LineCount()), takeover.SlowCall)
	}
	s.Pool.Requeue(ctx, returned)
}

// removeUnpinned removes the calls from an ID on that are not pinned, and returns their tasks.
func (w *window) removeUnpinned(from uint64) (tasks []pool.Task) {
	for i := 0; i < len(w.calls); {
		if c := &w.calls[i]; c.id >= from && !c.isPinned {
			tasks = append(tasks, c.Task)
			w.remove(i)
		} else {
			i++
		}
	}
	return tasks
}

package line

// In mode line, a surplus line may be taken for a response, and all later responses then go to the wrong records. The
// shift is invisible while the process runs, because every line still seems to get its response. The last response is left
// over, however, so counting reveals the shift on every system:
//
//  1. Before a run succeeds, it has the stdin of each process closed, and the output read to the end.
//  2. If the role pairs responses with records, a line beyond the count fails the run, whenever it is seen.
//  3. The failure is reported only after the responses of that process have been deleted from the response cache, and the
//     role's other processes have been counted too. The cache may stop with the run.

import (
	"context"
	"errors"
	"fmt"

	"weir/internal/base/wait"
	"weir/stream"
)

// ErrSurplus is in the chain of the pool's failure if responses may have gone to the wrong records.
var ErrSurplus = errors.New("printed more lines than it read")

// StoredResponses lists the lines that one process has responded to, so that their responses can be deleted from the response
// cache. Only the process's reader uses it.
type StoredResponses interface {
	Add(ctx context.Context, r *stream.Record)
	Discard(ctx context.Context) error
}

// EndInput implements pool.Session. It closes stdin after the current task, and gives the process one deadline to print what
// it has left, even if the role stops meanwhile. It does nothing if no response of the process has been accepted.
func (s *session) EndInput() <-chan struct{} {
	if !s.health.HasCompletedTask() {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.isAudited && !wait.Poll(s.counted) {
		s.isAudited = true
		s.conn.CloseInput()
		s.conn.ResetExitTimeout(s.cfg.Deadline)
	}
	return s.counted
}

// endCount is called when the output of a process has ended, or has had a surplus line. Later calls do nothing.
func (s *session) endCount() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !wait.Poll(s.counted) {
		close(s.counted)
	}
}

// expectExit is called when the output has ended or the role stops. An audit's deadline lasts until the output has ended.
func (s *session) expectExit() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isAudited && wait.Poll(s.conn.ReaderDone()) {
		s.conn.ResetExitTimeout(s.cfg.GracePeriod)
	} else {
		s.conn.ExpectExit(s.cfg.GracePeriod)
	}
}

// failRunForSurplus kills a process of a role that pairs responses with records, with an error that stops the run.
func (s *session) failRunForSurplus(ctx context.Context) {
	err := fmt.Errorf("%s %w, so responses may have gone to the wrong records, and the output is suspect: print only "+
		"responses on stdout, or use mode: frame; then start over with --from-start", s.cfg.Name, ErrSurplus)
	s.Pool.SetFailure(ctx, err) // No further response is stored.
	if stored := s.reader.stored; stored != nil {
		if discardErr := stored.Discard(ctx); discardErr != nil {
			err = fmt.Errorf("%w --forget %s, since its stored responses could not be deleted: %w", err, s.cfg.Role, discardErr)
			s.Pool.SetFailure(ctx, err)
		}
	}
	s.endCount()
	_ = s.Pool.Finish(ctx) // The run fails with err in any case.
	if ctx.Err() != nil {  // No record is left to carry the error.
		s.cfg.StderrLog.Log.Error("program ended", "err", err)
	}
	s.conn.Kill(&stream.ConfigError{Err: err})
}

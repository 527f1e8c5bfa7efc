package endpoint

import (
	"context"
	"errors"
	"time"

	"weir/internal/base/fieldpath"
	"weir/internal/base/wait"
	"weir/internal/breaker"
	"weir/stream"
)

const (
	// lookAheadLines is how many lines from the end of a block may fail before the block is abandoned.
	lookAheadLines = 2
	// blockEvidenceWait is how long a block that ends with failed lines waits for a success of another block.
	blockEvidenceWait = 100 * time.Millisecond
)

// errSplit makes a bisection split a part without posting it.
var errSplit = stream.Poison(errors.New("a line of this part has already been accepted"))

// A sinkBlock decides which lines of a block are bad, in one delivery by a sink. The rule is that for records: a line is
// bad if it has failed, a later request has succeeded, and the line has failed again.
//
//  1. The bisection records when each line fails. After many failures in a row, it posts a line from the end of the block
//     in place of a check, and abandons the block if that fails too.
//  2. The failed lines that a success has followed are posted again.
//  3. If more than a few failed lines remain, the block waits for the success of another record.
type sinkBlock struct {
	*deliveryAttempt
	shared *SinkBreaker
	// isSuspect is set if the entire block has failed among successes, so that its bisection is never abandoned.
	isSuspect        bool
	isLookingAhead   bool
	hasTriedAllLines bool
}

// deliver posts the block. The lines in a poison error may become dead letters.
func (s *sinkBlock) deliver(ctx context.Context) error {
	if err := s.probeWithLine(ctx); err != nil {
		return err
	}
	err := s.postParts(ctx)
	// A block with status 500 is bisected only on its last attempt, which it cannot reach while the breaker is open.
	if class, _ := breaker.Classify(err); err != nil && !stream.IsPoison(err) && class <= breaker.Denied && s.shared.IsOpen() {
		s.lookAhead(ctx, 0)
	}
	for stream.IsPoison(err) && len(s.finished.failedAt) > 0 &&
		(s.reopenSuspects() || wait.Sleep(ctx, blockEvidenceWait) == nil && s.reopenSuspects()) {
		err = s.postParts(ctx)
	}
	if s.hasTriedAllLines = stream.IsPoison(err); !s.hasTriedAllLines {
		return err
	}
	s.shared.mu.Lock()
	defer s.shared.mu.Unlock()
	if len(s.finished.failedAt) > 0 && !s.shared.breaker.MayBlameLines(len(s.finished.failedAt)) {
		return widespreadError(err)
	}
	return breaker.Mark(err, breaker.Final)
}

// probeWithLine posts a single line, if an abandoned block has opened the breaker. That block needs one success to
// continue and another afterwards, so probeWithLine returns an error if the other lines must wait as the witness.
func (s *sinkBlock) probeWithLine(ctx context.Context) error {
	s.shared.mu.Lock()
	isNeeded := s.shared.breaker.IsOpen() && s.shared.wasAbandoned
	s.shared.mu.Unlock()
	if !isNeeded || !s.lookAhead(ctx, 0) {
		return nil
	}
	s.shared.mu.Lock()
	defer s.shared.mu.Unlock()
	if s.shared.breaker.Postpones(breakerID(s.record), false, time.Now()) {
		return s.shared.skipError()
	}
	return nil
}

func widespreadError(lineErr error) error {
	return breaker.Mark(stream.Retry(0, errors.New(lineErr.Error())), breaker.Widespread)
}

// recordSuccess records that the lines in the range [lo, hi) were accepted.
func (s *sinkBlock) recordSuccess(lo, hi int, startedAt time.Time) {
	if !s.isLookingAhead {
		s.finished.acceptedBelow = max(s.finished.acceptedBelow, hi)
	}
	for line := range s.finished.failedAt {
		if lo <= line && line < hi || s.cfg.Ordered { // An ordered sink cannot go back to an earlier line.
			s.finished.settleLine(line)
		}
	}
	s.shared.mu.Lock()
	defer s.shared.mu.Unlock()
	s.shared.breaker.PassCheck()
	s.shared.succeed(startedAt)
}

// recordFailure records that a line has failed by itself. It returns an error if the block must be abandoned.
func (s *sinkBlock) recordFailure(ctx context.Context, line int, lineErr error) error {
	if s.needsEvidence(line, lineErr) && !s.lookAhead(ctx, line) {
		return widespreadError(lineErr)
	}
	return nil
}

// needsEvidence reports a failed line to the breaker, and reports whether the bisection needs a success to continue.
func (s *sinkBlock) needsEvidence(line int, lineErr error) bool {
	s.shared.mu.Lock()
	defer s.shared.mu.Unlock()
	class, _ := breaker.Classify(lineErr)
	b, now := s.shared.breaker, time.Now()
	if class == breaker.Final || isExempt(s.Client, s.record, class) || b.SucceededSince(s.finished.failedAt[line]) {
		if stream.IsPoison(lineErr) {
			s.finished.settleLine(line)
		}
		return false
	}
	s.finished.failedAt[line] = now
	s.isSuspect = s.isSuspect || !b.IsOpen() && b.IsSuspect(breakerID(s.record), class)
	return stream.IsPoison(lineErr) && !s.isLookingAhead && b.FailLine(class, now) && !s.isSuspect && line < len(s.lines)-1
}

// lookAhead posts the last lines that are untried and follow the given one, and reports whether one has succeeded.
func (s *sinkBlock) lookAhead(ctx context.Context, after int) bool {
	s.isLookingAhead = true
	defer func() { s.isLookingAhead = false }()
	limit := s.requestCount + lookAheadLines
	for line := len(s.lines) - 1; line > after && line >= s.finished.acceptedBelow && s.requestCount < limit && !s.cfg.Ordered; line-- {
		if _, hasFailed := s.finished.failedAt[line]; hasFailed || fieldpath.IsBlank(s.lines[line]) {
			continue
		}
		requests := s.requestCount
		if _, err := s.postPart(ctx, line, line+1); err == nil && s.requestCount > requests {
			s.finished.postedAhead = max(s.finished.postedAhead, len(s.lines)-line)
			return true
		}
	}
	return false
}

// reopenSuspects removes the results of the failed lines that a success has followed, and reports whether there are any.
func (s *sinkBlock) reopenSuspects() (found bool) {
	s.shared.mu.Lock()
	defer s.shared.mu.Unlock()
	for line, failedAt := range s.finished.failedAt {
		if s.shared.breaker.SucceededSince(failedAt) {
			s.finished.remove(partName(line, line+1))
			found = true
		}
	}
	return found
}

// settleLine makes the result of a line final, so that no retry of the block posts the line again.
func (rs *blockResults) settleLine(line int) {
	delete(rs.failedAt, line)
	part := partName(line, line+1)
	if r := rs.byPart[part]; r.err != nil {
		r.err = breaker.Mark(r.err, breaker.Final)
		rs.byPart[part] = r
	}
}

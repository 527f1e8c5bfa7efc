package session

import (
	"errors"
	"testing"

	"weir/internal/failure/exitcode"
	"weir/internal/plan"
	"weir/node/api"
)

func TestDeadLimitResult(t *testing.T) {
	diskErr := exitcode.Errorf(exitcode.Disk, "the disk is full")
	for name, tt := range map[string]struct {
		limit    *uint64
		lines    uint64
		err      error
		wantCode int
	}{
		"no limit":             {nil, 9, nil, exitcode.OK},
		"at the limit":         {new(uint64(2)), 2, nil, exitcode.OK},
		"finished above it":    {new(uint64(0)), 1, nil, exitcode.Data},
		"drained above it":     {new(uint64(2)), 3, exitcode.ErrInterrupted, exitcode.Data},
		"a failure of its own": {new(uint64(2)), 3, diskErr, exitcode.Disk},
	} {
		s := &Session{Config: Config{Name: "p", Plan: new(plan.Plan), Options: Options{MaxDead: tt.limit}}}
		s.observeDeadLetters(api.Status{Pipelines: []api.Pipeline{{Name: "p", NewDeadLines: tt.lines}}})
		err, code := s.translateDeadLimit(tt.err), exitcode.OK
		if exitErr, ok := errors.AsType[*exitcode.Error](err); ok {
			code = exitErr.Code
		}
		if code != tt.wantCode {
			t.Errorf("%s: got %v with exit code %d, want %d", name, err, code, tt.wantCode)
		}
	}
}

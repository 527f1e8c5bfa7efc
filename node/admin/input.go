package admin

import (
	"context"
	"time"

	"golang.org/x/sync/singleflight"

	"weir/internal/base/wait"
	"weir/node/report"
)

const (
	// delayPerRole is how long a survey waits for further callers, for each role of the pipeline. It is several times what a report costs.
	delayPerRole = 400 * time.Microsecond
	// rolesUndelayed is how many roles add no delay, so that a small pipeline ends at once.
	rolesUndelayed = 16
)

// InputEnded reports whether a role has got all of its input.
func (a *Admin) InputEnded(ctx context.Context, pipeline, role string) bool {
	s := a.cfg.Consensus.State()
	p, there := s.Pipeline(pipeline)
	if !there {
		return false
	}
	delay := time.Duration(max(len(p.Roles)-rolesUndelayed, 0)) * delayPerRole
	survey := a.surveys.next(ctx, pipeline, delay, func() report.Survey { return a.monitor.survey(ctx, a.cfg.Consensus.State()) })
	return survey.InputEnded(s, p, role)
}

// sharedSurveys lets the whole roles of a pipeline share surveys, so that hundreds of them cost no more than one.
type sharedSurveys struct{ waiting singleflight.Group }

// next returns a survey that begins after the call, since an earlier one could miss new input. The first caller takes it after a delay.
// If that caller's ctx ends, nodes count as not having answered, and the other callers ask again later.
func (s *sharedSurveys) next(ctx context.Context, pipeline string, delay time.Duration, take func() report.Survey) report.Survey {
	survey, _, _ := s.waiting.Do(pipeline, func() (any, error) {
		_ = wait.Sleep(ctx, delay) // The others need a survey in any case.
		s.waiting.Forget(pipeline)
		return take(), nil
	})
	return survey.(report.Survey)
}

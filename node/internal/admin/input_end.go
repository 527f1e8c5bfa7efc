package admin

import (
	"context"
	"time"

	"golang.org/x/sync/singleflight"

	"weir/internal/base/wait"
	"weir/node/internal/report"
)

const (
	// surveyDelayPerRole sets how long a survey, a poll of all nodes, is delayed so that more callers can share its result.
	// A survey costs more the more roles the pipeline has, so the delay grows by this much for each role. The value is
	// several times what a node needs to report on one role, so that nodes spend only a fraction of their time on surveys.
	surveyDelayPerRole = 400 * time.Microsecond
	// rolesWithoutDelay is the number of roles that add nothing to the delay, so that a small pipeline finishes promptly.
	rolesWithoutDelay = 16
)

// InputEnded reports whether a role has received all of its input. Whole-input roles (`mode: whole`) poll it to find
// out when to run. The decision needs a survey, which is a fresh report from every node.
func (a *Admin) InputEnded(ctx context.Context, pipeline, role string) bool {
	s := a.cfg.Consensus.State()
	p, exists := s.Pipeline(pipeline)
	if !exists {
		return false
	}
	delay := time.Duration(max(len(p.Roles)-rolesWithoutDelay, 0)) * surveyDelayPerRole
	survey := a.pollBatcher.nextSurvey(ctx, pipeline, delay, func() report.Survey { return a.monitor.pollNodes(ctx, a.cfg.Consensus.State()) })
	return survey.InputEnded(s, p, role)
}

// surveyBatcher lets the whole-input roles of a pipeline share surveys, so that hundreds of roles cost no more than
// one.
type surveyBatcher struct{ pending singleflight.Group }

// nextSurvey returns a survey that starts after the call, because one that started earlier could miss new input. The
// first caller waits for delay and then calls poll, and all callers that arrive during the delay share the result.
//
// poll uses the first caller's ctx. If that is cancelled, the requests fail, and the survey shows the nodes as
// unresponsive. The other callers then find that their input has not ended, and call InputEnded again later.
func (b *surveyBatcher) nextSurvey(ctx context.Context, pipeline string, delay time.Duration, poll func() report.Survey) report.Survey {
	survey, _, _ := b.pending.Do(pipeline, func() (any, error) {
		_ = wait.Sleep(ctx, delay) // even if ctx is done, the other callers need a survey
		b.pending.Forget(pipeline) // callers from here on start a new survey
		return poll(), nil
	})
	return survey.(report.Survey)
}

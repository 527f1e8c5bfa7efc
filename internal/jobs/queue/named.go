package queue

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"weir/consensus"
	"weir/consensus/state"
	"weir/gossip"
	"weir/internal/base/wait"
	"weir/node/api"
	"weir/node/orchestrator"
)

// What a submit does with an ID that its caller chose. Such a job has a Nonce, by which the submit tells its own job from an earlier one.

// replaceTries is how often a job is replaced while other nodes change it.
const replaceTries = 100

// holderOf returns the job that has the ID of a submission, or nil.
func holderOf(s *consensus.State, one *submission) *consensus.Job {
	p, _ := s.Pipeline(one.pipeline)
	return p.Jobs.Holder(&one.job)
}

// jobFor is holderOf, but has all of an awaited job that the history has dropped.
func (m *Manager) jobFor(s *consensus.State, one *submission) *consensus.Job {
	job := holderOf(s, one)
	if job != nil && job.Doc != nil {
		return job
	}
	ended := m.log.Awaited(one.pipeline, one.job.ID)
	if job == nil || ended.Version() == job.Version() {
		return ended
	}
	return job
}

// made reports whether a job came of this submission. Older rules drop the Nonce, and the time has to do.
func (one *submission) made(job *consensus.Job) bool {
	if job.Nonce == 0 {
		return job.AcceptedMS == one.job.AcceptedMS
	}
	return job.Nonce == one.job.Nonce
}

// existingOf returns the state of a job, with the time that matters in that state.
func existingOf(job *consensus.Job) *api.ExistingJob {
	existing := &api.ExistingJob{State: string(job.State), TimeMS: job.AcceptedMS}
	switch {
	case job.State == consensus.JobScheduled:
		existing.TimeMS = job.AtMS
	case job.Ended():
		existing.TimeMS = job.EndedMS
	}
	return existing
}

// standing is existingOf in words.
func standing(job *consensus.Job) string {
	existing := existingOf(job)
	if job.State == consensus.JobScheduled {
		return existing.State + " for " + utc(existing.TimeMS)
	}
	return existing.State + " at " + utc(existing.TimeMS)
}

func utc(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339) }

// otherDocument rewords the refusal of a job whose ID has another document.
func otherDocument(refusal error, holder *consensus.Job) error {
	if holder == nil { // The other job came in the same batch.
		return api.Errorf(http.StatusConflict, 65, "%v: choose another id", refusal)
	}
	return api.Errorf(http.StatusConflict, 65, "%v, and was %s: choose another id, or use --replace", refusal, standing(holder))
}

// rememberIDs raises the rules so that IDs are remembered, if all nodes know them. It reports whether the cluster has these rules.
func (m *Manager) rememberIDs(ctx context.Context) (bool, error) {
	if m.log.State().RemembersIDs() {
		return true, nil
	}
	if !m.awaitNewestRules(ctx) {
		return false, nil
	}
	err := m.proposer.Propose(ctx, state.RememberIDs(), (*consensus.State).RemembersIDs)
	return err == nil, err
}

// awaitNewestRules reports whether all nodes know the newest rules. A node that has just started may not have heard of all others yet.
// It waits in vain only once, since it may never hear of a dead one.
func (m *Manager) awaitNewestRules(ctx context.Context) (known bool) {
	ctx, cancel := context.WithTimeout(ctx, releasesWait)
	defer cancel()
	older := func(n gossip.Member) bool { return n.State == gossip.StateAlive && n.Rules < consensus.NewestRules() }
	err := wait.Until(ctx, m.members.Changed, func() bool {
		members := m.members.Members()
		known = orchestrator.AllKnow(consensus.NewestRules(), m.log.State(), members, false)
		return known || m.waitedInVain.Load() || slices.ContainsFunc(members, older)
	})
	if err != nil {
		m.waitedInVain.Store(true)
	}
	return known
}

// replace submits a job in the place of the one that has its ID, and notes that one.
func (m *Manager) replace(ctx context.Context, one *submission) error {
	upgraded, err := m.rememberIDs(ctx)
	if err != nil {
		return err
	}
	if !upgraded {
		return api.NotYet.Errorf("replacing a job needs release 0.5.0 on all nodes: upgrade them first")
	}
	for range replaceTries {
		s := m.log.State()
		old := holderOf(s, one)
		seen := old.Version()
		if seen.Open {
			return api.Conflict.Errorf("job %s was %s, and is running or about to: wait for its end, or weir jobs cancel %s/%[1]s first",
				old.ID, standing(old), one.pipeline)
		}
		one.replaced = old
		shown := false
		err = m.proposer.Propose(ctx, state.Replace(one.pipeline, one.job, seen).Fenced(s), func(s *consensus.State) bool {
			shown = holderOf(s, one).Version().Nonce != seen.Nonce
			return shown
		})
		if err == nil && !shown {
			return notShown(one.job.ID)
		}
		if !isRefusal(err) || errors.Is(err, api.ErrBusy) || !m.awaitOther(ctx, one, seen) {
			break
		}
	}
	return err
}

// awaitOther reports whether the holder of a submission's ID gets another version, as it soon does on a node that lags.
func (m *Manager) awaitOther(ctx context.Context, one *submission, seen state.JobVersion) bool {
	ctx, cancel := context.WithTimeout(ctx, m.proposer.Wait)
	defer cancel()
	err := wait.Until(ctx, m.log.Moved, func() bool { return holderOf(m.log.State(), one).Version() != seen })
	return err == nil
}

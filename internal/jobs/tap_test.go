package jobs

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"weir/consensus/state"
	"weir/stream"
	"weir/topology"
)

// localLog is an in-memory Log that applies each command immediately.
type localLog struct {
	mu      sync.Mutex
	state   *state.State
	changed chan struct{}
}

func (l *localLog) State() *state.State {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.state
}

func (l *localLog) Moved() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.changed
}

func (l *localLog) Propose(_ context.Context, c state.Command) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	text, _ := json.Marshal(c)
	next, rejection, err := state.Next(l.state, &state.Entry{Index: l.state.Index + 1, Command: text})
	close(l.changed)
	l.state, l.changed = next, make(chan struct{})
	return cmp.Or(err, rejection)
}

// newTestTap creates a pipeline p with a job tap, applies the commands, and returns the tap.
func newTestTap(t *testing.T, commands ...state.Command) *Tap {
	log := &localLog{state: new(state.State), changed: make(chan struct{})}
	role := topology.Role{Name: "in", Kind: topology.KindTap, Jobs: &topology.Jobs{Max: 9, History: 9}}
	create := state.Create(topology.Pipeline{Name: "p", Version: 1, Roles: []topology.Role{role}})
	for _, c := range append([]state.Command{create}, commands...) {
		if err := log.Propose(t.Context(), c); err != nil {
			t.Fatal(err)
		}
	}
	return &Tap{log, "p"}
}

// The state machine has no clock, so resuming a pipeline also opens jobs whose timeouts passed during the pause. The tap
// must not emit them.
func TestOverdueJobDoesNotStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pastMS := time.Now().Add(-time.Minute).UnixMilli()
		tap := newTestTap(t,
			state.Release("p", 2, pastMS),
			state.Pause("p", "", true, 9),
			state.Enqueue("p", state.Job{ID: "late", AcceptedMS: pastMS, TimeoutMS: 1000}, state.Job{ID: "next", AcceptedMS: pastMS, TimeoutMS: 90_000}),
			state.Pause("p", "", false, 9),
		)
		r, err := tap.Open(t.Context(), jobsPartition, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		if _, _, err := r.Next(t.Context()); !errors.Is(err, stream.ErrGone) || tap.currentJobs().Find("late").State != state.JobTimedOut {
			t.Errorf("the overdue job is %s, and was read with the error %v", tap.currentJobs().Find("late").State, err)
		}
		if out, _, err := r.Next(t.Context()); err != nil || out.Header[HeaderJob] != "next" {
			t.Errorf("then came %v, %v", out.Header, err)
		}
	})
}

func TestBacklogTimeoutDoesNotDelayRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tap := newTestTap(t, state.Enqueue("p", state.Job{ID: "late", TimeoutMS: 1}))
		r, start := releaser{jobReader: &jobReader{tap: tap}}, time.Now()
		r.proposeRelease(t.Context(), tap.currentJobs())
		if took := time.Since(start); took > 0 || !tap.currentJobs().Find("late").Ended() {
			t.Errorf("after %v the job is %s", took, tap.currentJobs().Find("late").State)
		}
	})
}

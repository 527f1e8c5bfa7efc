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

// localLog applies each command at once.
type localLog struct {
	mu    sync.Mutex
	state *state.State
	moved chan struct{}
}

func (l *localLog) State() *state.State {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.state
}

func (l *localLog) Moved() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.moved
}

func (l *localLog) Propose(_ context.Context, c state.Command) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	text, _ := json.Marshal(c)
	next, refused, err := state.Next(l.state, &state.Entry{Index: l.state.Index + 1, Command: text})
	close(l.moved)
	l.state, l.moved = next, make(chan struct{})
	return cmp.Or(err, refused)
}

// tapAfter returns the tap of a new pipeline p, after some commands.
func tapAfter(t *testing.T, commands ...state.Command) *Tap {
	log := &localLog{state: new(state.State), moved: make(chan struct{})}
	role := topology.Role{Name: "in", Kind: topology.KindTap, Jobs: &topology.Jobs{Max: 9, History: 9}}
	create := state.Create(topology.Pipeline{Name: "p", Version: 1, Roles: []topology.Role{role}})
	for _, c := range append([]state.Command{create}, commands...) {
		if err := log.Propose(t.Context(), c); err != nil {
			t.Fatal(err)
		}
	}
	return &Tap{log, "p"}
}

// The log has no clock, so a resume also opens the jobs whose timeouts passed during the pause.
func TestOverdueJobDoesNotStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		thenMS := time.Now().Add(-time.Minute).UnixMilli()
		tap := tapAfter(t,
			state.Release("p", 2, thenMS),
			state.Pause("p", "", true, 9),
			state.Enqueue("p", state.Job{ID: "late", AcceptedMS: thenMS, TimeoutMS: 1000}, state.Job{ID: "next", AcceptedMS: thenMS, TimeoutMS: 90_000}),
			state.Pause("p", "", false, 9),
		)
		r, err := tap.Open(t.Context(), partition, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer r.Close()
		if _, _, err := r.Next(t.Context()); !errors.Is(err, stream.ErrGone) || tap.jobs().Find("late").State != state.JobTimedOut {
			t.Errorf("the overdue job is %s, and was read with the error %v", tap.jobs().Find("late").State, err)
		}
		if out, _, err := r.Next(t.Context()); err != nil || out.Header[HeaderJob] != "next" {
			t.Errorf("then came %v, %v", out.Header, err)
		}
	})
}

func TestTimeoutInTheBacklogDelaysNoRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tap := tapAfter(t, state.Enqueue("p", state.Job{ID: "late", TimeoutMS: 1}))
		r, began := releaser{reader: &reader{tap: tap}}, time.Now()
		r.release(t.Context(), tap.jobs())
		if took := time.Since(began); took > 0 || !tap.jobs().Find("late").Ended() {
			t.Errorf("after %v the job is %s", took, tap.jobs().Find("late").State)
		}
	})
}

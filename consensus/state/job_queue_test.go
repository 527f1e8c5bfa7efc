package state

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"weir/internal/tier"
	"weir/topology"
)

// queueModel is a naive reference implementation of the job queue, built on lists that it searches and sorts.
type queueModel struct {
	scheduled, ready, open []Job
	ended                  map[string]Job
	window                 int
}

func (m *queueModel) add(j Job) {
	j.Attempt++
	if j.AtMS > j.AcceptedMS {
		j.State = JobScheduled
		m.scheduled = append(m.scheduled, j)
		return
	}
	j.State = JobAccepted
	m.ready = append(m.ready, j)
}

func (m *queueModel) drop(id string) {
	for _, list := range []*[]Job{&m.scheduled, &m.ready, &m.open} {
		*list = slices.DeleteFunc(*list, func(j Job) bool { return j.ID == id })
	}
}

func (m *queueModel) end(j Job, state JobState) {
	m.drop(j.ID)
	j.State = state
	m.ended[j.ID] = j
}

func (m *queueModel) makeReady(j Job, now int64) {
	m.drop(j.ID)
	j.State, j.AtMS = JobAccepted, min(j.AtMS, now)
	m.ready = append(m.ready, j)
}

func (m *queueModel) release(now int64) {
	for _, j := range slices.SortedStableFunc(slices.Values(m.scheduled), func(a, b Job) int { return cmp.Compare(a.AtMS, b.AtMS) }) {
		if j.AtMS <= now {
			m.makeReady(j, now)
		}
	}
	for _, j := range slices.Clone(m.ready) {
		if j.TimeoutMS > 0 && max(j.AcceptedMS, j.AtMS)+j.TimeoutMS <= now {
			m.end(j, JobTimedOut)
		}
	}
}

func (m *queueModel) fillWindow() {
	slices.SortStableFunc(m.ready, func(a, b Job) int { return cmp.Compare(b.Priority, a.Priority) })
	for len(m.open) < m.window && len(m.ready) > 0 {
		m.open, m.ready = append(m.open, m.ready[0]), m.ready[1:]
	}
}

func (m *queueModel) find(id string) (Job, bool) {
	for _, j := range slices.Concat(m.scheduled, m.ready, m.open) {
		if j.ID == id {
			return j, true
		}
	}
	j, known := m.ended[id]
	return j, known
}

// randomCommand generates a command, applies it to the model, and returns it.
func (m *queueModel) randomCommand(rng *rand.Rand, jobs *Jobs, now int64) Command {
	defer m.fillWindow()
	id := fmt.Sprint("job-", rng.IntN(120))
	j, known := m.find(id)
	switch choice := rng.IntN(4); {
	case !known:
		j = Job{ID: id, Doc: []byte(id), AcceptedMS: now, AtMS: now + rng.Int64N(80) - 40, Priority: rng.Int32N(3) - 1, TimeoutMS: 30 * rng.Int64N(2)}
		m.add(j)
		return Enqueue("p", j, j)
	case choice == 0:
		if !j.Ended() {
			m.end(j, JobCancelled)
		}
		return Cancel("p", now, j, j)
	case choice == 1:
		if retry := j; j.Ended() {
			retry.AcceptedMS, retry.AtMS = now, 0
			m.add(retry)
		} else if j.State == JobScheduled {
			m.makeReady(j, now)
		}
		return Requeue("p", now, j, j)
	case choice == 2 && len(m.open) > 0:
		m.end(m.open[0], JobDone)
		return UpdateJobs("p", JobUpdate{Number: jobs.Open[0].Number, Ended: JobDone})
	}
	m.window = rng.IntN(4)
	m.release(now)
	return Release("p", m.window, now)
}

// TestBacklogAgreesWithLists compares the real queue with queueModel under random commands. It applies each command
// twice to check idempotence, and periodically passes the State through JSON.
func TestBacklogAgreesWithLists(t *testing.T) {
	tier.Slow(t)
	for seed := range uint64(2) {
		rng := rand.New(rand.NewPCG(seed, 0))
		s := stateWithJobTap(t, topology.Jobs{Max: 1000, History: 1000})
		model := queueModel{ended: make(map[string]Job)}
		for now := int64(100); now < 500; now++ {
			c := model.randomCommand(rng, s.Pipelines[0].Jobs, now)
			s = applyExpecting(t, applyExpecting(t, s, c, nil), c, nil)
			if now%50 == 0 {
				s = jsonRoundTrip(t, s)
			}
			jobs := s.Pipelines[0].Jobs
			var got []Job
			for _, j := range jobs.Open {
				got = append(got, *j)
			}
			got = slices.AppendSeq(got, jobs.Backlog.InReadyOrder(1))
			same := func(a, b Job) bool { return a.ID == b.ID && a.Attempt == b.Attempt && a.State == b.State }
			if want := slices.Concat(model.open, model.ready); !slices.EqualFunc(got, want, same) || len(jobs.Open) != len(model.open) {
				t.Fatalf("seed %d, %s at %d: the order is\n%v, want\n%v", seed, c.Kind, now, got, want)
			}
			for _, j := range slices.AppendSeq(jobRefs(model.scheduled), maps.Values(model.ended)) {
				if want, _ := model.find(j.ID); !same(*jobs.Find(j.ID), want) {
					t.Fatalf("seed %d, %s at %d: got %v, want %v", seed, c.Kind, now, jobs.Find(j.ID), want)
				}
			}
		}
	}
}

// jsonRoundTrip marshals and unmarshals s, and checks that the jobs and their byte counts are unchanged.
func jsonRoundTrip(t *testing.T, s *State) *State {
	t.Helper()
	text, _ := json.Marshal(s)
	decoded := new(State)
	if err := json.Unmarshal(text, decoded); err != nil {
		t.Fatal(err)
	}
	a, b := s.Pipelines[0].Jobs, decoded.Pipelines[0].Jobs
	if JobsHash(s) != JobsHash(decoded) || a.openBytes != b.openBytes || a.endedBytes != b.endedBytes || a.Backlog.accountedBytes() != b.Backlog.accountedBytes() {
		t.Fatalf("%+v was read as %+v", a, b)
	}
	return decoded
}

func TestBacklogLimits(t *testing.T) {
	many := make([]Job, JobsMaxUnset+1)
	for i := range many {
		many[i] = Job{ID: fmt.Sprint(i), Doc: []byte("1")}
	}
	for name, c := range map[string]struct {
		limits topology.Jobs
		want   int
	}{
		"the stored default of 0.3.0": {topology.Jobs{Max: JobsMaxUnset}, len(many)},
		"that number by choice":       {topology.Jobs{Max: JobsMaxUnset, Bytes: BacklogBytesDefault}, JobsMaxUnset},
		"a number":                    {topology.Jobs{Max: 3}, 3},
		"bytes":                       {topology.Jobs{Max: 100, Bytes: 1000}, 4},
	} {
		rejections, err := stateWithJobTap(t, c.limits).Enqueues("p", many)
		if got := slices.Index(append(rejections, ErrBusy), error(ErrBusy)); err != nil || got != c.want {
			t.Errorf("%s: %d jobs fit, want %d: %v", name, got, c.want, err)
		}
	}
}

func TestPausedTapOpensNoJob(t *testing.T) {
	s := stateWithJobTap(t, topology.Jobs{Max: 9})
	for _, c := range []Command{Release("p", 1, 0), Pause("p", "", true, 9), Enqueue("p", Job{ID: "a"}), Enqueue("p", Job{ID: "b", Priority: 1})} {
		s = applyExpecting(t, s, c, nil)
	}
	s = applyExpecting(t, s, Pause("p", "", false, 9), nil)
	if open := s.Pipelines[0].Jobs.Open; len(open) != 1 || open[0].ID != "b" {
		t.Errorf("open are %v, want only b", open)
	}
}

// TestCallbacksOfTheBacklogStayBounded times out more waiting jobs with callbacks than the State has space to retain.
func TestCallbacksOfTheBacklogStayBounded(t *testing.T) {
	s := stateWithJobTap(t, topology.Jobs{Max: 1000, History: 1})
	var jobs []Job
	for i := range 80 {
		jobs = append(jobs, Job{ID: fmt.Sprint(i), Doc: []byte(strings.Repeat("1", JobBytesMax)), Callback: "http://a", TimeoutMS: 1})
	}
	s = applyExpecting(t, s, Enqueue("p", jobs...), nil)
	s = applyExpecting(t, s, Release("p", 0, 1), nil)
	if j := s.Pipelines[0].Jobs; j.openBytes > maxOpenBytes || len(j.PendingCallbacks) == 0 || len(j.All())+j.Backlog.Len() != len(jobs) {
		t.Errorf("%d jobs of %d bytes await their callbacks, and %d wait", len(j.PendingCallbacks), j.openBytes, j.Backlog.Len())
	}
}

func FuzzReadBacklog(f *testing.F) {
	b := newBacklog()
	b.add(newWaitingJob(&Job{ID: "a", Doc: []byte("{}"), Callback: "http://a", Ticket: 1, AtMS: 5}))
	var stored bytes.Buffer
	_, _ = b.WriteTo(&stored) // writing to a bytes.Buffer cannot fail
	f.Add(stored.Bytes())
	f.Add(bytes.Replace(stored.Bytes(), []byte("{}"), []byte("[]"), 1))
	f.Fuzz(func(t *testing.T, data []byte) {
		decoded, err := ReadBacklog(bytes.NewReader(data))
		if err != nil {
			return
		}
		var reencoded bytes.Buffer
		if n, _ := decoded.WriteTo(&reencoded); n != decoded.EncodedSize() || !bytes.HasPrefix(data, reencoded.Bytes()[:backlogHeaderBytes]) {
			t.Errorf("%x was written back as %x", data, reencoded.Bytes())
		}
	})
}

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

// plainQueue is the model of a backlog: lists that are searched and sorted.
type plainQueue struct {
	scheduled, ready, open []Job
	ended                  map[string]Job
	window                 int
}

func (m *plainQueue) add(j Job) {
	j.Attempt++
	if j.AtMS > j.AcceptedMS {
		j.State = JobScheduled
		m.scheduled = append(m.scheduled, j)
		return
	}
	j.State = JobAccepted
	m.ready = append(m.ready, j)
}

func (m *plainQueue) drop(id string) {
	for _, list := range []*[]Job{&m.scheduled, &m.ready, &m.open} {
		*list = slices.DeleteFunc(*list, func(j Job) bool { return j.ID == id })
	}
}

func (m *plainQueue) end(j Job, state JobState) {
	m.drop(j.ID)
	j.State = state
	m.ended[j.ID] = j
}

func (m *plainQueue) wake(j Job, now int64) {
	m.drop(j.ID)
	j.State, j.AtMS = JobAccepted, min(j.AtMS, now)
	m.ready = append(m.ready, j)
}

func (m *plainQueue) release(now int64) {
	for _, j := range slices.SortedStableFunc(slices.Values(m.scheduled), func(a, b Job) int { return cmp.Compare(a.AtMS, b.AtMS) }) {
		if j.AtMS <= now {
			m.wake(j, now)
		}
	}
	for _, j := range slices.Clone(m.ready) {
		if j.TimeoutMS > 0 && max(j.AcceptedMS, j.AtMS)+j.TimeoutMS <= now {
			m.end(j, JobTimedOut)
		}
	}
}

func (m *plainQueue) fill() {
	slices.SortStableFunc(m.ready, func(a, b Job) int { return cmp.Compare(b.Priority, a.Priority) })
	for len(m.open) < m.window && len(m.ready) > 0 {
		m.open, m.ready = append(m.open, m.ready[0]), m.ready[1:]
	}
}

func (m *plainQueue) find(id string) (Job, bool) {
	for _, j := range slices.Concat(m.scheduled, m.ready, m.open) {
		if j.ID == id {
			return j, true
		}
	}
	j, known := m.ended[id]
	return j, known
}

// step draws a command, and carries it out in the model.
func (m *plainQueue) step(draw *rand.Rand, jobs *Jobs, now int64) Command {
	defer m.fill()
	id := fmt.Sprint("job-", draw.IntN(120))
	j, known := m.find(id)
	switch what := draw.IntN(4); {
	case !known:
		j = Job{ID: id, Doc: []byte(id), AcceptedMS: now, AtMS: now + draw.Int64N(80) - 40, Priority: draw.Int32N(3) - 1, TimeoutMS: 30 * draw.Int64N(2)}
		m.add(j)
		return Enqueue("p", j, j)
	case what == 0:
		if !j.Ended() {
			m.end(j, JobCancelled)
		}
		return Cancel("p", now, j, j)
	case what == 1:
		if again := j; j.Ended() {
			again.AcceptedMS, again.AtMS = now, 0
			m.add(again)
		} else if j.State == JobScheduled {
			m.wake(j, now)
		}
		return Requeue("p", now, j, j)
	case what == 2 && len(m.open) > 0:
		m.end(m.open[0], JobDone)
		return Tell("p", News{Number: jobs.Open[0].Number, Ended: JobDone})
	}
	m.window = draw.IntN(4)
	m.release(now)
	return Release("p", m.window, now)
}

// TestBacklogAgreesWithLists also proposes each command twice, and stores the State now and then.
func TestBacklogAgreesWithLists(t *testing.T) {
	tier.Slow(t)
	for seed := range uint64(2) {
		draw := rand.New(rand.NewPCG(seed, 0))
		s := jobsState(t, topology.Jobs{Max: 1000, History: 1000})
		model := plainQueue{ended: make(map[string]Job)}
		for now := int64(100); now < 500; now++ {
			c := model.step(draw, s.Pipelines[0].Jobs, now)
			s = carriedOut(t, carriedOut(t, s, c, nil), c, nil)
			if now%50 == 0 {
				s = storedAndRead(t, s)
			}
			jobs := s.Pipelines[0].Jobs
			var got []Job
			for _, j := range jobs.Open {
				got = append(got, *j)
			}
			got = slices.AppendSeq(got, jobs.Backlog.InTurn(1))
			same := func(a, b Job) bool { return a.ID == b.ID && a.Attempt == b.Attempt && a.State == b.State }
			if want := slices.Concat(model.open, model.ready); !slices.EqualFunc(got, want, same) || len(jobs.Open) != len(model.open) {
				t.Fatalf("seed %d, %s at %d: the order is\n%v, want\n%v", seed, c.Kind, now, got, want)
			}
			for _, j := range slices.AppendSeq(references(model.scheduled), maps.Values(model.ended)) {
				if want, _ := model.find(j.ID); !same(*jobs.Find(j.ID), want) {
					t.Fatalf("seed %d, %s at %d: got %v, want %v", seed, c.Kind, now, jobs.Find(j.ID), want)
				}
			}
		}
	}
}

func storedAndRead(t *testing.T, s *State) *State {
	t.Helper()
	text, _ := json.Marshal(s)
	read := new(State)
	if err := json.Unmarshal(text, read); err != nil {
		t.Fatal(err)
	}
	a, b := s.Pipelines[0].Jobs, read.Pipelines[0].Jobs
	if JobsHash(s) != JobsHash(read) || a.openBytes != b.openBytes || a.endedBytes != b.endedBytes || a.Backlog.size() != b.Backlog.size() {
		t.Fatalf("%+v was read as %+v", a, b)
	}
	return read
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
		refusals, err := jobsState(t, c.limits).Enqueues("p", many)
		if got := slices.Index(append(refusals, ErrBusy), error(ErrBusy)); err != nil || got != c.want {
			t.Errorf("%s: %d jobs fit, want %d: %v", name, got, c.want, err)
		}
	}
}

func TestPausedTapOpensNoJob(t *testing.T) {
	s := jobsState(t, topology.Jobs{Max: 9})
	for _, c := range []Command{Release("p", 1, 0), Pause("p", "", true, 9), Enqueue("p", Job{ID: "a"}), Enqueue("p", Job{ID: "b", Priority: 1})} {
		s = carriedOut(t, s, c, nil)
	}
	s = carriedOut(t, s, Pause("p", "", false, 9), nil)
	if open := s.Pipelines[0].Jobs.Open; len(open) != 1 || open[0].ID != "b" {
		t.Errorf("open are %v, want only b", open)
	}
}

// TestCallbacksOfTheBacklogStayBounded lets more jobs with callbacks time out than a frame holds.
func TestCallbacksOfTheBacklogStayBounded(t *testing.T) {
	s := jobsState(t, topology.Jobs{Max: 1000, History: 1})
	var jobs []Job
	for i := range 80 {
		jobs = append(jobs, Job{ID: fmt.Sprint(i), Doc: []byte(strings.Repeat("1", JobBytesMax)), Callback: "http://a", TimeoutMS: 1})
	}
	s = carriedOut(t, s, Enqueue("p", jobs...), nil)
	s = carriedOut(t, s, Release("p", 0, 1), nil)
	if j := s.Pipelines[0].Jobs; j.openBytes > openBytesMax || len(j.Calling) == 0 || len(j.All())+j.Backlog.Len() != len(jobs) {
		t.Errorf("%d jobs of %d bytes await their callbacks, and %d wait", len(j.Calling), j.openBytes, j.Backlog.Len())
	}
}

func FuzzReadBacklog(f *testing.F) {
	b := newBacklog()
	b.add(newWaiting(&Job{ID: "a", Doc: []byte("{}"), Callback: "http://a", Ticket: 1, AtMS: 5}))
	var stored bytes.Buffer
	_, _ = b.WriteTo(&stored) // a buffer takes all
	f.Add(stored.Bytes())
	f.Add(bytes.Replace(stored.Bytes(), []byte("{}"), []byte("[]"), 1))
	f.Fuzz(func(t *testing.T, data []byte) {
		read, err := ReadBacklog(bytes.NewReader(data))
		if err != nil {
			return
		}
		var again bytes.Buffer
		if n, _ := read.WriteTo(&again); n != read.EncodedSize() || !bytes.HasPrefix(data, again.Bytes()[:backlogHeadBytes]) {
			t.Errorf("%x was written back as %x", data, again.Bytes())
		}
	})
}

package state

import (
	"bytes"
	"encoding/json"
	"testing"

	"weir/topology"
)

// stateWithWaiting returns a State with two pipelines, each of which has a job for each document.
func stateWithWaiting(docs ...string) *State {
	s := &State{Version: NewestVersion()}
	for _, name := range []string{"p", "q"} {
		jobs := new(Jobs)
		for i, doc := range docs {
			jobs.Backlog = jobs.Backlog.edit()
			jobs.Backlog.add(newWaiting(&Job{ID: name + string(rune('a'+i)), Doc: []byte(doc), Ticket: uint64(i + 1)}))
		}
		s.Pipelines = append(s.Pipelines, Pipeline{Pipeline: topology.Pipeline{Name: name}, Jobs: jobs})
	}
	return s
}

func encodedBytes(t testing.TB, s *State) []byte {
	t.Helper()
	e, err := Encode(s)
	if err != nil {
		t.Fatal(err)
	}
	var b bytes.Buffer
	if err := e.Stream(&b); err != nil || int64(b.Len()) != e.Size() {
		t.Fatalf("%d of %d bytes are written (%v)", b.Len(), e.Size(), err)
	}
	return b.Bytes()
}

func TestEncodedWithoutBacklogIsJSON(t *testing.T) {
	s := stateWithWaiting()
	want, _ := json.Marshal(s)
	if got := encodedBytes(t, s); !bytes.Equal(got, want) {
		t.Errorf("got %s, want %s", got, want)
	}
	if _, err := Decode(bytes.NewReader(append(want, '\n')), nil); err != nil {
		t.Errorf("a snapshot of an older release: %v", err)
	}
}

func TestDecodeSharesEqualJobs(t *testing.T) {
	s, known := stateWithWaiting("1", "2", "3"), stateWithWaiting("1", "other")
	got, err := Decode(bytes.NewReader(encodedBytes(t, s)), known)
	if err != nil || JobsHash(got) != JobsHash(s) {
		t.Fatalf("the jobs differ (%v)", err)
	}
	if got.Pipelines[1].backlog().find("qa") != known.Pipelines[1].backlog().find("qa") {
		t.Error("a known job is held twice")
	}
}

func TestDecodeRefusesEveryPrefix(t *testing.T) {
	s := stateWithWaiting("1", "2")
	whole := encodedBytes(t, s)
	for n := range whole {
		for _, known := range []*State{nil, s} {
			if _, err := Decode(bytes.NewReader(whole[:n]), known); err == nil {
				t.Fatalf("%d of %d bytes pass for a State", n, len(whole))
			}
		}
	}
}

func FuzzDecode(f *testing.F) {
	known := stateWithWaiting("1")
	f.Add(encodedBytes(f, known))
	f.Add(encodedBytes(f, stateWithWaiting("1", "2")))
	f.Fuzz(func(t *testing.T, data []byte) {
		if s, err := Decode(bytes.NewReader(data), known); err == nil {
			encodedBytes(t, s)
		}
	})
}

package state

import (
	"bytes"
	"encoding/json"
	"testing"

	"weir/topology"
)

// stateWithBacklogs returns a State with two pipelines, each of which has one waiting job for each document.
func stateWithBacklogs(docs ...string) *State {
	s := &State{Version: NewestVersion()}
	for _, name := range []string{"p", "q"} {
		jobs := new(Jobs)
		for i, doc := range docs {
			jobs.Backlog = jobs.Backlog.mutableCopy()
			jobs.Backlog.add(newWaitingJob(&Job{ID: name + string(rune('a'+i)), Doc: []byte(doc), Ticket: uint64(i + 1)}))
		}
		s.Pipelines = append(s.Pipelines, Pipeline{Pipeline: topology.Pipeline{Name: name}, Jobs: jobs})
	}
	return s
}

func mustEncode(t testing.TB, s *State) []byte {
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
	s := stateWithBacklogs()
	want, _ := json.Marshal(s)
	if got := mustEncode(t, s); !bytes.Equal(got, want) {
		t.Errorf("got %s, want %s", got, want)
	}
	if _, err := Decode(bytes.NewReader(append(want, '\n')), nil); err != nil {
		t.Errorf("a snapshot of an older release: %v", err)
	}
}

func TestDecodeSharesEqualJobs(t *testing.T) {
	s, previous := stateWithBacklogs("1", "2", "3"), stateWithBacklogs("1", "other")
	got, err := Decode(bytes.NewReader(mustEncode(t, s)), previous)
	if err != nil || JobsHash(got) != JobsHash(s) {
		t.Fatalf("the jobs differ (%v)", err)
	}
	if got.Pipelines[1].backlog().find("qa") != previous.Pipelines[1].backlog().find("qa") {
		t.Error("a known job is held twice")
	}
}

func TestDecodeRejectsTruncatedInput(t *testing.T) {
	s := stateWithBacklogs("1", "2")
	encoded := mustEncode(t, s)
	for n := range encoded {
		for _, previous := range []*State{nil, s} {
			if _, err := Decode(bytes.NewReader(encoded[:n]), previous); err == nil {
				t.Fatalf("%d of %d bytes pass for a State", n, len(encoded))
			}
		}
	}
}

func FuzzDecode(f *testing.F) {
	previous := stateWithBacklogs("1")
	f.Add(mustEncode(f, previous))
	f.Add(mustEncode(f, stateWithBacklogs("1", "2")))
	f.Fuzz(func(t *testing.T, data []byte) {
		if s, err := Decode(bytes.NewReader(data), previous); err == nil {
			mustEncode(t, s)
		}
	})
}

package state

import (
	"bytes"
	"encoding/json"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"weir/internal/formatversion"
	"weir/topology"
)

// stateWithHistories returns a State whose pipeline p has a claim with a read history of each size.
func stateWithHistories(sizes ...int) *State {
	p := Pipeline{Pipeline: topology.Pipeline{Name: "p"}}
	for i, size := range sizes {
		c := Claim{Role: "a", Partition: string(rune('a' + i)), Number: 1, Gen: 1, ReadHistory: make([]byte, size)}
		_, _ = rand.NewChaCha8([32]byte{}).Read(c.ReadHistory)
		p.Claims = append(p.Claims, c)
	}
	return &State{FeatureVersion: formatversion.HistoryPatches, Pipelines: []Pipeline{p}}
}

func TestPatchedCommandsEqualPlainOnes(t *testing.T) {
	const full = ReadHistoryBytesMax
	longHistory := stateWithHistories(full).Pipelines[0].Claims[0].ReadHistory
	for name, c := range map[string]struct {
		s    *State
		size int
	}{
		"complete":               {stateWithHistories(50_000), 50_000},
		"truncated by the total": {stateWithHistories(maxTotalHistoryBytes-4*full, full, full, full, full), full - 100},
	} {
		history := slices.Concat([]byte("a new file"), longHistory[:c.size])
		checkpoint := Checkpoint{Pipeline: "p", Role: "a", Partition: "a", Claim: 1, Gen: 1, Next: 1, ReadHistory: history}
		for _, plain := range []Command{Checkpoints(checkpoint), Continue("p", c.s.Pipelines[0].Claims[0], 2, history)} {
			patched, ok := c.s.WithPatches(plain)
			if text, _ := json.Marshal(patched); !ok || len(text) > 300 || CheckProposal(patched) != nil {
				t.Fatalf("%s: %s has %d bytes with patches, or is not accepted", name, plain.Kind, len(text))
			}
			got, want := mustApply(t, c.s, patched), mustApply(t, c.s, plain)
			if !reflect.DeepEqual(got, want) || !bytes.HasPrefix(history, got.Pipelines[0].Claims[0].ReadHistory) {
				t.Errorf("%s: %s has another effect than %s", name, patched.Kind, plain.Kind)
			}
			if again, rejection := tryApply(t, got, patched); rejection == "" || !reflect.DeepEqual(again.Pipelines, got.Pipelines) {
				t.Errorf("%s: %s was applied to another history", name, patched.Kind)
			}
			older := *c.s
			older.FeatureVersion--
			if _, ok := older.WithPatches(plain); ok {
				t.Errorf("%s: patches are used before their feature version", name)
			}
		}
	}
}

func TestDetachedHistoriesAreAttachedAgain(t *testing.T) {
	s := stateWithHistories(3, 4)
	s.Pipelines[0].Retired.Claims = []Claim{{}, {ReadHistory: []byte("retired")}}
	copied, lists := s.CopyWithClaimLists()
	histories := lists.DetachHistories()
	if p := copied.Pipelines[0]; HistoryBytes(p.Claims)+HistoryBytes(p.Retired.Claims) > 0 || HistoryBytes(s.Pipelines[0].Claims) != 7 {
		t.Errorf("the copy is %+v, and the original %+v", p, s.Pipelines[0])
	}
	if lists.AttachHistories(histories[4:]) == nil {
		t.Error("a history is missing, but there is no error")
	}
	if err := lists.AttachHistories(histories); err != nil || !reflect.DeepEqual(copied, s) {
		t.Errorf("got %+v and %v, want %+v", copied, err, s)
	}
}

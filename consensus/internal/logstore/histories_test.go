package logstore

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"weir/consensus/state"
	"weir/internal/base/delta"
	"weir/internal/formatversion"
)

// stateWithHistory returns a State with one large read history, which differs for each n.
func stateWithHistory(n byte) *state.State {
	p := state.Pipeline{Claims: []state.Claim{{ReadHistory: append(make([]byte, delta.MinValueBytes), n)}}}
	return &state.State{Version: state.NewestVersion(), FeatureVersion: formatversion.HistoryPatches, Pipelines: []state.Pipeline{p}}
}

func checkHistory(t *testing.T, got *state.State, want byte) {
	t.Helper()
	if history := got.Pipelines[0].Claims[0].ReadHistory; !bytes.Equal(history, stateWithHistory(want).Pipelines[0].Claims[0].ReadHistory) {
		t.Fatalf("got another history, of %d bytes, than number %d", len(history), want)
	}
}

// Two of three saves are interrupted between the histories and the State. Some of each kind compact the file.
func TestHistoriesSurviveInterruptedSaves(t *testing.T) {
	s := openTestStore(t, filepath.Join(t.TempDir(), "log"))
	err := s.SaveSnapshot(&Snapshot{State: stateWithHistory(255)})
	for n := range byte(30) {
		if n%3 == 0 {
			err = errors.Join(err, s.SaveState(stateWithHistory(n)))
		} else {
			_, _, err = s.detachHistories(stateWithHistory(n))
		}
		saved, stateErr := s.LoadState()
		snapshot, snapshotErr := s.LoadSnapshot(nil)
		if err := errors.Join(err, stateErr, snapshotErr); err != nil {
			t.Fatal(err)
		}
		checkHistory(t, saved, n-n%3)
		checkHistory(t, snapshot.State, 255)
	}
	if err := os.Remove(s.historiesPath()); err != nil {
		t.Fatal(err)
	}
	if _, err := s.LoadState(); !errors.Is(err, ErrDamaged) {
		t.Errorf("without the file of histories: got %v, want ErrDamaged", err)
	}
}

func TestHistoriesStayInStoreOnFullDisk(t *testing.T) {
	if _, err := os.Stat("/dev/full"); err != nil {
		t.Skip(err)
	}
	s := openTestStore(t, filepath.Join(t.TempDir(), "log"))
	err := errors.Join(os.Symlink("/dev/full", s.historiesPath()+".new"), s.SaveState(stateWithHistory(1)))
	saved, loadErr := s.LoadState()
	if err := errors.Join(err, loadErr); err != nil {
		t.Fatal(err)
	}
	checkHistory(t, saved, 1)
}

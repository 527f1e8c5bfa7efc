package breaker

import (
	"encoding/json"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/atomicfile"
)

// saveDelay is how long a change waits to be written, which limits both the writes and what a killed node loses.
const saveDelay = time.Second

// StatePath returns where the breaker of a role keeps its state between batch runs, or "" without a data directory.
func StatePath(dataDir, pipeline, role string) string {
	if dataDir == "" {
		return ""
	}
	return filepath.Join(dataDir, "breaker-"+pipeline+"."+role+".json")
}

// A StateFile passes the savedState of a Breaker on to the next run. The file is only a hint, so it is not synced, and a
// damaged one is ignored. A nil StateFile stores nothing.
type StateFile struct {
	path        string
	breaker     *Breaker
	breakerLock sync.Locker
	log         *slog.Logger
	isScheduled atomic.Bool

	mu       sync.Mutex // serializes the writes, and protects isClosed
	isClosed bool
}

// OpenStateFile restores the state of a new Breaker, which lock protects from then on. It returns nil if the Breaker has no
// Config.StatePath, or does not belong to a batch run.
func OpenStateFile(b *Breaker, lock sync.Locker, log *slog.Logger) *StateFile {
	if b.cfg.StatePath == "" || b.cfg.Policy != StopWhenStalled {
		return nil
	}
	b.restore(readState(b.cfg.StatePath))
	return &StateFile{path: b.cfg.StatePath, breaker: b, breakerLock: lock, log: log}
}

// SaveLater schedules a write if the Breaker has any state to save. The caller must hold the Breaker's lock.
func (f *StateFile) SaveLater() {
	if f != nil && len(f.breaker.records) > 0 && !f.isScheduled.Swap(true) {
		time.AfterFunc(saveDelay, func() { f.save(false) })
	}
}

// Close writes the state for the last time. The caller must not hold the Breaker's lock.
func (f *StateFile) Close() {
	if f != nil {
		f.save(true)
	}
}

func (f *StateFile) save(isLast bool) {
	f.isScheduled.Store(false)
	f.breakerLock.Lock()
	state := f.breaker.snapshot()
	f.breakerLock.Unlock()
	if err := f.write(state, isLast); err != nil && isLast {
		f.log.Warn("cannot store which records have failed", "err", err)
	}
}

func (f *StateFile) write(state savedState, isLast bool) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.isClosed {
		return nil
	}
	f.isClosed = isLast
	return writeState(f.path, state)
}

// MergeStateFiles gives each node of a role the state of all, because the next run may send a record to any of them. It
// returns the number of suspects. No node may be running.
func MergeStateFiles(paths []string) (suspects int) {
	var merged savedState
	seen := make(map[ID]bool)
	for _, path := range paths {
		state := readState(path)
		merged.InOutage = merged.InOutage || state.InOutage
		for _, s := range state.Suspects {
			if !seen[s.ID] {
				seen[s.ID], merged.Suspects = true, append(merged.Suspects, s)
			}
		}
	}
	for _, path := range paths {
		_ = writeState(path, merged) // The node keeps its own state if this fails.
	}
	return len(seen)
}

func readState(path string) (state savedState) {
	if data, err := os.ReadFile(path); err != nil || json.Unmarshal(data, &state) != nil {
		return savedState{}
	}
	return state
}

func writeState(path string, state savedState) error {
	if len(state.Suspects) == 0 && !state.InOutage {
		return os.RemoveAll(path) // succeeds if there is no file
	}
	data, err := json.Marshal(state)
	if err != nil {
		return err
	}
	return atomicfile.Replace(path, data, false)
}

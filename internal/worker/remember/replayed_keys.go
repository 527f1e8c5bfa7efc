package remember

import (
	"sync"

	"weir/internal/record/brokermsg"
	"weir/internal/responsecache"
	"weir/stream"
)

// maxReplayedKeys limits replayedKeys, which is cleared when it is full. A key that is lost costs one more call.
const maxReplayedKeys = 1 << 16

// entersAsReplay reports whether r is a dead letter that is being replayed into this role. Its descendants have the
// same header, but come from a role.
func entersAsReplay(r *stream.Record) bool {
	return r.From == "" && r.Header[brokermsg.HeaderDeadLetterID] != ""
}

// replayedKeys is the set of cache keys that have had their call in a replay, so that equal dead letters share one. The
// zero value is ready to use, and safe for concurrent use.
type replayedKeys struct {
	mu   sync.Mutex
	keys map[replayedKey]bool // protected by mu
}

type replayedKey struct {
	generation uint64 // identifies the replay
	key        responsecache.Key
}

// Add records that the replay of r has made a call for key.
func (s *replayedKeys) Add(r *stream.Record, key responsecache.Key) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.keys == nil || len(s.keys) == maxReplayedKeys {
		s.keys = make(map[replayedKey]bool)
	}
	s.keys[replayedKey{r.ID.Gen, key}] = true
}

// Contains reports whether the replay of r has made a call for key.
func (s *replayedKeys) Contains(r *stream.Record, key responsecache.Key) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.keys[replayedKey{r.ID.Gen, key}]
}

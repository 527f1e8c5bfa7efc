package worker

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/internal/responsecache"
	"weir/internal/worker/workerconfig"
)

// mapCache is an in-memory implementation of responsecache.Memory.
type mapCache struct {
	beforeStore               func() // if not nil, called before each Store
	groupLookups, groupStores atomic.Int64

	mu        sync.Mutex
	responses map[responsecache.Key][]byte
	keyLocks  map[responsecache.Key]chan struct{}
}

func (m *mapCache) RecallGroup(_ context.Context, keys []responsecache.Key) ([]responsecache.Lookup, error) {
	m.groupLookups.Add(1)
	m.mu.Lock()
	defer m.mu.Unlock()
	lookups := make([]responsecache.Lookup, len(keys))
	for i, key := range keys {
		if stored, found := m.responses[key]; found {
			lookups[i] = responsecache.Lookup{Status: responsecache.Hit, Response: stored}
		} else if m.keyLocks[key] == nil {
			m.keyLocks[key], lookups[i].Status = make(chan struct{}), responsecache.Miss
		}
	}
	return lookups, nil
}

func (m *mapCache) StoreGroup(ctx context.Context, keys []responsecache.Key, responses [][]byte) error {
	m.groupStores.Add(1)
	for i, key := range keys {
		responses[i], _ = m.Store(ctx, key, responses[i])
	}
	return nil
}

func (m *mapCache) Recall(ctx context.Context, key responsecache.Key) ([]byte, bool, error) {
	return m.RecallOther(ctx, key, nil)
}

func (m *mapCache) RecallOther(ctx context.Context, key responsecache.Key, rejected []byte) ([]byte, bool, error) {
	for {
		m.mu.Lock()
		stored, found := m.responses[key]
		found = found && (rejected == nil || string(stored) != string(rejected))
		held := m.keyLocks[key]
		if !found && held == nil {
			m.keyLocks[key] = make(chan struct{})
		}
		m.mu.Unlock()
		if found || held == nil {
			return stored, found, nil
		}
		if err := wait.For(ctx, held); err != nil {
			return nil, false, err
		}
	}
}

func (m *mapCache) Store(_ context.Context, key responsecache.Key, text []byte) ([]byte, error) {
	if m.beforeStore != nil {
		m.beforeStore()
	}
	m.mu.Lock()
	m.responses[key] = text
	m.mu.Unlock()
	m.Release(key)
	return text, nil
}

func (m *mapCache) Release(key responsecache.Key) {
	m.mu.Lock()
	defer m.mu.Unlock()
	close(m.keyLocks[key])
	delete(m.keyLocks, key)
}

func (m *mapCache) open(responsecache.Decider, time.Duration) responsecache.Memory { return m }

func newMapCache() *mapCache {
	return &mapCache{responses: make(map[responsecache.Key][]byte), keyLocks: make(map[responsecache.Key]chan struct{})}
}

// fixedRemember returns a cache configuration for a role whose files never change.
func fixedRemember(calls int) *workerconfig.Remember {
	return &workerconfig.Remember{Calls: calls, Decide: func() responsecache.Decider { return responsecache.Decider{Changed: func() string { return "" }} }}
}

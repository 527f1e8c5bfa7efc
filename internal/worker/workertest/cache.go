package workertest

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"weir/internal/base/wait"
	"weir/internal/responsecache"
	"weir/internal/worker/workerconfig"
)

// Cache is an in-memory implementation of responsecache.Memory.
type Cache struct {
	BeforeStore               func() // if not nil, called before each Store
	GroupLookups, GroupStores atomic.Int64

	Mu        sync.Mutex
	Responses map[responsecache.Key][]byte
	KeyLocks  map[responsecache.Key]chan struct{}
}

// RecallGroup implements responsecache.GroupMemory.
func (m *Cache) RecallGroup(_ context.Context, keys []responsecache.Key) ([]responsecache.Lookup, error) {
	m.GroupLookups.Add(1)
	m.Mu.Lock()
	defer m.Mu.Unlock()
	lookups := make([]responsecache.Lookup, len(keys))
	for i, key := range keys {
		if stored, found := m.Responses[key]; found {
			lookups[i] = responsecache.Lookup{Status: responsecache.Hit, Response: stored}
		} else if m.KeyLocks[key] == nil {
			m.KeyLocks[key], lookups[i].Status = make(chan struct{}), responsecache.Miss
		}
	}
	return lookups, nil
}

// StoreGroup implements responsecache.GroupMemory.
func (m *Cache) StoreGroup(ctx context.Context, keys []responsecache.Key, responses [][]byte) error {
	m.GroupStores.Add(1)
	for i, key := range keys {
		responses[i], _ = m.Store(ctx, key, responses[i])
	}
	return nil
}

// Recall implements responsecache.Memory.
func (m *Cache) Recall(ctx context.Context, key responsecache.Key) ([]byte, bool, error) {
	return m.RecallOther(ctx, key, nil)
}

// RecallOther implements responsecache.Replacer.
func (m *Cache) RecallOther(ctx context.Context, key responsecache.Key, rejected []byte) ([]byte, bool, error) {
	for {
		m.Mu.Lock()
		stored, found := m.Responses[key]
		found = found && (rejected == nil || string(stored) != string(rejected))
		held := m.KeyLocks[key]
		if !found && held == nil {
			m.KeyLocks[key] = make(chan struct{})
		}
		m.Mu.Unlock()
		if found || held == nil {
			return stored, found, nil
		}
		if err := wait.For(ctx, held); err != nil {
			return nil, false, err
		}
	}
}

// Store implements responsecache.Memory.
func (m *Cache) Store(_ context.Context, key responsecache.Key, text []byte) ([]byte, error) {
	if m.BeforeStore != nil {
		m.BeforeStore()
	}
	m.Mu.Lock()
	m.Responses[key] = text
	m.Mu.Unlock()
	m.Release(key)
	return text, nil
}

// Release implements responsecache.Memory.
func (m *Cache) Release(key responsecache.Key) {
	m.Mu.Lock()
	defer m.Mu.Unlock()
	close(m.KeyLocks[key])
	delete(m.KeyLocks, key)
}

// Open is a responsecache.Opener that returns m for every version.
func (m *Cache) Open(responsecache.Decider, time.Duration) responsecache.Memory { return m }

// NewCache returns an empty cache.
func NewCache() *Cache {
	return &Cache{Responses: make(map[responsecache.Key][]byte), KeyLocks: make(map[responsecache.Key]chan struct{})}
}

// FixedRemember returns a cache configuration for a role whose files never change.
func FixedRemember(calls int) *workerconfig.Remember {
	return &workerconfig.Remember{Calls: calls, Decide: func() responsecache.Decider { return responsecache.Decider{Changed: func() string { return "" }} }}
}

package cachestore

import (
	"testing"

	"weir/internal/responsecache"
)

func TestGroupSkipsLockedKeys(t *testing.T) {
	runInVirtualTime(t, func(t *testing.T, c *testCluster) {
		a, b := c.start("a").cache("model", 1), c.start("b").cache("model", 1).(responsecache.GroupMemory)
		storeResponse(t, a, 1, "one")
		lookUp(t, a, 2)
		lookups, err := b.RecallGroup(t.Context(), []responsecache.Key{{1}, {2}, {3}, {3}, {4}})
		expect(t, "the error", err, nil)
		busy, miss := responsecache.Lookup{Status: responsecache.Busy}, responsecache.Lookup{Status: responsecache.Miss}
		expect(t, "the lookups", lookups, []responsecache.Lookup{{Status: responsecache.Hit, Response: []byte("one")}, busy, miss, busy, miss})

		a.Release(responsecache.Key{2})
		expect(t, "a key that the group has skipped", lookUp(t, a, 2), "none")
		waiting := lookUpAsync(t, a, 3)
		storeResponse(t, a, 4, "first") // as by a node that has lost its lock
		responses := [][]byte{[]byte("three"), []byte("second")}
		expect(t, "the error", b.StoreGroup(t.Context(), []responsecache.Key{{3}, {4}}, responses), nil)
		expect(t, "the stored responses", responses, [][]byte{[]byte("three"), []byte("first")})
		expect(t, "a waiting lookup", <-waiting, "three")
	})
}

func TestKeyFilterHidesNoResponseOfAnEarlierServer(t *testing.T) {
	runInVirtualTime(t, func(t *testing.T, c *testCluster) {
		first := c.start("a")
		storeResponse(t, first.cache("model", 1), 1, "one")
		expect(t, "the stop", first.stop(), nil)
		second := c.start("b")
		expect(t, "an empty namespace", lookUp(t, second.cache("model", 2), 1), "none")
		expect(t, "a new key", lookUp(t, second.cache("model", 1), 2), "none")
		expect(t, "an old key", lookUp(t, second.cache("model", 1), 1), "one")
	})
}

package cachestore

import (
	"bytes"
	"testing"
	"testing/synctest"
	"time"

	"weir/internal/responsecache"
)

func TestFamilySharesResponses(t *testing.T) {
	runInVirtualTime(t, func(t *testing.T, c *testCluster) {
		n := c.start("a")
		version := func(role string, digest, family byte) responsecache.Memory {
			d := responsecache.Decider{Digest: [16]byte{digest}, Family: bytes.Repeat([]byte{family}, digestBytes)}
			return n.OpenCache("p", role, d, time.Hour)
		}
		first, second, third := version("api", 1, 1), version("api", 2, 1), version("api", 3, 1)
		for line := range byte(3) {
			storeResponse(t, n.cache("api", 1), line, "old") // without a family, as release 0.7.0 does
		}
		expect(t, "after the upgrade", lookUp(t, first, 0), "old")
		time.Sleep(time.Minute) // virtual time, so that later responses are newer
		expect(t, "another body", lookUp(t, second, 1), "old")
		expect(t, "another URL", lookUp(t, version("api", 4, 2), 1), "none")
		expect(t, "another role", lookUp(t, version("other", 5, 1), 1), "none")

		_, found, _ := second.(responsecache.Replacer).RecallOther(t.Context(), responsecache.Key{1}, []byte("old"))
		expect(t, "the rejected response is found", found, false)
		storeResponse(t, second, 1, "new")
		expect(t, "after a replacement", lookUp(t, third, 1), "new")
		synctest.Wait()
		expect(t, "the deletion", third.(responsecache.Deleter).Delete(t.Context(), responsecache.Key{1}), nil)
		expect(t, "after a deletion", lookUp(t, third, 1), "none")
		time.Sleep(time.Hour) // virtual time, in which the responses expire
		expect(t, "after the expiry", lookUp(t, third, 2), "none")
	})
}

// The catalog knows of edits that no fingerprint covers, so a family must not join the namespaces that it keeps apart.
func TestCatalogOverridesFamily(t *testing.T) {
	runInVirtualTime(t, func(t *testing.T, c *testCluster) {
		catalog := Catalog{Aliases: map[Namespace]Namespace{{1}: {1}, {2}: {2}}, Roles: map[string][]RoleVersion{}}
		expect(t, "saving the catalog", catalog.Save(c.dir), nil)
		n, family := c.start("a"), bytes.Repeat([]byte{1}, digestBytes)
		first := n.OpenCache("p", "api", responsecache.Decider{Digest: [16]byte{1}, Family: family}, 0)
		second := n.OpenCache("p", "api", responsecache.Decider{Digest: [16]byte{2}, Family: family}, 0)
		expect(t, "before the call", lookUp(t, first, 0), "none")
		storeResponse(t, first, 0, "old")
		expect(t, "the same namespace", lookUp(t, first, 0), "old")
		expect(t, "another namespace", lookUp(t, second, 0), "none")
	})
}

package cachestore

import (
	"testing"
	"time"

	"weir/internal/responsecache"
	"weir/internal/state/store"
)

func TestOnlyNamespacesOfEarlierReleasesAreMarked(t *testing.T) {
	dir, old, last, later := t.TempDir(), Namespace{1}, Namespace{0: 0xff, 15: 0xff}, Namespace{2}
	db, kv, err := openStore(store.Config{Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	storeResponses := func(namespaces ...Namespace) {
		var b store.Batch
		for _, n := range namespaces {
			b.Set(n.responseKey(make([]byte, len(responsecache.Key{}))), appendResponse(nil, time.Now(), nil))
		}
		if err := kv.Commit(t.Context(), &b); err != nil {
			t.Fatal(err)
		}
		if err := newStoreServer(t.Context(), kv).ctx.Err(); err != nil {
			t.Fatal(err)
		}
	}
	storeResponses(old, last)
	storeResponses(later)
	for n, want := range map[Namespace]bool{old: true, last: true, later: false} {
		if _, found, err := kv.Get(n.responseKey(responsecache.UntypedKey[:])); found != want || err != nil {
			t.Errorf("namespace %x has the mark: %t with error %v, want %t", n, found, err, want)
		}
	}
}

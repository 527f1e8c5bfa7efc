package cachestore

// The responses of releases up to 0.13.0 have no typed values. A function that has such responses must not add typed ones, or a
// column would have two types. The first server of a later release therefore puts a mark into each namespace that has responses.
// The mark is stored like a response, so --forget deletes it, and --keep copies it.

import (
	"time"

	"weir/internal/responsecache"
	"weir/internal/state/store"
)

// markUntypedNamespaces adds the marks, unless the store has been through this before. commit records that it has.
func (s *storeServer) markUntypedNamespaces() error {
	if _, isDone, err := s.store.Get(prefixMarked.key(nil)); isDone || err != nil {
		return err
	}
	var b store.Batch
	end := store.PrefixEnd(prefixResponses.key(nil))
	for from := prefixResponses.key(nil); from != nil; {
		start := from
		from = nil
		err := s.store.Scan(start, end, func(key, _ []byte) bool {
			namespace := Namespace(key[1:])
			b.Set(namespace.responseKey(responsecache.UntypedKey[:]), appendResponse(nil, time.Now(), nil))
			from = store.PrefixEnd(namespace.responseKey(nil))
			return false
		})
		if err != nil {
			return err
		}
	}
	return s.commit(&b)
}

func (m *message) asksIfUntyped() bool {
	return responsecache.Key(m.key[digestBytes:]) == responsecache.UntypedKey
}

// replyIfUntyped serves the lookup of responsecache.UntypedKey.
func (s *storeServer) replyIfUntyped(r request) {
	_, found, err := s.readResponse(r.message)
	if err == nil && !found && r.familyName() != "" {
		_, found, err = readFromFamily(s.store, r.message)
	}
	switch {
	case !s.stopOnError(err):
	case found:
		r.reply(nil, true)
	default:
		r.reply([]byte(responsecache.AllowsTypes), true)
	}
}

package cachestore

import (
	"encoding/binary"
	"slices"
	"time"

	"weir/internal/base/wait"
	"weir/internal/formatversion"
	"weir/internal/state/store"
)

// This file has the write path of a storeServer, which is a group commit: one goroutine commits all queued requests
// together, and replies to them once they are durable. The store holds three kinds of entries:
//
//   - The responses of the response cache. Each key starts with the role's fingerprint, a digest of the role's
//     definition and files.
//   - Role entries, which record the fingerprints that each role has used.
//   - The chunks of the output journal.

// targetCommitBytes is the size at which a commit stops accepting further requests.
const targetCommitBytes = 4 << 20

// commitLoop commits the requests that were queued during the previous commit. Between commits, it deletes expired
// responses.
func (s *storeServer) commitLoop() {
	collector := expiryCollector{store: s.store}
	gcTimer := time.NewTimer(gcStepDelay)
	defer gcTimer.Stop()
	for s.ctx.Err() == nil {
		select {
		case <-s.writeQueued:
			s.stopOnError(s.applyWrites(s.takeWrites()))
		case <-gcTimer.C:
			var b store.Batch
			pause, err := collector.step(&b, time.Now())
			if s.stopOnError(err) && s.stopOnError(s.commit(&b)) {
				gcTimer.Reset(pause)
			}
		case <-s.ctx.Done():
		}
	}
}

// takeWrites dequeues the requests for one commit. The deletion of a role gets a commit of its own, because it reads
// what the other requests write.
func (s *storeServer) takeWrites() []request {
	s.mu.Lock()
	defer s.mu.Unlock()
	n, size := 0, 0
	for n < len(s.writes) && size < targetCommitBytes && !s.writes[n].deletesRole() {
		size += len(s.writes[n].key) + len(s.writes[n].value)
		n++
	}
	if n == 0 && len(s.writes) > 0 {
		n = 1
		clear(s.writtenRoleEntries) // after a deletion, write the role entries again
	}
	taken := slices.Clone(s.writes[:n])
	s.writes = slices.Delete(s.writes, 0, n)
	if len(s.writes) > 0 {
		wait.Notify(s.writeQueued)
	}
	return taken
}

// applyWrites commits requests, and then replies to them. If a key already has a response, the first one wins, and is
// returned to the caller that tried to store another, unless that caller replaces it.
func (s *storeServer) applyWrites(requests []request) error {
	var b store.Batch
	b.Grow(estimateBatchBytes(requests))
	stored, now := make(map[cacheKey][]byte, len(requests)), time.Now()
	var key, value []byte            // scratch space
	existing := make(map[int][]byte) // by request index, the earlier response that wins over it
	for i, r := range requests {
		var err error
		switch r.op {
		case opLookup:
			// This is not a real lookup. The server itself queues a copy of one when the role's entry has yet to be written.
			putRoleEntry(&b, r.message)
		case opStore:
			text, found := stored[cacheKey(r.key)]
			if !found && !r.overwrites {
				text, found, err = s.readResponse(r.message)
			}
			if found {
				existing[i] = text
				break
			}
			stored[cacheKey(r.key)] = r.value
			s.storedKeys.add(r.key)
			key, value = append(append(key[:0], byte(prefixResponses)), r.key...), appendResponse(value[:0], now, r.value)
			b.Set(key, value)
		case opDeleteRole:
			switch {
			case r.deletesRole():
				err = deleteRoleResponses(s.store, &b, r.role, r.value)
			case len(r.value) == 0:
				err = deleteResponse(s.store, &b, r.key)
			default:
				if _, isJustStored := stored[cacheKey(r.key)]; !isJustStored {
					err = deleteOlderResponse(s.store, &b, r.message)
				}
			}
		case opAddChunk:
			s.storedChunks.add(r.key)
			b.Set(prefixJournal.key(r.key), r.value)
		case opDeleteChunks:
			err = deleteRange(s.store, &b, prefixJournal.key(r.key), prefixJournal.key(r.value))
		}
		if err != nil {
			return err
		}
	}
	err := s.commit(&b)
	if err != nil {
		return err
	}
	for i, r := range requests {
		if r.session != nil {
			text, found := existing[i]
			r.reply(text, found)
		}
		if r.op == opStore {
			// The key was locked when its lookup missed. Release it now that the response is durable. nil stands for the owner,
			// because no client holds the lock of a response that awaits its commit.
			s.unlockKey(nil, cacheKey(r.key))
		}
	}
	return nil
}

func estimateBatchBytes(requests []request) (size int) {
	const overheadBytes = 32 // covers the prefix, the lengths and the time of an entry
	for _, r := range requests {
		size += len(r.key) + len(r.value) + overheadBytes
	}
	return size
}

// commit writes b durably, and blocks while the disk is full. It then replies to the lookups that missed during a long
// commit, whose replies were held back in delayedMisses.
func (s *storeServer) commit(b *store.Batch) error {
	if b.Size() == 0 {
		return nil
	}
	b.Set(prefixVersion.key(nil), []byte(formatversion.ResponseStore))
	b.Set(prefixMarked.key(nil), nil)
	s.mu.Lock()
	s.commitStartedAt = time.Now()
	s.mu.Unlock()
	err := s.store.Commit(s.ctx, b)
	if err != nil {
		return err
	}
	s.mu.Lock()
	s.commitStartedAt = time.Time{}
	delayed := s.delayedMisses
	s.delayedMisses = nil
	s.mu.Unlock()
	for _, r := range delayed {
		r.reply(nil, false)
	}
	return nil
}

// putRoleEntry records that a role uses a fingerprint, and the maximum age of its responses.
func putRoleEntry(b *store.Batch, m message) {
	b.Set(append(roleKeyPrefix(m.role), m.key[:digestBytes]...), binary.AppendUvarint(nil, uint64(m.maxAge)))
}

// deleteRoleResponses deletes the cached responses under every fingerprint that a role has used, and under the
// additional fingerprints that are concatenated in digests.
func deleteRoleResponses(s store.Store, b *store.Batch, role string, digests []byte) error {
	used, err := digestsOf(s, role)
	for _, digest := range slices.AppendSeq(used, slices.Chunk(digests, digestBytes)) {
		from := prefixResponses.key(digest)
		b.DeleteRange(from, store.PrefixEnd(from))
	}
	return err
}

// deleteRange deletes the keys in [from, to), if there are any. The range tombstone starts at the first existing key,
// because overlapping range tombstones slow down every read.
func deleteRange(s store.Store, b *store.Batch, from, to []byte) error {
	return s.Scan(from, to, func(first, _ []byte) bool {
		b.DeleteRange(first, to)
		return false
	})
}

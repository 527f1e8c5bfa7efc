package cachestore

import (
	"encoding/binary"
	"slices"
	"time"

	"weir/internal/base/wait"
	"weir/internal/state/store"
)

// This file has the goroutine of a keeper that writes.

// commitBytes is the size at which a commit takes no further request.
const commitBytes = 4 << 20

// run commits the requests that have arrived during the last commit, and removes expired answers between two commits.
func (k *keeper) run() {
	expiry := expiry{store: k.store}
	sweep := time.NewTimer(sweepPause)
	defer sweep.Stop()
	for k.life.Err() == nil {
		select {
		case <-k.some:
			k.check(k.write(k.take()))
		case <-sweep.C:
			var b store.Batch
			pause, err := expiry.step(&b, time.Now())
			if k.check(err) && k.check(k.commit(&b)) {
				sweep.Reset(pause)
			}
		case <-k.life.Done():
		}
	}
}

// take returns the requests for one commit. An opForget has one of its own, since it reads what the others write.
func (k *keeper) take() []request {
	k.mu.Lock()
	defer k.mu.Unlock()
	n, size := 0, 0
	for n < len(k.writes) && size < commitBytes && k.writes[n].op != opForget {
		size += len(k.writes[n].key) + len(k.writes[n].value)
		n++
	}
	if n == 0 && len(k.writes) > 0 {
		n = 1
		clear(k.noted)
	}
	taken := slices.Clone(k.writes[:n])
	k.writes = slices.Delete(k.writes, 0, n)
	if len(k.writes) > 0 {
		wait.Notify(k.some)
	}
	return taken
}

// write commits requests, and then replies.
func (k *keeper) write(requests []request) error {
	var b store.Batch
	stored := make(map[string][]byte)
	earlier := make(map[int][]byte) // It has the answers that count instead of those of some requests.
	for i, r := range requests {
		var err error
		switch r.op {
		case opRecall:
			noteRole(&b, r.message)
		case opStore:
			text, found := stored[string(r.key)]
			if !found {
				text, found, err = k.lookUp(r.message)
			}
			if found {
				earlier[i] = text
				break
			}
			stored[string(r.key)] = r.value
			b.Set(tableAnswers.key(r.key), stamp(time.Now(), r.value))
		case opForget:
			err = forget(k.store, &b, r.role, r.value)
		case opAdd:
			b.Set(tableJournal.key(r.key), r.value)
		case opDrop:
			err = drop(k.store, &b, tableJournal.key(r.key), tableJournal.key(r.value))
		}
		if err != nil {
			return err
		}
	}
	err := k.commit(&b)
	if err != nil {
		return err
	}
	for i, r := range requests {
		if r.from != nil {
			text, found := earlier[i]
			r.reply(text, found)
		}
		if r.op == opStore {
			k.release(nil, string(r.key))
		}
	}
	return nil
}

// commit waits while the disk is full. So do the recalls that find nothing meanwhile.
func (k *keeper) commit(b *store.Batch) error {
	if b.Size() == 0 {
		return nil
	}
	b.Set(tableVersion.key(nil), []byte(formatVersion))
	k.mu.Lock()
	k.committing = time.Now()
	k.mu.Unlock()
	err := k.store.Commit(k.life, b)
	if err != nil {
		return err
	}
	k.mu.Lock()
	k.committing = time.Time{}
	stalled := k.stalled
	k.stalled = nil
	k.mu.Unlock()
	for _, r := range stalled {
		r.reply(nil, false)
	}
	return nil
}

func noteRole(b *store.Batch, m message) {
	b.Set(append(rolePrefix(m.role), m.key[:deciderBytes]...), binary.AppendUvarint(nil, uint64(m.maxAge)))
}

// forget removes the answers of all deciders that a role has used, and of some more.
func forget(s store.Store, b *store.Batch, role string, deciders []byte) error {
	prefix := rolePrefix(role)
	deciders = slices.Clone(deciders)
	err := s.Scan(prefix, store.PrefixEnd(prefix), func(key, _ []byte) bool {
		deciders = append(deciders, deciderOf(key)...)
		return true
	})
	for decider := range slices.Chunk(deciders, deciderBytes) {
		from := tableAnswers.key(decider)
		b.DeleteRange(from, store.PrefixEnd(from))
	}
	return err
}

// drop removes a range, unless it is empty. It begins at the first key, since ranges that overlap slow each read.
func drop(s store.Store, b *store.Batch, from, to []byte) error {
	return s.Scan(from, to, func(first, _ []byte) bool {
		b.DeleteRange(first, to)
		return false
	})
}

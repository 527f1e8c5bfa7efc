package read

import (
	"cmp"
	"fmt"
)

// Renames across partitions. A shared glob assigns files to partitions by a hash of the path, so a renamed file usually
// lands in another partition, whose read history does not show it as read. The entry is handed over in two steps:
//
//  1. The old partition keeps the entry in its history (retainMovedEntries).
//  2. The new partition copies the entry into its own history before it starts a generation (Inherit).
//
// The work of a generation is thus still determined by its own history alone.

// fileIdentity returns a value that identifies the entry's file across renames, or 0 if nothing is known.
func (e historyEntry) fileIdentity() uint64 {
	return cmp.Or(uint64(e.inodeHash)<<32, uint64(e.statHash))
}

func fileIdentityOf(f listedFile) uint64 {
	return historyEntry{fileFingerprint: f.fileFingerprint, rotationIdentity: rotationIdentityOf(f)}.fileIdentity()
}

// isNewerThan reports whether e comes from a later read of its file than other.
func (e historyEntry) isNewerThan(other historyEntry) bool {
	return cmp.Or(cmp.Compare(e.ctime, other.ctime), cmp.Compare(e.size, other.size)) > 0
}

// addWithoutPath stores e under a key that belongs to no path. The next pass matches it to its file, as after any
// rename.
func (h readHistory) addWithoutPath(e historyEntry) {
	e.pathHash = hash64(fmt.Append(nil, e.fileIdentity()))
	h.files[e.pathHash] = e
}

// retainMovedEntries keeps those entries that match no file of this partition because their files are now in another.
func (p *pass) retainMovedEntries(m entryMatcher) {
	pathHashes := make(map[uint64]uint64) // by file identity
	for key, e := range m.unmatched {
		if f, exists := m.candidates[key]; !exists || f.newEntry(0, 0).fileIdentity() != e.fileIdentity() {
			pathHashes[e.fileIdentity()] = key
		}
	}
	ownBucket, _ := p.tap.bucketOfPartition(p.partition)
	for bucket, files := range p.listing.buckets {
		if len(pathHashes) == 0 || uint64(bucket) == ownBucket {
			continue
		}
		for _, f := range files {
			identity := fileIdentityOf(f)
			if key, moved := pathHashes[identity]; moved {
				delete(pathHashes, identity)
				p.history.addWithoutPath(m.detachEntry(key))
			}
		}
	}
}

// Inherit returns the history of a partition, extended by the entries that other partitions have for its files. It
// returns nil if there is nothing to add. See connector.TapCapabilities.
func (t *filesTap) Inherit(partition string, histories map[string][]byte) []byte {
	if !t.isPartitioned() || t.objects != nil || len(histories) == 0 {
		return nil
	}
	// Find the files that the partition's own history does not cover. A recent listing will do, and there is no position.
	p, candidates, err := t.newPass(partition, histories[partition], false, "")
	if err != nil {
		return nil // Opening the partition reports the error.
	}
	own, _ := decodeHistory(p.initialHistory) // newPass has validated it.
	// The Raft log has truncated this history, so it cannot be rewritten.
	if own.lostEntries != nil {
		return nil
	}
	newest := t.newestEntries(p.listing, candidates, histories)
	for key, e := range own.files {
		if other, known := newest[e.fileIdentity()]; known && other.isNewerThan(e) {
			delete(own.files, key)
		} else {
			delete(newest, e.fileIdentity())
		}
	}
	if len(newest) == 0 {
		return nil
	}
	for _, e := range newest {
		own.addWithoutPath(e)
	}
	updated := own.encode()
	_ = t.localHistory.save(partition, p.initialHistory, updated) // The next pass saves it again, or warns.
	return updated
}

// newestEntries returns the newest entry that any of the histories has for each of files, by file identity. A file that
// is listed under several names gets none, since each name is a separate input.
func (t *filesTap) newestEntries(l *fileListing, files []listedFile, histories map[string][]byte) map[uint64]historyEntry {
	linkCounts := make(map[uint64]int) // by inode
	for _, bucket := range l.buckets {
		for _, f := range bucket {
			linkCounts[f.inode]++
		}
	}
	wanted := make(map[uint64]bool)
	for _, f := range files {
		wanted[fileIdentityOf(f)] = f.isRegular && linkCounts[f.inode] == 1
	}
	newest := make(map[uint64]historyEntry)
	for partition, encoded := range histories {
		if _, ours := t.bucketOfPartition(partition); !ours {
			continue
		}
		history, _ := decodeHistory(encoded) // The reader of that partition reports any error.
		for _, e := range history.files {
			if wanted[e.fileIdentity()] && e.isNewerThan(newest[e.fileIdentity()]) {
				newest[e.fileIdentity()] = e
			}
		}
	}
	return newest
}

package read

import (
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/readhistory"
)

// This file handles files that are renamed from one partition into another. A partition's read history has one entry
// for each file, which records how much of the file was read. The key of an entry is the hash of the file's path.
//
// When several nodes divide the files of a glob among them, each file belongs to a hash bucket of its path, and each
// bucket is one partition. A renamed file therefore usually lands in another partition, whose read history does not
// show it as read. The entry is handed over in two steps:
//
//  1. The old partition keeps the entry in its history (retainMovedEntries).
//  2. The new partition copies the entry into its own history before it starts a generation (Inherit).
//
// What a generation reads thus still depends only on the history of its own partition.

// retainMovedEntries keeps the history entries of files that have moved to another partition. It is called after m has
// matched the old entries with the files of this partition. At that point, m.unmatched holds the entries whose files
// have changed or disappeared, and m.candidates holds the files that are new or changed. Both are keyed by path hash.
func (p *pass) retainMovedEntries(m entryMatcher) {
	movedKeys := make(map[uint64]uint64) // the history keys of the entries whose files may have moved, by file identity
	for key, e := range m.unmatched {
		// The file may have moved if its old path has no file, or a different one. The new entry serves only to compute the
		// identity, so its size and checksum are 0.
		if f, exists := m.candidates[key]; !exists || f.NewEntry(0, 0).FileIdentity() != e.FileIdentity() {
			movedKeys[e.FileIdentity()] = key
		}
	}
	ownBucket, _ := p.tap.BucketOfPartition(p.partition)
	for bucket, files := range p.listing.Buckets {
		if len(movedKeys) == 0 || uint64(bucket) == ownBucket {
			continue
		}
		for _, f := range files {
			identity := filelist.IdentityOf(f)
			if key, moved := movedKeys[identity]; moved {
				delete(movedKeys, identity)
				p.history.AddWithoutPath(m.detachEntry(key))
			}
		}
	}
}

// Inherit returns the history of a partition, extended by the entries that other partitions have for its files. It
// returns nil if there is nothing to add. It is called before a generation of the partition starts, with the encoded
// histories of all partitions.
func (t *filesTap) Inherit(partition string, histories map[string][]byte) []byte {
	if !t.IsPartitioned() || t.Objects != nil || t.Config.Files || len(histories) == 0 { // Objects and whole files are known only by their paths.
		return nil
	}
	// Find the files that the partition's own history does not cover. false lets newPass reuse a recent directory listing.
	// The empty string is the name of the file in which an earlier reader of the generation stopped, and there is none yet.
	p, uncovered, err := t.newPass(partition, histories[partition], false, "")
	if err != nil {
		return nil // Opening the partition reports the error.
	}
	own, _ := readhistory.Decode(p.initialHistory) // newPass has validated it.
	// When the Raft log is short of space, it stores only a prefix of a history. If entries have been lost in that way, leave
	// the history alone, because encoding it again would drop the evidence that it is incomplete.
	if own.LostEntries != nil {
		return nil
	}
	newest := t.newestEntries(p.listing, uncovered, histories)
	for key, e := range own.Files {
		if other, known := newest[e.FileIdentity()]; known && other.IsNewerThan(e) {
			delete(own.Files, key)
		} else {
			delete(newest, e.FileIdentity())
		}
	}
	if len(newest) == 0 {
		return nil
	}
	for _, e := range newest {
		own.AddWithoutPath(e)
	}
	updated := own.Encode()
	// Save a copy on this node, in case the Raft log stores only a prefix. An error is ignored, because the next pass saves
	// the copy again, or warns.
	_ = t.localHistory.Save(partition, p.initialHistory, updated)
	return updated
}

// newestEntries returns the newest entry that any of the histories has for each of files, by file identity. A file that
// is listed under several names gets none, since each name is a separate input.
func (t *filesTap) newestEntries(l *filelist.Listing, files []filelist.File, histories map[string][]byte) map[uint64]filepos.Entry {
	linkCounts := make(map[uint64]int) // by inode
	for _, bucket := range l.Buckets {
		for _, f := range bucket {
			linkCounts[f.Inode]++
		}
	}
	wanted := make(map[uint64]bool)
	for _, f := range files {
		wanted[filelist.IdentityOf(f)] = f.IsRegular && linkCounts[f.Inode] == 1
	}
	newest := make(map[uint64]filepos.Entry)
	for partition, encoded := range histories {
		if _, belongsToTap := t.BucketOfPartition(partition); !belongsToTap {
			continue
		}
		history, _ := readhistory.Decode(encoded) // The reader of that partition reports any error.
		for _, e := range history.Files {
			if wanted[e.FileIdentity()] && e.IsNewerThan(newest[e.FileIdentity()]) {
				newest[e.FileIdentity()] = e
			}
		}
	}
	return newest
}

package read

import (
	"cmp"
	"context"
	"maps"
	"os"
	"slices"

	"weir/internal/base/fileformat"
	"weir/internal/connector/file/logrotate"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/text"
)

// This file handles log rotation between two passes. The read history has an entry for each path, with the size and
// checksum of the text that was read there. A rotation renames, copies or compresses files. To avoid reading their text
// twice, a pass first moves each entry to the file that now holds its text. It searches the candidates, which are the
// files that are new or have changed:
//
//  1. A renamed file is recognized by its inode (matchRenames).
//  2. A copy is recognized by a rotated name, such as app.log.1, together with matching text (matchCopies).
//
// In this file, "log" means the path that the application writes to, such as app.log. Its rotations are the files that
// derive from it, such as app.log.1 and app.log.2.gz.

// entryMatcher assigns history entries to the files that now hold their text. An entry goes to at most one file. All
// maps are keyed by path hash.
type entryMatcher struct {
	cfg        text.Config
	oldEntries map[uint64]filepos.Entry // the history before the pass
	newEntries map[uint64]filepos.Entry // the history that the pass is building
	candidates map[uint64]filelist.File // files that are new or have changed
	unmatched  map[uint64]filepos.Entry // entries whose file has changed or disappeared, under their old path hashes
}

// matchRotatedFiles fills in the RotationIdentity of each candidate, and moves entries to the files that were read
// under another path. An entry that matches no file is recorded as departed, so that its text is recognized if it
// reappears later.
func (p *pass) matchRotatedFiles(ctx context.Context) error {
	m := entryMatcher{p.tap.Config, p.oldEntries, p.history.Files, make(map[uint64]filelist.File), make(map[uint64]filepos.Entry)}
	var candidates []filelist.File
	for i := range p.candidates {
		if f := &p.candidates[i]; f.IsRegular {
			f.RotationIdentity = filelist.RotationIdentityOf(*f)
			m.candidates[f.PathHash], candidates = *f, append(candidates, *f)
		}
	}
	for key, e := range p.oldEntries {
		_, changed := m.candidates[key]
		if _, exists := m.newEntries[key]; changed || !exists {
			m.unmatched[key] = e
		}
	}
	if len(m.unmatched) == 0 {
		return nil
	}
	// If results belong to single files, each new path is new input, since its output may be named after it.
	if !text.TracksEachFile(m.cfg) {
		candidates = m.matchRenames(candidates)
		if p.tap.IsPartitioned() {
			p.retainMovedEntries(m) // Keep the entries whose files now belong to another partition.
		}
		m.matchCopies(ctx, candidates)
	}
	// Keep the entries of files that may still exist, although the directory listing could not see them.
	p.retainUnlistedEntries(m.unmatched)
	// An entry that the new history still has at its old path has not departed.
	maps.DeleteFunc(m.unmatched, func(key uint64, e filepos.Entry) bool { return m.newEntries[key] == e })
	p.addDeparted(slices.Collect(maps.Values(m.unmatched))...)
	return context.Cause(ctx)
}

// detachEntry removes an unmatched entry from its old path, and returns it.
func (m *entryMatcher) detachEntry(key uint64) filepos.Entry {
	e := m.unmatched[key]
	delete(m.unmatched, key)
	if m.newEntries[key] == e {
		delete(m.newEntries, key)
	}
	return e
}

// assignEntry moves the entry under key to f. It clears statHash, the hash of inode, size and mtime that marks a file as
// completely read, so that the pass compares the text first.
func (m *entryMatcher) assignEntry(key uint64, f filelist.File) {
	e := m.detachEntry(key)
	e.PathHash = f.PathHash
	e.StatHash = 0
	e.RotationIdentity = f.RotationIdentity
	m.newEntries[f.PathHash] = e
}

// matchRenames recognizes renamed files by their inodes, and moves their entries to the new paths. It returns the
// remaining candidates.
func (m *entryMatcher) matchRenames(candidates []filelist.File) (others []filelist.File) {
	type fileHashes struct{ inodeHash, statHash uint32 }
	isSameFile := func(e filepos.Entry, f filelist.File) bool {
		return e.StatHash == f.StatHash || e.InodeHash != 0 && e.InodeHash == f.InodeHash
	}
	entryKeys := make(map[fileHashes]uint64) // the path hash of each unmatched entry, by the hashes that a rename preserves
	for _, key := range slices.Sorted(maps.Keys(m.unmatched)) {
		e := m.unmatched[key]
		if f, exists := m.candidates[key]; exists && isSameFile(e, f) {
			continue
		}
		if entryKeys[fileHashes{e.InodeHash, e.StatHash}] = key; e.InodeHash != 0 {
			entryKeys[fileHashes{e.InodeHash, 0}] = key // The file may have grown.
		}
	}
	for _, f := range candidates {
		key, known := entryKeys[fileHashes{f.InodeHash, f.StatHash}]
		if !known && f.InodeHash != 0 {
			key, known = entryKeys[fileHashes{f.InodeHash, 0}]
		}
		ownEntry, hasOwn := m.oldEntries[f.PathHash]
		if _, available := m.unmatched[key]; known && available && !(hasOwn && isSameFile(ownEntry, f)) {
			m.assignEntry(key, f)
		} else {
			others = append(others, f)
		}
	}
	return others
}

// logPrefix describes the first size bytes of a log or of one of its rotations. If two files have the same logPrefix, one
// is taken to be a copy of the other.
type logPrefix struct {
	logPathHash uint32
	size        int64
	crc         uint32
}

// matchCopies finds the candidates that are copies of files that were read. For a candidate that is named like a rotation
// of some log, it looks for entries of that log whose text the candidate starts with, and assigns it the longest.
func (m *entryMatcher) matchCopies(ctx context.Context, candidates []filelist.File) {
	// sizes lists, for each log, the prefix lengths that are worth checksumming. keys maps a prefix to the entries that have it.
	sizes, keys := make(map[uint32][]int64), make(map[logPrefix][]uint64)
	for _, key := range slices.Sorted(maps.Keys(m.unmatched)) {
		e := m.unmatched[key]
		// The entry may belong to the log at its own path (key), or to the log that its path is a rotation of.
		for _, logHash := range []uint32{uint32(key), e.LogPathHash} {
			if prefix := (logPrefix{logHash, e.Size, e.CRC}); logHash != 0 && e.Size > 0 {
				sizes[logHash], keys[prefix] = append(sizes[logHash], e.Size), append(keys[prefix], key)
			}
		}
	}
	for logHash := range sizes {
		slices.Sort(sizes[logHash])
		sizes[logHash] = slices.Compact(sizes[logHash])
	}
	for _, f := range candidates {
		for _, logHash := range m.possibleOriginals(f, sizes) {
			if m.assignLongestPrefix(ctx, f, checksumPrefixes(ctx, m.cfg, f.Path, logHash, sizes[logHash]), keys) {
				break
			}
		}
	}
}

// possibleOriginals returns the hashes of the paths that f may be a copy of, and for which there are entries. There are
// at most two: f's path without a compression suffix, and the log of which f is named like a rotation. That log must exist
// or have been read before. Otherwise job-1 and job-2 would count as rotations of "job", and so as copies of each other.
func (m *entryMatcher) possibleOriginals(f filelist.File, sizes map[uint32][]int64) (logs []uint32) {
	if uncompressed := uint32(filepos.HashPath(logrotate.TrimCompressionExt(f.Path))); fileformat.Compression(f.Path) != "" && sizes[uncompressed] != nil {
		logs = append(logs, uncompressed)
	}
	if sizes[f.LogPathHash] == nil {
		return logs
	}
	log := logrotate.OriginalPath(f.Path)
	_, wasRead := m.oldEntries[filepos.HashPath(log)]
	if info, err := os.Stat(log); wasRead || err == nil && info.Mode().IsRegular() {
		logs = append(logs, f.LogPathHash)
	}
	return logs
}

// assignLongestPrefix looks for an entry that matches one of f's prefixes, longest first, and assigns it to f. It skips an
// entry whose text is still at the entry's old path, since that file needs it. It reports whether f then has an entry.
func (m *entryMatcher) assignLongestPrefix(ctx context.Context, f filelist.File, prefixes []logPrefix, keys map[logPrefix][]uint64) bool {
	for _, prefix := range slices.Backward(prefixes) {
		if ownEntry, hasOwn := m.newEntries[f.PathHash]; hasOwn && ownEntry.Size == prefix.size && ownEntry.CRC == prefix.crc {
			delete(m.unmatched, f.PathHash)
			return true
		}
		for len(keys[prefix]) > 0 {
			key := keys[prefix][0]
			keys[prefix] = keys[prefix][1:]
			if m.hasLeftPath(ctx, key) {
				m.assignEntry(key, f)
				return true
			}
		}
	}
	return false
}

// hasLeftPath reports whether the entry under key is still unmatched, and its text is no longer at its path.
func (m *entryMatcher) hasLeftPath(ctx context.Context, key uint64) bool {
	e, available := m.unmatched[key]
	if !available || m.newEntries[key] != e {
		return available
	}
	prefix, err := inputfile.ScanRecordedPrefix(ctx, m.cfg, nil, m.candidates[key].Path, e)
	return err == nil && !prefix.Matches(e)
}

// checksumPrefixes returns the checksums of the file's prefixes with the given sizes, which must ascend. It stops
// silently at an error, which the reader reports later.
func checksumPrefixes(ctx context.Context, cfg text.Config, path string, logPathHash uint32, sizes []int64) (prefixes []logPrefix) {
	in, err := inputfile.Open(cfg, nil, path)
	if err != nil {
		return nil
	}
	defer in.Close()
	// The entries of earlier releases may describe a text with less conversion of JSON. Checksum that text too.
	if former := in.FormerConversions(cfg); len(former) > 0 {
		prefixes = checksumPrefixes(ctx, former[0].Apply(cfg), path, logPathHash, sizes)
	}
	var scanned filepos.ChecksummedOffset
	buf := make([]byte, min(text.MinReadBytes, sizes[len(sizes)-1]))
	for _, size := range sizes {
		if !scanned.ReadUpTo(ctx, in, size, buf) {
			return prefixes
		}
		prefixes = append(prefixes, logPrefix{logPathHash, size, scanned.FullCRC})
	}
	return prefixes
}

// departedLimit returns how many departed files one partition remembers.
func (t *filesTap) departedLimit() int {
	if t.IsPartitioned() {
		return filepos.MaxDepartedPerPartition
	}
	return filepos.MaxDeparted
}

// addDeparted records the files of entries as departed.
func (p *pass) addDeparted(entries ...filepos.Entry) {
	if len(entries) == 0 {
		return
	}
	// Order the files by their inode change time, so that the oldest are dropped first.
	slices.SortFunc(entries, func(a, b filepos.Entry) int { return cmp.Compare(a.Ctime, b.Ctime) })
	files := make([]filepos.Departed, len(entries))
	for i, e := range entries {
		files[i] = e.AsDeparted()
	}
	p.history.Departed = p.history.Departed.WithFiles(p.tap.departedLimit(), files...)
}

package read

import (
	"context"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"os"
	"slices"

	"weir/internal/base/platform"
	"weir/internal/connector/file/logrotate"
	"weir/internal/connector/text"
)

// How a file that was renamed, copied away or packed finds the entry of what was read of it. ../DESIGN.md has the rules.

// lineage is what a file keeps when a log is rotated.
type lineage struct {
	inode uint32 // a hash of its inode and its time of birth; 0: the file system does not tell that time
	log   uint32 // a hash of the path that its own may be a rotation of; 0: there is none
}

func lineageOf(f found) lineage {
	return lineage{inode: fileID{f.ino, platform.BirthTime(f.path)}.hash(), log: logSum(f.path)}
}

// hash returns lineage.inode.
func (id fileID) hash() uint32 {
	if id.birth <= 0 {
		return 0
	}
	return crc32.ChecksumIEEE(fmt.Append(nil, id.inode, id.birth)) | 1
}

func logSum(path string) uint32 {
	if log := logrotate.OriginalPath(path); log != "" {
		return uint32(keyOf(log))
	}
	return 0
}

// moves gives the entries of a ledger to the files that have their text now. An entry goes to one file at most.
type moves struct {
	cfg     text.Config
	old     map[uint64]entry // the ledger before
	files   map[uint64]entry // the ledger of the pass
	holders map[uint64]found // the files that the ledger does not cover
	loose   map[uint64]entry // entries that may be given away, by their old keys
}

// trace notes the lineage of the open files, and moves entries to those that were read under another name.
func (p *pass) trace(ctx context.Context) error {
	m := moves{p.tap.cfg, p.old, p.ledger.files, make(map[uint64]found), make(map[uint64]entry)}
	var open []found
	for i := range p.open {
		if f := &p.open[i]; f.regular {
			f.lineage = lineageOf(*f)
			m.holders[f.key], open = *f, append(open, *f)
		}
	}
	for key, e := range p.old {
		_, changed := m.holders[key]
		if _, there := m.files[key]; changed || !there {
			m.loose[key] = e
		}
	}
	if len(m.loose) == 0 {
		return nil
	}
	open = m.renamed(open)
	if p.tap.apart() {
		p.keepDeparted(m)
	}
	if !m.cfg.Files {
		m.copied(ctx, open)
	}
	p.keepUnseen(m.loose)
	maps.DeleteFunc(m.loose, func(key uint64, e entry) bool { return m.files[key] == e })
	p.remember(slices.Collect(maps.Values(m.loose))...)
	return context.Cause(ctx)
}

// release takes a loose entry away from its path.
func (m *moves) release(key uint64) entry {
	e := m.loose[key]
	delete(m.loose, key)
	if m.files[key] == e {
		delete(m.files, key)
	}
	return e
}

// give moves the entry of a key to a file. The entry covers nothing until the pass has compared the text.
func (m *moves) give(key uint64, f found) {
	e := m.release(key)
	e.key = f.key
	e.id = 0
	e.lineage = f.lineage
	m.files[f.key] = e
}

// renamed gives entries to the very files that they were made of, and returns the other files.
func (m *moves) renamed(open []found) (others []found) {
	type identity struct{ inode, id uint32 }
	same := func(e entry, f found) bool { return e.id == f.id || e.inode != 0 && e.inode == f.inode }
	keys := make(map[identity]uint64)
	for _, key := range slices.Sorted(maps.Keys(m.loose)) {
		e := m.loose[key]
		if f, there := m.holders[key]; there && same(e, f) {
			continue
		}
		if keys[identity{e.inode, e.id}] = key; e.inode != 0 {
			keys[identity{e.inode, 0}] = key // it may have grown
		}
	}
	for _, f := range open {
		key, known := keys[identity{f.inode, f.id}]
		if !known && f.inode != 0 {
			key, known = keys[identity{f.inode, 0}]
		}
		own, has := m.old[f.key]
		if _, free := m.loose[key]; known && free && !(has && same(own, f)) {
			m.give(key, f)
		} else {
			others = append(others, f)
		}
	}
	return others
}

// logText names the text of an entry among those of one log.
type logText struct {
	log  uint32
	size int64
	sum  uint32
}

// copied gives each file that is named as a rotation of a log the longest entry of that log with which it begins.
func (m *moves) copied(ctx context.Context, open []found) {
	sizes, keys := make(map[uint32][]int64), make(map[logText][]uint64)
	for _, key := range slices.Sorted(maps.Keys(m.loose)) {
		e := m.loose[key]
		for _, log := range []uint32{uint32(key), e.log} {
			if t := (logText{log, e.size, e.sum}); log != 0 && e.size > 0 {
				sizes[log], keys[t] = append(sizes[log], e.size), append(keys[t], key)
			}
		}
	}
	for log := range sizes {
		slices.Sort(sizes[log])
		sizes[log] = slices.Compact(sizes[log])
	}
	for _, f := range open {
		for _, log := range m.logsOf(f, sizes) {
			if m.longest(ctx, f, starts(ctx, m.cfg, f.path, log, sizes[log]), keys) {
				break
			}
		}
	}
}

// logsOf returns the hashes of the paths that a file may be a copy of, if entries have them. A number in a name tells a rotation only
// where the name without it is or was a file: job-2 is no copy of job-1.
func (m *moves) logsOf(f found, sizes map[uint32][]int64) (logs []uint32) {
	if plain := uint32(keyOf(logrotate.TrimCompressionExt(f.path))); text.CompressionByName(f.path) != "" && sizes[plain] != nil {
		logs = append(logs, plain)
	}
	if sizes[f.log] == nil {
		return logs
	}
	log := logrotate.OriginalPath(f.path)
	_, was := m.old[keyOf(log)]
	if info, err := os.Stat(log); was || err == nil && info.Mode().IsRegular() {
		logs = append(logs, f.log)
	}
	return logs
}

// longest gives a file the entry of the longest of its starts, unless the file of that entry still has the text. It reports whether
// the file has an entry then.
func (m *moves) longest(ctx context.Context, f found, starts []logText, keys map[logText][]uint64) bool {
	for _, t := range slices.Backward(starts) {
		if own, has := m.files[f.key]; has && own.size == t.size && own.sum == t.sum {
			delete(m.loose, f.key)
			return true
		}
		for len(keys[t]) > 0 {
			key := keys[t][0]
			keys[t] = keys[t][1:]
			if m.lost(ctx, key) {
				m.give(key, f)
				return true
			}
		}
	}
	return false
}

// lost reports whether an entry is still to be given away, and its path does not have its text any more.
func (m *moves) lost(ctx context.Context, key uint64) bool {
	e, free := m.loose[key]
	if !free || m.files[key] != e {
		return free
	}
	had, err := readKnown(ctx, m.cfg, nil, m.holders[key].path, e)
	return err == nil && !had.is(e)
}

// starts returns the starts of a file's text that have these sizes, which ascend. It stops at an error, which reading the file reports.
func starts(ctx context.Context, c text.Config, path string, log uint32, sizes []int64) (texts []logText) {
	in, err := openFor(c, nil, path)
	if err != nil {
		return nil
	}
	defer in.Close()
	if splits(c, in.packed) {
		texts = starts(ctx, unsplit(c), path, log, sizes)
	}
	var at point
	buf := make([]byte, min(text.MinReadBytes, sizes[len(sizes)-1]))
	for _, size := range sizes {
		for at.offset < size {
			n, err := io.ReadFull(in, buf[:min(int64(len(buf)), size-at.offset)])
			if err != nil || ctx.Err() != nil {
				return texts
			}
			at.add(buf[:n])
		}
		texts = append(texts, logText{log, size, at.all})
	}
	return texts
}

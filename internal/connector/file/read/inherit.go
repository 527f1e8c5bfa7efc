package read

import (
	"cmp"
	"fmt"
)

// A file that is renamed within a shared glob usually comes into another partition. The ledger of the old one keeps its entry, and the
// new one copies that before a generation begins. So the tasks of a generation still follow from its own ledger alone.

// identity returns what the file of an entry keeps when it is renamed. It is zero if nothing is known.
func (e entry) identity() uint64 { return cmp.Or(uint64(e.inode)<<32, uint64(e.id)) }

func identityOf(f found) uint64 { return entry{stamp: f.stamp, lineage: lineageOf(f)}.identity() }

// after reports whether an entry is of a later reading of its file than another.
func (e entry) after(other entry) bool {
	return cmp.Or(cmp.Compare(e.changed, other.changed), cmp.Compare(e.size, other.size)) > 0
}

// keepUnnamed keeps an entry under a key that no path has. A pass gives it to its file, as after any rename.
func (l ledger) keepUnnamed(e entry) {
	e.key = hash64(fmt.Append(nil, e.identity()))
	l.files[e.key] = e
}

// keepDeparted keeps the loose entries whose files are in other partitions now.
func (p *pass) keepDeparted(m moves) {
	keys := make(map[uint64]uint64) // by identity
	for key, e := range m.loose {
		if f, there := m.holders[key]; !there || f.entry(0, 0).identity() != e.identity() {
			keys[e.identity()] = key
		}
	}
	own, _ := p.tap.bucket(p.partition)
	for bucket, files := range p.listing.buckets {
		if len(keys) == 0 || uint64(bucket) == own {
			continue
		}
		for _, f := range files {
			identity := identityOf(f)
			if key, departed := keys[identity]; departed {
				delete(keys, identity)
				p.ledger.keepUnnamed(m.release(key))
			}
		}
	}
}

// Inherit returns the ledger of a partition with the entries that others have of its files; nil: it lacks none. See connector.TapCapabilities.
func (t *filesTap) Inherit(partition string, ledgers map[string][]byte) []byte {
	if !t.apart() || t.objects != nil || len(ledgers) == 0 {
		return nil
	}
	p, open, err := t.survey(partition, ledgers[partition], false, "")
	if err != nil {
		return nil // Opening the partition reports it.
	}
	own, _ := parseLedger(p.began) // survey has checked it
	if own.cut != nil {
		return nil
	}
	newest := t.newestEntries(p.listing, open, ledgers)
	for key, e := range own.files {
		if other, known := newest[e.identity()]; known && other.after(e) {
			delete(own.files, key)
		} else {
			delete(newest, e.identity())
		}
	}
	if len(newest) == 0 {
		return nil
	}
	for _, e := range newest {
		own.keepUnnamed(e)
	}
	made := own.encode()
	_ = t.shelf.put(partition, p.began, made) // The pass that follows saves it again, or warns.
	return made
}

// newestEntries returns by identity the newest entries that any ledger has of some files. A file with several names has none, since each
// name is an input.
func (t *filesTap) newestEntries(l *listing, files []found, ledgers map[string][]byte) map[uint64]entry {
	names := make(map[uint64]int) // by inode
	for _, bucket := range l.buckets {
		for _, f := range bucket {
			names[f.ino]++
		}
	}
	wanted := make(map[uint64]bool)
	for _, f := range files {
		wanted[identityOf(f)] = f.regular && names[f.ino] == 1
	}
	newest := make(map[uint64]entry)
	for partition, encoded := range ledgers {
		if _, ours := t.bucket(partition); !ours {
			continue
		}
		read, _ := parseLedger(encoded) // The reader of that partition reports an error.
		for _, e := range read.files {
			if wanted[e.identity()] && e.after(newest[e.identity()]) {
				newest[e.identity()] = e
			}
		}
	}
	return newest
}

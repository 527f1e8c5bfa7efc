package read

// After a crash, the read history lacks the files that the interrupted generation has finished, and the position names
// only the last of them. Neither the name nor the age of a file shows that it is one of the others, because a folder that
// is moved into the input brings old files with any names. So a file counts as finished only on this evidence:
//
//  1. The node that starts a pass stores its passList. The listed files before the position are finished.
//  2. A node without that list compares the old files before the position with the digest in the position. If they
//     differ, none of them counts as finished. Some may then be read twice, but none is lost.

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"weir/internal/base/atomicfile"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/text"
)

// passList holds the files that one generation of a partition reads. It is encoded as little-endian uint64 values: the
// cutoff, and then the hashes. A hash that is repeated marks a file that the reader has skipped.
type passList struct {
	ageCutoff int64          // equals that in the generation's positions
	length    int            // number of files, including the skipped ones
	indexes   map[uint64]int // the order of reading, by the hash of each fingerprint; lacks the skipped files
}

// decodePassList returns nil if b has no header. A truncated list only has fewer files.
func decodePassList(b []byte) *passList {
	if len(b) < 8 {
		return nil
	}
	l := &passList{ageCutoff: int64(binary.LittleEndian.Uint64(b)), indexes: make(map[uint64]int, len(b)/8)}
	for b = b[8:]; len(b) >= 8; b = b[8:] {
		hash := binary.LittleEndian.Uint64(b)
		if _, isRepeated := l.indexes[hash]; isRepeated {
			delete(l.indexes, hash)
		} else {
			l.indexes[hash] = l.length
			l.length++
		}
	}
	return l
}

// passListStore holds the encoded list of the last pass of each partition, in memory and in the tap's LedgerDir. The files
// are not synced, because the digest in a position stands in for a list that a power failure has lost.
type passListStore struct{ byPartition sync.Map }

func (p *pass) listPath() string {
	return filepath.Join(p.tap.Config.LedgerDir, fmt.Sprintf("%016x.pass", filepos.HashPath(p.partition)))
}

// keepsList reports whether the pass has a list and a digest of its own. A position verifies the text of a single file, and
// the digests of objects leave no doubt either.
func (p *pass) keepsList() bool {
	return p.storeView == nil && (p.tap.Patterns != nil || p.tap.Config.Files)
}

// loadList sets p.list if this node has the list of the generation of pos.
func (p *pass) loadList(pos filepos.Position) {
	stored, _ := p.tap.passLists.byPartition.Load(p.partition)
	b, _ := stored.([]byte)
	if b == nil && p.tap.Config.LedgerDir != "" {
		b, _ = os.ReadFile(p.listPath()) // An unreadable list counts as missing.
	}
	if l := decodePassList(b); l != nil && l.ageCutoff == pos.AgeCutoff && pos.PassProgress().FilesLeft < l.length {
		p.list = l
		p.tap.passLists.byPartition.Store(p.partition, b)
	}
}

// saveList stores the list of a pass whose tasks are planned, unless the stored one still applies.
func (p *pass) saveList() {
	if !p.keepsList() || p.list != nil && p.list.ageCutoff == p.ageCutoff {
		return
	}
	b := binary.LittleEndian.AppendUint64(nil, uint64(p.ageCutoff))
	for _, f := range p.alreadyRead {
		b = binary.LittleEndian.AppendUint64(b, f.Hash())
	}
	for _, t := range p.tasks {
		b = binary.LittleEndian.AppendUint64(b, t.Hash())
	}
	p.tap.passLists.byPartition.Store(p.partition, b)
	if dir := p.tap.Config.LedgerDir; dir != "" {
		p.discardListOnError(errors.Join(os.MkdirAll(dir, 0o700), atomicfile.Replace(p.listPath(), b, false)))
	}
	p.saveExtents()
}

// markSkippedInList records that the reader passes the file of task i without reading it.
func (p *pass) markSkippedInList(i int) {
	stored, hasList := p.tap.passLists.byPartition.Load(p.partition)
	if !hasList || p.tasks[i].skipped {
		return
	}
	p.tasks[i].skipped = true
	mark := binary.LittleEndian.AppendUint64(nil, p.tasks[i].Hash())
	p.tap.passLists.byPartition.Store(p.partition, append(stored.([]byte), mark...))
	if p.tap.Config.LedgerDir == "" {
		return
	}
	if file, err := os.OpenFile(p.listPath(), os.O_WRONLY|os.O_APPEND, 0); err == nil {
		p.discardListOnError(atomicfile.WriteAndClose(file, mark, false))
	} else if !errors.Is(err, os.ErrNotExist) {
		p.discardListOnError(err)
	}
}

// discardListOnError removes the stored list if a write has failed, because it is out of date then.
func (p *pass) discardListOnError(err error) {
	if err != nil {
		text.Logger(p.tap.Config).Warn("cannot save the list of files to read: after a crash, some may be read twice",
			"err", errors.Join(err, os.RemoveAll(p.listPath())))
	}
}

// wasListed reports whether the generation of pos includes f, and f has not changed since. pos must come from
// verifyPosition.
func (p *pass) wasListed(f filelist.File, pos filepos.Position) bool {
	if p.list == nil {
		return f.Ctime <= pos.AgeCutoff
	}
	_, listed := p.list.indexes[f.Hash()]
	return listed
}

// verifyPosition loads the list of the generation that an earlier reader has left at pos, and returns pos. Without a list,
// it clears the position's ageCutoff, unless the old files before the position are verifiably those that were read.
func (p *pass) verifyPosition(pos filepos.Position) filepos.Position {
	if p.keepsList() {
		p.loadList(pos)
	}
	if p.list != nil {
		return pos
	}
	old := slices.DeleteFunc(slices.Clone(p.candidates), func(f filelist.File) bool { return f.Name >= pos.Name || f.Ctime > pos.AgeCutoff })
	var verified bool
	switch digest := fingerprintDigest(old...); {
	case len(old) == 0:
		verified = true
	case p.storeView != nil:
		verified = digest == pos.Digests.Finished
	case pos.Digests != (filepos.Digests{}):
		// If the earlier reader has stopped cleanly, its own files are in the history now.
		verified = digest+localDigestSeed == pos.Digests.Finished || digest == pos.Digests.Remaining
	default:
		verified = p.fitsPositionWithoutDigest(old, pos)
	}
	if !verified {
		pos.AgeCutoff = 0
	}
	return pos
}

// fitsPositionWithoutDigest reports whether old, the files before pos that the history lacks, agree with the little that
// a release up to 0.6.0 has recorded: how much the generation has read, and which directories it could not list.
func (p *pass) fitsPositionWithoutDigest(old []filelist.File, pos filepos.Position) bool {
	amountRead := pos.PartitionOffset - pos.Offset // files if each is a record, and otherwise bytes
	if p.listing.InaccessibleDirs < pos.PassProgress().InaccessibleDirs || amountRead <= 0 || p.tap.Config.Files && int64(len(old)) > amountRead {
		return false
	}
	var amountBefore, filesBefore int64
	var last filelist.File
	for _, f := range p.files {
		if f.Name < pos.Name && f.Ctime <= pos.AgeCutoff {
			amountBefore, filesBefore, last = amountBefore+f.Size, filesBefore+1, f
		}
	}
	// If the history lacks the last finished file too, the reader was killed before it could record any.
	if last.Path == old[len(old)-1].Path {
		return true
	}
	// After a clean stop, the history lacks only what a reader before that one has finished, so the amounts must add up.
	if p.tap.Config.Files {
		return filesBefore == amountRead
	}
	return amountBefore <= amountRead && amountRead <= amountBefore+filesBefore // Each file may have gained a final newline.
}

// insertGaps gives a pass over whole files an empty task for each of the last n files of its list that has changed or
// disappeared. The other files thus keep their sequence numbers.
func (p *pass) insertGaps(n int) {
	tasks, first := make([]fileTask, n), p.list.length-n
	for _, t := range p.tasks {
		if i, listed := p.list.indexes[t.Hash()]; listed && i >= first {
			tasks[i-first] = t
		}
	}
	p.tasks, p.ageCutoff = tasks, p.list.ageCutoff
}

// localDigestSeed distinguishes the digest of no files from the absence of a digest, in the positions of older releases.
const localDigestSeed = 1

func fingerprintDigest(files ...filelist.File) (sum uint32) {
	for _, f := range files {
		sum += uint32(f.Hash())
	}
	return sum
}

// initDigests computes the digests at the start of the planned tasks.
func (p *pass) initDigests() {
	p.digests.Finished = fingerprintDigest(p.alreadyRead...)
	if p.storeView == nil {
		p.digests = filepos.Digests{Finished: p.digests.Finished + localDigestSeed, Remaining: p.digests.Finished}
		return
	}
	for _, t := range p.tasks {
		p.digests.Remaining += fingerprintDigest(t.File)
	}
}

// digestsAt returns the digests for a position with the given file name. It updates them incrementally, so name must
// never decrease between calls.
func (p *pass) digestsAt(name string) filepos.Digests {
	if p.storeView == nil && !p.keepsList() {
		return filepos.Digests{}
	}
	// A file that was written again with the same content needs no reading, and counts as finished.
	for ; len(p.metadataChanged) > 0 && p.metadataChanged[0].Name < name; p.metadataChanged = p.metadataChanged[1:] {
		p.digests.Finished += fingerprintDigest(p.metadataChanged[0])
	}
	for ; p.digestedTasks < len(p.tasks) && p.tasks[p.digestedTasks].Name < name; p.digestedTasks++ {
		t := p.tasks[p.digestedTasks]
		if p.storeView != nil {
			p.digests.Remaining -= fingerprintDigest(t.File)
		}
		if t.result != nil { // The file was read to its end.
			p.digests.Finished += fingerprintDigest(t.File)
		}
	}
	return p.digests
}

package read

// Records are numbered through all files of a pass, and sinks recognize them by those numbers. If a file has grown since a reader
// was killed, its new lines would shift the numbers in all later files. The pass therefore stores its extents:
//
//  1. Before it reads, it stores the fingerprint and the size of each file.
//  2. At the end of a file, and so before any record of the next one, it appends how much text it has read.
//  3. A reader that resumes the pass takes a grown file for the listed one, and stops where the earlier reader did.
//
// The history then has the old fingerprint, so the next generation reads the new lines. The extents are not synced, and are
// therefore valid only until the machine restarts.

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"weir/internal/base/atomicfile"
	"weir/internal/base/platform"
	"weir/internal/connector"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/text"
)

// A fileExtent is stored in its binary form. A file of extents starts with the boot ID and the pass's ageCutoff, and a later extent
// replaces an earlier one of the same path.
type fileExtent struct {
	filepos.Fingerprint
	Inode      uint64
	ListedSize int64
	IsFinished bool           // a reader has reached the end of the file
	End        filepos.TextID // the text that it has read
}

func extentsPath(dir, partition string) string {
	return filepath.Join(dir, fmt.Sprintf("%016x.extents", filepos.HashPath(partition)))
}

func extentsHeader(ageCutoff int64) []byte {
	return binary.LittleEndian.AppendUint64([]byte(platform.BootID()), uint64(ageCutoff))
}

func appendExtent(b []byte, f filelist.File, end *filepos.TextID) []byte {
	e := fileExtent{Fingerprint: f.Fingerprint, Inode: f.Inode, ListedSize: f.Size, IsFinished: end != nil}
	if end != nil {
		e.End = *end
	}
	b, _ = binary.Append(b, binary.LittleEndian, e) // fails only for a type without a fixed size
	return b
}

// loadExtents returns the extents of a partition's last pass by path hash, and the pass's ageCutoff. The map is nil if dir has none.
func loadExtents(dir, partition string) (_ map[uint64]fileExtent, ageCutoff int64) {
	b, _ := os.ReadFile(extentsPath(dir, partition)) // Unreadable extents count as missing.
	bootID := platform.BootID()
	if bootID == "" || len(b) < len(bootID)+8 || string(b[:len(bootID)]) != bootID {
		return nil, 0
	}
	ageCutoff, b = int64(binary.LittleEndian.Uint64(b[len(bootID):])), b[len(bootID)+8:]
	extents := make(map[uint64]fileExtent)
	for {
		var e fileExtent
		n, err := binary.Decode(b, binary.LittleEndian, &e)
		if err != nil {
			return extents, ageCutoff
		}
		extents[e.PathHash], b = e, b[n:]
	}
}

// keepsExtents reports whether the pass has extents. A tap that tracks each file redoes a grown one instead.
func (p *pass) keepsExtents() bool {
	return p.keepsList() && p.tap.Config.LedgerDir != "" && !text.TracksEachFile(p.tap.Config)
}

// saveExtents stores the extents of a new generation. A pass that resumes one without its list cannot vouch for any.
func (p *pass) saveExtents() {
	if !p.keepsExtents() {
		return
	}
	path, b := extentsPath(p.tap.Config.LedgerDir, p.partition), extentsHeader(p.ageCutoff)
	for _, t := range p.tasks {
		b = appendExtent(b, t.File, nil)
	}
	if p.isResumed || atomicfile.Replace(path, b, false) != nil {
		_ = os.Remove(path) // Without extents, a grown file merely counts as changed.
	}
}

// recordEnd stores that the file of task i was read up to end.
func (p *pass) recordEnd(i int, end filepos.TextID) {
	if !p.keepsExtents() {
		return
	}
	path := extentsPath(p.tap.Config.LedgerDir, p.partition)
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	if err == nil {
		err = atomicfile.WriteAndClose(file, appendExtent(nil, p.tasks[i].File, &end), false)
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		_ = os.Remove(path) // The extents would take the file for unfinished.
	}
}

// isAppended reports whether f is the file of e, and has only gained lines since a reader stopped at pos.
func (e fileExtent) isAppended(ctx context.Context, cfg text.Config, f filelist.File, pos filepos.Position) bool {
	if !f.IsRegular || f.Inode != e.Inode || f.Size <= e.ListedSize || inputfile.IsParquet(f.Path) {
		return false
	}
	read := filepos.Entry{Size: e.End.Size, CRC: e.End.Checksum}
	if !e.IsFinished && f.Name == pos.Name {
		read = filepos.Entry{Size: pos.Offset, CRC: pos.PassProgress().FullCRC}
	}
	if read.Size == 0 {
		return e.IsFinished || f.Name >= pos.Name
	}
	prefix, err := inputfile.ScanRecordedPrefix(ctx, cfg, nil, f.Path, read)
	return err == nil && prefix.Matches(read) && prefix.ResumeOffset().Offset >= read.Size
}

// restoreAppendedFiles gives each candidate that has grown the fingerprint with which the generation of pos has listed it, and
// fills in p.earlierEnds. It must follow verifyPosition.
func (p *pass) restoreAppendedFiles(ctx context.Context, pos filepos.Position) {
	if p.list == nil || !p.keepsExtents() {
		return
	}
	extents, ageCutoff := loadExtents(p.tap.Config.LedgerDir, p.partition)
	p.earlierEnds = make(map[uint64]filepos.TextID)
	for i, f := range p.candidates {
		e, isListed := extents[f.PathHash]
		if !isListed || ageCutoff != p.list.ageCutoff || !e.isAppended(ctx, p.tap.Config, f, pos) {
			continue
		}
		p.candidates[i].Fingerprint, p.candidates[i].Size = e.Fingerprint, e.ListedSize
		if e.IsFinished {
			p.earlierEnds[f.PathHash] = e.End
		}
	}
}

// bytesLeft returns how many bytes of the file of task i the pass may read after offset.
func (p *pass) bytesLeft(i int, offset int64) int64 {
	if end, isLimited := p.earlierEnds[p.tasks[i].PathHash]; isLimited {
		return max(end.Size-offset, 0)
	}
	return inputfile.NoLimit
}

// findAppended returns InputChanges.Appended.
func (in *inputInspection) findAppended(ctx context.Context, query connector.InputQuery, candidates []filelist.File) (paths []string) {
	if len(query.Progress) == 0 || len(candidates) == 0 || in.tap.IsPartitioned() {
		return nil
	}
	last := query.Progress[len(query.Progress)-1]
	if in.Classify(last) != connector.RelationCurrent { // An edit of the pattern starts a new generation.
		return nil
	}
	// A generation stores a position before it sends a record, so without one, no record is in flight.
	pos, _ := filepos.Decode(last.Position)
	isKnown := len(last.Position) == 0
	var extents map[uint64]fileExtent
	for _, dir := range query.HistoryDirs {
		if stored, ageCutoff := loadExtents(dir, last.Partition); !isKnown && stored != nil && ageCutoff == pos.AgeCutoff {
			extents, isKnown = stored, true
		}
	}
	if !isKnown {
		return nil
	}
	for _, f := range candidates {
		// A file that the pass has not listed waits for the next generation.
		if e, isListed := extents[f.PathHash]; !isListed || e.isAppended(ctx, in.tap.Config, f, pos) {
			paths = append(paths, f.Path)
		}
	}
	slices.Sort(paths)
	return paths
}

package read

// This file finds the texts with which some file still starts. Thousands of files may have moved, so no file is compared with each
// text. Instead, it is read once, and its checksum at each size that is worth checking is looked up in an index:
//
//  1. Most texts are in a file that is related to them: by its path or its inode, as a rotation, or by its size.
//  2. Any text that remains may be at the start of a local file that is new, or whose folder may have been copied.

import (
	"bufio"
	"context"
	"maps"
	"slices"

	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/filepos"
	"weir/internal/connector/text"
)

// textIndex lists the texts that were unmatched when it was made.
type textIndex struct {
	byPath, byInode map[uint32][]filepos.Departed
	byChecksum      map[filepos.TextID][]filepos.Departed
	hasSize         map[int64]bool
}

func (in *inputInspection) indexTexts() textIndex {
	index := textIndex{make(map[uint32][]filepos.Departed), make(map[uint32][]filepos.Departed),
		make(map[filepos.TextID][]filepos.Departed), make(map[int64]bool)}
	for old := range in.unmatched {
		index.byPath[old.PathHash], index.hasSize[old.Size] = append(index.byPath[old.PathHash], old), true
		if old.InodeHash != 0 {
			index.byInode[old.InodeHash] = append(index.byInode[old.InodeHash], old)
		}
		checked := filepos.Departed{Size: old.Size, TrailingSum: old.TrailingSum} // what MatchesTextUpTo compares
		if old.TrailingSum == (filepos.TrailingChecksum{}) {
			checked.CRC = old.CRC
		}
		index.byChecksum[checked.TextID()] = append(index.byChecksum[checked.TextID()], old)
	}
	return index
}

// matchTexts removes from in.unmatched each text with which some file starts. It returns the files that have such a text, and are
// at the path of none.
func (in *inputInspection) matchTexts(ctx context.Context) (elsewhere []string) {
	initial := in.indexTexts()
	isElsewhere := func(f filelist.File) bool { return len(initial.byPath[uint32(f.PathHash)]) == 0 }
	// Most text is still at its own path. Looking there first usually saves opening the other files.
	isAtOwnPath := func(f filelist.File) bool { return !isElsewhere(f) }
	files := slices.Concat(slices.DeleteFunc(slices.Clone(in.files), isElsewhere), slices.DeleteFunc(slices.Clone(in.files), isAtOwnPath))
	for _, isRelated := range []bool{true, false} {
		index := in.indexTexts()
		allSizes := slices.Sorted(maps.Keys(index.hasSize))
		for _, f := range files {
			before := len(in.unmatched)
			mayBeCopy := f.Object == nil && (!in.unchanged[f.StatHash] || len(in.baseDirs) > 1)
			switch {
			case before == 0 || ctx.Err() != nil:
			case isRelated:
				in.matchPrefixes(ctx, f, index, in.relatedSizes(f, index))
			case mayBeCopy:
				in.matchPrefixes(ctx, f, index, allSizes)
			}
			if len(in.unmatched) < before && isElsewhere(f) {
				elsewhere = append(elsewhere, f.Path)
			}
		}
	}
	return elsewhere
}

// relatedSizes returns the sizes of the texts that are related to f, in ascending order.
func (in *inputInspection) relatedSizes(f filelist.File, index textIndex) (sizes []int64) {
	identity := filelist.RotationIdentityOf(f)
	for _, old := range slices.Concat(index.byPath[uint32(f.PathHash)], index.byInode[identity.InodeHash], index.byPath[identity.LogPathHash]) {
		if _, isUnmatched := in.unmatched[old]; isUnmatched {
			sizes = append(sizes, old.Size)
		}
	}
	// A file that was read as one of its own stands for no other, so it need not be opened.
	wasRead := in.unchanged[f.StatHash] && in.catalog().ByPath[uint32(f.PathHash)].To.Size == f.Size
	if index.hasSize[f.Size] && !wasRead {
		sizes = append(sizes, f.Size)
	}
	slices.Sort(sizes)
	return slices.Compact(sizes)
}

// matchPrefixes removes from in.unmatched each text with which f starts, if it has one of the ascending sizes.
func (in *inputInspection) matchPrefixes(ctx context.Context, f filelist.File, index textIndex, sizes []int64) {
	if len(sizes) == 0 {
		return
	}
	content, err := in.tap.openCounted(in.storeView, f)
	if err != nil {
		return
	}
	defer content.Close()
	buf := make([]byte, min(text.MinReadBytes, sizes[len(sizes)-1]))
	reader := bufio.NewReaderSize(content, len(buf))
	var scanned filepos.ChecksummedOffset
	for _, size := range sizes {
		if !scanned.ReadUpTo(ctx, reader, size, buf) {
			return
		}
		for _, prefix := range []filepos.Departed{{Size: size, CRC: scanned.FullCRC}, {Size: size, TrailingSum: scanned.TrailingSum}} {
			for _, old := range in.takeCandidates(f, index, prefix.TextID()) {
				if old.MatchesTextUpTo(scanned) {
					delete(in.unmatched, old)
				}
			}
		}
	}
}

// takeCandidates returns the texts that f may stand for, given that it starts with prefix. It removes them from the index, unless
// f was read as a file of its own, and so stands for no other.
func (in *inputInspection) takeCandidates(f filelist.File, index textIndex, prefix filepos.TextID) []filepos.Departed {
	candidates := index.byChecksum[prefix]
	if len(candidates) == 0 || in.catalog().ByPath[uint32(f.PathHash)].To != prefix {
		delete(index.byChecksum, prefix)
		return candidates
	}
	candidates = index.byPath[uint32(f.PathHash)]
	if in.tap.Config.Files { // A whole file is read again after a rename.
		return slices.Concat(candidates, index.byInode[filelist.RotationIdentityOf(f).InodeHash])
	}
	return candidates
}

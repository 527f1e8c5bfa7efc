package logrotate

import (
	"bytes"
	"cmp"
	"hash/crc32"
	"slices"
)

// OlderFilesSummary identifies the predecessors of a followed file: the rotated files of its log that are older than it.
//
// To continue after a rotation, a reader must know which rotated files are newer than its own. Names do not tell, since
// counters fall with logrotate and rise with Log4j. Neither do mtimes, which compression and copying change. The reader
// therefore records a file's predecessors when it opens the file, and later recognizes them by their text.
//
// The summary has to fit into one integer of a position. From the most significant bit down, it holds:
//
//   - bit 58, which is always set (emptySummary)
//   - bit 57, set if later files have higher numbers (numbersRiseBit)
//   - the number of files, in 7 bits
//   - checksums of the prefixes of the oldest and the newest file, in 25 bits each
//
// Any other value is a time in Unix nanoseconds, as in positions that were stored without predecessors. Files with an
// earlier mtime then count as older. For the zero value, all files count as older.
type OlderFilesSummary int64

const (
	checksumBits = 25
	// maxFileCount is the largest count that can be stored. It also stands for any higher count.
	maxFileCount = 1<<7 - 1

	numbersRiseBit OlderFilesSummary = 1 << 57
	// emptySummary is the summary of an empty list. Read as a time, it is long before any log was written.
	emptySummary OlderFilesSummary = 1 << 58
)

// SummarizeOlderFiles summarizes files, which must be ordered oldest first. Empty files are indistinguishable, so they are
// not used for the checksums.
func SummarizeOlderFiles(files []*File) OlderFilesSummary {
	first := slices.IndexFunc(files, (*File).hasText)
	if first < 0 {
		return emptySummary
	}
	oldest, newest := files[first], files[lastIndex(files, (*File).hasText)]
	p := emptySummary | OlderFilesSummary(min(len(files), maxFileCount))<<(2*checksumBits) | checksum(oldest.Prefix())<<checksumBits | checksum(newest.Prefix())
	if oldest.compare(newest) < 0 { // compare orders files by the numbers in their names.
		p |= numbersRiseBit
	}
	return p
}

// CurrentOlderFiles returns the predecessors of the file that is now at path, or 0 if its directory cannot be listed.
func (d *DirCache) CurrentOlderFiles(path string) OlderFilesSummary {
	all, err := d.ListRotated(path)
	if err != nil {
		return 0
	}
	older, _, _ := OlderFilesSummary(0).SplitOlderNewer(all, nil, nil)
	return SummarizeOlderFiles(older)
}

// checksum returns a nonzero checksum of checksumBits bits. It is applied to File.Prefix, the first bytes of a file's
// decompressed text.
func checksum(text []byte) OlderFilesSummary {
	return max(1, OlderFilesSummary(crc32.ChecksumIEEE(text)>>(32-checksumBits)))
}

// HasChecksums reports whether p is a summary of files, as opposed to a time.
func (p OlderFilesSummary) HasChecksums() bool { return p/emptySummary == 1 }

func (p OlderFilesSummary) newestChecksum() OlderFilesSummary { return p % (1 << checksumBits) }

// matchesNewest reports whether f starts like the newest predecessor. If p is a time, it reports whether f is older
// than that.
func (p OlderFilesSummary) matchesNewest(f *File) bool {
	if p.HasChecksums() {
		return p != emptySummary && checksum(f.Prefix()) == p.newestChecksum()
	}
	return p == 0 || f.Info.ModTime().UnixNano() < int64(p)
}

func (p OlderFilesSummary) matchesOldest(f *File) bool {
	return p.HasChecksums() && p != emptySummary && checksum(f.Prefix()) == (p>>checksumBits).newestChecksum() // The shift moves the oldest file's checksum into the place of the newest's.
}

// Matches reports whether f starts like the oldest or the newest predecessor.
func (p OlderFilesSummary) Matches(f *File) bool { return p.matchesNewest(f) || p.matchesOldest(f) }

// matchesGrownNewest reports whether f is the newest predecessor with more lines appended. A slow writer may add some
// after the rotation.
func (p OlderFilesSummary) matchesGrownNewest(f *File) bool {
	end := 0
	for line := range bytes.Lines(f.Prefix()) {
		end += len(line)
		if checksum(f.Prefix()[:end]) == p.newestChecksum() {
			return true
		}
	}
	return false
}

// countOlder returns how many of files, which are ordered oldest first, are predecessors or older. A later file may
// have the same text as a predecessor, for example if a program logs the same few lines every day. The file count in p
// bounds the search, since the older files can only become fewer.
func (p OlderFilesSummary) countOlder(files []*File) int {
	limit := int(p>>(2*checksumBits)) & maxFileCount
	first := slices.IndexFunc(files, (*File).hasText)
	switch {
	case p == emptySummary || first < 0:
		return 0
	case limit == maxFileCount:
		limit = len(files)
	// The oldest predecessor is gone, so at least one fewer remains.
	case limit > 1 && !p.Matches(files[first]):
		limit--
	}
	candidates := files[:min(len(files), limit)]
	count := 1 + lastIndex(candidates, p.Matches)
	if !slices.ContainsFunc(candidates, p.matchesNewest) {
		count = max(count, 1+slices.IndexFunc(candidates, p.matchesGrownNewest))
	}
	if count == 0 { // Older files may have been put back.
		return 1 + lastIndex(files, p.Matches)
	}
	return count
}

func lastIndex(files []*File, pred func(*File) bool) int {
	i := len(files) - 1
	for i >= 0 && !pred(files[i]) {
		i--
	}
	return i
}

// lastWritten returns the most recently written file with a conventional rotated name, or nil. Its name shows how the
// log is rotated now. If the naming scheme has changed, only mtimes can tell which one is current.
func lastWritten(files []*File) (last *File) {
	for _, f := range files {
		// Usual marks a conventional name, such as app.log.1.
		if f.Usual && (last == nil || !f.Info.ModTime().Before(last.Info.ModTime())) {
			last = f
		}
	}
	return last
}

// SplitOlderNewer divides the rotated files of a log into those up to and including own, and those after it. Both lists
// are ordered oldest first. own is the file that the reader was reading, or nil if no rotated file has that text. p
// must summarize that file's predecessors. If p is a time, the optional wasRead may identify further older files.
// certain is false if the order is a guess.
func (p OlderFilesSummary) SplitOlderNewer(all []*File, own *File, wasRead func(*File) bool) (older, newer []*File, certain bool) {
	// Consider only the files that are named in the same way as own or, failing that, as the most recently written one.
	schemeExample := cmp.Or(own, lastWritten(all))
	if schemeExample == nil {
		return all, nil, true
	}
	files := slices.DeleteFunc(slices.Clone(all), func(f *File) bool { return f.namingScheme != schemeExample.namingScheme })
	ownIndex := slices.Index(files, own)
	numbersRise := schemeExample.dated || p.countersRise(files, ownIndex)
	certain = numbersRise || ownIndex != 0 || len(files) == 1 || !p.HasChecksums() || p == emptySummary || slices.ContainsFunc(all, p.Matches)
	if !numbersRise {
		slices.Reverse(files)
	}
	olderCount := slices.Index(files, own) + 1
	switch {
	case own == nil && p.HasChecksums():
		olderCount = p.countOlder(files)
	case own == nil:
		olderCount = 1 + lastIndex(files, func(f *File) bool { return p.Matches(f) || wasRead != nil && wasRead(f) })
	case lastIndex(files[:olderCount], p.matchesNewest) < 0: // The numbers may have wrapped around, as they do if they are the hour of the day.
		olderCount += 1 + lastIndex(files[olderCount:], p.matchesNewest)
	}
	return files[:olderCount], files[olderCount:], certain
}

// countersRise reports whether later files have higher counters, as with Log4j, rather than lower ones, as with
// logrotate. It checks on which side of the reader's file the predecessors are. If that file is missing (ownIndex < 0),
// it goes by the oldest predecessor.
func (p OlderFilesSummary) countersRise(files []*File, ownIndex int) bool {
	switch {
	case p.HasChecksums() && p&numbersRiseBit != 0:
		return true
	case ownIndex < 0:
		oldest := lastIndex(files, p.matchesOldest)
		return oldest >= 0 && slices.ContainsFunc(files[oldest+1:], (*File).hasText)
	case p == emptySummary:
		return slices.ContainsFunc(files[ownIndex+1:], (*File).hasText)
	}
	return !slices.ContainsFunc(files[ownIndex+1:], p.Matches) && slices.ContainsFunc(files[:ownIndex], p.Matches)
}

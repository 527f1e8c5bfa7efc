package logrotate

import (
	"bytes"
	"cmp"
	"hash/crc32"
	"slices"
)

// OlderFilesSummary identifies the predecessors of a followed file: the rotated files of its log that are older than it.
//
// To continue after a rotation, a reader must know which rotated files are newer than its own. The numbers in names
// such as app.log.1 and app.log.2 do not tell: a newer file has a lower number with logrotate, but a higher one with
// Log4j. Neither do mtimes, which compression and copying change. The reader therefore records a file's predecessors
// when it opens the file, and later recognizes them by their prefix, the first bytes of their decompressed text.
//
// The summary has to fit into one integer of the tap's position. From the most significant bit down, it holds:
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
	s := emptySummary | OlderFilesSummary(min(len(files), maxFileCount))<<(2*checksumBits) | checksum(oldest.Prefix())<<checksumBits | checksum(newest.Prefix())
	if oldest.compare(newest) < 0 { // compare orders files by the numbers in their names.
		s |= numbersRiseBit
	}
	return s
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

// checksum returns a nonzero checksum, checksumBits wide, of a file's prefix.
func checksum(text []byte) OlderFilesSummary {
	return max(1, OlderFilesSummary(crc32.ChecksumIEEE(text)>>(32-checksumBits)))
}

// HasChecksums reports whether s is a summary of files, as opposed to a time.
func (s OlderFilesSummary) HasChecksums() bool { return s/emptySummary == 1 }

// lowChecksumBits returns the lowest checksumBits bits of s. In a summary, they are the newest predecessor's checksum.
func (s OlderFilesSummary) lowChecksumBits() OlderFilesSummary { return s % (1 << checksumBits) }

// matchesNewest reports whether f starts like the newest predecessor. If s is a time, it reports whether f was last
// modified before that time.
func (s OlderFilesSummary) matchesNewest(f *File) bool {
	if s.HasChecksums() {
		return s != emptySummary && checksum(f.Prefix()) == s.lowChecksumBits()
	}
	return s == 0 || f.Info.ModTime().UnixNano() < int64(s)
}

func (s OlderFilesSummary) matchesOldest(f *File) bool {
	// The oldest predecessor's checksum is stored just above that of the newest.
	return s.HasChecksums() && s != emptySummary && checksum(f.Prefix()) == (s>>checksumBits).lowChecksumBits()
}

// Matches reports whether f starts like the oldest or the newest predecessor.
func (s OlderFilesSummary) Matches(f *File) bool { return s.matchesNewest(f) || s.matchesOldest(f) }

// matchesGrownNewest reports whether f is the newest predecessor with more lines appended. A slow writer may add some
// after the rotation.
func (s OlderFilesSummary) matchesGrownNewest(f *File) bool {
	end := 0
	for line := range bytes.Lines(f.Prefix()) {
		end += len(line)
		if checksum(f.Prefix()[:end]) == s.lowChecksumBits() {
			return true
		}
	}
	return false
}

// countOlder returns how many of files, which are ordered oldest first, are predecessors or older. A later file may
// have the same text as a predecessor, for example if a program logs the same few lines every day. To avoid matching
// such a file, the search covers only as many files as s has counted, since the older files can only become fewer.
func (s OlderFilesSummary) countOlder(files []*File) int {
	limit := int(s>>(2*checksumBits)) & maxFileCount
	first := slices.IndexFunc(files, (*File).hasText)
	switch {
	case s == emptySummary || first < 0:
		return 0
	case limit == maxFileCount:
		limit = len(files)
	// The oldest predecessor is gone, so at least one fewer remains.
	case limit > 1 && !s.Matches(files[first]):
		limit--
	}
	candidates := files[:min(len(files), limit)]
	count := 1 + lastIndex(candidates, s.Matches)
	if !slices.ContainsFunc(candidates, s.matchesNewest) {
		count = max(count, 1+slices.IndexFunc(candidates, s.matchesGrownNewest))
	}
	// No predecessor is among the candidates. Someone may have restored even older files, which now come before the
	// predecessors, so search all files.
	if count == 0 {
		return 1 + lastIndex(files, s.Matches)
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
		// Usual means that the file has a name that only a rotation would produce, such as app.log.1.
		if f.Usual && (last == nil || !f.Info.ModTime().Before(last.Info.ModTime())) {
			last = f
		}
	}
	return last
}

// SplitOlderNewer divides the rotated files of a log into those up to and including readerFile, and those after it.
// Both lists are ordered oldest first. certain is false if the order is a guess.
//
// readerFile is the file that the reader was reading before the rotation, or nil if it is not among the rotated files.
// s must summarize that file's predecessors. If s is a time, the optional wasRead may identify further older files.
func (s OlderFilesSummary) SplitOlderNewer(all []*File, readerFile *File, wasRead func(*File) bool) (older, newer []*File, certain bool) {
	// Consider only the files that are named in the same way as readerFile or, failing that, as the most recently written one.
	schemeExample := cmp.Or(readerFile, lastWritten(all))
	if schemeExample == nil {
		return all, nil, true
	}
	files := slices.DeleteFunc(slices.Clone(all), func(f *File) bool { return f.namingScheme != schemeExample.namingScheme })
	readerIndex := slices.Index(files, readerFile)
	// Names that contain a date always sort oldest first.
	numbersRise := schemeExample.dated || s.laterFilesHaveHigherNumbers(files, readerIndex)
	// The order is a guess if the reader's file has the lowest number among several, and had predecessors that are all gone.
	// Nothing then shows whether the other files are older or newer.
	certain = numbersRise || readerIndex != 0 || len(files) == 1 || !s.HasChecksums() || s == emptySummary || slices.ContainsFunc(all, s.Matches)
	if !numbersRise {
		slices.Reverse(files)
	}
	olderCount := slices.Index(files, readerFile) + 1
	switch {
	case readerFile == nil && s.HasChecksums():
		olderCount = s.countOlder(files)
	case readerFile == nil:
		olderCount = 1 + lastIndex(files, func(f *File) bool { return s.Matches(f) || wasRead != nil && wasRead(f) })
	// The numbers may have wrapped around, as they do if they are the hour of the day. The newest predecessor then sorts
	// after the reader's file, and all files up to that predecessor are older too.
	case lastIndex(files[:olderCount], s.matchesNewest) < 0:
		olderCount += 1 + lastIndex(files[olderCount:], s.matchesNewest)
	}
	return files[:olderCount], files[olderCount:], certain
}

// laterFilesHaveHigherNumbers reports whether the log is numbered as by Log4j, rather than as by logrotate. files are
// sorted by number. The function checks on which side of the reader's file the predecessors are. If that file is missing
// (readerIndex < 0), it checks whether any file with text follows the oldest predecessor.
func (s OlderFilesSummary) laterFilesHaveHigherNumbers(files []*File, readerIndex int) bool {
	switch {
	case s.HasChecksums() && s&numbersRiseBit != 0:
		return true
	case readerIndex < 0:
		oldest := lastIndex(files, s.matchesOldest)
		return oldest >= 0 && slices.ContainsFunc(files[oldest+1:], (*File).hasText)
	case s == emptySummary:
		return slices.ContainsFunc(files[readerIndex+1:], (*File).hasText)
	}
	return !slices.ContainsFunc(files[readerIndex+1:], s.Matches) && slices.ContainsFunc(files[:readerIndex], s.Matches)
}

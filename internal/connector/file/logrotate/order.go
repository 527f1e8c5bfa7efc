package logrotate

import (
	"bytes"
	"cmp"
	"hash/crc32"
	"slices"
)

// Predecessors tells the rotated files that came before a followed one. From its most significant bit on, it has noElders, whether their numbers
// rise, their count, and a checksum of the start of the oldest and of the newest. A place that was stored without them has a time instead,
// in ns since 1970. To the zero value all files are older.
type Predecessors int64

const (
	sumBits = 25
	// countMax is the greatest count, which stands for any higher one too.
	countMax = 1<<7 - 1

	rising Predecessors = 1 << 57
	// noElders has no checksum. As a time, it is long before any log was written.
	noElders Predecessors = 1 << 58
)

// PredecessorsOf remembers some files, of which the oldest comes first. An empty file is like any other, so it has no checksum.
func PredecessorsOf(files []*File) Predecessors {
	first := slices.IndexFunc(files, (*File).hasText)
	if first < 0 {
		return noElders
	}
	oldest, newest := files[first], files[lastIndex(files, (*File).hasText)]
	e := noElders | Predecessors(min(len(files), countMax))<<(2*sumBits) | checksum(oldest.Prefix())<<sumBits | checksum(newest.Prefix())
	if oldest.compare(newest) < 0 {
		e |= rising
	}
	return e
}

// CurrentPredecessors returns those of the file that has the name of a log.
func (d *DirCache) CurrentPredecessors(path string) Predecessors {
	all, err := d.ListRotated(path)
	if err != nil {
		return 0
	}
	older, _, _ := Predecessors(0).Split(all, nil, nil)
	return PredecessorsOf(older)
}

func checksum(text []byte) Predecessors {
	return max(1, Predecessors(crc32.ChecksumIEEE(text)>>(32-sumBits)))
}

// HasChecksums reports whether e has checksums, and not a time.
func (e Predecessors) HasChecksums() bool { return e/noElders == 1 }

func (e Predecessors) newest() Predecessors { return e % (1 << sumBits) }

func (e Predecessors) hasAsNewest(f *File) bool {
	if e.HasChecksums() {
		return e != noElders && checksum(f.Prefix()) == e.newest()
	}
	return e == 0 || f.Info.ModTime().UnixNano() < int64(e)
}

func (e Predecessors) hasAsOldest(f *File) bool {
	return e.HasChecksums() && e != noElders && checksum(f.Prefix()) == (e>>sumBits).newest()
}

// Matches reports whether a file begins as one of the elders.
func (e Predecessors) Matches(f *File) bool { return e.hasAsNewest(f) || e.hasAsOldest(f) }

// hasGrown reports whether a file is the newest elder with more lines. A slow writer may add some after the rotation.
func (e Predecessors) hasGrown(f *File) bool {
	end := 0
	for line := range bytes.Lines(f.Prefix()) {
		end += len(line)
		if checksum(f.Prefix()[:end]) == e.newest() {
			return true
		}
	}
	return false
}

// count returns how many files are the elders or older. A later file may have the text of an elder, as on quiet days. But older files
// only get fewer.
func (e Predecessors) count(files []*File) int {
	most := int(e>>(2*sumBits)) & countMax
	first := slices.IndexFunc(files, (*File).hasText)
	switch {
	case e == noElders || first < 0:
		return 0
	case most == countMax:
		most = len(files)
	case most > 1 && !e.Matches(files[first]):
		most--
	}
	within := files[:min(len(files), most)]
	count := 1 + lastIndex(within, e.Matches)
	if !slices.ContainsFunc(within, e.hasAsNewest) {
		count = max(count, 1+slices.IndexFunc(within, e.hasGrown))
	}
	if count == 0 { // Older files may have been put back.
		return 1 + lastIndex(files, e.Matches)
	}
	return count
}

func lastIndex(files []*File, is func(*File) bool) int {
	i := len(files) - 1
	for i >= 0 && !is(files[i]) {
		i--
	}
	return i
}

// lastWritten returns the usual file that shows how the log is rotated now, or nil. Only times tell that if the naming has changed.
func lastWritten(files []*File) (last *File) {
	for _, f := range files {
		if f.Usual && (last == nil || !f.Info.ModTime().Before(last.Info.ModTime())) {
			last = f
		}
	}
	return last
}

// Split divides the rotated files of a log into those up to own and those after it, each with the oldest first. e are the elders of own,
// which is nil if no rotated file has its text. Where e is a time, wasRead may know more older files. sure is false if the order is a guess.
func (e Predecessors) Split(all []*File, own *File, wasRead func(*File) bool) (older, newer []*File, sure bool) {
	like := cmp.Or(own, lastWritten(all))
	if like == nil {
		return all, nil, true
	}
	files := slices.DeleteFunc(slices.Clone(all), func(f *File) bool { return f.naming != like.naming })
	at := slices.Index(files, own)
	rises := like.dated || e.countsUp(files, at)
	sure = rises || at != 0 || len(files) == 1 || !e.HasChecksums() || e == noElders || slices.ContainsFunc(all, e.Matches)
	if !rises {
		slices.Reverse(files)
	}
	passed := slices.Index(files, own) + 1
	switch {
	case own == nil && e.HasChecksums():
		passed = e.count(files)
	case own == nil:
		passed = 1 + lastIndex(files, func(f *File) bool { return e.Matches(f) || wasRead != nil && wasRead(f) })
	case lastIndex(files[:passed], e.hasAsNewest) < 0: // The numbers may have begun anew, as hours do.
		passed += 1 + lastIndex(files[passed:], e.hasAsNewest)
	}
	return files[:passed], files[passed:], sure
}

// countsUp reports whether later files have higher counters, as with Log4j, or lower ones, as with logrotate. The elders show that by the
// side of their file on which they are. Without that file, the oldest shows it.
func (e Predecessors) countsUp(files []*File, own int) bool {
	switch {
	case e.HasChecksums() && e&rising != 0:
		return true
	case own < 0:
		oldest := lastIndex(files, e.hasAsOldest)
		return oldest >= 0 && slices.ContainsFunc(files[oldest+1:], (*File).hasText)
	case e == noElders:
		return slices.ContainsFunc(files[own+1:], (*File).hasText)
	}
	return !slices.ContainsFunc(files[own+1:], e.Matches) && slices.ContainsFunc(files[:own], e.Matches)
}

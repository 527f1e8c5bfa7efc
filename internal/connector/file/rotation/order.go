package rotation

import (
	"bytes"
	"cmp"
	"hash/crc32"
	"slices"
)

// Elders tells the rotated files that came before a followed one. From its most significant bit on, it has noElders, whether their numbers
// rise, their count, and a checksum of the start of the oldest and of the newest. A place that was stored without them has a time instead,
// in ns since 1970. To the zero value all files are older.
type Elders int64

const (
	sumBits = 25
	// countMax is the greatest count, which stands for any higher one too.
	countMax = 1<<7 - 1

	rising Elders = 1 << 57
	// noElders has no checksum. As a time, it is long before any log was written.
	noElders Elders = 1 << 58
)

// EldersOf remembers some files, of which the oldest comes first. An empty file is like any other, so it has no checksum.
func EldersOf(files []*File) Elders {
	first := slices.IndexFunc(files, (*File).hasText)
	if first < 0 {
		return noElders
	}
	oldest, newest := files[first], files[lastIndex(files, (*File).hasText)]
	e := noElders | Elders(min(len(files), countMax))<<(2*sumBits) | checksum(oldest.Text())<<sumBits | checksum(newest.Text())
	if oldest.compare(newest) < 0 {
		e |= rising
	}
	return e
}

// Elders returns those of the file that has the name of a log.
func (d *Dirs) Elders(path string) Elders {
	all, err := d.List(path)
	if err != nil {
		return 0
	}
	older, _, _ := Elders(0).Split(all, nil, nil)
	return EldersOf(older)
}

func checksum(text []byte) Elders { return max(1, Elders(crc32.ChecksumIEEE(text)>>(32-sumBits))) }

// Exact reports whether e has checksums, and not a time.
func (e Elders) Exact() bool { return e/noElders == 1 }

func (e Elders) newest() Elders { return e % (1 << sumBits) }

func (e Elders) hasAsNewest(f *File) bool {
	if e.Exact() {
		return e != noElders && checksum(f.Text()) == e.newest()
	}
	return e == 0 || f.Info.ModTime().UnixNano() < int64(e)
}

func (e Elders) hasAsOldest(f *File) bool {
	return e.Exact() && e != noElders && checksum(f.Text()) == (e>>sumBits).newest()
}

// Has reports whether a file begins as one of the elders.
func (e Elders) Has(f *File) bool { return e.hasAsNewest(f) || e.hasAsOldest(f) }

// hasGrown reports whether a file is the newest elder with more lines. A slow writer may add some after the rotation.
func (e Elders) hasGrown(f *File) bool {
	end := 0
	for line := range bytes.Lines(f.Text()) {
		end += len(line)
		if checksum(f.Text()[:end]) == e.newest() {
			return true
		}
	}
	return false
}

// count returns how many files are the elders or older. A later file may have the text of an elder, as on quiet days. But older files
// only get fewer.
func (e Elders) count(files []*File) int {
	most := int(e>>(2*sumBits)) & countMax
	first := slices.IndexFunc(files, (*File).hasText)
	switch {
	case e == noElders || first < 0:
		return 0
	case most == countMax:
		most = len(files)
	case most > 1 && !e.Has(files[first]):
		most--
	}
	within := files[:min(len(files), most)]
	count := 1 + lastIndex(within, e.Has)
	if !slices.ContainsFunc(within, e.hasAsNewest) {
		count = max(count, 1+slices.IndexFunc(within, e.hasGrown))
	}
	if count == 0 { // Older files may have been put back.
		return 1 + lastIndex(files, e.Has)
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
func (e Elders) Split(all []*File, own *File, wasRead func(*File) bool) (older, newer []*File, sure bool) {
	like := cmp.Or(own, lastWritten(all))
	if like == nil {
		return all, nil, true
	}
	files := slices.DeleteFunc(slices.Clone(all), func(f *File) bool { return f.naming != like.naming })
	at := slices.Index(files, own)
	rises := like.dated || e.countsUp(files, at)
	sure = rises || at != 0 || len(files) == 1 || !e.Exact() || e == noElders || slices.ContainsFunc(all, e.Has)
	if !rises {
		slices.Reverse(files)
	}
	passed := slices.Index(files, own) + 1
	switch {
	case own == nil && e.Exact():
		passed = e.count(files)
	case own == nil:
		passed = 1 + lastIndex(files, func(f *File) bool { return e.Has(f) || wasRead != nil && wasRead(f) })
	case lastIndex(files[:passed], e.hasAsNewest) < 0: // The numbers may have begun anew, as hours do.
		passed += 1 + lastIndex(files[passed:], e.hasAsNewest)
	}
	return files[:passed], files[passed:], sure
}

// countsUp reports whether later files have higher counters, as with Log4j, or lower ones, as with logrotate. The elders show that by the
// side of their file on which they are. Without that file, the oldest shows it.
func (e Elders) countsUp(files []*File, own int) bool {
	switch {
	case e.Exact() && e&rising != 0:
		return true
	case own < 0:
		oldest := lastIndex(files, e.hasAsOldest)
		return oldest >= 0 && slices.ContainsFunc(files[oldest+1:], (*File).hasText)
	case e == noElders:
		return slices.ContainsFunc(files[own+1:], (*File).hasText)
	}
	return !slices.ContainsFunc(files[own+1:], e.Has) && slices.ContainsFunc(files[:own], e.Has)
}

package rotation

import (
	"hash/crc32"
	"slices"
)

// Elders tells the rotated files that came before a followed one. It has a checksum of the start of the oldest and of the newest. A
// place that was stored without them has a time instead, in ns since 1970. To the zero value all files are older.
type Elders int64

const (
	elderBits = 29
	// noElders has no checksum. It is a time long before any log was written.
	noElders Elders = 1 << (2 * elderBits)
)

// EldersOf remembers some files, of which the oldest comes first. An empty file is like any other, so it does not count.
func EldersOf(files []*File) Elders {
	oldest := slices.IndexFunc(files, (*File).hasText)
	if oldest < 0 {
		return noElders
	}
	return noElders | files[oldest].checksum()<<elderBits | files[lastIndex(files, (*File).hasText)].checksum()
}

func (f *File) checksum() Elders {
	return max(1, Elders(crc32.ChecksumIEEE(f.Text())>>(32-elderBits)))
}

// Exact reports whether e has checksums, and not a time.
func (e Elders) Exact() bool { return e>>(2*elderBits) == 1 }

func (e Elders) hasAsNewest(f *File) bool {
	if e.Exact() {
		return e != noElders && f.checksum() == e%(1<<elderBits)
	}
	return e == 0 || f.Info.ModTime().UnixNano() < int64(e)
}

// Has reports whether a file is one of the elders.
func (e Elders) Has(f *File) bool { return e.hasAsNewest(f) || e.hasAsOldest(f) }

func (e Elders) hasAsOldest(f *File) bool {
	return e.Exact() && e != noElders && f.checksum() == (e-noElders)>>elderBits
}

func lastIndex(files []*File, is func(*File) bool) int {
	i := len(files) - 1
	for i >= 0 && !is(files[i]) {
		i--
	}
	return i
}

// Split divides the rotated files of a log into those up to own and those after it, each with the oldest first. e are the elders of own,
// which is nil if no rotated file has its text. Where e is a time, wasRead may know more older files. sure is false if the order is a guess.
func (e Elders) Split(all []*File, own *File, wasRead func(*File) bool) (older, newer []*File, sure bool) {
	files := slices.DeleteFunc(slices.Clone(all), func(f *File) bool { return own == nil && !f.Usual || own != nil && f.naming != own.naming })
	if len(files) == 0 {
		return all, nil, true
	}
	rises, sure := files[0].dated, true
	if !rises {
		rises, sure = e.countsUp(files, slices.Index(files, own))
	}
	if !rises {
		slices.Reverse(files)
	}
	passed := slices.Index(files, own) + 1
	switch {
	case own == nil:
		passed = 1 + lastIndex(files, func(f *File) bool { return e.Has(f) || !e.Exact() && wasRead != nil && wasRead(f) })
	case lastIndex(files[:passed], e.hasAsNewest) < 0: // The numbers may have begun anew, as hours do.
		passed += 1 + lastIndex(files[passed:], e.hasAsNewest)
	}
	return files[:passed], files[passed:], sure
}

// countsUp reports whether later files have higher counters, as with Log4j, or lower ones, as with logrotate. The elders show that by the
// side of their file on which they are. Without that file, the oldest shows it.
func (e Elders) countsUp(files []*File, own int) (rises, sure bool) {
	switch {
	case own < 0:
		oldest := lastIndex(files, e.hasAsOldest)
		return oldest >= 0 && slices.ContainsFunc(files[oldest+1:], (*File).hasText), true
	case e == noElders:
		return slices.ContainsFunc(files[own+1:], (*File).hasText), true
	case slices.ContainsFunc(files[own+1:], e.Has):
		return false, true
	}
	return slices.ContainsFunc(files[:own], e.Has), own > 0 || len(files) == 1 || !e.Exact()
}

// Package gctune adjusts the GOGC percentage of Go's garbage collector at run time, in two phases:
//
//  1. At startup, it skips the first few collections, which would slow down a short run.
//  2. Later, it keeps a large heap from doubling between collections. weir's heap is mostly byte buffers, such as
//     records and caches. These contain no pointers, so collecting more often costs little.
package gctune

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
)

const (
	// defaultGCPercent is Go's default for GOGC.
	defaultGCPercent = 100
	// minHeadroomBytes is how much a heap may always grow between two collections, unless that would more than double it.
	// It is about the size of the heap of a busy node that has no stateful role.
	minHeadroomBytes = 24 << 20
	// minGCPercent bounds how often a very large heap is collected.
	minGCPercent = 20
	// startupGCPercent delays the first collection until the heap has minHeadroomBytes. Go does not collect a heap below a
	// minimum size, which is 4 MiB at 100 percent and grows in proportion to the percentage.
	startupGCPercent = defaultGCPercent * minHeadroomBytes / (4 << 20)
)

var limitGrowthOnce sync.Once

// DelayFirstCycle lets the heap grow to minHeadroomBytes before the next collection, unless the percentage has been set
// by GOGC or by debug.SetGCPercent. Go would otherwise collect three times on the way, at about 4, 8 and 16 MiB, which
// takes a tenth of a short run. After the next collection, it calls LimitHeapGrowth.
func DelayFirstCycle() {
	if os.Getenv("GOGC") != "" {
		return
	}
	compareAndSetGCPercent(defaultGCPercent, startupGCPercent)
	runtime.AddCleanup(new(*byte), func(struct{}) { LimitHeapGrowth() }, struct{}{}) // The new object is unreachable, so its cleanup runs after the next collection.
}

// compareAndSetGCPercent sets the GC percentage to next if it is currently old.
func compareAndSetGCPercent(old, next uint64) {
	setting := []metrics.Sample{{Name: "/gc/gogc:percent"}}
	metrics.Read(setting)
	if setting[0].Value.Uint64() == old {
		debug.SetGCPercent(int(next))
	}
}

// LimitHeapGrowth recomputes the GC percentage after every collection, until the process exits. It does nothing if GOGC
// or a call of debug.SetGCPercent elsewhere has set another percentage.
func LimitHeapGrowth() {
	limitGrowthOnce.Do(func() {
		compareAndSetGCPercent(startupGCPercent, defaultGCPercent)
		adjustAfterCycle(defaultGCPercent)
	})
}

// adjustAfterCycle recomputes the GC percentage, and schedules itself to run again after the next collection. It stops
// for good if the percentage is not the expected one, because something else has then changed it.
func adjustAfterCycle(expected uint64) {
	samples := []metrics.Sample{{Name: "/gc/gogc:percent"}, {Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/total:bytes"}}
	metrics.Read(samples)
	if samples[0].Value.Uint64() != expected {
		return
	}
	next := targetGCPercent(samples[1].Value.Uint64(), samples[2].Value.Uint64())
	if next != expected {
		debug.SetGCPercent(int(next))
	}
	// The object is unreachable from the start, so its cleanup runs after the next collection.
	runtime.AddCleanup(new(*byte), adjustAfterCycle, next)
}

// targetGCPercent returns the percentage that lets the heap grow by as many bytes as a collection has to scan, and by
// at least minHeadroomBytes. Scanning is the main cost of a collection, so the cheaper collections are, the more often
// they run. The result is clamped between minGCPercent and defaultGCPercent.
func targetGCPercent(liveBytes, scannableBytes uint64) uint64 {
	return min(max(100*max(scannableBytes, minHeadroomBytes)/max(liveBytes, 1), minGCPercent), defaultGCPercent)
}

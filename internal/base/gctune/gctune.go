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
	"sync/atomic"
	"time"
)

const (
	// defaultGCPercent is Go's default for GOGC.
	defaultGCPercent = 100
	// Between two collections, a heap may grow by what the process allocates in targetCycleInterval, unless that would
	// more than double it. This headroom is at least idleHeadroomBytes, and at most busyHeadroomBytes, which is about the
	// heap of a busy node without a stateful role. A node that waits for its workers thus holds little garbage.
	targetCycleInterval = 100 * time.Millisecond
	idleHeadroomBytes   = 8 << 20
	busyHeadroomBytes   = 24 << 20
	// arrayHeadroomBytes replaces both after ExpectArrays.
	arrayHeadroomBytes = 96 << 20
	// smallHeapBytes is the size up to which a heap may always double. Collecting sooner would save little.
	smallHeapBytes = 32 << 20
	// minGCPercent bounds how often a very large heap is collected.
	minGCPercent = 20
	// startupGCPercent delays the first collection until the heap has busyHeadroomBytes. Go does not collect a heap below a
	// minimum size, which is 4 MiB at 100 percent and grows in proportion to the percentage.
	startupGCPercent = defaultGCPercent * busyHeadroomBytes / (4 << 20)
)

var (
	limitGrowthOnce sync.Once
	startedAt       = time.Now()
	hasArrays       atomic.Bool
)

// ExpectArrays lets the heap grow further between collections. A process that passes on bytes and arrays allocates so quickly that
// collections would otherwise take half of its time.
func ExpectArrays() { hasArrays.Store(true) }

// DelayFirstCycle lets the heap grow to busyHeadroomBytes before the next collection, unless the percentage has been set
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
		adjustAfterCycle(cycleSample{percent: defaultGCPercent, at: startedAt})
	})
}

// cycleSample is the state of the process after a collection.
type cycleSample struct {
	percent        uint64 // as this package has set it
	allocatedBytes uint64 // since the start
	at             time.Time
}

// adjustAfterCycle recomputes the GC percentage, and schedules itself to run again after the next collection. It stops
// for good if the percentage is not the previous one, because something else has then changed it.
func adjustAfterCycle(previous cycleSample) {
	samples := []metrics.Sample{
		{Name: "/gc/gogc:percent"}, {Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/total:bytes"}, {Name: "/gc/heap/allocs:bytes"},
	}
	metrics.Read(samples)
	if samples[0].Value.Uint64() != previous.percent {
		return
	}
	next := cycleSample{allocatedBytes: samples[3].Value.Uint64(), at: time.Now()}
	headroom := headroomFor(next.allocatedBytes-previous.allocatedBytes, next.at.Sub(previous.at))
	next.percent = targetGCPercent(samples[1].Value.Uint64(), samples[2].Value.Uint64(), headroom)
	if next.percent != previous.percent {
		debug.SetGCPercent(int(next.percent))
	}
	// The object is unreachable from the start, so its cleanup runs after the next collection.
	runtime.AddCleanup(new(*byte), adjustAfterCycle, next)
}

// headroomFor returns the headroom of a process that has allocated the given bytes in the elapsed time.
func headroomFor(allocatedBytes uint64, elapsed time.Duration) uint64 {
	if hasArrays.Load() {
		return arrayHeadroomBytes
	}
	perInterval := float64(allocatedBytes) * float64(targetCycleInterval) / float64(max(elapsed, 1))
	return uint64(min(max(perInterval, idleHeadroomBytes), busyHeadroomBytes))
}

// targetGCPercent returns the percentage that lets the heap grow by as many bytes as a collection has to scan, and by
// at least headroomBytes. Scanning is the main cost of a collection, so the cheaper collections are, the more often
// they run. The result is clamped between minGCPercent and defaultGCPercent.
func targetGCPercent(liveBytes, scannableBytes, headroomBytes uint64) uint64 {
	headroomBytes = max(headroomBytes, smallHeapBytes-min(liveBytes, smallHeapBytes))
	return min(max(100*max(scannableBytes, headroomBytes)/max(liveBytes, 1), minGCPercent), defaultGCPercent)
}

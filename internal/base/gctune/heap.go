// Package gctune tunes Go's collector. It spares a young process its first cycles, and keeps a heap that is mostly records, caches and
// filters from doubling. These have no pointers, so collecting more often costs little.
package gctune

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
)

const (
	// percentDefault is Go's own setting.
	percentDefault = 100
	// roomMin is how many bytes a heap above that size may always grow between two collections: as many as that of a busy node without state.
	roomMin = 24 << 20
	// percentMin bounds how often a very large heap is swept.
	percentMin = 20
	// percentYoung puts the next cycle at roomMin, since Go scales its smallest heap of 4 MiB by the setting.
	percentYoung = percentDefault * roomMin / (4 << 20)
)

var once sync.Once

// DelayFirstCycle lets the heap reach roomMin before the next cycle, unless another setting was chosen. The three cycles on the way there
// take a tenth of a short run. After that cycle it calls Tighten.
func DelayFirstCycle() {
	if os.Getenv("GOGC") != "" {
		return
	}
	replace(percentDefault, percentYoung)
	runtime.AddCleanup(new(*byte), func(struct{}) { LimitHeapGrowth() }, struct{}{})
}

// replace changes the setting if it is old.
func replace(old, next uint64) {
	setting := []metrics.Sample{{Name: "/gc/gogc:percent"}}
	metrics.Read(setting)
	if setting[0].Value.Uint64() == old {
		debug.SetGCPercent(int(next))
	}
}

// LimitHeapGrowth adjusts the collector after each of its cycles, for the rest of the process. It does nothing where GOGC or the program has
// chosen another setting.
func LimitHeapGrowth() {
	once.Do(func() {
		replace(percentYoung, percentDefault)
		adjust(percentDefault)
	})
}

// adjust replaces the setting last, and has itself called after the next cycle.
func adjust(last uint64) {
	samples := []metrics.Sample{{Name: "/gc/gogc:percent"}, {Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/total:bytes"}}
	metrics.Read(samples)
	if samples[0].Value.Uint64() != last {
		return
	}
	next := percent(samples[1].Value.Uint64(), samples[2].Value.Uint64())
	if next != last {
		debug.SetGCPercent(int(next))
	}
	runtime.AddCleanup(new(*byte), adjust, next)
}

// percent lets a heap grow by at least as many bytes as a cycle has to scan.
func percent(live, scanned uint64) uint64 {
	return min(max(100*max(scanned, roomMin)/max(live, 1), percentMin), percentDefault)
}

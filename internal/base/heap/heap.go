// Package heap keeps Go's collector from doubling a heap that is mostly caches and filters. These have no pointers, so collecting
// more often costs little.
package heap

import (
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
)

var once sync.Once

// Tighten adjusts the collector after each of its cycles, for the rest of the process. It does nothing where GOGC or the program has
// chosen another setting.
func Tighten() { once.Do(func() { adjust(percentDefault) }) }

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

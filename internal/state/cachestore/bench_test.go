package cachestore

import (
	"crypto/md5"
	"crypto/rand"
	"encoding/binary"
	"os"
	"regexp"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"weir/internal/responsecache"
)

// BenchmarkRemember looks up and stores b.N responses of 200 bytes, 256 at a time, and then reads them all back. On
// Linux it reports the peak memory of the process. To run it with ten million:
//
//	go test ./internal/state/cachestore -run '^$' -bench Remember -benchtime 10000000x -timeout 1h
func BenchmarkRemember(b *testing.B) {
	m := newTestCluster(b).start("a").cache("model", 1)
	for _, known := range []bool{false, true} {
		var next atomic.Int64
		var callers sync.WaitGroup
		for range 256 {
			callers.Go(func() {
				text := make([]byte, 200)
				for i := next.Add(1); i <= int64(b.N); i = next.Add(1) {
					key := responsecache.Key(md5.Sum(binary.AppendVarint(nil, i)))
					_, found, err := m.Recall(b.Context(), key)
					if err == nil && !found {
						rand.Read(text)
						_, err = m.Store(b.Context(), key, text)
					}
					if err != nil || found != known {
						b.Errorf("answer %d: found is %t, the error %v", i, found, err)
						break
					}
				}
			})
		}
		callers.Wait()
	}
	status, _ := os.ReadFile("/proc/self/status")
	peak := regexp.MustCompile(`VmHWM:\s*(\d+)`).FindSubmatch(status)
	if peak != nil {
		kib, _ := strconv.ParseFloat(string(peak[1]), 64)
		b.ReportMetric(kib/1024, "peak-MiB")
	}
}

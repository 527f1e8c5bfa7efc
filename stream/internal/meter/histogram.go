package meter

import (
	"math/bits"
	"time"

	"weir/stream/datapath"
)

// LatencyHistogram counts durations in logarithmic buckets. The upper bound of a bucket is at most 25% above its lower
// bound. The zero value is an empty histogram.
type LatencyHistogram struct {
	Counts [datapath.LatencyBuckets]uint64
}

func (h *LatencyHistogram) Observe(d time.Duration) {
	h.Counts[LatencyBucket(d)]++
}

// LatencyBucket returns the index of the bucket for d.
func LatencyBucket(d time.Duration) int {
	us := uint64(max(d, 0) / time.Microsecond)
	if us < 4 {
		return int(us)
	}
	exponent := bits.Len64(us) - 1
	// The highest set bit selects a group of four buckets, and the two bits below it select one of the four.
	return min(4*(exponent-1)+int(us>>(exponent-2)&3), datapath.LatencyBuckets-1)
}

// BucketMax returns the largest duration, in microseconds, that falls into bucket i.
func BucketMax(i int) uint64 {
	if i < 4 {
		return uint64(i)
	}
	exponent := i/4 + 1
	// Invert LatencyBucket: compute the lower bound of the next bucket, and subtract 1.
	return uint64(4+i%4+1)<<(exponent-2) - 1
}

// Quantile returns the q-quantile of a latency histogram in microseconds, rounded up to the upper bound of its bucket.
// It returns 0 for an empty histogram.
func Quantile(counts *[datapath.LatencyBuckets]uint64, q float64) uint64 {
	var total, cumulative uint64
	for _, n := range counts {
		total += n
	}
	for i, n := range counts {
		cumulative += n
		if n > 0 && float64(cumulative) >= q*float64(total) {
			return BucketMax(i)
		}
	}
	return 0
}

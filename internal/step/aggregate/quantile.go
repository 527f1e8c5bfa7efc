package aggregate

import (
	"math"
	"math/bits"
	"strconv"

	"github.com/DataDog/sketches-go/ddsketch/mapping"
)

// The state of a quantile is a DDSketch (Masson, Rim and Lee, 2019): a count for each bucket of a logarithmic scale. Buckets are never
// collapsed. Their numbers have the order of their values, and 0 has the bucket 0.
const (
	// bucketAccuracy is half the relative width of a bucket, so any two numbers in one are less than 1 % apart.
	bucketAccuracy = 0.0049
	// magnitudeMax and its inverse bound the size of the values.
	magnitudeMax = 1e300
	// bucketOfOne leaves room for the buckets down to 1 / magnitudeMax.
	bucketOfOne = 71_000
)

var buckets, _ = mapping.NewLogarithmicMapping(bucketAccuracy) // It accepts any accuracy between 0 and 1.

// bucketOf returns the bucket of a number, and whether it has one.
func bucketOf(d decimal) (int64, bool) {
	var f float64
	switch {
	case d.large == nil && d.small == 0:
		return 0, true
	case d.large == nil && d.scale < len(powers):
		f = float64(d.small) / float64(powers[d.scale])
	default:
		f, _ = strconv.ParseFloat(string(d.append(nil)), 64) // Out of range, it is 0 or infinite.
	}
	size := math.Abs(f)
	if size < 1/magnitudeMax || size > magnitudeMax {
		return 0, false
	}
	bucket := int64(buckets.Index(size) + bucketOfOne)
	if f < 0 {
		return -bucket, true
	}
	return bucket, true
}

// appendQuantile appends the least value that a share q of the n values does not exceed, as percentile_disc does in SQL.
func appendQuantile(dst []byte, sketch []element, n int64, q decimal) []byte {
	high, low := bits.Mul64(uint64(n), uint64(q.small))
	place, remainder := bits.Div64(high, low, uint64(powers[q.scale]))
	if remainder > 0 {
		place++
	}
	for len(sketch) > 1 && place > uint64(sketch[0].size) {
		place -= uint64(sketch[0].size)
		sketch = sketch[1:]
	}
	return appendBucket(dst, sketch[0].at)
}

// appendBucket appends the number with the fewest digits in a bucket. So round values come out as they went in, and the last bits of
// math.Exp, which differ between processors, do not show.
func appendBucket(dst []byte, bucket int64) []byte {
	if bucket == 0 {
		return append(dst, '0')
	}
	if bucket < 0 {
		dst, bucket = append(dst, '-'), -bucket
	}
	const digitsEnough = 4
	index := int(bucket - bucketOfOne)
	middle := buckets.Value(index)
	var buffer [16]byte
	for digits := 2; ; digits++ { // A bucket has at most one number of two digits, or fewer.
		f, _ := strconv.ParseFloat(string(strconv.AppendFloat(buffer[:0], middle, 'e', digits-1, 64)), 64)
		if digits == digitsEnough || buckets.Index(f) == index {
			return appendFloat(dst, f)
		}
	}
}

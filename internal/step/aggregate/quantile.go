package aggregate

import (
	"math"
	"math/bits"
	"strconv"

	"github.com/DataDog/sketches-go/ddsketch/mapping"
)

// The state of a quantile is a DDSketch (Masson, Rim and Lee, 2019): a histogram with logarithmically sized buckets.
// Buckets are never collapsed. Bucket numbers are ordered like the values in them, and the value 0 has bucket 0.
const (
	// bucketAccuracy is half the relative width of a bucket, so two numbers in one bucket differ by less than 1%.
	bucketAccuracy = 0.0049
	// maxMagnitude and its reciprocal bound the absolute value of non-zero inputs.
	maxMagnitude = 1e300
	// bucketOfOne is the bucket of the value 1. It is large enough that the bucket of 1 / maxMagnitude is positive.
	bucketOfOne = 71_000
)

var bucketMapping, _ = mapping.NewLogarithmicMapping(bucketAccuracy) // cannot fail for an accuracy between 0 and 1

// bucketOf returns the bucket of a number. It reports false if the magnitude is out of range. The number is a
// coefficient divided by 10^d.scale, and the coefficient is d.large or, if that is nil, d.small.
func bucketOf(d decimal) (int64, bool) {
	var f float64
	switch {
	case d.large == nil && d.small == 0:
		return 0, true
	case d.large == nil && d.scale < len(powersOfTen):
		f = float64(d.small) / float64(powersOfTen[d.scale])
	default:
		f, _ = strconv.ParseFloat(string(d.appendCanonical(nil)), 64) // yields 0 or infinity if out of range
	}
	magnitude := math.Abs(f)
	if magnitude < 1/maxMagnitude || magnitude > maxMagnitude {
		return 0, false
	}
	bucket := int64(bucketMapping.Index(magnitude) + bucketOfOne)
	if f < 0 {
		return -bucket, true
	}
	return bucket, true
}

// appendQuantile appends the smallest value that is greater than or equal to a fraction q of the n values in the
// sketch, like percentile_disc in SQL. sketch lists the non-empty buckets in ascending order. Its element type also
// serves other aggregates: here, the field ref is the bucket's number, and size is how many values the bucket has.
func appendQuantile(dst []byte, sketch []listElement, n int64, q decimal) []byte {
	// rank is n*q, rounded up. The decimal q equals q.small / 10^q.scale.
	high, low := bits.Mul64(uint64(n), uint64(q.small))
	rank, remainder := bits.Div64(high, low, uint64(powersOfTen[q.scale]))
	if remainder > 0 {
		rank++
	}
	for len(sketch) > 1 && rank > uint64(sketch[0].size) {
		rank -= uint64(sketch[0].size)
		sketch = sketch[1:]
	}
	return appendBucketValue(dst, sketch[0].ref)
}

// appendBucketValue appends the number with the fewest digits in a bucket. Round inputs are therefore reproduced
// exactly, and the low bits of math.Exp, which differ between processors, do not affect the output.
func appendBucketValue(dst []byte, bucket int64) []byte {
	if bucket == 0 {
		return append(dst, '0')
	}
	if bucket < 0 {
		dst, bucket = append(dst, '-'), -bucket
	}
	const maxSignificantDigits = 4
	index := int(bucket - bucketOfOne)
	middle := bucketMapping.Value(index)
	var buffer [16]byte
	for digits := 2; ; digits++ { // A bucket contains at most one number with two digits or fewer.
		f, _ := strconv.ParseFloat(string(strconv.AppendFloat(buffer[:0], middle, 'e', digits-1, 64)), 64)
		if digits == maxSignificantDigits || bucketMapping.Index(f) == index {
			return appendFloat(dst, f)
		}
	}
}

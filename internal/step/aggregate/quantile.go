package aggregate

import (
	"math"
	"math/bits"
	"strconv"

	"github.com/DataDog/sketches-go/ddsketch/mapping"
)

// An aggregate estimates a quantile, such as the median, with a DDSketch (Masson, Rim and Lee, 2019): a histogram with
// logarithmically sized buckets. Unlike in the paper, buckets are never merged to limit their count. Bucket numbers are
// ordered like the values in them: positive values have positive bucket numbers, negative values have negative ones, and
// the value 0 has bucket 0.
const (
	// bucketAccuracy is half the relative width of a bucket, so two numbers in one bucket differ by less than 1%.
	bucketAccuracy = 0.0049
	// maxMagnitude and its reciprocal bound the absolute value of non-zero inputs.
	maxMagnitude = 1e300
	// bucketOfOne is the bucket of the value 1. It is large enough that even the smallest positive input, 1 / maxMagnitude,
	// has a positive bucket number.
	bucketOfOne = 71_000
)

var bucketMapping, _ = mapping.NewLogarithmicMapping(bucketAccuracy) // cannot fail for an accuracy between 0 and 1

// bucketOf returns the bucket of the number d. It reports false if the magnitude is out of range. A decimal is an integer
// divided by 10^d.scale. That integer is the big.Int d.large or, if that is nil, the int64 d.small.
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
// sketch, like percentile_disc in SQL. sketch lists the non-empty buckets in ascending order. A listElement is a pair of
// integers that several aggregate functions use. Here, ref is the bucket's number, and size is how many values it has.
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

// appendBucketValue appends the number that represents a bucket, which is the one in it with the fewest significant
// digits. A round number such as 250 therefore comes out as it went in. The rounding also hides the low bits of the
// bucket's midpoint, which is computed with math.Exp and differs between processors.
func appendBucketValue(dst []byte, bucket int64) []byte {
	if bucket == 0 {
		return append(dst, '0')
	}
	if bucket < 0 {
		dst, bucket = append(dst, '-'), -bucket
	}
	const maxSignificantDigits = 4
	index := int(bucket - bucketOfOne)
	midpoint := bucketMapping.Value(index)
	var buffer [16]byte
	// Round the midpoint to more and more digits, until the result lies in the bucket. There is no need to try one digit,
	// because a bucket is too narrow to contain two numbers of up to two digits.
	for digits := 2; ; digits++ {
		f, _ := strconv.ParseFloat(string(strconv.AppendFloat(buffer[:0], midpoint, 'e', digits-1, 64)), 64)
		if digits == maxSignificantDigits || bucketMapping.Index(f) == index {
			return appendFloat(dst, f)
		}
	}
}

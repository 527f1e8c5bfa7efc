package aggregate

import (
	"cmp"
	"math"
	"math/big"
	"math/bits"
	"slices"
	"strconv"
	"sync"
)

const (
	// maxDigits limits the size of an input number. Written without an exponent, it may have this many digits before its
	// decimal point, and this many after it. That is enough for every float64, but rejects a number such as 1e999999999,
	// whose exact sum with 1 would take a gigabyte.
	maxDigits = 400
	// maxSumDigits limits the digits of a sum before its decimal point. The count of summands is an int64, and so below
	// 10^19. A sum therefore has at most 19 digits more than its largest summand.
	maxSumDigits = maxDigits + 19
	// maxExponent is the value at which a parsed exponent saturates, so that arithmetic on it cannot overflow. No line is
	// long enough for the digits of a number to make up for an exponent of this size.
	maxExponent = 1 << 40
)

// decimal is the exact number coefficient / 10^scale. Floating-point sums depend on the order of their operands, so
// aggregates use decimals to get the same result however the input was divided.
//
// The coefficient is in large or, if large is nil, in small.
type decimal struct {
	small int64
	large *big.Int
	scale int // from 0 to maxDigits
}

var powersOfTen = [...]int64{1, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15, 1e16, 1e17, 1e18}

// bigPowersOfTen returns 10^0 through 10^maxSumDigits. Callers must not modify them.
var bigPowersOfTen = sync.OnceValue(func() []*big.Int {
	p := []*big.Int{big.NewInt(1)}
	for i := range maxSumDigits {
		p = append(p, new(big.Int).Mul(p[i], big.NewInt(10)))
	}
	return p
})

// parseDecimal parses a JSON number with at most maxIntegerDigits digits before its point, and maxDigits after it.
func parseDecimal(text []byte, maxIntegerDigits int) (decimal, bool) {
	s, sign := text, int64(1)
	if len(s) > 0 && s[0] == '-' {
		s, sign = s[1:], -1
	}
	n, i := int64(0), 0
	for ; i < len(s) && s[i]-'0' <= 9; i++ {
		n = n*10 + int64(s[i]-'0')
	}
	digits, scale := i, 0
	if i < len(s) && s[i] == '.' {
		for i++; i < len(s) && s[i]-'0' <= 9; i++ {
			n, scale = n*10+int64(s[i]-'0'), scale+1
		}
	}
	if digits += scale; i < len(s) || digits == 0 || digits >= len(powersOfTen) {
		return parseLargeDecimal(text, maxIntegerDigits)
	}
	return decimal{small: sign * n, scale: scale}, true
}

func parseInteger(text []byte) (int64, bool) {
	d, ok := parseDecimal(text, len(powersOfTen))
	return d.small, ok && d.large == nil && d.scale == 0
}

// parseLargeDecimal is the slow path of parseDecimal, for exponents and for numbers that may overflow an int64.
func parseLargeDecimal(text []byte, maxIntegerDigits int) (decimal, bool) {
	digits, point, negative, ok := splitNumber(make([]byte, 0, 64), text)
	if !ok || len(digits) == 0 {
		return decimal{}, ok
	}
	scale := int64(len(digits)) - point
	if point > int64(maxIntegerDigits) || scale > maxDigits {
		return decimal{}, false
	}
	n, _ := new(big.Int).SetString(string(digits), 10)
	if scale < 0 {
		n, scale = n.Mul(n, bigPowersOfTen()[-scale]), 0
	}
	if negative {
		n.Neg(n)
	}
	if n.IsInt64() {
		return decimal{small: n.Int64(), scale: int(scale)}, true
	}
	return decimal{large: n, scale: int(scale)}, true
}

// splitNumber parses a JSON number into the form 0.digits × 10^point. For example, 12.50 has the digits "125", and point
// is 2. The digits are built in buffer, and have no leading or trailing zeros.
func splitNumber(buffer, text []byte) (digits []byte, point int64, negative, ok bool) {
	if negative = len(text) > 0 && text[0] == '-'; negative {
		text = text[1:]
	}
	digits, integerDigits := buffer[:0], -1
	for i, c := range text {
		if c-'0' <= 9 {
			digits = append(digits, c)
		} else if c == '.' && integerDigits < 0 {
			integerDigits = i
		} else {
			exponent, err := strconv.ParseInt(string(text[i+1:]), 10, 64)
			if c|0x20 != 'e' || err != nil && exponent == 0 { // on overflow, ParseInt returns the nearest int64
				return nil, 0, false, false
			}
			point = min(max(exponent, -maxExponent), maxExponent)
			break
		}
	}
	if integerDigits < 0 {
		integerDigits = len(digits)
	}
	ok = len(digits) > 0
	for len(digits) > 0 && digits[0] == '0' {
		digits = digits[1:]
		integerDigits--
	}
	for len(digits) > 0 && digits[len(digits)-1] == '0' {
		digits = digits[:len(digits)-1]
	}
	return digits, point + int64(integerDigits), negative, ok
}

// appendCanonical appends the canonical form of d: no exponent, no trailing zeros in the fraction, and no negative
// zero.
func (d decimal) appendCanonical(dst []byte) []byte {
	start := len(dst)
	if d.large != nil {
		dst = d.large.Append(dst, 10)
	} else {
		dst = strconv.AppendInt(dst, d.small, 10)
	}
	if d.scale == 0 || dst[start] == '0' {
		return dst
	}
	if dst[start] == '-' {
		start++
	}
	scale := d.scale
	for ; scale > 0 && dst[len(dst)-1] == '0'; scale-- {
		dst = dst[:len(dst)-1]
	}
	if scale == 0 {
		return dst
	}
	for len(dst)-start <= scale {
		dst = slices.Insert(dst, start, '0')
	}
	point := len(dst) - scale
	dst = append(dst[:point+1], dst[point:]...)
	dst[point] = '.'
	return dst
}

// smallAtScale returns the coefficient of d at the given scale, and whether it fits in an int64. scale must be at least
// d.scale.
func (d decimal) smallAtScale(scale int) (int64, bool) {
	shift := scale - d.scale
	if shift == 0 || d.large != nil || shift >= len(powersOfTen) {
		return d.small, shift == 0 && d.large == nil
	}
	high, low := bits.Mul64(uint64(max(d.small, -d.small)), uint64(powersOfTen[shift]))
	return d.small * powersOfTen[shift], high == 0 && low <= math.MaxInt64
}

// calculator does decimal arithmetic. It holds reusable big.Ints for values that overflow an int64.
type calculator struct {
	x, y, fromSmall big.Int // x and y hold operands and results; fromSmall holds a decimal.small as a big.Int
}

// largeAtScale returns the coefficient of d at the given scale, which must be at least d.scale. It may store the result
// in z.
func (c *calculator) largeAtScale(z *big.Int, d decimal, scale int) *big.Int {
	n := d.large
	if n == nil {
		n = c.fromSmall.SetInt64(d.small)
	} else if scale == d.scale {
		return n
	}
	return z.Mul(n, bigPowersOfTen()[scale-d.scale])
}

// add returns a + b. The result is valid until the next use of c.
func (c *calculator) add(a, b decimal) decimal {
	scale := max(a.scale, b.scale)
	x, xFits := a.smallAtScale(scale)
	y, yFits := b.smallAtScale(scale)
	if z := x + y; xFits && yFits && (z > x) == (y > 0) { // The last condition is false if the addition overflowed.
		return decimal{small: z, scale: scale}
	}
	return decimal{large: c.x.Add(c.largeAtScale(&c.x, a, scale), c.largeAtScale(&c.y, b, scale)), scale: scale}
}

func (c *calculator) compare(a, b decimal) int {
	scale := max(a.scale, b.scale)
	x, xFits := a.smallAtScale(scale)
	y, yFits := b.smallAtScale(scale)
	if xFits && yFits {
		return cmp.Compare(x, y)
	}
	return c.largeAtScale(&c.x, a, scale).Cmp(c.largeAtScale(&c.y, b, scale))
}

// appendMean appends total / n, rounded once to the 53 bits of a float64, in the shortest form that round-trips.
func (c *calculator) appendMean(dst []byte, total decimal, n int64) []byte {
	const maxExactInt = 1 << 53 // float64 represents all integers up to here, and divides them with correct rounding
	divisor, fits := decimal{small: n}.smallAtScale(total.scale)
	f := float64(total.small) / float64(divisor)
	if !fits || divisor > maxExactInt || total.large != nil || total.small > maxExactInt || total.small < -maxExactInt {
		var x, y, quotient big.Float
		x.SetInt(c.largeAtScale(&c.x, total, total.scale))
		y.SetInt(c.largeAtScale(&c.y, decimal{small: n}, total.scale))
		var accuracy big.Accuracy
		if f, accuracy = quotient.SetPrec(53).Quo(&x, &y).Float64(); accuracy != big.Exact { // beyond the range of float64
			return quotient.Append(dst, 'e', -1)
		}
	}
	return appendFloat(dst, f)
}

// appendFloat appends a number as jq prints it.
func appendFloat(dst []byte, f float64) []byte {
	if magnitude := math.Abs(f); magnitude != 0 && (magnitude < 1e-6 || magnitude >= 1e21) {
		return strconv.AppendFloat(dst, f, 'e', -1, 64)
	}
	return strconv.AppendFloat(dst, f, 'f', -1, 64)
}

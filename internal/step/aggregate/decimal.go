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
	// digitsMax is the most digits that a number may have before its point, and the most after it, when it is written
	// without an exponent. Every float64 fits, and 1e999999999 + 1 does not take a gigabyte.
	digitsMax = 400
	// sumDigitsMax is the most digits of a sum before its point: a count has 19.
	sumDigitsMax = digitsMax + 19
	// exponentMax is where a written exponent saturates. It is beyond the length of any line.
	exponentMax = 1 << 40
)

// decimal is the exact number coefficient / 10^scale. The coefficient is large, or small if large is nil.
type decimal struct {
	small int64
	large *big.Int
	scale int // from 0 to digitsMax
}

var powers = [...]int64{1, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15, 1e16, 1e17, 1e18}

// largePowers returns the powers of ten. Nobody changes them.
var largePowers = sync.OnceValue(func() []*big.Int {
	p := []*big.Int{big.NewInt(1)}
	for i := range sumDigitsMax {
		p = append(p, new(big.Int).Mul(p[i], big.NewInt(10)))
	}
	return p
})

// parseDecimal reads a JSON number with at most wholeDigitsMax digits before its point, and digitsMax after it.
func parseDecimal(text []byte, wholeDigitsMax int) (decimal, bool) {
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
	if digits += scale; i < len(s) || digits == 0 || digits >= len(powers) {
		return parseLarge(text, wholeDigitsMax)
	}
	return decimal{small: sign * n, scale: scale}, true
}

func parseInteger(text []byte) (int64, bool) {
	d, ok := parseDecimal(text, len(powers))
	return d.small, ok && d.large == nil && d.scale == 0
}

func parseLarge(text []byte, wholeDigitsMax int) (decimal, bool) {
	digits, point, negative, ok := splitNumber(make([]byte, 0, 64), text)
	if !ok || len(digits) == 0 {
		return decimal{}, ok
	}
	scale := int64(len(digits)) - point
	if point > int64(wholeDigitsMax) || scale > digitsMax {
		return decimal{}, false
	}
	n, _ := new(big.Int).SetString(string(digits), 10)
	if scale < 0 {
		n, scale = n.Mul(n, largePowers()[-scale]), 0
	}
	if negative {
		n.Neg(n)
	}
	if n.IsInt64() {
		return decimal{small: n.Int64(), scale: int(scale)}, true
	}
	return decimal{large: n, scale: int(scale)}, true
}

// splitNumber reads a JSON number as 0.digits × 10^point. The digits, which it builds in buffer, have no zero at either end.
func splitNumber(buffer, text []byte) (digits []byte, point int64, negative, ok bool) {
	if negative = len(text) > 0 && text[0] == '-'; negative {
		text = text[1:]
	}
	digits, whole := buffer[:0], -1
	for i, c := range text {
		if c-'0' <= 9 {
			digits = append(digits, c)
		} else if c == '.' && whole < 0 {
			whole = i
		} else {
			exponent, err := strconv.ParseInt(string(text[i+1:]), 10, 64)
			if c|0x20 != 'e' || err != nil && exponent == 0 { // out of range, it is the nearest int64
				return nil, 0, false, false
			}
			point = min(max(exponent, -exponentMax), exponentMax)
			break
		}
	}
	if whole < 0 {
		whole = len(digits)
	}
	ok = len(digits) > 0
	for len(digits) > 0 && digits[0] == '0' {
		digits = digits[1:]
		whole--
	}
	for len(digits) > 0 && digits[len(digits)-1] == '0' {
		digits = digits[:len(digits)-1]
	}
	return digits, point + int64(whole), negative, ok
}

// append appends the one spelling of d: no exponent, no zero at the end of a fraction, no minus before 0.
func (d decimal) append(dst []byte) []byte {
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

// smallAt returns the coefficient of d at a scale that is not below its own, if that fits.
func (d decimal) smallAt(scale int) (int64, bool) {
	shift := scale - d.scale
	if shift == 0 || d.large != nil || shift >= len(powers) {
		return d.small, shift == 0 && d.large == nil
	}
	high, low := bits.Mul64(uint64(max(d.small, -d.small)), uint64(powers[shift]))
	return d.small * powers[shift], high == 0 && low <= math.MaxInt64
}

// calculator has the memory for arithmetic beyond int64.
type calculator struct {
	x, y, small big.Int
}

// largeAt returns the coefficient of d at a scale that is not below its own. It may use z for that.
func (c *calculator) largeAt(z *big.Int, d decimal, scale int) *big.Int {
	n := d.large
	if n == nil {
		n = c.small.SetInt64(d.small)
	} else if scale == d.scale {
		return n
	}
	return z.Mul(n, largePowers()[scale-d.scale])
}

// add returns a + b, which is valid until the next use of c.
func (c *calculator) add(a, b decimal) decimal {
	scale := max(a.scale, b.scale)
	x, xFits := a.smallAt(scale)
	y, yFits := b.smallAt(scale)
	if z := x + y; xFits && yFits && (z > x) == (y > 0) {
		return decimal{small: z, scale: scale}
	}
	return decimal{large: c.x.Add(c.largeAt(&c.x, a, scale), c.largeAt(&c.y, b, scale)), scale: scale}
}

func (c *calculator) compare(a, b decimal) int {
	scale := max(a.scale, b.scale)
	x, xFits := a.smallAt(scale)
	y, yFits := b.smallAt(scale)
	if xFits && yFits {
		return cmp.Compare(x, y)
	}
	return c.largeAt(&c.x, a, scale).Cmp(c.largeAt(&c.y, b, scale))
}

// appendMean appends total / n, rounded once to the 53 bits of a float64, in the fewest digits that identify it.
func (c *calculator) appendMean(dst []byte, total decimal, n int64) []byte {
	const exactMax = 1 << 53 // a float64 has every integer up to here, and its division rounds correctly
	divisor, fits := decimal{small: n}.smallAt(total.scale)
	f := float64(total.small) / float64(divisor)
	if !fits || divisor > exactMax || total.large != nil || total.small > exactMax || total.small < -exactMax {
		var x, y, quotient big.Float
		x.SetInt(c.largeAt(&c.x, total, total.scale))
		y.SetInt(c.largeAt(&c.y, decimal{small: n}, total.scale))
		var accuracy big.Accuracy
		if f, accuracy = quotient.SetPrec(53).Quo(&x, &y).Float64(); accuracy != big.Exact { // beyond the range of float64
			return quotient.Append(dst, 'e', -1)
		}
	}
	return appendFloat(dst, f)
}

// appendFloat appends a number as jq prints it.
func appendFloat(dst []byte, f float64) []byte {
	if size := math.Abs(f); size != 0 && (size < 1e-6 || size >= 1e21) {
		return strconv.AppendFloat(dst, f, 'e', -1, 64)
	}
	return strconv.AppendFloat(dst, f, 'f', -1, 64)
}

package coltype

// This file helps a Parquet sink infer a column type that preserves all digits of the JSON numbers in a field. It does
// no I/O.

import (
	"bytes"
	"math"
	"strconv"
)

// minFullPrecisionDouble is roughly the magnitude below which doubles become subnormal and hold fewer digits.
const minFullPrecisionDouble = 1e-300

// losesDigits reports whether f, the double nearest to a JSON number, would be read back as a different number.
//
// There is one exception. Some programs print doubles with C's %.17g, which turns 0.1 into 0.10000000000000001. If the
// number is not an integer and has exactly those 17 digits of f, it came from that very double, and nothing is lost.
func losesDigits(number []byte, f float64) bool {
	// DoublePrecision is 15, the number of significant digits that a double always preserves. A shorter number is safe.
	if len(number) <= DoublePrecision && math.Abs(f) > minFullPrecisionDouble && !math.IsInf(f, 0) {
		return false
	}
	var inputBuf, outputBuf, formatBuf [32]byte
	digits := appendSignificantDigits(inputBuf[:0], number)
	matchesAtPrecision := func(precision int) bool {
		return bytes.Equal(digits, appendSignificantDigits(outputBuf[:0], strconv.AppendFloat(formatBuf[:0], f, 'e', precision, 64)))
	}
	// Precision -1 gives the shortest form that identifies f, and 16 gives the 17 digits of %.17g.
	return !matchesAtPrecision(-1) && !(f != math.Trunc(f) && matchesAtPrecision(16))
}

// realKeepsDigits reports whether a JSON number is a usual spelling of f, the 32-bit value nearest to it. Programs print
// such a value either in its shortest form, as 0.1, or as a double, as 0.10000000149011612.
func realKeepsDigits(number []byte, f float64) bool {
	written, _ := strconv.ParseFloat(string(number), 64)
	shortest, _ := strconv.ParseFloat(strconv.FormatFloat(f, 'e', -1, 32), 64)
	return (written == shortest || written == f) && !losesDigits(number, written)
}

// appendSignificantDigits appends the digits of a number's mantissa, without leading and trailing zeros.
func appendSignificantDigits(dst, number []byte) []byte {
	for _, c := range number {
		if c == 'e' || c == 'E' {
			break
		}
		if c > '0' && c <= '9' || c == '0' && len(dst) > 0 {
			dst = append(dst, c)
		}
	}
	return bytes.TrimRight(dst, "0")
}

// numberStats summarizes the numbers that were observed in a field.
type numberStats struct {
	exceedsDouble  bool // a double would change at least one of them
	integerDigits  int  // the most digits before the decimal point
	fractionDigits int  // the most digits after the decimal point
}

func (n *numberStats) observe(number []byte) {
	f, _ := strconv.ParseFloat(string(number), 64) // On overflow, f is infinite.
	n.exceedsDouble = n.exceedsDouble || losesDigits(number, f)
	exponent := int64(0)
	if i := bytes.IndexAny(number, "eE"); i >= 0 {
		exponent, _ = strconv.ParseInt(string(number[i+1:]), 10, 16) // On overflow, the result is clamped.
		number = number[:i]
	}
	integer, fraction, _ := bytes.Cut(number, []byte("."))
	n.integerDigits = max(n.integerDigits, len(bytes.TrimLeft(integer, "-0"))+int(exponent))
	n.fractionDigits = max(n.fractionDigits, len(fraction)-int(exponent))
}

func (n *numberStats) include(other numberStats) {
	n.integerDigits, n.fractionDigits = max(n.integerDigits, other.integerDigits), max(n.fractionDigits, other.fractionDigits)
}

// decimalType returns a decimal of that precision with the scale of the numbers, or nil if they need more digits.
func (n numberStats) decimalType(precision int) *Field {
	if n.integerDigits+n.fractionDigits > precision {
		return nil
	}
	return &Field{Kind: KindDecimal, Precision: precision, Scale: n.fractionDigits}
}

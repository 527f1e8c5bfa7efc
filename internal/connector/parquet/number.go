package parquet

// This file is pure: which type keeps all digits of a number.

import (
	"bytes"
	"math"
	"strconv"
)

// normalMin is about where doubles begin to have fewer digits.
const normalMin = 1e-300

// rounds reports whether f, the double nearest to a number, is read back as another number. A fraction that C has printed of f with
// %.17g is f itself.
func rounds(number []byte, f float64) bool {
	if len(number) <= precisionOfDouble && math.Abs(f) > normalMin && !math.IsInf(f, 0) {
		return false
	}
	var written, kept, shortest [32]byte
	digits := significant(written[:0], number)
	gives := func(precision int) bool {
		return bytes.Equal(digits, significant(kept[:0], strconv.AppendFloat(shortest[:0], f, 'e', precision, 64)))
	}
	return !gives(-1) && !(f != math.Trunc(f) && gives(16))
}

// significant appends the digits of a number from the first to the last that is not zero.
func significant(dst, number []byte) []byte {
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

// numbers is what was learned of the numbers in a field.
type numbers struct {
	rounded bool // A double would change one of them.
	whole   int  // the most digits before the point
	places  int  // the most digits after it
}

func (n *numbers) learn(number []byte) {
	f, _ := strconv.ParseFloat(string(number), 64) // Out of range, it is infinite.
	n.rounded = n.rounded || rounds(number, f)
	exponent := int64(0)
	if i := bytes.IndexAny(number, "eE"); i >= 0 {
		exponent, _ = strconv.ParseInt(string(number[i+1:]), 10, 16) // Out of range, it is the nearest limit.
		number = number[:i]
	}
	whole, fraction, _ := bytes.Cut(number, []byte("."))
	n.whole = max(n.whole, len(bytes.TrimLeft(whole, "-0"))+int(exponent))
	n.places = max(n.places, len(fraction)-int(exponent))
}

// exact returns the type for numbers that neither bigint nor double holds.
func (n numbers) exact() shape {
	if n.whole+n.places > precisionMax {
		return shape{Kind: kindJSON}
	}
	return shape{Kind: kindDecimal, Precision: precisionMax, Scale: n.places}
}

package jq

import (
	"bytes"
	"cmp"
	"encoding/json"
	"math"
	"slices"
	"strconv"

	"github.com/itchyny/gojq"
)

// maxExactFloat is the magnitude above which a float64 cannot represent every integer.
const maxExactFloat = 1 << 53

// A parsedNumber is the value of a JSON number.
//
// weir compiles jq filters and runs them on a Machine, which works directly on JSON text. Arithmetic therefore parses its
// operands, and prints its result to the Machine's scratch buffer. Results must equal those of the gojq interpreter,
// which has integers of any size as well as floats. Wherever that is not certain, the code in this file calls
// Machine.fallBack, and gojq reruns the filter. As in gojq, a number without a decimal point or an exponent is an integer.
type parsedNumber struct {
	f          float64
	i          int64
	isInt      bool // i holds the exact value
	outOfRange bool // an integer that overflows int64, or a float that overflows float64
}

// parseNumber parses a valid JSON number. It has a fast path for up to 15 characters without an exponent.
func parseNumber(text []byte) parsedNumber {
	digits, sign := text, int64(1)
	if text[0] == '-' {
		digits, sign = text[1:], -1
	}
	if len(digits) > 15 {
		return parseLongNumber(text)
	}
	var n int64
	fractionStart := 0 // the index after the decimal point; 0 if there is none
	for i, c := range digits {
		switch {
		case c-'0' <= 9:
			n = n*10 + int64(c-'0')
		case c == '.':
			fractionStart = i + 1
		default:
			return parseLongNumber(text)
		}
	}
	if fractionStart == 0 {
		return parsedNumber{f: float64(sign * n), i: sign * n, isInt: true}
	}
	// Both operands of the division are exact, so the quotient is rounded just as strconv would round it.
	return parsedNumber{f: float64(sign) * float64(n) / math.Pow10(len(digits)-fractionStart)}
}

func parseLongNumber(text []byte) parsedNumber {
	if isInteger(text) {
		i, err := strconv.ParseInt(string(text), 10, 64)
		return parsedNumber{f: float64(i), i: i, isInt: err == nil, outOfRange: err != nil}
	}
	f, err := strconv.ParseFloat(string(text), 64)
	return parsedNumber{f: f, outOfRange: err != nil}
}

// isInteger reports whether a JSON number has neither a decimal point nor an exponent.
func isInteger(text []byte) bool {
	return !slices.ContainsFunc(text, func(c byte) bool { return c == '.' || c > '9' }) // In a valid number, only e and E are above '9'.
}

// fitsFloatExactly reports whether n is in the range in which a float64 represents every integer.
func (n parsedNumber) fitsFloatExactly() bool { return !n.outOfRange && math.Abs(n.f) < maxExactFloat }

func compareNumbers(left, right []byte) int {
	if allDigits(left) && allDigits(right) { // JSON has no leading zeros, so the longer number is greater.
		if len(left) != len(right) {
			return cmp.Compare(len(left), len(right))
		}
		return bytes.Compare(left, right)
	}
	l, r := parseNumber(left), parseNumber(right)
	switch {
	case l.isInt && r.isInt:
		return cmp.Compare(l.i, r.i)
	case !l.outOfRange && !r.outOfRange && (l.fitsFloatExactly() || r.fitsFloatExactly()):
		return cmp.Compare(l.f, r.f)
	}
	return gojq.Compare(json.Number(left), json.Number(right))
}

// roundTrips reports whether f can be printed and parsed again without affecting later results. That is not so for -0 or
// for a very large float, because their text would be parsed as an integer.
func roundTrips(f float64) bool { return math.Abs(f) < maxExactFloat && (f != 0 || !math.Signbit(f)) }

// appendFloat prints f as gojq does.
func appendFloat(dst []byte, f float64) []byte {
	if math.IsNaN(f) {
		return append(dst, nullValue.text...)
	}
	f = min(max(f, -math.MaxFloat64), math.MaxFloat64)
	if magnitude := math.Abs(f); magnitude == 0 || 1e-6 <= magnitude && magnitude < 1e21 {
		return strconv.AppendFloat(dst, f, 'f', -1, 64)
	}
	dst = strconv.AppendFloat(dst, f, 'e', -1, 64)
	if n := len(dst); string(dst[n-4:n-1]) == "e-0" { // Shorten an exponent such as e-07 to e-7.
		return append(dst[:n-2], dst[n-1])
	}
	return dst
}

// appendNumberKey appends the canonical form of a number, so that equal numbers give the same key when lines are grouped
// or matched. An integral value gets all its digits, however it was written, and any other value gets its shortest form.
func appendNumberKey(dst, text []byte) []byte {
	if isInteger(text) && string(text) != "-0" {
		return append(dst, text...)
	}
	switch n := parseNumber(text); {
	case n.outOfRange && n.f < 0:
		return append(dst, "-1e999"...)
	case n.outOfRange:
		return append(dst, "1e999"...)
	case n.f == 0:
		return append(dst, '0')
	case n.f == math.Trunc(n.f):
		return strconv.AppendFloat(dst, n.f, 'f', -1, 64) // 1e23 prints as a 1 and 23 zeros, although no float64 has exactly that value
	default:
		return appendFloat(dst, n.f)
	}
}

// newInteger prints i to the scratch buffer, and returns it as a Value with the given flags. Those are either 0 or
// flagMaybeFloat, which marks a number that prints like an integer, but that gojq may hold as a float.
func (m *Machine) newInteger(i int64, flags valueFlags) Value {
	start := len(m.scratch)
	m.scratch = strconv.AppendInt(m.scratch, i, 10)
	return m.finishValue(start, flags) // wraps the text that was appended since start
}

// newFloat returns f as a Value. It falls back to gojq if printing f would lose information.
func (m *Machine) newFloat(f float64) Value {
	if !roundTrips(f) {
		return m.fallBack()
	}
	if f == math.Trunc(f) {
		// The result prints like an integer, such as 2 for 2.0. The flag records that gojq would hold it as a float.
		return m.newInteger(int64(f), flagMaybeFloat)
	}
	start := len(m.scratch)
	m.scratch = appendFloat(m.scratch, f)
	return m.finishValue(start, flagMaybeFloat)
}

// applyArithmetic applies + - * / or % to two numbers. It also dispatches - * and / for strings, arrays and
// objects.
func (m *Machine) applyArithmetic(op gojq.Operator, left, right Value) Value {
	if left.Kind() != Number || right.Kind() != Number {
		if left.Kind() == String {
			return stringArithmetic(m, op, left, right)
		}
		if op == gojq.OpSub && left.Kind() == Array && right.Kind() == Array {
			return subtractArrays(m, left, right)
		}
		if op == gojq.OpMul && left.Kind() == Object && right.Kind() == Object {
			return deepMerge(m, left, right)
		}
		return m.fallBack()
	}
	l, r := parseNumber(left.text), parseNumber(right.text)
	floatFlag := (left.flags | right.flags) & flagMaybeFloat
	switch {
	case l.outOfRange || r.outOfRange || r.f == 0 && (op == gojq.OpDiv || op == gojq.OpMod):
		return m.fallBack()
	case l.isInt && r.isInt && floatFlag == 0:
		return m.integerArithmetic(op, l, r)
	case !l.fitsFloatExactly() || !r.fitsFloatExactly():
		// An operand is too large to be exact as a float, so integer and float arithmetic may differ. Fall back if it is not
		// certain which of them gojq would use.
		if op == gojq.OpMod || l.isInt && r.isInt {
			return m.fallBack()
		}
	}
	switch op {
	case gojq.OpAdd:
		return m.newFloat(l.f + r.f)
	case gojq.OpSub:
		return m.newFloat(l.f - r.f)
	case gojq.OpMul:
		return m.newFloat(l.f * r.f)
	case gojq.OpDiv:
		return m.newFloat(l.f / r.f)
	}
	if int64(r.f) == 0 {
		return m.fallBack()
	}
	return m.newInteger(int64(l.f)%int64(r.f), 0)
}

// integerArithmetic applies an operator to two int64 values. It estimates the result with floats to detect
// overflow.
func (m *Machine) integerArithmetic(op gojq.Operator, l, r parsedNumber) Value {
	const maxSafeInt = 9e18 // below 2^63 by more than the rounding error of the estimate
	switch {
	case op == gojq.OpAdd && math.Abs(l.f+r.f) < maxSafeInt:
		return m.newInteger(l.i+r.i, 0)
	case op == gojq.OpSub && math.Abs(l.f-r.f) < maxSafeInt:
		return m.newInteger(l.i-r.i, 0)
	case op == gojq.OpMul && math.Abs(l.f*r.f) < maxSafeInt:
		return m.newInteger(l.i*r.i, 0)
	case op == gojq.OpMod:
		return m.newInteger(l.i%r.i, 0)
	case op == gojq.OpDiv && l.i%r.i != 0:
		return m.newFloat(l.f / r.f)
	case op == gojq.OpDiv && math.Abs(l.f) < maxSafeInt:
		return m.newInteger(l.i/r.i, 0)
	}
	return m.fallBack()
}

// negate implements unary minus, and preserves the digits as gojq does. It falls back for zero, because gojq negates
// a float zero to -0 and an integer zero to 0, and the text does not show which of them the operand is.
func negate(m *Machine, v Value) Value {
	if v.Kind() != Number || parseNumber(v.text).f == 0 {
		return m.fallBack()
	}
	if v.text[0] == '-' {
		return v.subValue(1, len(v.text))
	}
	start := len(m.scratch)
	m.scratch = append(append(m.scratch, '-'), v.text...)
	return m.finishValue(start, v.flags&flagMaybeFloat)
}

// mathBuiltin adapts a function of one float to a builtin.
func mathBuiltin(f func(float64) float64) unaryFunc {
	return func(m *Machine, v Value) Value {
		if v.Kind() == Number {
			if n := parseNumber(v.text); !n.outOfRange {
				return m.newFloat(f(n.f))
			}
		}
		return m.fallBack()
	}
}

// toNumber implements tonumber for strings of digits with an optional minus sign and decimal point.
func toNumber(m *Machine, v Value) Value {
	if v.Kind() == Number {
		return v
	}
	if v.Kind() != String {
		return m.fallBack()
	}
	intPart, fraction, hasPoint := bytes.Cut(bytes.TrimPrefix(v.innerText(), []byte("-")), []byte(".")) // innerText is the string without its quotes.
	if !allDigits(intPart) || hasPoint && !allDigits(fraction) {
		return m.fallBack()
	}
	switch n := parseNumber(v.innerText()); {
	case n.outOfRange:
		return m.fallBack()
	case n.isInt:
		return m.newInteger(n.i, 0)
	default:
		return m.newFloat(n.f)
	}
}

func allDigits(text []byte) bool {
	for _, c := range text {
		if c-'0' > 9 {
			return false
		}
	}
	return len(text) > 0
}

// resolveIndex converts v to an index into n items, counting from the end if v is negative. It returns -1 for an
// index before the first item, and n for one after the last. It returns false if v is not an integer.
func resolveIndex(v Value, n int) (int, bool) {
	if v.Kind() != Number {
		return 0, false
	}
	index := parseNumber(v.text)
	if index.i < 0 {
		index.i += int64(n)
	}
	return int(min(max(index.i, -1), int64(n))), index.isInt
}

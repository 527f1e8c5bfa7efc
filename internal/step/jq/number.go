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

// exactMax is the size from which a float64 no longer holds every whole number.
const exactMax = 1 << 53

// A number is the value of a number's text. As in gojq, text without a point or an exponent is an integer.
type number struct {
	f       float64
	i       int64
	integer bool // i holds it
	huge    bool // it fits neither i nor f
}

func parseNumber(text []byte) number {
	digits, sign := text, int64(1)
	if text[0] == '-' {
		digits, sign = text[1:], -1
	}
	if len(digits) > 15 {
		return parseLongNumber(text)
	}
	var n int64
	point := 0
	for i, c := range digits {
		switch {
		case c-'0' <= 9:
			n = n*10 + int64(c-'0')
		case c == '.':
			point = i + 1
		default:
			return parseLongNumber(text)
		}
	}
	if point == 0 {
		return number{f: float64(sign * n), i: sign * n, integer: true}
	}
	// Both operands are exact, so the quotient is rounded as strconv rounds.
	return number{f: float64(sign) * float64(n) / math.Pow10(len(digits)-point)}
}

func parseLongNumber(text []byte) number {
	if isInteger(text) {
		i, err := strconv.ParseInt(string(text), 10, 64)
		return number{f: float64(i), i: i, integer: err == nil, huge: err != nil}
	}
	f, err := strconv.ParseFloat(string(text), 64)
	return number{f: f, huge: err != nil}
}

func isInteger(text []byte) bool {
	return !slices.ContainsFunc(text, func(c byte) bool { return c == '.' || c > '9' })
}

func (n number) small() bool { return !n.huge && math.Abs(n.f) < exactMax }

func compareNumbers(left, right []byte) int {
	if allDigits(left) && allDigits(right) { // JSON has no leading zeros, so the longer is the greater.
		if len(left) != len(right) {
			return cmp.Compare(len(left), len(right))
		}
		return bytes.Compare(left, right)
	}
	l, r := parseNumber(left), parseNumber(right)
	switch {
	case l.integer && r.integer:
		return cmp.Compare(l.i, r.i)
	case !l.huge && !r.huge && (l.small() || r.small()):
		return cmp.Compare(l.f, r.f)
	}
	return gojq.Compare(json.Number(left), json.Number(right))
}

// survives reports whether f behaves the same after it was printed and read again.
func survives(f float64) bool { return math.Abs(f) < exactMax && (f != 0 || !math.Signbit(f)) }

// appendFloat prints f as gojq does.
func appendFloat(dst []byte, f float64) []byte {
	if math.IsNaN(f) {
		return append(dst, null.text...)
	}
	f = min(max(f, -math.MaxFloat64), math.MaxFloat64)
	if size := math.Abs(f); size == 0 || 1e-6 <= size && size < 1e21 {
		return strconv.AppendFloat(dst, f, 'f', -1, 64)
	}
	dst = strconv.AppendFloat(dst, f, 'e', -1, 64)
	if n := len(dst); string(dst[n-4:n-1]) == "e-0" {
		return append(dst[:n-2], dst[n-1])
	}
	return dst
}

// appendNumberKey prints a whole number with all its digits, however it was written, and others in their shortest form.
func appendNumberKey(dst, text []byte) []byte {
	if isInteger(text) && string(text) != "-0" {
		return append(dst, text...)
	}
	switch n := parseNumber(text); {
	case n.huge && n.f < 0:
		return append(dst, "-1e999"...)
	case n.huge:
		return append(dst, "1e999"...)
	case n.f == 0:
		return append(dst, '0')
	case n.f == math.Trunc(n.f):
		return strconv.AppendFloat(dst, n.f, 'f', -1, 64) // 1e23 has zeros, not the digits of the nearest float
	default:
		return appendFloat(dst, n.f)
	}
}

func (m *Machine) integer(i int64, f flags) Value {
	start := len(m.scratch)
	m.scratch = strconv.AppendInt(m.scratch, i, 10)
	return m.made(start, f)
}

func (m *Machine) float(f float64) Value {
	if !survives(f) {
		return m.giveUp()
	}
	if f == math.Trunc(f) {
		return m.integer(int64(f), floating)
	}
	start := len(m.scratch)
	m.scratch = appendFloat(m.scratch, f)
	return m.made(start, floating)
}

// computed returns v as the result of a sum with null, in which a number loses its spelling: 1.0 is 1.
func (m *Machine) computed(v Value) Value {
	switch {
	case v.Kind() != Number:
		return v
	case string(v.text) == "-0":
		return m.giveUp()
	case isInteger(v.text):
		return v
	}
	return m.float(parseNumber(v.text).f)
}

// arithmetic applies + - * / or % to two numbers.
func (m *Machine) arithmetic(op gojq.Operator, left, right Value) Value {
	if left.Kind() != Number || right.Kind() != Number {
		if left.Kind() == String {
			return textArithmetic(m, op, left, right)
		}
		if op == gojq.OpSub && left.Kind() == Array && right.Kind() == Array {
			return without(m, left, right)
		}
		if op == gojq.OpMul && left.Kind() == Object && right.Kind() == Object {
			return merge(m, left, right)
		}
		return m.giveUp()
	}
	l, r := parseNumber(left.text), parseNumber(right.text)
	inherited := (left.flags | right.flags) & floating
	switch {
	case l.huge || r.huge || r.f == 0 && (op == gojq.OpDiv || op == gojq.OpMod):
		return m.giveUp()
	case l.integer && r.integer && inherited == 0:
		return m.integerArithmetic(op, l, r)
	case !l.small() || !r.small():
		if op == gojq.OpMod || l.integer && r.integer { // the result depends on whether gojq would hold a float
			return m.giveUp()
		}
	}
	switch op {
	case gojq.OpAdd:
		return m.float(l.f + r.f)
	case gojq.OpSub:
		return m.float(l.f - r.f)
	case gojq.OpMul:
		return m.float(l.f * r.f)
	case gojq.OpDiv:
		return m.float(l.f / r.f)
	}
	if int64(r.f) == 0 {
		return m.giveUp()
	}
	return m.integer(int64(l.f)%int64(r.f), 0)
}

func (m *Machine) integerArithmetic(op gojq.Operator, l, r number) Value {
	const safe = 9e18 // below 2^63 by more than the rounding of the estimate
	switch {
	case op == gojq.OpAdd && math.Abs(l.f+r.f) < safe:
		return m.integer(l.i+r.i, 0)
	case op == gojq.OpSub && math.Abs(l.f-r.f) < safe:
		return m.integer(l.i-r.i, 0)
	case op == gojq.OpMul && math.Abs(l.f*r.f) < safe:
		return m.integer(l.i*r.i, 0)
	case op == gojq.OpMod:
		return m.integer(l.i%r.i, 0)
	case op == gojq.OpDiv && l.i%r.i != 0:
		return m.float(l.f / r.f)
	case op == gojq.OpDiv && math.Abs(l.f) < safe:
		return m.integer(l.i/r.i, 0)
	}
	return m.giveUp()
}

// negate keeps the digits, as gojq does. The sign of a zero depends on where it came from, which only gojq knows.
func negate(m *Machine, v Value) Value {
	if v.Kind() != Number || parseNumber(v.text).f == 0 {
		return m.giveUp()
	}
	if v.text[0] == '-' {
		return v.part(1, len(v.text))
	}
	start := len(m.scratch)
	m.scratch = append(append(m.scratch, '-'), v.text...)
	return m.made(start, v.flags&floating)
}

func mathematical(f func(float64) float64) unary {
	return func(m *Machine, v Value) Value {
		if v.Kind() == Number {
			if n := parseNumber(v.text); !n.huge {
				return m.float(f(n.f))
			}
		}
		return m.giveUp()
	}
}

// toNumber takes the strings that are digits with at most one point.
func toNumber(m *Machine, v Value) Value {
	if v.Kind() == Number {
		return v
	}
	if v.Kind() != String {
		return m.giveUp()
	}
	whole, fraction, point := bytes.Cut(bytes.TrimPrefix(v.inner(), []byte("-")), []byte("."))
	if !allDigits(whole) || point && !allDigits(fraction) {
		return m.giveUp()
	}
	switch n := parseNumber(v.inner()); {
	case n.huge:
		return m.giveUp()
	case n.integer:
		return m.integer(n.i, 0)
	default:
		return m.float(n.f)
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

// position returns an index into n items, counted from the end if it is negative. It lies within -1 and n.
func position(v Value, n int) (int, bool) {
	if v.Kind() != Number {
		return 0, false
	}
	i := parseNumber(v.text)
	if i.i < 0 {
		i.i += int64(n)
	}
	return int(min(max(i.i, -1), int64(n))), i.integer
}

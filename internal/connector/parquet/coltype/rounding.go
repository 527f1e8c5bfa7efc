package coltype

// A declared type accepts numbers and times that it must round. This file finds those values, so that a sink of slices,
// whose values are otherwise exact, can warn of them.

import (
	"bytes"
	"math"
	"strconv"
)

// Rounds reports whether the column's type changes a value that it has accepted. text is as for AppendConverted.
func (s *Field) Rounds(text []byte) bool {
	var buf [8]byte
	isExact := true
	switch s.Kind {
	case KindDouble:
		isExact = FitsDouble(text)
	case KindReal:
		f, _ := strconv.ParseFloat(string(text), 64)
		isExact = math.IsNaN(f) || FitsDouble(text) && float64(float32(f)) == f
	case KindTimestamp, KindTimestampTZ:
		_, isExact = s.appendTimestampValue(buf[:0], text, false)
	case KindTime, KindTimeTZ:
		_, isExact = s.appendTimeValue(buf[:0], text, false)
	}
	return !isExact
}

// FitsDouble reports whether a double holds an integer exactly, or any other number with all its digits.
func FitsDouble(number []byte) bool {
	f, _ := strconv.ParseFloat(string(number), 64)
	if digits := bytes.TrimLeft(number, "+-0"); len(digits) > DoublePrecision && !bytes.ContainsAny(digits, ".eE") {
		return bytes.HasSuffix(strconv.AppendFloat(nil, f, 'f', 0, 64), digits)
	}
	return !losesDigits(number, f)
}

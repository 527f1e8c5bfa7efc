package parquet

// This file converts JSON values into the binary values of Parquet columns, for the sink that writes Parquet. It does
// no I/O.

import (
	"bytes"
	"encoding/binary"
	"math"
	"math/big"
	"strconv"
	"strings"
	"time"

	"weir/internal/base/rawjson"
	"weir/internal/base/timeparse"
)

// appendConverted appends a non-null JSON value in Parquet's PLAIN encoding for the column type that s describes, and
// reports whether the value fits that type. text is the unescaped content if value is a JSON string, and otherwise the
// same as value.
//
// If the user declared the type, a number or a boolean may also be given as a string, because logs and CSV provide only
// strings. If the type was inferred from earlier lines, a value fits only if the conversion loses nothing, not even its
// quotes.
func (s *fieldSchema) appendConverted(dst, value, text []byte, typeDeclared bool) (_ []byte, fits bool) {
	quoted := value[0] == '"'
	// A number or a boolean may be quoted only if its type was declared.
	quotingOK := typeDeclared || !quoted
	switch s.Kind {
	case kindText:
		return appendLengthPrefixed(dst, text), typeDeclared || quoted
	case kindJSON:
		return appendLengthPrefixed(dst, value), true
	case kindBoolean:
		if string(text) == "true" {
			return append(dst, 1), quotingOK
		}
		return append(dst, 0), quotingOK && string(text) == "false"
	case kindBigint:
		n, ok := parseInt(text)
		return binary.LittleEndian.AppendUint64(dst, uint64(n)), quotingOK && ok
	case kindInteger:
		n, ok := parseInt(text)
		return binary.LittleEndian.AppendUint32(dst, uint32(n)), quotingOK && ok && n == int64(int32(n))
	case kindReal:
		f, err := strconv.ParseFloat(string(text), 32)
		fits = err == nil && (typeDeclared || !quoted && realKeepsDigits(text, f))
		return binary.LittleEndian.AppendUint32(dst, math.Float32bits(float32(f))), fits
	case kindDouble:
		f, err := strconv.ParseFloat(string(text), 64)
		// losesDigits reports whether f would be read back as a different number than text.
		return binary.LittleEndian.AppendUint64(dst, math.Float64bits(f)), err == nil && (typeDeclared || !quoted && !losesDigits(text, f))
	case kindDecimal:
		dst, fits = s.appendDecimal(dst, text)
		return dst, quotingOK && fits
	case kindDate:
		t, err := time.Parse(time.DateOnly, string(text))
		return binary.LittleEndian.AppendUint32(dst, uint32(t.Unix()/secondsPerDay)), err == nil
	case kindTimestamp, kindTimestampTZ:
		t, err := timeparse.Parse(string(text))
		// The column holds microseconds.
		return binary.LittleEndian.AppendUint64(dst, uint64(t.UnixMicro())), err == nil && (typeDeclared || t.Nanosecond()%1000 == 0)
	}
	return dst, false
}

func appendLengthPrefixed(dst, data []byte) []byte {
	return append(binary.LittleEndian.AppendUint32(dst, uint32(len(data))), data...)
}

// parseInt parses an integer, including one that is written as 1.0 or 1e3.
func parseInt(text []byte) (int64, bool) {
	if n, err := strconv.Atoi(string(text)); err == nil {
		return int64(n), true
	}
	n, err := strconv.ParseInt(shiftDecimalPoint(text, 0, maxDecimalPrecision), 10, 64)
	return n, err == nil
}

// shiftDecimalPoint multiplies a JSON number by 10^shift, and returns the result as a string of digits. It returns ""
// unless the result is an integer of at most precision digits.
func shiftDecimalPoint(number []byte, shift, precision int) string {
	if len(number) == 0 || rawjson.NumberLength(number) < len(number) { // The text is not exactly one JSON number.
		return ""
	}
	if i := bytes.IndexAny(number, "eE"); i >= 0 {
		exponent, err := strconv.ParseInt(string(number[i+1:]), 10, 16)
		if err != nil {
			return ""
		}
		shift += int(exponent)
		number = number[:i]
	}
	integer, fraction, _ := strings.Cut(string(number), ".")
	withoutLeadingZeros := strings.TrimLeft(integer+fraction, "-0")
	digits := strings.TrimRight(withoutLeadingZeros, "0")
	// The result is digits followed by this many zeros. A negative count means that it is not an integer.
	trailingZeros := shift - len(fraction) + len(withoutLeadingZeros) - len(digits)
	switch {
	case digits == "":
		return "0"
	case trailingZeros < 0 || len(digits)+trailingZeros > precision:
		return ""
	case number[0] == '-':
		digits = "-" + digits
	}
	return digits + strings.Repeat("0", trailingZeros)
}

// appendDecimal appends a decimal as Parquet stores it: multiplied by 10^Scale, which makes it an integer. That is written
// as an int64 if the column's precision allows, and otherwise as 16 big-endian bytes.
func (s *fieldSchema) appendDecimal(dst, text []byte) ([]byte, bool) {
	digits := shiftDecimalPoint(text, s.Scale, s.Precision)
	if s.Precision <= int64Precision {
		n, err := strconv.ParseInt(digits, 10, 64)
		return binary.LittleEndian.AppendUint64(dst, uint64(n)), err == nil
	}
	n, ok := new(big.Int).SetString(digits, 10)
	if !ok {
		return dst, false
	}
	if n.Sign() < 0 { // Convert to two's complement.
		n.Add(n, new(big.Int).Lsh(big.NewInt(1), 128))
	}
	return append(dst, n.FillBytes(make([]byte, 16))...), true
}

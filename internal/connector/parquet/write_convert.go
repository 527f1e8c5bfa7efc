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

	"weir/internal/base/fieldpath"
	"weir/internal/base/timeparse"
)

// appendConverted appends a non-null JSON value in the PLAIN encoding of the field's type, and reports whether the
// value fits that type. text is the unescaped content if value is a JSON string, and otherwise the same as value.
//
// If the user declared the type, it does not matter whether the value is quoted, because logs and CSV provide only
// strings. If the type was inferred, the conversion must not lose anything.
func (s *fieldSchema) appendConverted(dst, value, text []byte, declared bool) (_ []byte, fits bool) {
	quoted := value[0] == '"'
	// A number or a boolean may be quoted only if its type was declared.
	quotingAllowed := declared || !quoted
	switch s.Kind {
	case kindText:
		return appendLengthPrefixed(dst, text), declared || quoted
	case kindJSON:
		return appendLengthPrefixed(dst, value), true
	case kindBoolean:
		if string(text) == "true" {
			return append(dst, 1), quotingAllowed
		}
		return append(dst, 0), quotingAllowed && string(text) == "false"
	case kindBigint:
		n, ok := parseInt(text)
		return binary.LittleEndian.AppendUint64(dst, uint64(n)), quotingAllowed && ok
	case kindInteger:
		n, ok := parseInt(text)
		return binary.LittleEndian.AppendUint32(dst, uint32(n)), quotingAllowed && ok && n == int64(int32(n))
	case kindDouble:
		f, err := strconv.ParseFloat(string(text), 64)
		return binary.LittleEndian.AppendUint64(dst, math.Float64bits(f)), err == nil && (declared || !quoted && !losesDigits(text, f))
	case kindDecimal:
		dst, fits = s.appendDecimal(dst, text)
		return dst, quotingAllowed && fits
	case kindDate:
		t, err := time.Parse(time.DateOnly, string(text))
		return binary.LittleEndian.AppendUint32(dst, uint32(t.Unix()/secondsPerDay)), err == nil
	case kindTimestamp, kindTimestampTZ:
		t, err := timeparse.Parse(string(text))
		// The column holds microseconds.
		return binary.LittleEndian.AppendUint64(dst, uint64(t.UnixMicro())), err == nil && (declared || t.Nanosecond()%1000 == 0)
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
	if len(number) == 0 || fieldpath.NumberLength(number) < len(number) {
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
	allDigits := strings.TrimLeft(integer+fraction, "-0")
	digits := strings.TrimRight(allDigits, "0")
	zeros := shift - len(fraction) + len(allDigits) - len(digits)
	switch {
	case digits == "":
		return "0"
	case zeros < 0 || len(digits)+zeros > precision:
		return ""
	case number[0] == '-':
		digits = "-" + digits
	}
	return digits + strings.Repeat("0", zeros)
}

// appendDecimal appends the unscaled value of a decimal: as an int64 if the precision allows, and otherwise as 16
// big-endian bytes.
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

package parquet

// This file is pure: how a value of JSON becomes one of a column.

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

// convert appends a value that is not null, unless it does not fit. See rows.token for text. If the type is declared, it does not
// matter whether the value is in quotes, since logs and CSV have only strings.
func (s *shape) convert(dst, value, text []byte, declared bool) (_ []byte, fits bool) {
	quoted := value[0] == '"'
	bare := declared || !quoted
	switch s.Kind {
	case kindText:
		return appendSized(dst, text), declared || quoted
	case kindJSON:
		return appendSized(dst, value), true
	case kindBoolean:
		if string(text) == "true" {
			return append(dst, 1), bare
		}
		return append(dst, 0), bare && string(text) == "false"
	case kindBigint:
		n, ok := parseInt(text)
		return binary.LittleEndian.AppendUint64(dst, uint64(n)), bare && ok
	case kindInteger:
		n, ok := parseInt(text)
		return binary.LittleEndian.AppendUint32(dst, uint32(n)), bare && ok && n == int64(int32(n))
	case kindDouble:
		f, err := strconv.ParseFloat(string(text), 64)
		return binary.LittleEndian.AppendUint64(dst, math.Float64bits(f)), err == nil && (declared || !quoted && !rounds(text, f))
	case kindDecimal:
		dst, fits = s.appendDecimal(dst, text)
		return dst, bare && fits
	case kindDate:
		t, err := time.Parse(time.DateOnly, string(text))
		return binary.LittleEndian.AppendUint32(dst, uint32(t.Unix()/daySeconds)), err == nil
	case kindTimestamp, kindTimestampTZ:
		t, err := timeparse.Parse(string(text))
		return binary.LittleEndian.AppendUint64(dst, uint64(t.UnixMicro())), err == nil && (declared || t.Nanosecond()%1000 == 0)
	}
	return dst, false
}

func appendSized(dst, data []byte) []byte {
	return append(binary.LittleEndian.AppendUint32(dst, uint32(len(data))), data...)
}

// parseInt also takes whole numbers such as 1.0 and 1e3.
func parseInt(text []byte) (int64, bool) {
	if n, err := strconv.Atoi(string(text)); err == nil {
		return int64(n), true
	}
	n, err := strconv.ParseInt(scaled(text, 0, precisionMax), 10, 64)
	return n, err == nil
}

// scaled moves the point of a number to the right. It returns "" unless that gives an integer of at most precision digits.
func scaled(number []byte, places, precision int) string {
	if len(number) == 0 || fieldpath.NumberLength(number) < len(number) {
		return ""
	}
	if i := bytes.IndexAny(number, "eE"); i >= 0 {
		exponent, err := strconv.ParseInt(string(number[i+1:]), 10, 16)
		if err != nil {
			return ""
		}
		places += int(exponent)
		number = number[:i]
	}
	whole, fraction, _ := strings.Cut(string(number), ".")
	all := strings.TrimLeft(whole+fraction, "-0")
	digits := strings.TrimRight(all, "0")
	zeros := places - len(fraction) + len(all) - len(digits)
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

func (s *shape) appendDecimal(dst, text []byte) ([]byte, bool) {
	digits := scaled(text, s.Scale, s.Precision)
	if s.Precision <= precisionOfInt64 {
		n, err := strconv.ParseInt(digits, 10, 64)
		return binary.LittleEndian.AppendUint64(dst, uint64(n)), err == nil
	}
	n, ok := new(big.Int).SetString(digits, 10)
	if !ok {
		return dst, false
	}
	if n.Sign() < 0 { // The form is two's complement.
		n.Add(n, new(big.Int).Lsh(big.NewInt(1), 128))
	}
	return append(dst, n.FillBytes(make([]byte, 16))...), true
}

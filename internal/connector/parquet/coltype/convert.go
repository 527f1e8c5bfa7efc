package coltype

// This file converts JSON values into the binary values of Parquet columns, for the sink that writes Parquet. It does
// no I/O.

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"math"
	"math/big"
	"strconv"
	"strings"

	"github.com/parquet-go/parquet-go/format"

	"weir/internal/base/rawjson"
)

// AppendConverted appends a non-null JSON value in Parquet's PLAIN encoding for the column type that s describes, and
// reports whether the value fits that type. text is the unescaped content if value is a JSON string, and otherwise the
// same as value.
//
// If the user declared the type, a number or a boolean may also be given as a string, because logs and CSV provide only
// strings. If the type was inferred from earlier lines or comes from the input, a value fits only if the conversion loses
// nothing, not even its quotes.
func (s *Field) AppendConverted(dst, value, text []byte, typeDeclared bool) (_ []byte, fits bool) {
	quoted := value[0] == '"'
	// A number or a boolean may be quoted only if its type was declared.
	quotingOK := typeDeclared || !quoted
	switch s.Kind {
	case KindText, KindEnum:
		return AppendLengthPrefixed(dst, text), typeDeclared || quoted
	case KindJSON:
		return AppendLengthPrefixed(dst, value), true
	case KindBoolean:
		if string(text) == "true" {
			return append(dst, 1), quotingOK
		}
		return append(dst, 0), quotingOK && string(text) == "false"
	case KindBigint:
		n, ok := parseInt(text)
		return binary.LittleEndian.AppendUint64(dst, uint64(n)), quotingOK && ok
	case KindInteger:
		n, ok := parseInt(text)
		return binary.LittleEndian.AppendUint32(dst, uint32(n)), quotingOK && ok && n == int64(int32(n))
	case KindTinyint, KindSmallint, KindUTinyint, KindUSmallint, KindUInteger, KindUBigint:
		dst, fits = appendSizedInteger(dst, text, integerTypeOf(s.Kind).IntType)
		return dst, quotingOK && fits
	case KindDouble, KindReal, KindFloat16:
		return s.appendFloatValue(dst, value, text, typeDeclared)
	case KindDecimal:
		dst, fits = s.appendDecimal(dst, text)
		return dst, fits && (quotingOK || s.Origin == OriginInput) // A function returns a Decimal as a string.
	case KindDate:
		return appendDateValue(dst, text)
	case KindTimestamp, KindTimestampTZ:
		return s.appendTimestampValue(dst, text, typeDeclared)
	case KindInt96:
		return appendInt96Value(dst, text)
	case KindTime, KindTimeTZ:
		return s.appendTimeValue(dst, text, typeDeclared)
	case KindInterval:
		return appendIntervalValue(dst, string(text))
	case KindUUID:
		bytesOfID, err := hex.AppendDecode(dst, bytes.ReplaceAll(text, []byte("-"), nil))
		return bytesOfID, quoted && err == nil && len(bytesOfID) == len(dst)+16
	case KindBytea:
		digits, hasPrefix := bytes.CutPrefix(text, []byte(`\x`))
		data, err := hex.AppendDecode(nil, digits)
		return AppendLengthPrefixed(dst, data), hasPrefix && err == nil
	case KindBlob:
		data := unescapeBlob(text)
		if s.Width > 0 {
			return append(dst, data...), quoted && len(data) == s.Width
		}
		return AppendLengthPrefixed(dst, data), quoted
	}
	return dst, false
}

// IsSpelledAsString reports whether a tap gives all values of the type as JSON strings.
func (s *Field) IsSpelledAsString() bool {
	switch s.Kind {
	case KindText, KindEnum, KindUUID, KindBlob, KindBytea, KindDate, KindTime, KindTimeTZ, KindTimestamp, KindTimestampTZ, KindInt96, KindInterval:
		return true
	}
	return false
}

// unescapeBlob reverses docbuffer.AppendSpelledBytes. Anything but \xNN stands for itself.
func unescapeBlob(text []byte) []byte {
	data := make([]byte, 0, len(text))
	for len(text) > 0 {
		if len(text) >= 4 && text[0] == '\\' && text[1] == 'x' {
			if longer, err := hex.AppendDecode(data, text[2:4]); err == nil {
				data, text = longer, text[4:]
				continue
			}
		}
		data, text = append(data, text[0]), text[1:]
	}
	return data
}

// appendSizedInteger appends an integer that must be within the range of t.
func appendSizedInteger(dst, text []byte, t format.IntType) ([]byte, bool) {
	if t.BitWidth == 64 { // The only such type here is unsigned.
		n, err := strconv.ParseUint(shiftDecimalPoint(text, 0, int128Precision), 10, 64)
		return binary.LittleEndian.AppendUint64(dst, n), err == nil
	}
	lowest := int64(0)
	if t.IsSigned {
		lowest = -1 << (t.BitWidth - 1)
	}
	n, ok := parseInt(text)
	return binary.LittleEndian.AppendUint32(dst, uint32(n)), ok && n >= lowest && n < lowest+1<<t.BitWidth
}

// QuietNaN is the NaN that numpy, Arrow and DuckDB produce. Go's own has one more bit set.
var QuietNaN = math.Float64frombits(0x7ff8 << 48)

// isNonFinite reports whether a JSON value is the string by which a tap spells NaN or an infinity.
func isNonFinite(value []byte) bool {
	return string(value) == `"NaN"` || string(value) == `"Infinity"` || string(value) == `"-Infinity"`
}

// appendFloatValue is AppendConverted for the floating-point types.
func (s *Field) appendFloatValue(dst, value, text []byte, typeDeclared bool) (_ []byte, fits bool) {
	bitSize := 64
	if s.Kind == KindReal {
		bitSize = 32
	}
	f, err := strconv.ParseFloat(string(text), bitSize)
	if math.IsNaN(f) {
		f = QuietNaN
	}
	switch {
	case err != nil:
	case typeDeclared || value[0] == '"':
		fits = typeDeclared || isNonFinite(value)
	case s.Kind == KindReal:
		fits = realKeepsDigits(text, f)
	default:
		fits = !losesDigits(text, f)
	}
	switch s.Kind {
	case KindReal:
		return binary.LittleEndian.AppendUint32(dst, math.Float32bits(float32(f))), fits
	case KindFloat16:
		half, isExact := toFloat16(f)
		return binary.LittleEndian.AppendUint16(dst, half), fits && isExact
	}
	return binary.LittleEndian.AppendUint64(dst, math.Float64bits(f)), fits
}

// toFloat16 returns the bits of the half-precision float that equals f, if there is one. See docbuffer.DecodeFloat16 for the layout.
func toFloat16(f float64) (half uint16, isExact bool) {
	const infinity, nan, largest, smallestExponent = 0x7c00, 0x7e00, 65504, -13
	sign := uint16(math.Float64bits(f)>>48) & 0x8000
	switch f = math.Abs(f); {
	case math.IsNaN(f):
		return nan, true
	case f > largest:
		return sign | infinity, math.IsInf(f, 0)
	case f == 0:
		return sign, true
	}
	_, exponent := math.Frexp(f)
	exponent = max(exponent, smallestExponent)
	significand := math.Ldexp(f, 11-exponent) // A significand of 11 bits carries its leading bit into the exponent below.
	return sign | (uint16(exponent-smallestExponent)<<10 + uint16(significand)), significand == math.Trunc(significand)
}

// AppendLengthPrefixed appends data after its length of four bytes, as the PLAIN encoding stores a byte array.
func AppendLengthPrefixed(dst, data []byte) []byte {
	return append(binary.LittleEndian.AppendUint32(dst, uint32(len(data))), data...)
}

// parseInt parses an integer, including one that is written as 1.0 or 1e3.
func parseInt(text []byte) (int64, bool) {
	if n, err := strconv.Atoi(string(text)); err == nil {
		return int64(n), true
	}
	n, err := strconv.ParseInt(shiftDecimalPoint(text, 0, int128Precision), 10, 64)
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
// as an int64 if the column's precision allows, and otherwise as 16 or 32 big-endian bytes.
func (s *Field) appendDecimal(dst, text []byte) ([]byte, bool) {
	if n, ok := parseShortDecimal(text, s.Scale, s.Precision); ok {
		return binary.LittleEndian.AppendUint64(dst, uint64(n)), true
	}
	digits := shiftDecimalPoint(text, s.Scale, s.Precision)
	if s.Precision <= int64Precision {
		n, err := strconv.ParseInt(digits, 10, 64)
		return binary.LittleEndian.AppendUint64(dst, uint64(n)), err == nil
	}
	n, ok := new(big.Int).SetString(digits, 10)
	if !ok {
		return dst, false
	}
	return AppendTwosComplement(dst, n, WideDecimalBytes(s.Precision))
}

// parseShortDecimal is the fast path of appendDecimal, for a number without an exponent whose digits all fit into an int64
// column. ok is false for anything else.
func parseShortDecimal(text []byte, scale, precision int) (n int64, ok bool) {
	digits, isNegative := bytes.CutPrefix(text, []byte("-"))
	integer, fraction, _ := bytes.Cut(digits, []byte("."))
	isShort := precision <= int64Precision && len(integer) <= precision-scale && len(fraction) <= scale
	if !isShort || len(text) == 0 || rawjson.NumberLength(text) < len(text) || bytes.ContainsAny(text, "eE") {
		return 0, false
	}
	for _, c := range digits {
		if c != '.' {
			n = 10*n + int64(c-'0')
		}
	}
	for range scale - len(fraction) {
		n *= 10
	}
	if isNegative {
		n = -n
	}
	return n, true
}

// WideDecimalBytes returns the size of a decimal that does not fit into an int64.
func WideDecimalBytes(precision int) int {
	if precision > int128Precision {
		return 32
	}
	return 16
}

// AppendTwosComplement appends n as width big-endian bytes. It may change n.
func AppendTwosComplement(dst []byte, n *big.Int, width int) (_ []byte, fits bool) {
	if n.BitLen() >= 8*width {
		return dst, false
	}
	if n.Sign() < 0 {
		n.Add(n, new(big.Int).Lsh(big.NewInt(1), uint(8*width)))
	}
	dst = append(dst, make([]byte, width)...)
	n.FillBytes(dst[len(dst)-width:])
	return dst, true
}

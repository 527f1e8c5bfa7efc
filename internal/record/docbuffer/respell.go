package docbuffer

import (
	"bytes"
	"math/big"
	"strconv"
)

const (
	// doubleDigits is the number of decimal digits that a double always preserves.
	doubleDigits = 15
	// maxPlainExponent keeps a decimal such as 1E+999999 from being written with all its zeros.
	maxPlainExponent = 1000
)

// respelled returns a value that has the spelling of Python in another one. The result may use scratch, which is returned too.
func (v Value) respelled(spelling Spelling, isName bool, scratch []byte) (Value, []byte) {
	switch v.Spelling = spelling; {
	case spelling == AsPython:
	case v.Type == Timestamp, v.Type == Time:
		scratch = appendClock(scratch, v.Text, spelling)
		v.Text = scratch
	case v.Type == Decimal && spelling != AsPydantic && string(v.Text) == "null":
		v.Text, v.IsString = []byte("NaN"), true
	case v.Type == Decimal && spelling != AsPydantic && !bytes.HasSuffix(v.Text, []byte("Infinity")):
		var scale int
		if v.Text, scale = decimalAsNumber(v.Text); scale > 0 {
			scratch = strconv.AppendInt(scratch, int64(scale), 10)
			v.Detail = scratch
		}
		v.IsString = isName
	}
	return v, scratch
}

// appendClock appends the result of Python's isoformat in another spelling.
func appendClock(dst, text []byte, spelling Spelling) []byte {
	clockStart := bytes.IndexByte(text, 'T') + 1
	offset := text[len(text):]
	if i := bytes.IndexAny(text[clockStart:], "+-"); i >= 0 {
		text, offset = text[:clockStart+i], text[clockStart+i:]
	}
	if spelling != AsPydantic && bytes.IndexByte(text, '.') >= 0 {
		text = bytes.TrimRight(text, "0")
	}
	start := len(dst)
	if dst = append(dst, text...); spelling == AsParquet && clockStart > 0 {
		dst[start+clockStart-1] = ' '
	}
	switch isUTC := string(offset) == "+00:00"; {
	case spelling == AsPydantic && isUTC:
		return append(dst, 'Z')
	case spelling == AsParquet && isUTC, spelling == AsPostgres && clockStart == 0 && len(offset) == len("+00:00"):
		offset = bytes.TrimSuffix(offset, []byte(":00"))
	}
	return append(dst, offset...)
}

// decimalAsNumber returns the JSON number for the text of Python's Decimal. A short one is printed like a float, and scale is
// then its number of digits after the point. Otherwise, that is 0.
func decimalAsNumber(text []byte) (number []byte, scale int) {
	digits, exponentText, hasExponent := bytes.Cut(text, []byte("E"))
	whole, fraction, _ := bytes.Cut(digits, []byte("."))
	if hasExponent {
		exponent, err := strconv.Atoi(string(exponentText))
		if err != nil || max(exponent, -exponent) > maxPlainExponent {
			return text, 0
		}
		if exact, ok := new(big.Rat).SetString(string(text)); ok {
			return []byte(exact.FloatString(max(0, len(fraction)-exponent))), 0
		}
		return text, 0
	}
	significant := bytes.TrimRight(fraction, "0")
	isTiny := len(significant) > 0 && bytes.HasPrefix(bytes.TrimPrefix(text, []byte("-")), []byte("0.0000"))
	if len(fraction) == 0 || len(text) > doubleDigits || isTiny {
		return text, 0
	}
	return text[:len(whole)+1+max(1, len(significant))], len(fraction)
}

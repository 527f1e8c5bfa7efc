package rawjson

import "unicode/utf8"

// ScalarLength returns the length of the JSON scalar at the start of text: a valid number, boolean, null, or string
// without escapes. It returns 0 for anything else. Callers use it to accept simple values without a full JSON parser.
func ScalarLength(text []byte) int {
	if len(text) == 0 {
		return 0
	}
	var literal string
	switch text[0] {
	case '"':
		return unescapedStringLength(text)
	case 't':
		literal = "true"
	case 'f':
		literal = "false"
	case 'n':
		literal = "null"
	default:
		return NumberLength(text)
	}
	if len(text) < len(literal) || string(text[:len(literal)]) != literal {
		return 0
	}
	return len(literal)
}

// unescapedStringLength returns the length, including both quotes, of the string at the start of s. It returns 0 if the
// string is unterminated, or contains an escape, a control character or invalid UTF-8.
func unescapedStringLength(s []byte) int {
	n, seenBits := 1+PlainLength(s[1:]), byte(0) // seenBits is the OR of all bytes; its top bit reveals non-ASCII text.
	for n < len(s) && s[n] >= ' ' && s[n] != '"' && s[n] != '\\' {
		seenBits |= s[n]
		n++
	}
	if n == len(s) || s[n] != '"' || seenBits >= utf8.RuneSelf && !utf8.Valid(s[:n]) {
		return 0
	}
	return n + 1
}

// NumberLength returns the length of the JSON number at the start of text, or 0 if there is none.
func NumberLength(text []byte) int {
	i := 0
	accept := func(c byte) bool {
		if i == len(text) || text[i] != c {
			return false
		}
		i++
		return true
	}
	acceptDigits := func() bool {
		start := i
		for i < len(text) && text[i]-'0' <= 9 {
			i++
		}
		return i > start
	}
	accept('-')
	if !accept('0') && !acceptDigits() || accept('.') && !acceptDigits() {
		return 0
	}
	if accept('e') || accept('E') {
		if !accept('+') {
			accept('-')
		}
		if !acceptDigits() {
			return 0
		}
	}
	return i
}

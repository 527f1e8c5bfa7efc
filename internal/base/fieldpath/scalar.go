package fieldpath

import "unicode/utf8"

// ScalarLength returns the length of the valid number, boolean, null or string without escapes with which a text begins, or 0.
func ScalarLength(text []byte) int {
	if len(text) == 0 {
		return 0
	}
	var word string
	switch text[0] {
	case '"':
		return plainStringLength(text)
	case 't':
		word = "true"
	case 'f':
		word = "false"
	case 'n':
		word = "null"
	default:
		return NumberLength(text)
	}
	if len(text) < len(word) || string(text[:len(word)]) != word {
		return 0
	}
	return len(word)
}

func plainStringLength(s []byte) int {
	n, all := 1, byte(0)
	for n < len(s) && s[n] >= ' ' && s[n] != '"' && s[n] != '\\' {
		all |= s[n]
		n++
	}
	if n == len(s) || s[n] != '"' || all >= utf8.RuneSelf && !utf8.Valid(s[:n]) {
		return 0
	}
	return n + 1
}

// NumberLength returns the length of the number of JSON with which a text begins, or 0.
func NumberLength(text []byte) int {
	i := 0
	takes := func(c byte) bool {
		if i == len(text) || text[i] != c {
			return false
		}
		i++
		return true
	}
	digits := func() bool {
		start := i
		for i < len(text) && text[i]-'0' <= 9 {
			i++
		}
		return i > start
	}
	takes('-')
	if !takes('0') && !digits() || takes('.') && !digits() {
		return 0
	}
	if takes('e') || takes('E') {
		if !takes('+') {
			takes('-')
		}
		if !digits() {
			return 0
		}
	}
	return i
}

package parse

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"weir/internal/base/rawjson"
)

// maxPairs limits the number of key-value pairs in a logfmt line. The syslog parser applies the same limit to the
// parameters of one [element]. It bounds the search for duplicate keys, which is quadratic.
const maxPairs = 1000

// logfmtFormat converts key-value pairs such as level=info msg="it works" to JSON members. A key without a value
// becomes true. If a key is repeated, its last value wins.
type logfmtFormat struct {
	numericKeys  []string // the keys whose values are output as numbers
	selectedOnly bool     // omit the keys that are in neither numericKeys nor selectedKeys
	selectedKeys []string // the keys that later steps read
}

type logfmtPair struct {
	key, value []byte
	isKeyOnly  bool // the key has no "="
}

// appendMembers appends the pairs of line to dst as members of a JSON object, each preceded by a comma.
func (f logfmtFormat) appendMembers(_ context.Context, dst, line []byte) ([]byte, error) {
	pairs, err := splitPairs(make([]logfmtPair, 0, 24), line)
	if err != nil {
		return nil, err
	}
	for _, p := range pairs {
		isKey := func(name string) bool { return name == string(p.key) }
		numericIndex := slices.IndexFunc(f.numericKeys, isKey)
		if f.selectedOnly && numericIndex < 0 && !slices.ContainsFunc(f.selectedKeys, isKey) {
			continue
		}
		dst = append(rawjson.Sanitized.AppendQuoted(append(dst, ','), p.key), ':')
		switch {
		case numericIndex >= 0:
			if dst, err = AppendNumber(dst, p.value, f.numericKeys[numericIndex]); err != nil {
				return nil, err
			}
		case p.isKeyOnly:
			dst = append(dst, "true"...)
		default:
			dst = rawjson.Sanitized.AppendQuoted(dst, p.value)
		}
	}
	return dst, nil
}

// splitPairs appends the pairs of line to pairs, with one entry for each distinct key.
func splitPairs(pairs []logfmtPair, line []byte) ([]logfmtPair, error) {
	sawValue := false
	for s, n := skipBlanks(line), 0; len(s) > 0; s, n = skipBlanks(s), n+1 {
		if n == maxPairs {
			return nil, fmt.Errorf("the line has more than %d keys", maxPairs)
		}
		p, rest, err := cutPair(s)
		if err != nil {
			return nil, err
		}
		if i := slices.IndexFunc(pairs, func(q logfmtPair) bool { return bytes.Equal(q.key, p.key) }); i >= 0 {
			pairs[i] = p
		} else {
			pairs = append(pairs, p)
		}
		s, sawValue = rest, sawValue || !p.isKeyOnly
	}
	if !sawValue { // Otherwise any sentence would parse as a list of keys without values.
		return nil, errors.New("not logfmt: the line has no key=value")
	}
	return pairs, nil
}

// skipLeadingTimestamp returns s without the date and time that a logger may have put before the pairs, and that would
// otherwise be parsed as keys. It skips the leading words that start with a digit and contain no "=".
func skipLeadingTimestamp(s []byte) []byte {
	for len(s) > 0 && s[0]-'0' <= 9 {
		word, rest := cutWord(s)
		if bytes.ContainsAny(word, "=\n") {
			break
		}
		s = skipBlanks(rest)
	}
	return s
}

// cutPair parses the pair at the start of s, and returns the text after it.
func cutPair(s []byte) (p logfmtPair, rest []byte, err error) {
	i := 0
	for i < len(s) && s[i] > ' ' && s[i] != '=' && s[i] != '"' {
		i++
	}
	p.key, rest = s[:i], s[i:]
	if i == 0 { // The key may be quoted, as Go's log/slog does with one that is empty or has a space or special character.
		if key, after := cutQuoted(s); hasPrefix(after, "=") {
			p.key, rest = key, after
		}
	}
	switch {
	// The key is followed by something other than a blank or "=", or there is no key.
	case len(rest) > 0 && !isBlank(rest[0]) && rest[0] != '=', len(rest) == len(s):
		return p, nil, fmt.Errorf("not logfmt: expected a key at %s", quoteExcerpt(s))
	case len(rest) == 0 || rest[0] != '=':
		p.isKeyOnly = true
	case len(rest) == 1 || rest[1] != '"':
		p.value, rest = cutWord(rest[1:])
	default:
		if p.value, rest = cutQuoted(rest[1:]); rest == nil {
			return p, nil, fmt.Errorf("not logfmt: the value of %s has no closing quote", quoteExcerpt(p.key))
		}
		if len(rest) > 0 && !isBlank(rest[0]) {
			return p, nil, fmt.Errorf("not logfmt: the value of %s continues after its closing quote", quoteExcerpt(p.key))
		}
	}
	return p, rest, nil
}

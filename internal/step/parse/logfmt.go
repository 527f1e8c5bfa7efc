package parse

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"unicode/utf8"
)

// pairsMax is the most keys of a line of logfmt. It bounds the search for duplicates, which is quadratic.
const pairsMax = 1000

// logfmt is pairs such as level=info msg="it works". A key without a value is true. The last of equal keys counts.
type logfmt struct {
	numbers []string
	narrow  bool // only numbers and the keys in read are written
	read    []string
}

type pair struct {
	key, value []byte
	bare       bool // the key has no "="
}

func (f logfmt) appendMembers(_ context.Context, dst, line []byte) ([]byte, error) {
	pairs, err := splitPairs(make([]pair, 0, 24), line)
	if err != nil {
		return nil, err
	}
	for _, p := range pairs {
		isKey := func(name string) bool { return name == string(p.key) }
		number := slices.IndexFunc(f.numbers, isKey)
		if f.narrow && number < 0 && !slices.ContainsFunc(f.read, isKey) {
			continue
		}
		dst = append(appendString(append(dst, ','), p.key), ':')
		switch {
		case number >= 0:
			if dst, err = AppendNumber(dst, p.value, f.numbers[number]); err != nil {
				return nil, err
			}
		case p.bare:
			dst = append(dst, "true"...)
		default:
			dst = appendString(dst, p.value)
		}
	}
	return dst, nil
}

// splitPairs appends the pairs of a line, one for each key.
func splitPairs(pairs []pair, line []byte) ([]pair, error) {
	valued := false
	for s, n := skipBlanks(line), 0; len(s) > 0; s, n = skipBlanks(s), n+1 {
		if n == pairsMax {
			return nil, fmt.Errorf("the line has more than %d keys", pairsMax)
		}
		p, rest, err := cutPair(s)
		if err != nil {
			return nil, err
		}
		if i := slices.IndexFunc(pairs, func(q pair) bool { return bytes.Equal(q.key, p.key) }); i >= 0 {
			pairs[i] = p
		} else {
			pairs = append(pairs, p)
		}
		s, valued = rest, valued || !p.bare
	}
	if !valued { // any sentence would otherwise pass as a row of bare keys
		return nil, errors.New("not logfmt: the line has no key=value")
	}
	return pairs, nil
}

// skipTime passes over the leading words that begin with a digit and have no value.
func skipTime(s []byte) []byte {
	for len(s) > 0 && s[0]-'0' <= 9 {
		word, rest := cutWord(s)
		if bytes.ContainsAny(word, "=\n") {
			break
		}
		s = skipBlanks(rest)
	}
	return s
}

func cutPair(s []byte) (p pair, rest []byte, err error) {
	i := 0
	for i < len(s) && s[i] > ' ' && s[i] != '=' && s[i] != '"' {
		i++
	}
	p.key, rest = s[:i], s[i:]
	if i == 0 { // Go's log/slog quotes a key that is empty, or has a space or the like.
		if key, after := cutQuoted(s); begins(after, "=") {
			p.key, rest = bytes.ToValidUTF8(key, []byte("\uFFFD")), after
		}
	}
	switch {
	case len(rest) > 0 && !isBlank(rest[0]) && rest[0] != '=', len(rest) == len(s), !utf8.Valid(p.key):
		return p, nil, fmt.Errorf("not logfmt: expected a key at %s", shown(s))
	case len(rest) == 0 || rest[0] != '=':
		p.bare = true
	case len(rest) == 1 || rest[1] != '"':
		p.value, rest = cutWord(rest[1:])
	default:
		if p.value, rest = cutQuoted(rest[1:]); rest == nil {
			return p, nil, fmt.Errorf("not logfmt: the value of %s has no closing quote", shown(p.key))
		}
		if len(rest) > 0 && !isBlank(rest[0]) {
			return p, nil, fmt.Errorf("not logfmt: the value of %s goes on after its closing quote", shown(p.key))
		}
	}
	return p, rest, nil
}

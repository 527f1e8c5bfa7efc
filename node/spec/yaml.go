package spec

// YAML nodes to Go values, each error with its place. Pure.

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"

	"weir/internal/base/size"
)

// yamlNode is a value of the file, with its position. It is a scalar, a list or a mapping: see expansion.
type yamlNode = *yaml.Node

func isMapping(n yamlNode) bool { return n.Kind == yaml.MappingNode }

func isList(n yamlNode) bool { return n.Kind == yaml.SequenceNode }

// isPlain reports whether n is a scalar without quotes, a tag, | or >.
func isPlain(n yamlNode) bool { return n.Kind == yaml.ScalarNode && n.Style == 0 }

func isNull(n yamlNode) bool {
	return isPlain(n) && slices.Contains([]string{"", "~", "null", "Null", "NULL"}, n.Value) ||
		n.Style&yaml.TaggedStyle != 0 && n.Tag == "!!null"
}

// pairs yields the keys and values of a mapping.
func pairs(n yamlNode) iter.Seq2[yamlNode, yamlNode] {
	return func(yield func(key, value yamlNode) bool) {
		for i := 0; i+1 < len(n.Content); i += 2 {
			if !yield(n.Content[i], n.Content[i+1]) {
				return
			}
		}
	}
}

// keysOf returns the keys of a mapping by their texts, so that an error can point at one.
func keysOf(n yamlNode) map[string]yamlNode {
	seen := make(map[string]yamlNode)
	for key := range pairs(n) {
		seen[key.Value] = key
	}
	return seen
}

// at makes an error of a place.
func (d *decoder) at(line, col int, format string, args ...any) error {
	return &Error{Pos{d.name, line, col}, clip(fmt.Sprintf(format, args...))}
}

// fail makes an error of the place of n.
func (d *decoder) fail(n yamlNode, format string, args ...any) error {
	return &Error{d.pos(n), clip(fmt.Sprintf(format, args...))}
}

func (d *decoder) notYet(n yamlNode, what string) error {
	return &NotYetError{d.pos(n), what}
}

func (d *decoder) pos(n yamlNode) Pos { return Pos{d.name, n.Line, n.Column} }

// belongs says where the keys go that people write in other places.
var belongs = map[string]string{
	"order": "with a role, as in {sink: stdout, order: source}",
	"every": "with a role, as in {aggregate: {into: {n: count}}, every: 1m}",
	"env":   "with a role, as in {tap: {sh: date}, env: {TZ: UTC}}",
	"lossy": "with an edge, as in edges: {a -> b: {lossy: newest}}",

	"compress": "with an edge, as in edges: {a -> b: {compress: zstd}}, and a file is compressed if its name ends in .gz or .zst",
}

// mapping reads n, which is what. Keys in later are known and refused.
func (d *decoder) mapping(n yamlNode, what string, known keys, later ...string) error {
	return d.each(n, what, func(key string, at, value yamlNode) error {
		if read := known[key]; read != nil {
			d.noteKeyInside(key, value, known)
			return read(at, value)
		}
		if slices.Contains(later, key) {
			return d.notYet(at, key)
		}
		if place := belongs[key]; place != "" {
			return d.fail(at, "%s has no key %q: it goes %s", what, key, place)
		}
		if known["jq"] != nil && strings.ContainsAny(key, ".()|") {
			return d.fail(at, "%s has no key %q%s", what, key, quoteHint)
		}
		names := slices.Sorted(maps.Keys(known))
		if near := Nearest(key, names); near != "" {
			return d.fail(at, "%s has no key %q: did you mean %q?", what, key, near)
		}
		if known["graph"] != nil && value != nil && value.Anchor != "" {
			return d.fail(at, "%s has no key %q: to hold shared settings, call it x-%[2]s", what, key)
		}
		return d.fail(at, "%s has no key %q: it can have %s", what, key, list(names))
	})
}

// noteKeyInside warns of a value without quotes that has another key in it: a comma is missing, as in {file: a.txt; follow: true}.
func (d *decoder) noteKeyInside(key string, value yamlNode, known keys) {
	text, _ := scalar(value)
	if !isPlain(value) {
		return
	}
	for _, other := range slices.Sorted(maps.Keys(known)) {
		before, _, inside := strings.Cut(text, other+": ")
		if inside && strings.TrimRight(before, " ;\t") != before {
			d.odd = append(d.odd, Problem{Pos: d.pos(value), Severity: SeverityWarning,
				Text: fmt.Sprintf("%s is %q, with %s: in it: put a comma before a key, or quotes around the text", key, text, other)})
			return
		}
	}
}

// each calls f for every pair of the mapping n, which is what.
func (d *decoder) each(n yamlNode, what string, f func(key string, at, value yamlNode) error) error {
	if !isMapping(n) {
		return d.fail(n, "%s must be a mapping, as in key: value, not %s", what, shape(n))
	}
	for key, value := range pairs(n) {
		if err := f(key.Value, key, value); err != nil {
			return err
		}
	}
	return nil
}

// scalar is the text of a scalar. A number keeps its spelling.
func scalar(n yamlNode) (string, bool) {
	if n.Kind != yaml.ScalarNode || isNull(n) {
		return "", false
	}
	return n.Value, true
}

// text reads a scalar that is not empty.
func (d *decoder) text(n yamlNode, what string) (string, error) {
	s, ok := scalar(n)
	switch {
	case !ok:
		return "", d.fail(n, "%s must be text, not %s", what, shape(n))
	case strings.TrimSpace(s) == "":
		return "", d.fail(n, "%s has no value", what)
	case strings.ContainsRune(s, 0):
		return "", d.fail(n, "%s has a NUL character in it", what)
	}
	return s, nil
}

// word reads one of words; those in later are known and refused.
func (d *decoder) word(n yamlNode, key string, words []string, later ...string) (string, error) {
	if lower := strings.ToLower(n.Value); (lower == "true" || lower == "false") && slices.Contains(words, lower) {
		n.Value = lower // the role's settings then have the one spelling that every release reads
	}
	s, ok := scalar(n)
	switch {
	case !ok:
		return "", d.fail(n, "%s must be %s, not %s", key, list(words), shape(n))
	case slices.Contains(later, s):
		return "", d.notYet(n, key+": "+s)
	case !slices.Contains(words, s):
		return "", d.fail(n, "%s must be %s, not %q", key, list(words), s)
	}
	return s, nil
}

// number reads a whole number from low to high.
func (d *decoder) number(n yamlNode, what string, low, high int) (int, error) {
	s, ok := scalar(n)
	if !ok {
		return 0, d.fail(n, "%s must be a number, not %s", what, shape(n))
	}
	i, err := strconv.ParseInt(strings.ReplaceAll(s, "_", ""), 10, 64)
	if err != nil {
		return 0, d.fail(n, "%s must be a whole number, not %q", what, s)
	}
	if i < int64(low) {
		return 0, d.fail(n, "%s is %d, it must be at least %d", what, i, low)
	}
	if i > int64(high) {
		return 0, d.fail(n, "%s is %d, it can be at most %d", what, i, high)
	}
	return int(i), nil
}

// size reads bytes, as 4096 or 4KiB or 1MiB, from 1 to high.
func (d *decoder) size(n yamlNode, what string, high int) (int, error) {
	s, ok := scalar(n)
	if !ok {
		return 0, d.fail(n, "%s must be a size as 4MiB, not %s", what, shape(n))
	}
	bytes, ok := size.Parse(s)
	if !ok {
		return 0, d.fail(n, "%s must be a size as 4MiB or 65536, not %q", what, s)
	}
	if bytes == 0 || bytes > size.Bytes(high) {
		return 0, d.fail(n, "%s is %s, it can be 1 byte to %d MiB", what, s, high>>20)
	}
	return int(bytes), nil
}

// duration reads a time, as 500ms or 2m, from 1 ms to high.
func (d *decoder) duration(n yamlNode, what string, high time.Duration) (time.Duration, error) {
	s, ok := scalar(n)
	if !ok {
		return 0, d.fail(n, "%s must be a time as 30s, not %s", what, shape(n))
	}
	t, err := time.ParseDuration(s)
	switch {
	case err != nil:
		return 0, d.fail(n, "%s must be a time as 30s or 2m, not %q", what, s)
	case t < time.Millisecond || t > high:
		return 0, d.fail(n, "%s is %s, it can be 1ms to %gh", what, s, high.Hours())
	}
	return t, nil
}

// items reads a list with at least one value, each by read.
func items[T any](d *decoder, n yamlNode, what, example string, read func(yamlNode) (T, error)) (all []T, err error) {
	if !isList(n) {
		return nil, d.fail(n, "%s must be a list, as in %s, not %s", what, example, shape(n))
	}
	if len(n.Content) == 0 {
		return nil, d.fail(n, "%s is empty", what)
	}
	all = make([]T, len(n.Content))
	for i, v := range n.Content {
		if all[i], err = read(v); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// asList returns a list as it is, and any other value as a list of one.
func asList(n yamlNode) yamlNode {
	if isList(n) {
		return n
	}
	return &yaml.Node{Kind: yaml.SequenceNode, Content: []yamlNode{n}}
}

// distinct returns the values sorted, each once.
func distinct[T cmp.Ordered](values []T) []T {
	return slices.Compact(slices.Sorted(slices.Values(values)))
}

// shape names the kind of a node, for errors.
func shape(n yamlNode) string {
	switch {
	case isMapping(n):
		return "a mapping"
	case isList(n):
		return "a list"
	case isNull(n) && n.Value != "":
		return "an empty value (" + n.Value + " is text only in quotes)"
	case isNull(n):
		return "an empty value"
	}
	return strconv.Quote(n.Value)
}

// offset is the place of line and col of the text of n, a scalar, in the file: that of n where
// quotes or folding hide it.
func (d *decoder) offset(n yamlNode, line, col int) Pos {
	at := d.pos(n)
	s, _ := scalar(n)
	inner, outer := strings.Split(s, "\n"), strings.Split(d.source, "\n")
	first, from := at.Line, at.Col-1
	if n.Style&yaml.FoldedStyle != 0 {
		return at
	}
	if n.Style&yaml.LiteralStyle != 0 {
		first, from = at.Line+1, 0
	}
	if line > len(inner) || first+line-1 > len(outer) || line > 1 && from > 0 {
		return at
	}
	runes := []rune(outer[first+line-2])
	if from > len(runes) {
		return at
	}
	before, _, ok := strings.Cut(string(runes[from:]), inner[line-1])
	if !ok {
		return at
	}
	return Pos{d.name, first + line - 1, from + utf8.RuneCountInString(before) + col}
}

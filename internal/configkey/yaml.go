package configkey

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

	"weir/internal/base/bytesize"
	"weir/internal/base/spellcheck"
)

// Node is a value of the file, with its position. It is a scalar, a list or a mapping: see expansion.
type Node = *yaml.Node

// IsMapping reports whether n has keys and values.
func IsMapping(n Node) bool { return n.Kind == yaml.MappingNode }

// IsList reports whether n is a sequence.
func IsList(n Node) bool { return n.Kind == yaml.SequenceNode }

// isPlain reports whether n is a scalar without quotes, a tag, | or >.
func isPlain(n Node) bool { return n.Kind == yaml.ScalarNode && n.Style == 0 }

// IsNull reports whether n is empty, or says null.
func IsNull(n Node) bool {
	return isPlain(n) && slices.Contains([]string{"", "~", "null", "Null", "NULL"}, n.Value) ||
		n.Style&yaml.TaggedStyle != 0 && n.Tag == "!!null"
}

// Pairs yields the keys and values of a mapping.
func Pairs(n Node) iter.Seq2[Node, Node] {
	return func(yield func(key, value Node) bool) {
		for i := 0; i+1 < len(n.Content); i += 2 {
			if !yield(n.Content[i], n.Content[i+1]) {
				return
			}
		}
	}
}

// KeyNodes returns the keys of a mapping by their texts, so that an error can point at one.
func KeyNodes(n Node) map[string]Node {
	seen := make(map[string]Node)
	for key := range Pairs(n) {
		seen[key.Value] = key
	}
	return seen
}

// ValueOf returns the value of a key of a mapping, or nil.
func ValueOf(n Node, name string) Node {
	for key, value := range Pairs(n) {
		if key.Value == name {
			return value
		}
	}
	return nil
}

// at makes an error of a place.
func (d *Decoder) at(line, col int, format string, args ...any) error {
	return &Error{Pos{d.Name, line, col}, Truncate(fmt.Sprintf(format, args...))}
}

// Errorf makes an error of the place of n.
func (d *Decoder) Errorf(n Node, format string, args ...any) error {
	return &Error{d.Pos(n), Truncate(fmt.Sprintf(format, args...))}
}

// NotImplemented refuses what is planned and not built.
func (d *Decoder) NotImplemented(n Node, what string) error {
	return &NotYetError{d.Pos(n), what}
}

// Pos returns the place of n.
func (d *Decoder) Pos(n Node) Pos { return Pos{d.Name, n.Line, n.Column} }

// belongs says where the keys go that people write in other places.
var belongs = map[string]string{
	"remember": "with a role, as in {http: URL, remember: true}",
	"order":    "with a role, as in {sink: stdout, order: source}",
	"every":    "with a role, as in {aggregate: {into: {n: count}}, every: 1m}",
	"env":      "with a role, as in {tap: {sh: date}, env: {TZ: UTC}}",
	"lossy":    "with an edge, as in edges: {a -> b: {lossy: newest}}",

	"compress": "with an edge, as in edges: {a -> b: {compress: zstd}}, and a file is compressed if its name ends in .gz or .zst",
}

// DecodeMapping reads n, which is what. Keys in later are known and refused.
func (d *Decoder) DecodeMapping(n Node, what string, known Set, later ...string) error {
	return d.ForEachPair(n, what, func(key string, at, value Node) error {
		if k, ok := known[key]; ok {
			d.noteKeyInside(key, value, known)
			return k.Read(d, value, key)
		}
		if slices.Contains(later, key) {
			return d.NotImplemented(at, key)
		}
		if place := belongs[key]; place != "" {
			return d.Errorf(at, "%s has no key %q: it goes %s", what, key, place)
		}
		if known["jq"].Read != nil && strings.ContainsAny(key, ".()|") {
			return d.Errorf(at, "%s has no key %q%s", what, key, QuoteHint)
		}
		if hint := foreignKeyHint(key, known); hint != "" {
			return d.Errorf(at, "%s has no key %q: %s", what, key, hint)
		}
		names := slices.Sorted(maps.Keys(known))
		if meant := spellcheck.Corrections(key, names); len(meant) > 0 {
			return d.Errorf(at, `%s has no key %q: did you mean "%s"?`, what, key, strings.Join(meant, `" or "`))
		}
		if known["graph"].Read != nil && value != nil && value.Anchor != "" {
			return d.Errorf(at, "%s has no key %q: to hold shared settings, call it x-%[2]s", what, key)
		}
		return d.Errorf(at, "%s has no key %q: it can have %s", what, key, JoinOr(names))
	})
}

// noteKeyInside warns of a value without quotes that has another key in it: a comma is missing, as in {file: a.txt; follow: true}.
func (d *Decoder) noteKeyInside(key string, value Node, known Set) {
	text, _ := Scalar(value)
	if !isPlain(value) {
		return
	}
	for _, other := range slices.Sorted(maps.Keys(known)) {
		before, _, inside := strings.Cut(text, other+": ")
		if inside && strings.TrimRight(before, " ;\t") != before {
			d.warn(d.Pos(value), fmt.Sprintf("%s is %q, with %s: in it: put a comma before a key, or quotes around the text", key, text, other))
			return
		}
	}
}

// ForEachPair calls f for every pair of the mapping n, which is what.
func (d *Decoder) ForEachPair(n Node, what string, f func(key string, at, value Node) error) error {
	if !IsMapping(n) {
		return d.Errorf(n, "%s must be a mapping, as in key: value, not %s", what, DescribeNode(n))
	}
	for key, value := range Pairs(n) {
		if err := f(key.Value, key, value); err != nil {
			return err
		}
	}
	return nil
}

// Scalar is the text of a scalar. A number keeps its spelling.
func Scalar(n Node) (string, bool) {
	if n.Kind != yaml.ScalarNode || IsNull(n) {
		return "", false
	}
	return n.Value, true
}

// Text reads a scalar that is not empty.
func (d *Decoder) Text(n Node, what string) (string, error) {
	s, ok := Scalar(n)
	switch {
	case !ok:
		return "", d.Errorf(n, "%s must be text, not %s", what, DescribeNode(n))
	case strings.TrimSpace(s) == "":
		return "", d.Errorf(n, "%s has no value", what)
	case strings.ContainsRune(s, 0):
		return "", d.Errorf(n, "%s has a NUL character in it", what)
	}
	return s, nil
}

// Enum reads one of words.
func (d *Decoder) Enum(n Node, key string, words []string) (string, error) {
	if lower := strings.ToLower(n.Value); (lower == "true" || lower == "false") && slices.Contains(words, lower) {
		n.Value = lower // the role's settings then have the one spelling that every release reads
	}
	s, ok := Scalar(n)
	switch {
	case !ok:
		return "", d.Errorf(n, "%s must be %s, not %s", key, JoinOr(words), DescribeNode(n))
	case !slices.Contains(words, s):
		return "", d.Errorf(n, "%s must be %s, not %q", key, JoinOr(words), s)
	}
	return s, nil
}

// Int reads a whole number from low to high.
func (d *Decoder) Int(n Node, what string, low, high int) (int, error) {
	s, ok := Scalar(n)
	if !ok {
		return 0, d.Errorf(n, "%s must be a number, not %s", what, DescribeNode(n))
	}
	i, err := strconv.ParseInt(strings.ReplaceAll(s, "_", ""), 10, 64)
	if err != nil {
		return 0, d.Errorf(n, "%s must be a whole number, not %q", what, s)
	}
	if i < int64(low) {
		return 0, d.Errorf(n, "%s is %d, it must be at least %d", what, i, low)
	}
	if i > int64(high) {
		return 0, d.Errorf(n, "%s is %d, it can be at most %d", what, i, high)
	}
	return int(i), nil
}

// Size reads bytes, as 4096 or 4KiB or 1MiB, from 1 to high.
func (d *Decoder) Size(n Node, what string, high int) (int, error) {
	s, ok := Scalar(n)
	if !ok {
		return 0, d.Errorf(n, "%s must be a size as 4MiB, not %s", what, DescribeNode(n))
	}
	bytes, ok := bytesize.Parse(s)
	if !ok {
		return 0, d.Errorf(n, "%s must be a size as 4MiB or 65536, not %q", what, s)
	}
	if bytes == 0 || bytes > bytesize.Bytes(high) {
		return 0, d.Errorf(n, "%s is %s, it can be 1 byte to %d MiB", what, s, high>>20)
	}
	return int(bytes), nil
}

// Duration reads a time, as 500ms or 2m, from 1 ms to high.
func (d *Decoder) Duration(n Node, what string, high time.Duration) (time.Duration, error) {
	s, ok := Scalar(n)
	if !ok {
		return 0, d.Errorf(n, "%s must be a time as 30s, not %s", what, DescribeNode(n))
	}
	t, err := time.ParseDuration(s)
	switch {
	case err != nil:
		return 0, d.Errorf(n, "%s must be a time as 30s or 2m, not %q", what, s)
	case t < time.Millisecond || t > high:
		return 0, d.Errorf(n, "%s is %s, it can be 1ms to %s", what, s, strings.Replace(high.String(), "h0m0s", "h", 1))
	}
	return t, nil
}

// DecodeList reads a list with at least one value, each by read.
func DecodeList[T any](d *Decoder, n Node, what, example string, read func(Node) (T, error)) (all []T, err error) {
	if !IsList(n) {
		return nil, d.Errorf(n, "%s must be a list, as in %s, not %s", what, example, DescribeNode(n))
	}
	if len(n.Content) == 0 {
		return nil, d.Errorf(n, "%s is empty", what)
	}
	all = make([]T, len(n.Content))
	for i, v := range n.Content {
		if all[i], err = read(v); err != nil {
			return nil, err
		}
	}
	return all, nil
}

// AsList returns a list as it is, and any other value as a list of one.
func AsList(n Node) Node {
	if IsList(n) {
		return n
	}
	return &yaml.Node{Kind: yaml.SequenceNode, Content: []Node{n}}
}

// SortedUnique returns the values sorted, each once.
func SortedUnique[T cmp.Ordered](values []T) []T {
	return slices.Compact(slices.Sorted(slices.Values(values)))
}

// DescribeNode names the kind of a node, for errors.
func DescribeNode(n Node) string {
	switch {
	case IsMapping(n):
		return "a mapping"
	case IsList(n):
		return "a list"
	case IsNull(n) && n.Value != "":
		return "an empty value (" + n.Value + " is text only in quotes)"
	case IsNull(n):
		return "an empty value"
	}
	return strconv.Quote(n.Value)
}

// PosInScalar is the place of line and col of the text of n, a scalar, in the file: that of n where
// quotes or folding hide it.
func (d *Decoder) PosInScalar(n Node, line, col int) Pos {
	at := d.Pos(n)
	s, _ := Scalar(n)
	inner, outer := strings.Split(s, "\n"), strings.Split(d.Source, "\n")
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
	return Pos{d.Name, first + line - 1, from + utf8.RuneCountInString(before) + col}
}

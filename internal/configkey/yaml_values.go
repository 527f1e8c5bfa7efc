package configkey

// This file converts YAML nodes to Go values. Every error carries its position in the pipeline file. In the functions
// below, subject names the value in error messages, for example "role parse".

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

// A Node is a YAML value together with its position. Aliases are expanded during parsing, so it is always a scalar, a
// list or a mapping.
type Node = *yaml.Node

// IsMapping reports whether n is a mapping.
func IsMapping(n Node) bool { return n.Kind == yaml.MappingNode }

// IsList reports whether n is a sequence.
func IsList(n Node) bool { return n.Kind == yaml.SequenceNode }

// isPlain reports whether n is a scalar without quotes, a tag, | or >.
func isPlain(n Node) bool { return n.Kind == yaml.ScalarNode && n.Style == 0 }

// IsNull reports whether n is empty or an explicit null.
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

// KeyNodes returns the nodes of the keys of a mapping, indexed by name, so that an error can point at a key.
func KeyNodes(n Node) map[string]Node {
	nodes := make(map[string]Node)
	for key := range Pairs(n) {
		nodes[key.Value] = key
	}
	return nodes
}

// ValueOf returns the value of a key in a mapping, or nil if the key is absent.
func ValueOf(n Node, name string) Node {
	for key, value := range Pairs(n) {
		if key.Value == name {
			return value
		}
	}
	return nil
}

// errorAt returns an *Error at the given line and column.
func (d *Decoder) errorAt(line, col int, format string, args ...any) error {
	return &Error{Pos{d.Name, line, col}, Truncate(fmt.Sprintf(format, args...))}
}

// Errorf returns an *Error at the position of n.
func (d *Decoder) Errorf(n Node, format string, args ...any) error {
	return &Error{d.Pos(n), Truncate(fmt.Sprintf(format, args...))}
}

// NotImplemented returns a *NotYetError for a feature that is planned but not built.
func (d *Decoder) NotImplemented(n Node, feature string) error {
	return &NotYetError{d.Pos(n), feature}
}

// Pos returns the position of n.
func (d *Decoder) Pos(n Node) Pos { return Pos{d.Name, n.Line, n.Column} }

// misplacedKeyHints explains where the keys belong that users often put in the wrong mapping.
var misplacedKeyHints = map[string]string{
	"remember": "with a role, as in {http: URL, remember: true}",
	"order":    "with a role, as in {sink: stdout, order: source}",
	"every":    "with a role, as in {aggregate: {into: {n: count}}, every: 1m}",
	"env":      "with a role, as in {tap: {sh: date}, env: {TZ: UTC}}",
	"lossy":    "with an edge, as in edges: {a -> b: {lossy: newest}}",

	"compress": "with an edge, as in edges: {a -> b: {compress: zstd}}, and a file is compressed if its name ends in .gz or .zst",
}

// DecodeMapping decodes the mapping n. known declares the keys that it may have, each with a function Read that parses
// and stores the key's value. DecodeMapping rejects the keys in unimplemented as not yet available, and any other
// unknown key with the most specific hint that it can find.
func (d *Decoder) DecodeMapping(n Node, subject string, known Set, unimplemented ...string) error {
	outer := slices.Clip(d.enclosing)
	defer func() { d.enclosing = outer }()
	return d.ForEachPair(n, subject, func(key string, keyNode, value Node) error {
		if k, ok := known[key]; ok {
			d.enclosing = append(outer, openMapping{subject, known, key})
			return k.Read(d, value, key)
		}
		if slices.Contains(unimplemented, key) {
			return d.NotImplemented(keyNode, key)
		}
		if hint := misplacedKeyHints[key]; hint != "" {
			return d.Errorf(keyNode, "%s has no setting %q: it belongs %s", subject, key, hint)
		}
		// A mapping that accepts the key "jq" is a role. There, a key with these characters is probably part of an unquoted jq
		// filter.
		if known["jq"].Read != nil && strings.ContainsAny(key, ".()|") {
			return d.Errorf(keyNode, "%s has no setting %q%s", subject, key, QuoteHint)
		}
		// Users also write keys that they know from other tools, such as "cron" instead of "schedule".
		if hint := foreignKeyHint(key, known); hint != "" {
			return d.Errorf(keyNode, "%s has no setting %q: %s", subject, key, hint)
		}
		nested := nestedCorrections(key, n, known)
		if hint := levelHint(key, n, known, outer); hint != "" {
			if strings.HasPrefix(hint, "to ") && len(nested) == 1 && strings.HasSuffix(nested[0], "."+key) {
				hint = "within " + strings.TrimSuffix(nested[0], "."+key) + ", or " + hint
			}
			return d.Errorf(keyNode, "%s has no setting %q: it belongs %s", subject, key, hint)
		}
		names := slices.Sorted(maps.Keys(known))
		matches := spellcheck.Corrections(key, names)
		if len(matches) == 0 {
			matches = nested
		}
		if len(matches) > 0 {
			return d.Errorf(keyNode, `%s has no setting %q: did you mean "%s"?`, subject, key, strings.Join(matches, `" or "`))
		}
		// A mapping that accepts the key "graph" is the top level of the file. There, a key whose value has a YAML anchor was
		// probably meant to hold shared settings. Such a key is allowed only if it begins with "x-".
		if known["graph"].Read != nil && value != nil && value.Anchor != "" {
			return d.Errorf(keyNode, "%s has no setting %q: to hold shared settings, call it x-%[2]s", subject, key)
		}
		return d.Errorf(keyNode, "%s has no setting %q: the valid settings are %s", subject, key, JoinOr(names))
	})
}

// ForEachPair calls f for each key and value of n. It returns an error if n is not a mapping.
func (d *Decoder) ForEachPair(n Node, subject string, f func(key string, keyNode, value Node) error) error {
	if !IsMapping(n) {
		return d.Errorf(n, "%s must be a mapping, as in key: value, not %s", subject, DescribeNode(n))
	}
	for key, value := range Pairs(n) {
		if err := f(key.Value, key, value); err != nil {
			return err
		}
	}
	return nil
}

// Scalar returns the text of n, and false if n is null or not a scalar. A number retains its original spelling.
func Scalar(n Node) (string, bool) {
	if n.Kind != yaml.ScalarNode || IsNull(n) {
		return "", false
	}
	return n.Value, true
}

// Text reads a non-blank scalar.
func (d *Decoder) Text(n Node, subject string) (string, error) {
	s, ok := Scalar(n)
	switch {
	case !ok:
		return "", d.Errorf(n, "%s must be text, not %s", subject, DescribeNode(n))
	case strings.TrimSpace(s) == "":
		return "", d.Errorf(n, "%s has no value", subject)
	case strings.ContainsRune(s, 0):
		return "", d.Errorf(n, "%s has a NUL character in it", subject)
	}
	return s, nil
}

// Enum reads a scalar that must be one of words. The words true and false are matched regardless of case.
func (d *Decoder) Enum(n Node, key string, words []string) (string, error) {
	if lower := strings.ToLower(n.Value); (lower == "true" || lower == "false") && slices.Contains(words, lower) {
		// Change the node itself, because its text ends up in the Raft log, where another spelling would count as an edit.
		n.Value = lower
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

// Int reads an integer from low to high. Underscores between digits are ignored.
func (d *Decoder) Int(n Node, subject string, low, high int) (int, error) {
	s, ok := Scalar(n)
	if !ok {
		return 0, d.Errorf(n, "%s must be a number, not %s", subject, DescribeNode(n))
	}
	i, err := strconv.ParseInt(strings.ReplaceAll(s, "_", ""), 10, 64)
	if err != nil {
		return 0, d.Errorf(n, "%s must be a whole number, not %q", subject, s)
	}
	if i < int64(low) {
		return 0, d.Errorf(n, "%s is %d, but must be at least %d", subject, i, low)
	}
	if i > int64(high) {
		return 0, d.Errorf(n, "%s is %d, but must be at most %d", subject, i, high)
	}
	return int(i), nil
}

// Size reads a size from 1 to high bytes, such as 4096, 4KiB or 1MiB.
func (d *Decoder) Size(n Node, subject string, high int) (int, error) {
	s, ok := Scalar(n)
	if !ok {
		return 0, d.Errorf(n, "%s must be a size such as 4MiB, not %s", subject, DescribeNode(n))
	}
	bytes, ok := bytesize.Parse(s)
	if !ok {
		return 0, d.Errorf(n, "%s must be a size such as 4MiB or 65536, not %q", subject, s)
	}
	if bytes == 0 || bytes > bytesize.Bytes(high) {
		return 0, d.Errorf(n, "%s is %s, but must be 1 byte to %d MiB", subject, s, high>>20)
	}
	return int(bytes), nil
}

// Duration reads a duration from 1 ms to high, such as 500ms or 2m.
func (d *Decoder) Duration(n Node, subject string, high time.Duration) (time.Duration, error) {
	s, ok := Scalar(n)
	if !ok {
		return 0, d.Errorf(n, "%s must be a duration such as 30s, not %s", subject, DescribeNode(n))
	}
	t, err := time.ParseDuration(s)
	switch {
	case err != nil:
		return 0, d.Errorf(n, "%s must be a duration such as 30s or 2m, not %q", subject, s)
	case t < time.Millisecond || t > high:
		return 0, d.Errorf(n, "%s is %s, but must be 1ms to %s", subject, s, strings.Replace(high.String(), "h0m0s", "h", 1))
	}
	return t, nil
}

// DecodeList reads a non-empty list, and parses each item with read. example is shown if n is not a list.
func DecodeList[T any](d *Decoder, n Node, subject, example string, read func(Node) (T, error)) (items []T, err error) {
	if !IsList(n) {
		return nil, d.Errorf(n, "%s must be a list, as in %s, not %s", subject, example, DescribeNode(n))
	}
	if len(n.Content) == 0 {
		return nil, d.Errorf(n, "%s is empty", subject)
	}
	items = make([]T, len(n.Content))
	for i, v := range n.Content {
		if items[i], err = read(v); err != nil {
			return nil, err
		}
	}
	return items, nil
}

// AsList returns n if it is a list, and otherwise a list with n as its only item.
func AsList(n Node) Node {
	if IsList(n) {
		return n
	}
	return &yaml.Node{Kind: yaml.SequenceNode, Content: []Node{n}}
}

// SortedUnique returns a sorted copy of values without duplicates.
func SortedUnique[T cmp.Ordered](values []T) []T {
	return slices.Compact(slices.Sorted(slices.Values(values)))
}

// DescribeNode describes n for an error message: "a mapping", "a list", "an empty value", or the quoted scalar.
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

// PosInScalar maps a line and column within the scalar n to a position in the file. It returns the position of n itself
// if quoting or line folding makes that impossible.
func (d *Decoder) PosInScalar(n Node, line, col int) Pos {
	start := d.Pos(n)
	s, _ := Scalar(n)
	scalarLines, sourceLines := strings.Split(s, "\n"), strings.Split(d.Source, "\n")
	firstLine, startCol := start.Line, start.Col-1
	if n.Style&yaml.FoldedStyle != 0 {
		return start
	}
	if n.Style&yaml.LiteralStyle != 0 {
		firstLine, startCol = start.Line+1, 0
	}
	if line > len(scalarLines) || firstLine+line-1 > len(sourceLines) || line > 1 && startCol > 0 {
		return start
	}
	runes := []rune(sourceLines[firstLine+line-2])
	if startCol > len(runes) {
		return start
	}
	before, _, ok := strings.Cut(string(runes[startCol:]), scalarLines[line-1])
	if !ok {
		return start
	}
	return Pos{d.Name, firstLine + line - 1, startCol + utf8.RuneCountInString(before) + col}
}

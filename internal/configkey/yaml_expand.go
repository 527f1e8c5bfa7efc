package configkey

// This file normalizes a parsed YAML document by expanding aliases and merge keys (<<), and by rejecting custom tags.
// The rest of the package then deals only with scalars, lists and mappings.

import (
	"cmp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// Limits on a document after alias expansion. They are needed because a few lines of aliases can expand to billions of
// values.
const (
	// maxNestingDepth limits the nesting of lists and mappings. A pipeline file needs 6 levels.
	maxNestingDepth = 100
	// maxExpandedValues limits the number of keys and values. A file of MaxFileBytes without aliases has fewer.
	maxExpandedValues = 200_000
	// maxExpandedBytes limits the total size of keys and values. It is enough for 1000 roles that each refer to the same
	// 4 KiB script by an alias.
	maxExpandedBytes = 4 << 20
)

// coreTags are the tags of YAML's core schema. They are accepted, because they only state a value's ordinary type.
var coreTags = []string{"!!str", "!!int", "!!float", "!!bool", "!!null", "!!seq", "!!map", "!!merge"}

// An expander makes a deep copy of a document. The copy contains no aliases, merge keys, unknown tags or duplicate
// keys.
type expander struct {
	*Decoder                       // provides the file's text, Source, and builds errors with positions
	valueCount, byteCount int      // totals so far, checked against the limits
	outerAlias            Node     // the outermost alias that is being expanded; nil outside aliases
	sourceLines           [][]rune // nil until restoreTrailingColon needs them
}

// expand returns the expanded copy of n, which is nested depth levels deep.
func (e *expander) expand(n Node, depth int) (Node, error) {
	if n.Kind == yaml.AliasNode {
		if e.outerAlias == nil {
			e.outerAlias = n
			defer func() { e.outerAlias = nil }()
		}
		n = n.Alias
	}
	if err := e.checkNode(n, depth); err != nil {
		return nil, err
	}
	if e.outerAlias == nil {
		// Warn about characters that only look like YAML syntax, such as a typographic quote in place of an ASCII one.
		e.warnAboutLookalike(n)
	}
	expanded := *n
	expanded.Content = make([]Node, len(n.Content))
	for i, child := range n.Content {
		if IsList(n) {
			child = e.restoreTrailingColon(child)
		}
		var err error
		if expanded.Content[i], err = e.expand(child, depth+1); err != nil {
			return nil, err
		}
	}
	if IsMapping(n) {
		return &expanded, e.applyMergeKey(&expanded)
	}
	return &expanded, nil
}

// restoreTrailingColon converts a list item that ends in a colon back to a string. For example, the command "cut -d: -f1"
// is written as the list [cut, -d:, -f1], but YAML parses "-d:" as a mapping with the key "-d" and no value. Such a
// mapping is never valid in a list of a pipeline file.
func (e *expander) restoreTrailingColon(item Node) Node {
	// isPlain is true of an unquoted scalar, so an explicit "" does not count as a missing value.
	if !IsMapping(item) || len(item.Content) != 2 || !isPlain(item.Content[1]) || item.Content[1].Value != "" {
		return item
	}
	if e.sourceLines == nil {
		for line := range strings.SplitSeq(e.Source, "\n") {
			e.sourceLines = append(e.sourceLines, []rune(line))
		}
	}
	text := []rune(item.Content[0].Value + ":")
	line := e.sourceLines[min(max(item.Line, 1), len(e.sourceLines))-1]
	from := min(max(item.Column, 1)-1, len(line))
	if !slices.Equal(line[from:min(from+len(text), len(line))], text) {
		return item // The source also has braces, quotes or a space, so it is a real mapping.
	}
	return &yaml.Node{Kind: yaml.ScalarNode, Value: string(text), Line: item.Line, Column: item.Column}
}

// checkNode counts a node against the limits, and rejects any tag other than the core tags.
func (e *expander) checkNode(n Node, depth int) error {
	e.valueCount, e.byteCount = e.valueCount+1, e.byteCount+len(n.Value)
	switch errorNode := cmp.Or(e.outerAlias, n); {
	case depth > maxNestingDepth && e.outerAlias != nil:
		return e.Errorf(errorNode, "the alias *%s is part of its own anchor, or nests lists and mappings more than %d deep", errorNode.Value, maxNestingDepth)
	case depth > maxNestingDepth:
		return e.Errorf(errorNode, "lists and mappings are nested more than %d deep", maxNestingDepth)
	case e.valueCount > maxExpandedValues || e.byteCount > maxExpandedBytes:
		return e.Errorf(errorNode, "with its aliases expanded, the file has more than %d values or %d MiB of text", maxExpandedValues, maxExpandedBytes>>20)
	case n.Tag == "!" || n.Style&yaml.TaggedStyle != 0 && !slices.Contains(coreTags, n.Tag):
		return e.Errorf(n, "YAML reads %s as a tag, which weir does not know: put text that begins with ! in quotes", n.Tag)
	}
	return nil
}

func isMergeKey(key Node) bool {
	return key.Value == "<<" && (isPlain(key) || key.Tag == "!!merge")
}

// applyMergeKey validates the keys of the mapping m, and replaces its << key with the pairs of the mappings that it
// refers to. The keys of m itself take precedence, followed by those of earlier merged mappings.
func (e *expander) applyMergeKey(m Node) error {
	present := make(map[string]bool)
	for key := range Pairs(m) {
		switch {
		case key.Kind != yaml.ScalarNode:
			return e.Errorf(key, "a key must be text, not %s: put text that begins with { or [ in quotes", DescribeNode(key))
		case present[key.Value] && isMergeKey(key):
			return e.Errorf(key, "the key << is duplicated: merge several mappings with <<: [*a, *b]")
		case present[key.Value]:
			return e.Errorf(key, "the key %q is duplicated", key.Value)
		}
		present[key.Value] = true
	}
	var merged []Node
	for key, value := range Pairs(m) {
		if !isMergeKey(key) {
			merged = append(merged, key, value)
			continue
		}
		bases := []Node{value}
		if IsList(value) {
			bases = value.Content
		}
		for _, base := range bases {
			if !IsMapping(base) {
				return e.Errorf(key, "<< merges mappings, as in <<: *base, not %s", DescribeNode(base))
			}
			for k, v := range Pairs(base) {
				if !present[k.Value] {
					present[k.Value], merged = true, append(merged, k, v)
				}
			}
		}
	}
	m.Content = merged
	return nil
}

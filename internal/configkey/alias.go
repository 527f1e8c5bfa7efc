package configkey

// Aliases, merge keys and tags: what YAML has beyond scalars, lists and mappings. Pure.

import (
	"cmp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// Limits of a document with its aliases written out. A few lines of aliases can stand for billions of values.
const (
	// nestingMax is how deep lists and mappings may be nested: the file needs 6.
	nestingMax = 100
	// valuesMax is the most keys and values: more than a file of MaxFileBytes has without aliases.
	valuesMax = 200_000
	// expandedBytesMax is the most text in them, in bytes: 1000 roles that share a script of 4 KiB.
	expandedBytesMax = 4 << 20
)

// coreTags are the tags that only say what a value is anyway.
var coreTags = []string{"!!str", "!!int", "!!float", "!!bool", "!!null", "!!seq", "!!map", "!!merge"}

// expansion copies a document. The copy has no alias, merge key, unknown tag or repeated key.
type expansion struct {
	*Decoder
	values, bytes int
	alias         Node     // the outermost that is being written out
	lines         [][]rune // of the source; nil until withColon needs them
}

func (e *expansion) copy(n Node, depth int) (Node, error) {
	if n.Kind == yaml.AliasNode {
		if e.alias == nil {
			e.alias = n
			defer func() { e.alias = nil }()
		}
		n = n.Alias
	}
	if err := e.check(n, depth); err != nil {
		return nil, err
	}
	if e.alias == nil {
		e.noteLookalike(n)
	}
	e.readOtherwise = e.readOtherwise || scalarDiffers(n)
	c := *n
	c.Content = make([]Node, len(n.Content))
	for i, child := range n.Content {
		if IsList(n) {
			child = e.withColon(child)
		}
		var err error
		if c.Content[i], err = e.copy(child, depth+1); err != nil {
			return nil, err
		}
	}
	if IsMapping(n) {
		return &c, e.merge(&c)
	}
	return &c, nil
}

// withColon returns an item of a list that ends in a colon as text, as in [cut, -d:, -f1]. To YAML it is a mapping of one key without
// a value, which no list of the file can have.
func (e *expansion) withColon(item Node) Node {
	if !IsMapping(item) || len(item.Content) != 2 || !isPlain(item.Content[1]) || item.Content[1].Value != "" {
		return item
	}
	if e.lines == nil {
		for line := range strings.SplitSeq(e.Source, "\n") {
			e.lines = append(e.lines, []rune(line))
		}
	}
	text := []rune(item.Content[0].Value + ":")
	line := e.lines[min(max(item.Line, 1), len(e.lines))-1]
	from := min(max(item.Column, 1)-1, len(line))
	if !slices.Equal(line[from:min(from+len(text), len(line))], text) {
		return item // it has braces, quotes or a space too
	}
	return &yaml.Node{Kind: yaml.ScalarNode, Value: string(text), Line: item.Line, Column: item.Column}
}

// check counts a node against the limits, and refuses a tag that asks for more than the value.
func (e *expansion) check(n Node, depth int) error {
	e.values, e.bytes = e.values+1, e.bytes+len(n.Value)
	switch at := cmp.Or(e.alias, n); {
	case depth > nestingMax && e.alias != nil:
		return e.Errorf(at, "the alias *%s is part of its own anchor, or nests lists and mappings more than %d deep", at.Value, nestingMax)
	case depth > nestingMax:
		return e.Errorf(at, "lists and mappings are nested more than %d deep", nestingMax)
	case e.values > valuesMax || e.bytes > expandedBytesMax:
		return e.Errorf(at, "with its aliases written out, the file has more than %d values or %d MiB of text", valuesMax, expandedBytesMax>>20)
	case n.Tag == "!" || n.Style&yaml.TaggedStyle != 0 && !slices.Contains(coreTags, n.Tag):
		return e.Errorf(n, "YAML reads %s as a tag, which weir does not know: put a text that begins with ! in quotes", n.Tag)
	}
	return nil
}

func isMergeKey(key Node) bool {
	return key.Value == "<<" && (isPlain(key) || key.Tag == "!!merge")
}

// merge puts the pairs that << names in its place. The mapping's own keys win, then those of the earlier mapping.
func (e *expansion) merge(m Node) error {
	has := make(map[string]bool)
	for key := range Pairs(m) {
		switch {
		case key.Kind != yaml.ScalarNode:
			return e.Errorf(key, "a key must be text, not %s: put a text that begins with { or [ in quotes", DescribeNode(key))
		case has[key.Value] && isMergeKey(key):
			return e.Errorf(key, "the key << is there twice: merge several mappings with <<: [*a, *b]")
		case has[key.Value]:
			return e.Errorf(key, "the key %q is there twice", key.Value)
		}
		has[key.Value] = true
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
				if !has[k.Value] {
					has[k.Value], merged = true, append(merged, k, v)
				}
			}
		}
	}
	m.Content = merged
	return nil
}

package configkey

import (
	"slices"

	"go.yaml.in/yaml/v4"
)

// WithKey returns a copy of the mapping n that has value at path. n is not modified, since an alias may share it. A scalar on the
// way becomes a mapping, which keeps that scalar if shorthands has an inner key for the scalar's own key.
func WithKey(n Node, path []string, value Node, shorthands map[string]string) Node {
	if len(path) == 0 {
		return value
	}
	keyNode := func(key string) Node {
		return &yaml.Node{Kind: yaml.ScalarNode, Value: key, Line: n.Line, Column: n.Column}
	}
	mapping := *n
	mapping.Content = slices.Clone(n.Content)
	for i := 0; i < len(mapping.Content); i += 2 {
		if mapping.Content[i].Value != path[0] {
			continue
		}
		inner := mapping.Content[i+1]
		if !IsMapping(inner) {
			expanded := &yaml.Node{Kind: yaml.MappingNode, Line: inner.Line, Column: inner.Column}
			if key := shorthands[path[0]]; key != "" {
				expanded.Content = []Node{keyNode(key), inner}
			}
			inner = expanded
		}
		mapping.Content[i+1] = WithKey(inner, path[1:], value, shorthands)
		return &mapping
	}
	mapping.Content = append(mapping.Content, keyNode(path[0]), value)
	return &mapping
}

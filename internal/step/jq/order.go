package jq

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"unicode"

	"github.com/itchyny/gojq"
)

// hints is what the text of a filter says about the order of the members that it makes.
type hints struct {
	literals [][]string     // the names of each {…} whose names are constant
	words    map[string]int // the first position of each word
}

func newHints(text string, q *gojq.Query) *hints {
	between := func(r rune) bool { return r != '_' && !unicode.IsLetter(r) && !unicode.IsDigit(r) }
	h := &hints{words: map[string]int{}}
	addFirsts(h.words, strings.FieldsFunc(text, between), 0)
	walk(q, func(node any) {
		object, ok := node.(*gojq.Object)
		if !ok {
			return
		}
		var names []string
		for _, kv := range object.KeyVals {
			name, ok := constantKey(kv)
			if !ok || slices.Contains(names, name) {
				return
			}
			names = append(names, name)
		}
		h.literals = append(h.literals, names)
	})
	return h
}

// addFirsts gives each word from an index on its index as a rank, unless it has one.
func addFirsts(ranks map[string]int, words []string, from int) {
	for i := from; i < len(words); i++ {
		if _, ok := ranks[words[i]]; !ok {
			ranks[words[i]] = i
		}
	}
}

// order returns the names of an object of gojq, which is a Go map, in the order that jq most likely has:
//
//  1. An object of the input, of fromjson or of from_entries has its own order.
//  2. An object with just the names of a {…} in the filter has the order of that.
//  3. Otherwise the names of the guide come first, then those that the input has elsewhere, then those that the
//     filter mentions, and the rest is sorted.
func (c *codec) order(object, guide map[string]any) []string {
	if s, ok := c.shapes[address(object)]; ok {
		return s.names
	}
	absent := func(name string) bool { _, ok := object[name]; return !ok }
	for _, names := range c.hints.literals {
		if len(names) == len(object) && !slices.ContainsFunc(names, absent) {
			return names
		}
	}
	if len(guide) > 2*len(object)+64 { // many small objects must not each cost the size of a large input
		guide = nil
	}
	names := slices.DeleteFunc(slices.Clone(c.shapes[address(guide)].names), absent)
	guided := len(names)
	for name := range object {
		if _, ok := guide[name]; !ok {
			names = append(names, name)
		}
	}
	if len(names)-guided < 2 {
		return names
	}
	if c.ranks == nil {
		c.ranks = make(map[string]int, len(c.names))
	}
	addFirsts(c.ranks, c.names, c.ranked)
	c.ranked = len(c.names)
	first, second := c.ranks, c.hints.words
	if guided > 0 { // these members are new, so the filter knows better
		first, second = second, first
	}
	slices.SortFunc(names[guided:], func(a, b string) int {
		return cmp.Or(cmp.Compare(rank(first, a), rank(first, b)), cmp.Compare(rank(second, a), rank(second, b)), strings.Compare(a, b))
	})
	return names
}

func rank(ranks map[string]int, name string) int {
	if i, ok := ranks[name]; ok {
		return i
	}
	return math.MaxInt
}

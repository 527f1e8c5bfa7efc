package jq

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"unicode"

	"github.com/itchyny/gojq"
)

// orderHints holds what the source of a jq filter suggests about the order of members in the objects that it
// builds.
//
// jq keeps members in insertion order, but the gojq interpreter holds objects as Go maps, which have no order. When
// gojq's outputs are encoded, memberOrder estimates jq's order from these hints and the input alone, so the result
// is deterministic.
type orderHints struct {
	objectLiterals [][]string     // the names of each {...} whose names are constant and distinct
	firstWordIndex map[string]int // the position at which each word first occurs in the filter
}

func newOrderHints(text string, q *gojq.Query) *orderHints {
	isSeparator := func(r rune) bool { return r != '_' && !unicode.IsLetter(r) && !unicode.IsDigit(r) }
	h := &orderHints{firstWordIndex: map[string]int{}}
	recordFirstIndexes(h.firstWordIndex, strings.FieldsFunc(text, isSeparator), 0)
	walkSyntax(q, func(node any) {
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
		h.objectLiterals = append(h.objectLiterals, names)
	})
	return h
}

// recordFirstIndexes records the index of each word in words[from:], unless the word already has one.
func recordFirstIndexes(indexes map[string]int, words []string, from int) {
	for i := from; i < len(words); i++ {
		if _, ok := indexes[words[i]]; !ok {
			indexes[words[i]] = i
		}
	}
}

// memberOrder returns the names of object in the order that jq would most likely give them. original is the object
// at the same path in the input, or nil. The first rule that applies decides:
//
//  1. An object that comes from the input, fromjson or from_entries keeps the order that c.knownOrders has recorded.
//  2. An object with exactly the names of a {...} in the filter has the order of that literal.
//  3. The names in original come first. The others are ordered by their first occurrence in the input, then in the
//     filter, and last alphabetically. If any name came from original, the filter takes precedence over the input.
func (c *gojqCodec) memberOrder(object, original map[string]any) []string {
	if s, ok := c.knownOrders[mapAddress(object)]; ok {
		return s.names
	}
	notInObject := func(name string) bool { _, ok := object[name]; return !ok }
	for _, names := range c.hints.objectLiterals {
		if len(names) == len(object) && !slices.ContainsFunc(names, notInObject) {
			return names
		}
	}
	if len(original) > 2*len(object)+64 { // Many small objects must not each cost a pass over a large original.
		original = nil
	}
	names := slices.DeleteFunc(slices.Clone(c.knownOrders[mapAddress(original)].names), notInObject)
	numOriginal := len(names)
	for name := range object {
		if _, ok := original[name]; !ok {
			names = append(names, name)
		}
	}
	if len(names)-numOriginal < 2 {
		return names
	}
	if c.firstNameIndex == nil {
		c.firstNameIndex = make(map[string]int, len(c.inputNames))
	}
	// c.inputNames lists all decoded names in input order. Index those that were added since the last call.
	recordFirstIndexes(c.firstNameIndex, c.inputNames, c.numIndexedNames)
	c.numIndexedNames = len(c.inputNames)
	first, second := c.firstNameIndex, c.hints.firstWordIndex
	if numOriginal > 0 { // The remaining members were added by the filter, so its text is the better hint.
		first, second = second, first
	}
	slices.SortFunc(names[numOriginal:], func(a, b string) int {
		return cmp.Or(cmp.Compare(firstIndexOf(first, a), firstIndexOf(first, b)),
			cmp.Compare(firstIndexOf(second, a), firstIndexOf(second, b)), strings.Compare(a, b))
	})
	return names
}

// firstIndexOf returns the index at which name first occurs. Unknown names sort last.
func firstIndexOf(indexes map[string]int, name string) int {
	if i, ok := indexes[name]; ok {
		return i
	}
	return math.MaxInt
}

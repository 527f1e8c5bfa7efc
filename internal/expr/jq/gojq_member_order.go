package jq

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"unicode"

	"github.com/itchyny/gojq"
)

// orderHints holds what the source of a jq filter suggests about the order of members in the objects that it builds.
// Throughout this file, a name is the key of an object member.
//
// jq keeps members in insertion order, but the gojq interpreter holds objects as Go maps, which have no order. A gojqCodec
// converts between JSON text and those maps. When it encodes gojq's outputs, memberOrder estimates jq's order from these
// hints and the input alone, so the result is deterministic.
type orderHints struct {
	objectLiterals [][]string // the names of each {...} whose names are constant and distinct
	// firstWordIndex gives the position at which each word first occurs in the filter's text. A word is a run of letters,
	// digits and underscores, and so may be a member's name.
	firstWordIndex map[string]int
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
//  1. An object that comes from the input, or from jq's fromjson or from_entries, keeps the order that the codec recorded
//     in c.knownOrders when it created the object.
//  2. An object with exactly the names of a {...} in the filter has the order of that literal.
//  3. The names that object shares with original come first, in their original order. If there are any, the other names
//     are sorted by their first occurrence in the filter, and then in the input. If there are none, the input takes
//     precedence over the filter. Remaining ties are broken alphabetically.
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
	// Ignore an original that is much larger than object. A filter may build many small objects from it, and scanning it
	// for each of them would be slow.
	if len(original) > 2*len(object)+64 {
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
	primary, tieBreaker := c.firstNameIndex, c.hints.firstWordIndex
	if numOriginal > 0 { // The remaining members were added by the filter, so its text is the better hint.
		primary, tieBreaker = tieBreaker, primary
	}
	slices.SortFunc(names[numOriginal:], func(a, b string) int {
		return cmp.Or(cmp.Compare(firstIndexOf(primary, a), firstIndexOf(primary, b)),
			cmp.Compare(firstIndexOf(tieBreaker, a), firstIndexOf(tieBreaker, b)), strings.Compare(a, b))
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

package jq

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"weir/internal/base/rawjson"
)

// A gojqCodec converts between JSON text and the Go values on which the gojq interpreter works. weir normally runs jq
// filters directly on JSON text, and needs the codec only when a filter, or a part of one, has to run in gojq.
//
// gojq holds objects as Go maps, which lose the order of their members, whereas jq preserves it. The codec therefore
// records the order of each object that it decodes, and restores it when it encodes. For an object that the filter has
// built, the method memberOrder estimates the order from the input and from the filter's text.
type gojqCodec struct {
	inputText []byte      // the text from which root was decoded
	root      any         // the current input of gojq
	isPartial bool        // root has only some of the members of inputText
	hints     *orderHints // what the filter's text suggests about the order of members

	knownOrders     map[uintptr]orderedObject // the objects whose member order is known, by map address
	inputNames      []string                  // the names of all decoded members, in input order
	firstNameIndex  map[string]int            // the first index of each name in inputNames[:numIndexedNames]; built lazily
	numIndexedNames int

	maxEncodedLen    int  // the length of the output beyond which encode returns errTooLong
	encodedInexactly bool // encode met a value that does not round-trip, such as NaN
}

// An orderedObject holds the member names of an object, in order.
type orderedObject struct {
	object map[string]any // retained so that its address cannot be reused
	names  []string
}

var errTooLong = errors.New("the text is too long")

// reset discards the decoded input. It must be called before the memory of that input is reused.
func (c *gojqCodec) reset() {
	if c.inputText == nil {
		return
	}
	if len(c.inputNames)+len(c.knownOrders) > 1024 { // Clearing a map takes time proportional to its peak size.
		c.knownOrders, c.inputNames = nil, nil
	}
	clear(c.knownOrders)
	c.inputText, c.root, c.inputNames, c.firstNameIndex, c.numIndexedNames = nil, nil, c.inputNames[:0], nil, 0
}

// decodeInput decodes v into c.root. Several subexpressions often have the same input, which is then decoded only once. If
// v is an object and fields is not nil, only those members are decoded.
func (c *gojqCodec) decodeInput(v Value, h *orderHints, fields []string) {
	if c.hints = h; !c.isPartial && len(c.inputText) == len(v.text) && &c.inputText[0] == &v.text[0] {
		return
	}
	if c.reset(); c.knownOrders == nil {
		c.knownOrders = map[uintptr]orderedObject{}
	}
	d := decoder{text: v.text, textCopy: string(v.text), codec: c}
	// Set a placeholder while decoding. If the decoder panics, the next reset must clean up, which it skips if inputText is
	// nil. v.text would not do, because the next call would then take v for already decoded.
	c.inputText = nullValue.text
	if c.isPartial = fields != nil && v.Kind() == Object; c.isPartial {
		c.root = d.decodeObject(fields)
	} else {
		c.root = d.decodeValue()
	}
	c.inputText = v.text
}

// decode converts v to gojq's representation without recording the order of members.
func decode(v Value) any {
	d := decoder{text: v.text, textCopy: string(v.text)}
	return d.decodeValue()
}

// A decoder converts JSON that is known to be valid to gojq's representation.
type decoder struct {
	text     []byte
	textCopy string     // decoded strings and numbers are substrings of this, which saves allocations
	pos      int        // the current offset in text
	codec    *gojqCodec // records the order of members; may be nil
}

func (d *decoder) decodeValue() any {
	switch start := d.pos; d.text[start] {
	case '"':
		return d.decodeString()
	case '{':
		return d.decodeObject(nil)
	case '[':
		items := []any{}
		for d.pos++; d.nextValue(); {
			items = append(items, d.decodeValue())
		}
		return slices.Clip(items)
	default:
		d.pos = skipValue(d.text, start)
		if kind := kindByFirstByte[d.text[start]]; kind == Null {
			return nil
		} else if kind != Number {
			return kind == True
		}
		// gojq parses huge numbers slowly, so abortIf ends the filter's run, by a panic. The limit applies only to values that
		// gojq will process, for which d.codec is set.
		abortIf(d.pos-start > maxNumberDigits && d.codec != nil, errTooManyDigits)
		return json.Number(d.textCopy[start:d.pos])
	}
}

// nextValue moves to the next value and returns true, or moves past the closing bracket and returns false.
func (d *decoder) nextValue() bool {
	if d.pos = skipSeparator(d.text, d.pos); d.text[d.pos] == ']' || d.text[d.pos] == '}' {
		d.pos++
		return false
	}
	return true
}

func (d *decoder) decodeString() string {
	start := d.pos + 1
	d.pos = skipString(d.text, d.pos)
	if inner := d.text[start : d.pos-1]; bytes.IndexByte(inner, '\\') >= 0 {
		return string(rawjson.AppendUnescaped(nil, inner))
	}
	return d.textCopy[start : d.pos-1]
}

// decodeObject decodes the members listed in only, or all members if only is nil.
func (d *decoder) decodeObject(only []string) map[string]any {
	names, values := make([]string, 0, 16), make([]any, 0, 16) // collected on the stack, so that the map can be presized
	for d.pos++; d.nextValue(); {
		name := d.decodeString()
		if d.nextValue(); only != nil && !slices.Contains(only, name) {
			d.pos = skipValue(d.text, d.pos)
			continue
		}
		if d.codec != nil {
			d.codec.inputNames = append(d.codec.inputNames, name)
		}
		names, values = append(names, name), append(values, d.decodeValue())
	}
	object, distinct := make(map[string]any, len(names)), make([]string, 0, len(names))
	for i, name := range names {
		// The map grows only for a new name, so distinct gets each name at its first occurrence.
		if object[name] = values[i]; len(object) > len(distinct) {
			distinct = append(distinct, name)
		}
	}
	if d.codec != nil {
		d.codec.knownOrders[mapAddress(object)] = orderedObject{object, distinct}
	}
	return object
}

func mapAddress(object map[string]any) uintptr { return reflect.ValueOf(object).Pointer() }

// isSameValue reports whether an output of gojq is its unchanged input. Comparing addresses is enough, because gojq
// copies whatever it changes.
func isSameValue(out, in any) bool {
	switch in := in.(type) {
	case map[string]any:
		object, ok := out.(map[string]any)
		return ok && mapAddress(object) == mapAddress(in)
	case []any:
		items, ok := out.([]any)
		return ok && len(items) == len(in) && (len(in) == 0 || &items[0] == &in[0])
	}
	return out == in
}

// encode appends v as compact JSON. original is the value at the same path in the input, which suggests an order
// for the members of objects.
func (c *gojqCodec) encode(dst []byte, v, original any, depth int) ([]byte, error) {
	if len(dst) > c.maxEncodedLen {
		return dst, errTooLong
	}
	switch v := v.(type) {
	case nil:
		return append(dst, nullValue.text...), nil
	case bool:
		return strconv.AppendBool(dst, v), nil
	case int:
		return strconv.AppendInt(dst, int64(v), 10), nil
	case *big.Int:
		return v.Append(dst, 10), nil
	case json.Number:
		return append(dst, v...), nil
	case float64:
		c.encodedInexactly = c.encodedInexactly || !roundTrips(v)
		return appendFloat(dst, v), nil
	case string:
		return c.encodeString(dst, v)
	case []any:
		return c.encodeArray(dst, v, original, depth+1)
	case map[string]any:
		return c.encodeObject(dst, v, original, depth+1)
	}
	return dst, fmt.Errorf("gojq made a value of type %T", v)
}

func (c *gojqCodec) encodeString(dst []byte, s string) (_ []byte, err error) {
	if remaining := max(c.maxEncodedLen-len(dst), 0); len(s) > remaining {
		s, err = s[:remaining], errTooLong
	}
	if !utf8.ValidString(s) { // @base64d and @urid can produce invalid UTF-8.
		s, c.encodedInexactly = string([]rune(s)), true
	}
	return appendQuoted(dst, s), err
}

func (c *gojqCodec) encodeArray(dst []byte, items []any, original any, depth int) (_ []byte, err error) {
	if depth > maxNestingDepth {
		return dst, errTooDeep
	}
	originalItems, _ := original.([]any)
	dst = append(dst, '[')
	for i, item := range items {
		if len(originalItems) > 0 {
			original = originalItems[min(i, len(originalItems)-1)]
		}
		if dst, err = c.encode(dst, item, original, depth); err != nil {
			return dst, err
		}
		dst = append(dst, ',')
	}
	return closeContainer(dst, ']'), nil
}

func (c *gojqCodec) encodeObject(dst []byte, object map[string]any, original any, depth int) (_ []byte, err error) {
	if depth > maxNestingDepth {
		return dst, errTooDeep
	}
	originalMembers, _ := original.(map[string]any)
	dst = append(dst, '{')
	for _, name := range c.memberOrder(object, originalMembers) {
		if dst, err = c.encodeString(dst, name); err != nil {
			return dst, err
		}
		if dst, err = c.encode(append(dst, ':'), object[name], originalMembers[name], depth); err != nil {
			return dst, err
		}
		dst = append(dst, ',')
	}
	return closeContainer(dst, '}'), nil
}

// toJSON implements the builtin tojson for gojq.
func (c *gojqCodec) toJSON(v any) any {
	c.maxEncodedLen = defaultMaxOutputBytes + len(c.inputText)
	text, err := c.encode(nil, v, c.root, 0)
	if err != nil {
		return fmt.Errorf("tojson: %w", err)
	}
	return string(text)
}

// isJSON reports whether text is valid JSON in UTF-8, which the input of a filter must be.
func isJSON(text []byte) bool { return json.Valid(text) && utf8.Valid(text) }

// fromJSON implements the builtin fromjson for gojq. v must be a string that holds valid JSON.
func (c *gojqCodec) fromJSON(v any) any {
	text := strings.TrimSpace(v.(string))
	d := decoder{text: []byte(text), textCopy: text, codec: c}
	return d.decodeValue()
}

// recordEntryOrder records that v, an object built by from_entries, has the order of its entries. It does so only
// if the entries' "key" members account for all names. It returns v.
func (c *gojqCodec) recordEntryOrder(v, entries any) any {
	object := v.(map[string]any)
	list, _ := entries.([]any)
	names, seen := make([]string, 0, len(object)), make(map[string]bool, len(object))
	for _, entry := range list {
		members, _ := entry.(map[string]any)
		if name, ok := members["key"].(string); ok && !seen[name] {
			names, seen[name] = append(names, name), true
		}
	}
	if len(names) == len(object) {
		c.knownOrders[mapAddress(object)] = orderedObject{object, names}
	}
	return object
}

// keysUnsorted implements the builtin keys_unsorted for gojq. v must be an object.
func (c *gojqCodec) keysUnsorted(v any) any {
	original, _ := c.root.(map[string]any)
	names := []any{}
	for _, name := range c.memberOrder(v.(map[string]any), original) {
		names = append(names, name)
	}
	return names
}

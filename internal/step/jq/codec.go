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
)

// A codec turns text into the values of gojq, and those into text. It remembers the order of the members that it read.
type codec struct {
	source  []byte // the text of root
	root    any
	partial bool // root lacks members of source
	hints   *hints

	shapes map[uintptr]shape // of the objects whose order is known, by the address of the map
	names  []string          // of all members that were read, in the order of the text
	ranks  map[string]int    // the first index of each in names[:ranked]; made when first needed
	ranked int

	lengthMax int  // the length of dst at which encode gives up
	lossy     bool // encode met a value that its text does not give back, such as NaN
}

type shape struct {
	object map[string]any // keeps the address in use
	names  []string
}

var errLong = errors.New("the text is too long")

// forget must be called before the memory of the last input is reused.
func (c *codec) forget() {
	if c.source == nil {
		return
	}
	if len(c.names)+len(c.shapes) > 1024 { // clearing a map costs as much as its largest size
		c.shapes, c.names = nil, nil
	}
	clear(c.shapes)
	c.source, c.root, c.names, c.ranks, c.ranked = nil, nil, c.names[:0], nil, 0
}

// load makes v the root. Several scripts often have the same input, which is then read once.
// Of an object it reads only the named fields, unless they are nil.
func (c *codec) load(v Value, h *hints, fields []string) {
	if c.hints = h; !c.partial && len(c.source) == len(v.text) && &c.source[0] == &v.text[0] {
		return
	}
	if c.forget(); c.shapes == nil {
		c.shapes = map[uintptr]shape{}
	}
	d := decoder{b: v.text, s: string(v.text), codec: c}
	c.source = null.text // If the decoder aborts, forget must still clean up.
	if c.partial = fields != nil && v.Kind() == Object; c.partial {
		c.root = d.object(fields)
	} else {
		c.root = d.value()
	}
	c.source = v.text
}

func decode(v Value) any {
	d := decoder{b: v.text, s: string(v.text)}
	return d.value()
}

// A decoder reads valid JSON.
type decoder struct {
	b     []byte
	s     string // a copy of b, which all strings and numbers share
	i     int
	codec *codec // or nil
}

func (d *decoder) value() any {
	switch start := d.i; d.b[start] {
	case '"':
		return d.text()
	case '{':
		return d.object(nil)
	case '[':
		items := []any{}
		for d.i++; d.more(); {
			items = append(items, d.value())
		}
		return slices.Clip(items)
	default:
		d.i = skipValue(d.b, start)
		if kind := kinds[d.b[start]]; kind == Null {
			return nil
		} else if kind != Number {
			return kind == True
		}
		abortIf(d.i-start > digitsMax && d.codec != nil, errDigits)
		return json.Number(d.s[start:d.i])
	}
}

// more moves to the next value, or behind the closing bracket.
func (d *decoder) more() bool {
	if d.i = skipSeparator(d.b, d.i); d.b[d.i] == ']' || d.b[d.i] == '}' {
		d.i++
		return false
	}
	return true
}

func (d *decoder) text() string {
	start := d.i + 1
	d.i = skipString(d.b, d.i)
	if inner := d.b[start : d.i-1]; bytes.IndexByte(inner, '\\') >= 0 {
		return string(appendUnescaped(nil, inner))
	}
	return d.s[start : d.i-1]
}

// object reads the named members, or all for nil.
func (d *decoder) object(only []string) map[string]any {
	names, values := make([]string, 0, 16), make([]any, 0, 16) // on the stack, so that the map is made at its size
	for d.i++; d.more(); {
		name := d.text()
		if d.more(); only != nil && !slices.Contains(only, name) {
			d.i = skipValue(d.b, d.i)
			continue
		}
		if d.codec != nil {
			d.codec.names = append(d.codec.names, name)
		}
		names, values = append(names, name), append(values, d.value())
	}
	object, distinct := make(map[string]any, len(names)), make([]string, 0, len(names))
	for i, name := range names {
		if object[name] = values[i]; len(object) > len(distinct) {
			distinct = append(distinct, name)
		}
	}
	if d.codec != nil {
		d.codec.shapes[address(object)] = shape{object, distinct}
	}
	return object
}

func address(object map[string]any) uintptr { return reflect.ValueOf(object).Pointer() }

// same reports whether an output of gojq is its input. gojq copies what it changes.
func same(out, in any) bool {
	switch in := in.(type) {
	case map[string]any:
		object, ok := out.(map[string]any)
		return ok && address(object) == address(in)
	case []any:
		items, ok := out.([]any)
		return ok && len(items) == len(in) && (len(in) == 0 || &items[0] == &in[0])
	}
	return out == in
}

// encode appends v in normal form. The guide is what the input has at the same path.
func (c *codec) encode(dst []byte, v, guide any, depth int) ([]byte, error) {
	if len(dst) > c.lengthMax {
		return dst, errLong
	}
	switch v := v.(type) {
	case nil:
		return append(dst, null.text...), nil
	case bool:
		return strconv.AppendBool(dst, v), nil
	case int:
		return strconv.AppendInt(dst, int64(v), 10), nil
	case *big.Int:
		return v.Append(dst, 10), nil
	case json.Number:
		return append(dst, v...), nil
	case float64:
		c.lossy = c.lossy || !survives(v)
		return appendFloat(dst, v), nil
	case string:
		return c.encodeString(dst, v)
	case []any:
		return c.encodeArray(dst, v, guide, depth+1)
	case map[string]any:
		return c.encodeObject(dst, v, guide, depth+1)
	}
	return dst, fmt.Errorf("gojq made a value of type %T", v)
}

func (c *codec) encodeString(dst []byte, s string) (_ []byte, err error) {
	if room := max(c.lengthMax-len(dst), 0); len(s) > room {
		s, err = s[:room], errLong
	}
	if !utf8.ValidString(s) { // from @base64d or @urid
		s, c.lossy = string([]rune(s)), true
	}
	return appendQuoted(dst, s), err
}

func (c *codec) encodeArray(dst []byte, items []any, guide any, depth int) (_ []byte, err error) {
	if depth > depthMax {
		return dst, errDeep
	}
	guides, _ := guide.([]any)
	dst = append(dst, '[')
	for i, item := range items {
		if len(guides) > 0 {
			guide = guides[min(i, len(guides)-1)]
		}
		if dst, err = c.encode(dst, item, guide, depth); err != nil {
			return dst, err
		}
		dst = append(dst, ',')
	}
	return closed(dst, ']'), nil
}

func (c *codec) encodeObject(dst []byte, object map[string]any, guide any, depth int) (_ []byte, err error) {
	if depth > depthMax {
		return dst, errDeep
	}
	guides, _ := guide.(map[string]any)
	dst = append(dst, '{')
	for _, name := range c.order(object, guides) {
		if dst, err = c.encodeString(dst, name); err != nil {
			return dst, err
		}
		if dst, err = c.encode(append(dst, ':'), object[name], guides[name], depth); err != nil {
			return dst, err
		}
		dst = append(dst, ',')
	}
	return closed(dst, '}'), nil
}

// toJSON is the builtin tojson.
func (c *codec) toJSON(v any) any {
	c.lengthMax = outputBytesDefault + len(c.source)
	text, err := c.encode(nil, v, c.root, 0)
	if err != nil {
		return fmt.Errorf("tojson: %w", err)
	}
	return string(text)
}

// isJSON reports whether Load would take a text.
func isJSON(text []byte) bool { return json.Valid(text) && utf8.Valid(text) }

// fromJSON is the builtin fromjson on a string that is JSON.
func (c *codec) fromJSON(v any) any {
	text := strings.TrimSpace(v.(string))
	d := decoder{b: []byte(text), s: text, codec: c}
	return d.value()
}

// arranged notes that an object which from_entries has made has the order of its entries, if they all have a key.
func (c *codec) arranged(v, entries any) any {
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
		c.shapes[address(object)] = shape{object, names}
	}
	return object
}

// keysUnsorted is the builtin keys_unsorted on an object.
func (c *codec) keysUnsorted(v any) any {
	guide, _ := c.root.(map[string]any)
	names := []any{}
	for _, name := range c.order(v.(map[string]any), guide) {
		names = append(names, name)
	}
	return names
}

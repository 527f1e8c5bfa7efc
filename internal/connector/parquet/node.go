package parquet

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/parquet-go/parquet-go/deprecated"
	"github.com/parquet-go/parquet-go/format"

	"weir/internal/base/hivepath"
)

// schemaDepthMax keeps the levels within a byte.
const schemaDepthMax = 200

var (
	errSchema = errors.New("its schema is not valid")
	errLevels = errors.New("the columns disagree about its nesting")
)

// form is what a node becomes in JSON.
type form uint8

const (
	asValue form = iota
	asObject
	asList // Its child is the element.
	asMap  // Its child has the key and the value.
)

// node is a field of a file that is read. It assembles its value from the columns below it.
type node struct {
	name     string
	key      []byte // the name in JSON, with a colon
	form     form
	def      uint8 // It is null below this level, and a list is empty at it.
	rep      uint8 // This level continues a list.
	within   uint8 // how many lists are around it
	children []*node
	columns  []*column
	variant  bool // It is or holds a value of the type VARIANT.
	scalar   bool // Its JSON is never an object or an array.

	element  *format.SchemaElement
	constant []byte // the value of a field that has no columns
}

// schemaReader makes nodes of the elements of a schema, which come depth first.
type schemaReader struct {
	rest    []format.SchemaElement
	columns int
}

func treeOf(schema []format.SchemaElement) (*node, error) {
	if len(schema) < 2 {
		return nil, refusal("is a Parquet file without columns: leave it out")
	}
	s := schemaReader{rest: schema[1:]}
	root := new(node)
	return root, s.group(root, &schema[0], levels{}, 0)
}

func (s *schemaReader) group(n *node, e *format.SchemaElement, at levels, depth int) error {
	if e.NumChildren.V <= 0 || depth > schemaDepthMax {
		return errSchema
	}
	n.form = asObject
	_, n.variant = e.LogicalType.Value.(*format.VariantType)
	for range e.NumChildren.V {
		child, err := s.field(at, depth+1)
		if err != nil {
			return err
		}
		n.adopt(child)
	}
	return nil
}

func (s *schemaReader) field(at levels, depth int) (*node, error) {
	if len(s.rest) == 0 {
		return nil, errSchema
	}
	e := &s.rest[0]
	s.rest = s.rest[1:]
	if e.RepetitionType.V != format.Required {
		at.def++
	}
	if e.RepetitionType.V == format.Repeated {
		at.rep++
	}
	n := &node{element: e, name: e.Name, key: append(appendString(nil, []byte(e.Name)), ':'), def: at.def, within: at.rep}
	if e.Type.Valid && e.NumChildren.V == 0 {
		render, width := rendererOf(e)
		if render == nil {
			return nil, errSchema
		}
		n.columns = []*column{{name: e.Name, index: s.columns, typ: e.Type.V, width: width, max: at, render: render}}
		s.columns++
		_, isJSON := logicalType(e).(*format.JsonType)
		n.scalar = !isJSON
	} else if err := s.group(n, e, at, depth); err != nil {
		return nil, err
	} else if len(n.children) == 1 && n.children[0].form == asList && n.children[0].def == n.def {
		n.unwrap(e)
	}
	if e.RepetitionType.V != format.Repeated {
		return n, nil
	}
	list := &node{name: n.name, key: n.key, form: asList, def: at.def - 1, rep: at.rep, within: at.rep - 1}
	list.adopt(n)
	return list, nil
}

func (n *node) adopt(child *node) {
	n.children = append(n.children, child)
	n.columns = append(n.columns, child.columns...)
	n.variant = n.variant || child.variant
}

// unwrap makes a list or a map of a group around a repeated field, if it is marked as one. Older writers have no group around the
// element of a list, which the names tell.
func (n *node) unwrap(e *format.SchemaElement) {
	_, isList := e.LogicalType.Value.(*format.ListType)
	_, isMap := e.LogicalType.Value.(*format.MapType)
	isMap = isMap || converted(e, deprecated.Map, deprecated.MapKeyValue)
	if !isMap && !isList && !converted(e, deprecated.List) {
		return
	}
	repeated := n.children[0]
	n.form = asList
	n.rep = repeated.rep
	n.children = repeated.children
	switch entry := n.children[0]; {
	case isMap && len(entry.children) == 2:
		n.form = asMap
	case entry.form == asObject && len(entry.children) == 1 && entry.name != "array" && entry.name != n.name+"_tuple":
		n.children = entry.children
	}
}

// addConstants gives a root the columns that it lacks.
func (n *node) addConstants(columns []hivepath.Column) {
	for _, c := range columns {
		if !slices.ContainsFunc(n.children, func(child *node) bool { return child.name == c.Name }) {
			n.adopt(&node{name: c.Name, key: append(slices.Clip(c.Key), ':'), scalar: true, constant: c.Value})
		}
	}
}

// only returns a root with the named fields, in that order. Without names it has all.
func (n *node) only(names []string) (*node, error) {
	var all []string
	for _, child := range n.children {
		all = append(all, child.name)
	}
	root := n
	if len(names) > 0 {
		root = &node{form: asObject}
	}
	for _, name := range names {
		i := slices.Index(all, name)
		if i < 0 {
			return nil, refusal(fmt.Sprintf("has no column %q: choose columns from %.300q", name, strings.Join(all, ", ")))
		}
		if !slices.Contains(root.children, n.children[i]) {
			root.adopt(n.children[i])
		}
	}
	for _, child := range root.children {
		if child.variant {
			return nil, refusal(fmt.Sprintf("has the column %q of the type VARIANT, which weir does not read: name the others in columns", child.name))
		}
	}
	return root, nil
}

// append takes the next value of the node from its columns.
func (n *node) append(dst []byte) ([]byte, error) {
	if len(n.columns) == 0 {
		return append(dst, n.constant...), nil
	}
	first := n.columns[0]
	if err := first.ready(); err != nil {
		return nil, err
	}
	switch def := first.defs[first.at]; {
	case n.form == asValue && def == n.def:
		return first.appendValue(dst), nil
	case def < n.def:
		return append(dst, "null"...), n.skip(def)
	case n.form == asValue:
		return nil, errLevels
	case n.form == asObject:
		return n.appendObject(dst)
	case def == n.def && n.form == asList:
		return append(dst, "[]"...), n.skip(def)
	case def == n.def:
		return append(dst, "{}"...), n.skip(def)
	case n.form == asList:
		return n.appendEach(append(dst, '['), (*node).append, ']')
	}
	return n.appendEach(append(dst, '{'), (*node).appendPair, '}')
}

// skip takes the one entry that each column has for a null or an empty list. For a null array of a fixed length, DuckDB writes one
// for each element.
func (n *node) skip(def uint8) error {
	for _, c := range n.columns {
		if err := c.ready(); err != nil {
			return err
		}
		if c.defs[c.at] != def {
			return errLevels
		}
		for c.at++; c.max.rep > n.within && !c.ended(); c.at++ {
			if err := c.ready(); err != nil {
				return err
			}
			if c.reps[c.at] <= n.within || c.defs[c.at] != def {
				break
			}
		}
	}
	return nil
}

func (n *node) appendObject(dst []byte) (_ []byte, err error) {
	before := byte('{')
	for _, child := range n.children {
		dst = append(append(dst, before), child.key...)
		if dst, err = child.append(dst); err != nil {
			return nil, err
		}
		before = ','
	}
	return append(dst, '}'), nil
}

// appendEach appends the elements of a list or a map that has some, and its end.
func (n *node) appendEach(dst []byte, element func(*node, []byte) ([]byte, error), end byte) (_ []byte, err error) {
	first := n.columns[0]
	for len(dst) <= pageBytesMax {
		dst, err = element(n.children[0], dst)
		if err == nil && !first.ended() {
			err = first.ready()
		}
		if err != nil || first.ended() || first.reps[first.at] != n.rep {
			return append(dst, end), err
		}
		dst = append(dst, ',')
	}
	return nil, refusal(fmt.Sprintf("has a row above %d MiB, with the list %q: name the others in columns", pageBytesMax>>20, n.name))
}

// appendPair appends an entry of a map. A key that is no string becomes one.
func (n *node) appendPair(dst []byte) ([]byte, error) {
	start := len(dst)
	dst, err := n.children[0].append(dst)
	if err != nil {
		return nil, err
	}
	if dst[start] != '"' {
		dst = appendString(dst[:start], slices.Clone(dst[start:]))
	}
	return n.children[1].append(append(dst, ':'))
}

package parquet

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/parquet-go/parquet-go/deprecated"
	"github.com/parquet-go/parquet-go/format"

	"weir/internal/base/colname"
	"weir/internal/base/hivepath"
	"weir/internal/record/fieldprune"
)

// maxSchemaDepth limits the nesting of a schema, so that definition and repetition levels fit into a byte.
const maxSchemaDepth = 200

var (
	errInvalidSchema      = errors.New("its schema is not valid")
	errInconsistentLevels = errors.New("the columns disagree about its nesting")
)

// Form is the kind of JSON value that a Node produces.
type Form uint8

const (
	formPrimitive Form = iota
	formObject
	formList // The only child is the element.
	formMap  // The only child is a group of key and value.
)

// Node is a field in the schema of a Parquet file that is being read. Parquet stores nested data as flat leaf
// columns, whose entries carry a definition level (how much of the path is present) and a repetition level (which list
// an entry continues). A tree of schemaNodes reverses that: each node reassembles its JSON value from the columns below
// it.
type Node struct {
	name       string
	jsonKey    []byte // the name as a JSON key, with its colon
	form       Form
	defLevel   uint8 // an entry with a lower definition level means that the field is null; for a list, this level means empty
	repLevel   uint8 // an entry with this repetition level continues the list
	listDepth  uint8 // the number of enclosing lists
	children   []*Node
	columns    []*columnReader // all leaf columns below the node
	hasVariant bool            // the field is or contains a value of type VARIANT
	isScalar   bool            // the field's JSON is never an object or an array

	element  *format.SchemaElement
	constant []byte // the JSON value of a field that comes from the file's path or its range index, rather than from a column
}

// schemaParser builds a tree of schemaNodes from the elements of a Parquet schema, which are listed depth first.
type schemaParser struct {
	remaining  []format.SchemaElement
	numColumns int
}

// ParseSchema returns the root of the tree for a file's schema. Here and below, the text of a rejectionError
// continues a sentence that starts with the file's name.
func ParseSchema(schema []format.SchemaElement) (*Node, error) {
	if len(schema) < 2 {
		return nil, rejectionError("is a Parquet file without columns: leave it out")
	}
	p := schemaParser{remaining: schema[1:]}
	root := new(Node)
	return root, p.parseGroup(root, &schema[0], levels{}, 0)
}

// parseGroup makes n an object, and parses the children of the group element e into it. groupLevels holds the
// definition and repetition levels of the group.
func (p *schemaParser) parseGroup(n *Node, e *format.SchemaElement, groupLevels levels, depth int) error {
	if e.NumChildren.V <= 0 || depth > maxSchemaDepth {
		return errInvalidSchema
	}
	n.form = formObject
	_, n.hasVariant = e.LogicalType.Value.(*format.VariantType)
	for range e.NumChildren.V {
		child, err := p.parseField(groupLevels, depth+1)
		if err != nil {
			return err
		}
		n.addChild(child)
	}
	return nil
}

// parseField parses the next element and its descendants. lv holds the levels of the parent. A repeated field becomes a
// list.
func (p *schemaParser) parseField(lv levels, depth int) (*Node, error) {
	if len(p.remaining) == 0 {
		return nil, errInvalidSchema
	}
	e := &p.remaining[0]
	p.remaining = p.remaining[1:]
	if e.RepetitionType.V != format.Required {
		lv.def++
	}
	if e.RepetitionType.V == format.Repeated {
		lv.rep++
	}
	n := &Node{element: e, name: e.Name, jsonKey: append(appendString(nil, []byte(e.Name)), ':'), defLevel: lv.def, listDepth: lv.rep}
	if e.Type.Valid && e.NumChildren.V == 0 {
		render, width := rendererOf(e)
		if render == nil {
			return nil, errInvalidSchema
		}
		n.columns = []*columnReader{{name: e.Name, index: p.numColumns, typ: e.Type.V, width: width, maxLevels: lv, renderJSON: render}}
		p.numColumns++
		_, isJSON := logicalType(e).(*format.JsonType)
		n.isScalar = !isJSON
	} else if err := p.parseGroup(n, e, lv, depth); err != nil {
		return nil, err
	} else if len(n.children) == 1 && n.children[0].form == formList && n.children[0].defLevel == n.defLevel {
		// The group's only child is a repeated field, which is how Parquet represents a list or a map.
		n.unwrapListOrMap(e)
	}
	if e.RepetitionType.V != format.Repeated {
		return n, nil
	}
	list := &Node{name: n.name, jsonKey: n.jsonKey, form: formList, defLevel: lv.def - 1, repLevel: lv.rep, listDepth: lv.rep - 1}
	list.addChild(n)
	return list, nil
}

func (n *Node) addChild(child *Node) {
	n.children = append(n.children, child)
	n.columns = append(n.columns, child.columns...)
	n.hasVariant = n.hasVariant || child.hasVariant
}

// unwrapListOrMap turns a group around a single repeated field into a list or a map, if the group is annotated as one.
// Older writers omit the inner group around a list's element. As Parquet's compatibility rules prescribe, that case is
// recognized by the name of the repeated field.
func (n *Node) unwrapListOrMap(e *format.SchemaElement) {
	_, isList := e.LogicalType.Value.(*format.ListType)
	_, isMap := e.LogicalType.Value.(*format.MapType)
	isMap = isMap || hasConvertedType(e, deprecated.Map, deprecated.MapKeyValue)
	if !isMap && !isList && !hasConvertedType(e, deprecated.List) {
		return
	}
	repeated := n.children[0]
	n.form = formList
	n.repLevel = repeated.repLevel
	n.children = repeated.children
	switch entry := n.children[0]; {
	case isMap && len(entry.children) == 2:
		n.form = formMap
	// Unwrap the inner group too, unless it is named "array" or "NAME_tuple": such a group is itself the list's element.
	case entry.form == formObject && len(entry.children) == 1 && entry.name != "array" && entry.name != n.name+"_tuple":
		n.children = entry.children
	}
}

// addPathColumns adds to a root node the columns that come from key=value directories in the file's path, unless the file
// has columns of those names.
func (n *Node) addPathColumns(columns []hivepath.Column) {
	for _, c := range columns {
		if !slices.ContainsFunc(n.children, func(child *Node) bool { return child.name == c.Name }) {
			// c.Key is the name as a JSON string.
			n.addChild(&Node{name: c.Name, jsonKey: append(slices.Clip(c.Key), ':'), isScalar: true, constant: c.Value})
		}
	}
}

// selectFields returns a root with only the named fields, in the given order, or n itself if there are no names. The
// fields take the letter case of the names. It rejects unknown names, and selected fields that contain a VARIANT.
func (n *Node) selectFields(names []string) (*Node, error) {
	var available []string
	for _, child := range n.children {
		available = append(available, child.name)
	}
	available, err := colname.Respell(available, names)
	if err != nil {
		return nil, rejectionError(err.Error())
	}
	root := n
	if len(names) > 0 {
		root = &Node{form: formObject}
	}
	for _, name := range names {
		i := slices.Index(available, name)
		if i < 0 {
			return nil, rejectionError(fmt.Sprintf("has no column %q: choose columns from %.300q", name, strings.Join(available, ", ")))
		}
		if !slices.Contains(root.children, n.children[i]) {
			n.children[i].rename(name)
			root.addChild(n.children[i])
		}
	}
	for _, child := range root.children {
		if child.hasVariant {
			return nil, rejectionError(fmt.Sprintf("has the column %q of the type VARIANT, which weir does not read: name the others in columns", child.name))
		}
	}
	return root, nil
}

func (n *Node) rename(name string) {
	if name != n.name {
		n.name, n.jsonKey = name, append(appendString(nil, []byte(name)), ':')
	}
}

// appendJSON consumes the node's next value from its columns, and appends it as JSON.
func (n *Node) appendJSON(dst []byte) ([]byte, error) {
	if len(n.columns) == 0 {
		return append(dst, n.constant...), nil
	}
	first := n.columns[0]
	// ensureEntry reads further pages if necessary, so that nextEntry indexes the levels of an entry in defs and reps.
	if err := first.ensureEntry(); err != nil {
		return nil, err
	}
	switch def := first.defs[first.nextEntry]; {
	case n.form == formPrimitive && def == n.defLevel:
		return first.appendValue(dst), nil
	case def < n.defLevel:
		return append(dst, "null"...), n.skipNullOrEmpty(def)
	case n.form == formPrimitive:
		return nil, errInconsistentLevels
	case n.form == formObject:
		return n.appendObject(dst)
	case def == n.defLevel && n.form == formList:
		return append(dst, "[]"...), n.skipNullOrEmpty(def)
	case def == n.defLevel:
		return append(dst, "{}"...), n.skipNullOrEmpty(def)
	case n.form == formList:
		return n.appendElements(append(dst, '['), (*Node).appendJSON, ']')
	}
	return n.appendElements(append(dst, '{'), (*Node).appendMapEntry, '}')
}

// skipNullOrEmpty consumes the entries that stand for a null or an empty list, which have the definition level def. Each
// column normally has exactly one such entry. But for a null array of fixed length, DuckDB writes one for each element,
// and skipNullOrEmpty consumes them all.
func (n *Node) skipNullOrEmpty(def uint8) error {
	for _, c := range n.columns {
		if err := c.ensureEntry(); err != nil {
			return err
		}
		if c.defs[c.nextEntry] != def {
			return errInconsistentLevels
		}
		for c.nextEntry++; c.maxLevels.rep > n.listDepth && !c.atEnd(); c.nextEntry++ {
			if err := c.ensureEntry(); err != nil {
				return err
			}
			if c.reps[c.nextEntry] <= n.listDepth || c.defs[c.nextEntry] != def {
				break
			}
		}
	}
	return nil
}

func (n *Node) appendObject(dst []byte) (_ []byte, err error) {
	separator := byte('{')
	for _, child := range n.children {
		dst = append(append(dst, separator), child.jsonKey...)
		if dst, err = child.appendJSON(dst); err != nil {
			return nil, err
		}
		separator = ','
	}
	return append(dst, '}'), nil
}

// appendElements appends the elements of a non-empty list or map, followed by the closing bracket.
func (n *Node) appendElements(dst []byte, appendElement func(*Node, []byte) ([]byte, error), closing byte) (_ []byte, err error) {
	first := n.columns[0]
	for len(dst) <= maxPageBytes { // the limit on the size of a page applies to a row too
		dst, err = appendElement(n.children[0], dst)
		if err == nil && !first.atEnd() {
			err = first.ensureEntry()
		}
		if err != nil || first.atEnd() || first.reps[first.nextEntry] != n.repLevel {
			return append(dst, closing), err
		}
		dst = append(dst, ',')
	}
	return nil, rejectionError(fmt.Sprintf("has a row above %d MiB, with the list %q: name the others in columns", maxPageBytes>>20, n.name))
}

// appendMapEntry appends one key and value of a map. A key that is not a string is converted into one.
func (n *Node) appendMapEntry(dst []byte) ([]byte, error) {
	start := len(dst)
	dst, err := n.children[0].appendJSON(dst)
	if err != nil {
		return nil, err
	}
	if dst[start] != '"' {
		dst = appendString(dst[:start], slices.Clone(dst[start:]))
	}
	return n.children[1].appendJSON(append(dst, ':'))
}

// withOnlyFields prunes the schema whose root is n. It returns a root with only the needed fields, in their existing
// order, or with just the first field if none is needed.
//
// It returns n unchanged in two cases:
//
//   - The file lacks a needed field. A step then warns of a misspelling, and needs the other fields to suggest a name.
//   - A needed field has nested values, and a jq step may combine nested objects into one (needed.Merges). The jq
//     interpreter loses the order of such an object's members, and weir estimates it from the entire input line. Pruning
//     could therefore change the step's output.
func (n *Node) withOnlyFields(needed fieldprune.Columns) *Node {
	names := needed.Fields
	for _, name := range names {
		i := slices.IndexFunc(n.children, func(child *Node) bool { return child.name == name })
		if i < 0 || needed.Merges && !n.children[i].isScalar {
			return n
		}
	}
	root := &Node{form: formObject}
	for i, child := range n.children {
		if slices.Contains(names, child.name) || i == 0 && len(names) == 0 {
			root.addChild(child)
		}
	}
	return root
}

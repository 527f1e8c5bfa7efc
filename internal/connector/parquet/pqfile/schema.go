package pqfile

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/parquet-go/parquet-go/deprecated"
	"github.com/parquet-go/parquet-go/format"

	"weir/internal/base/colname"
	"weir/internal/base/hivepath"
	"weir/internal/connector/parquet/coltype"
	"weir/internal/record/fieldprune"
)

// maxSchemaDepth limits the nesting of a schema, so that definition and repetition levels fit into a byte.
const maxSchemaDepth = 200

// maxArrayRowBytes limits the JSON of a row whose lists become arrays, which take a fraction of that.
const maxArrayRowBytes = 1536 << 20

var (
	errInvalidSchema      = errors.New("its schema is not valid")
	ErrInconsistentLevels = errors.New("the columns disagree about its nesting")
)

// Form is the kind of JSON value that a Node produces.
type Form uint8

const (
	FormPrimitive Form = iota
	FormObject
	FormList // The only child is the element.
	FormMap  // The only child is a group of key and value.
)

// Node is a field in the schema of a Parquet file that is being read. Parquet stores nested data as flat leaf
// columns, whose entries carry a definition level (how much of the path is present) and a repetition level (which list
// an entry continues). A tree of Nodes reverses that: each node reassembles its JSON value from the columns below
// it.
type Node struct {
	Name       string
	jsonKey    []byte // the name as a JSON key, with its colon
	Form       Form
	defLevel   uint8 // an entry with a lower definition level means that the field is null; for a list, this level means empty
	repLevel   uint8 // an entry with this repetition level continues the list
	listDepth  uint8 // the number of enclosing lists
	Children   []*Node
	Columns    []*ColumnReader // all leaf columns below the node
	hasVariant bool            // the field is or contains a value of type VARIANT
	MayBeArray bool            // the field is a list whose row may have up to maxArrayRowBytes
	IsScalar   bool            // the field's JSON is never an object or an array

	Element  *format.SchemaElement
	Constant []byte // the JSON value of a field that comes from the file's path or its range index, rather than from a column
}

// schemaParser builds a tree of Nodes from the elements of a Parquet schema, which are listed depth first.
type schemaParser struct {
	remaining  []format.SchemaElement
	numColumns int
}

// ParseSchema returns the root of the tree for a file's schema. Here and below, the text of a RejectionError
// continues a sentence that starts with the file's name.
func ParseSchema(schema []format.SchemaElement) (*Node, error) {
	if len(schema) < 2 {
		return nil, RejectionError("is a Parquet file without columns: leave it out")
	}
	p := schemaParser{remaining: schema[1:]}
	root := new(Node)
	return root, p.parseGroup(root, &schema[0], Levels{}, 0)
}

// parseGroup makes n an object, and parses the children of the group element e into it. groupLevels holds the
// definition and repetition levels of the group.
func (p *schemaParser) parseGroup(n *Node, e *format.SchemaElement, groupLevels Levels, depth int) error {
	if e.NumChildren.V <= 0 || depth > maxSchemaDepth {
		return errInvalidSchema
	}
	n.Form = FormObject
	_, n.hasVariant = e.LogicalType.Value.(*format.VariantType)
	for range e.NumChildren.V {
		child, err := p.parseField(groupLevels, depth+1)
		if err != nil {
			return err
		}
		n.AddChild(child)
	}
	return nil
}

// parseField parses the next element and its descendants. lv holds the levels of the parent. A repeated field becomes a
// list.
func (p *schemaParser) parseField(lv Levels, depth int) (*Node, error) {
	if len(p.remaining) == 0 {
		return nil, errInvalidSchema
	}
	e := &p.remaining[0]
	p.remaining = p.remaining[1:]
	if e.RepetitionType.V != format.Required {
		lv.Def++
	}
	if e.RepetitionType.V == format.Repeated {
		lv.Rep++
	}
	n := &Node{Element: e, Name: e.Name, jsonKey: append(coltype.AppendString(nil, []byte(e.Name)), ':'), defLevel: lv.Def, listDepth: lv.Rep}
	if e.Type.Valid && e.NumChildren.V == 0 {
		render, width := coltype.RendererOf(e)
		if render == nil {
			return nil, errInvalidSchema
		}
		n.Columns = []*ColumnReader{{Name: e.Name, Index: p.numColumns, Typ: e.Type.V, Width: width, MaxLevels: lv, RenderJSON: render}}
		p.numColumns++
		_, isJSON := coltype.LogicalType(e).(*format.JsonType)
		n.IsScalar = !isJSON
	} else if err := p.parseGroup(n, e, lv, depth); err != nil {
		return nil, err
	} else if len(n.Children) == 1 && n.Children[0].Form == FormList && n.Children[0].defLevel == n.defLevel {
		// The group's only child is a repeated field, which is how Parquet represents a list or a map.
		n.unwrapListOrMap(e)
	}
	if e.RepetitionType.V != format.Repeated {
		return n, nil
	}
	list := &Node{Name: n.Name, jsonKey: n.jsonKey, Form: FormList, defLevel: lv.Def - 1, repLevel: lv.Rep, listDepth: lv.Rep - 1}
	list.AddChild(n)
	return list, nil
}

// AddChild appends a field to an object.
func (n *Node) AddChild(child *Node) {
	n.Children = append(n.Children, child)
	n.Columns = append(n.Columns, child.Columns...)
	n.hasVariant = n.hasVariant || child.hasVariant
}

// unwrapListOrMap turns a group around a single repeated field into a list or a map, if the group is annotated as one.
// Older writers omit the inner group around a list's element. As Parquet's compatibility rules prescribe, that case is
// recognized by the name of the repeated field.
func (n *Node) unwrapListOrMap(e *format.SchemaElement) {
	_, isList := e.LogicalType.Value.(*format.ListType)
	_, isMap := e.LogicalType.Value.(*format.MapType)
	isMap = isMap || coltype.HasConvertedType(e, deprecated.Map, deprecated.MapKeyValue)
	if !isMap && !isList && !coltype.HasConvertedType(e, deprecated.List) {
		return
	}
	repeated := n.Children[0]
	n.Form = FormList
	n.repLevel = repeated.repLevel
	n.Children = repeated.Children
	switch entry := n.Children[0]; {
	case isMap && len(entry.Children) == 2:
		n.Form = FormMap
	// Unwrap the inner group too, unless it is named "array" or "NAME_tuple": such a group is itself the list's element.
	case entry.Form == FormObject && len(entry.Children) == 1 && entry.Name != "array" && entry.Name != n.Name+"_tuple":
		n.Children = entry.Children
	}
}

// AddPathColumns adds to a root node the columns that come from key=value directories in the file's path, unless the file
// has columns of those names.
func (n *Node) AddPathColumns(columns []hivepath.Column) {
	for _, c := range columns {
		if !slices.ContainsFunc(n.Children, func(child *Node) bool { return child.Name == c.Name }) {
			// c.Key is the name as a JSON string.
			n.AddChild(&Node{Name: c.Name, jsonKey: append(slices.Clip(c.Key), ':'), IsScalar: true, Constant: c.Value})
		}
	}
}

// SelectFields returns a root with only the named fields, in the given order, or n itself if there are no names. The
// fields take the letter case of the names. It rejects unknown names, and selected fields that contain a VARIANT.
func (n *Node) SelectFields(names []string) (*Node, error) {
	var available []string
	for _, child := range n.Children {
		available = append(available, child.Name)
	}
	available, err := colname.Respell(available, names)
	if err != nil {
		return nil, RejectionError(err.Error())
	}
	root := n
	if len(names) > 0 {
		root = &Node{Form: FormObject}
	}
	for _, name := range names {
		i := slices.Index(available, name)
		if i < 0 {
			return nil, RejectionError(fmt.Sprintf("has no column %q: choose columns from %.300q", name, strings.Join(available, ", ")))
		}
		if !slices.Contains(root.Children, n.Children[i]) {
			n.Children[i].Rename(name)
			root.AddChild(n.Children[i])
		}
	}
	for _, child := range root.Children {
		if child.hasVariant {
			return nil, RejectionError(fmt.Sprintf("has the column %q of the type VARIANT, which weir does not read: name the others in columns", child.Name))
		}
	}
	return root, nil
}

// Rename changes the name that the field has in JSON.
func (n *Node) Rename(name string) {
	if name != n.Name {
		n.Name, n.jsonKey = name, append(coltype.AppendString(nil, []byte(name)), ':')
	}
}

// appendJSON consumes the node's next value from its columns, and appends it as JSON.
func (n *Node) appendJSON(dst []byte) ([]byte, error) {
	if len(n.Columns) == 0 {
		return append(dst, n.Constant...), nil
	}
	first := n.Columns[0]
	// EnsureEntry reads further pages if necessary, so that NextEntry indexes the levels of an entry in defs and reps.
	if err := first.EnsureEntry(); err != nil {
		return nil, err
	}
	switch def := first.Defs[first.NextEntry]; {
	case n.Form == FormPrimitive && def == n.defLevel:
		return first.AppendValue(dst), nil
	case def < n.defLevel:
		return append(dst, "null"...), n.skipNullOrEmpty(def)
	case n.Form == FormPrimitive:
		return nil, ErrInconsistentLevels
	case n.Form == FormObject:
		return n.AppendObject(dst)
	case def == n.defLevel && n.Form == FormList:
		return append(dst, "[]"...), n.skipNullOrEmpty(def)
	case def == n.defLevel:
		return append(dst, "{}"...), n.skipNullOrEmpty(def)
	case n.Form == FormList:
		return n.appendElements(append(dst, '['), (*Node).appendJSON, ']')
	}
	return n.appendElements(append(dst, '{'), (*Node).appendMapEntry, '}')
}

// skipNullOrEmpty consumes the entries that stand for a null or an empty list, which have the definition level def. Each
// column normally has exactly one such entry. But for a null array of fixed length, DuckDB writes one for each element,
// and skipNullOrEmpty consumes them all.
func (n *Node) skipNullOrEmpty(def uint8) error {
	for _, c := range n.Columns {
		if err := c.EnsureEntry(); err != nil {
			return err
		}
		if c.Defs[c.NextEntry] != def {
			return ErrInconsistentLevels
		}
		for c.NextEntry++; c.MaxLevels.Rep > n.listDepth && !c.AtEnd(); c.NextEntry++ {
			if err := c.EnsureEntry(); err != nil {
				return err
			}
			if c.Reps[c.NextEntry] <= n.listDepth || c.Defs[c.NextEntry] != def {
				break
			}
		}
	}
	return nil
}

// AppendObject consumes the next value of an object, such as a row, from its columns, and appends it as JSON.
func (n *Node) AppendObject(dst []byte) (_ []byte, err error) {
	separator := byte('{')
	for _, child := range n.Children {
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
	first := n.Columns[0]
	limit := maxPageBytes // The limit on the size of a page applies to a row too.
	if n.MayBeArray {
		limit = maxArrayRowBytes
	}
	for len(dst) <= limit {
		dst, err = appendElement(n.Children[0], dst)
		if err == nil && !first.AtEnd() {
			err = first.EnsureEntry()
		}
		if err != nil || first.AtEnd() || first.Reps[first.NextEntry] != n.repLevel {
			return append(dst, closing), err
		}
		dst = append(dst, ',')
	}
	return nil, RejectionError(fmt.Sprintf("has a row above %d MiB, with the list %q: name the others in columns", limit>>20, n.Name))
}

// appendMapEntry appends one key and value of a map. A key that is not a string is converted into one.
func (n *Node) appendMapEntry(dst []byte) ([]byte, error) {
	start := len(dst)
	dst, err := n.Children[0].appendJSON(dst)
	if err != nil {
		return nil, err
	}
	if dst[start] != '"' {
		dst = coltype.AppendString(dst[:start], slices.Clone(dst[start:]))
	}
	return n.Children[1].appendJSON(append(dst, ':'))
}

// WithOnlyFields prunes the schema whose root is n. It returns a root with only the needed fields, in their existing
// order, or with just the first field if none is needed.
//
// It returns n unchanged in two cases:
//
//   - The file lacks a needed field. A step then warns of a misspelling, and needs the other fields to suggest a name.
//   - A needed field has nested values, and a jq step may combine nested objects into one (needed.Merges). The jq
//     interpreter loses the order of such an object's members, and weir estimates it from the entire input line. Pruning
//     could therefore change the step's output.
func (n *Node) WithOnlyFields(needed fieldprune.Columns) *Node {
	names := needed.Fields
	for _, name := range names {
		i := slices.IndexFunc(n.Children, func(child *Node) bool { return child.Name == name })
		if i < 0 || needed.Merges && !n.Children[i].IsScalar {
			return n
		}
	}
	root := &Node{Form: FormObject}
	for i, child := range n.Children {
		if slices.Contains(names, child.Name) || i == 0 && len(names) == 0 {
			root.AddChild(child)
		}
	}
	return root
}

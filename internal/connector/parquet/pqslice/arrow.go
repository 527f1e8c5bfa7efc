package pqslice

// Parquet lacks some of Arrow's types, such as durations, categoricals and the names of time zones. pyarrow and polars
// therefore store an Arrow schema in the footer, and match it to the columns by position. Selecting, adding or widening a
// column outdates that schema. This file moves it into the tree of tableFields, and encodes it again from there. The field
// numbers are those of Schema.fbs and Message.fbs in the Arrow specification.

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"hash/fnv"
	"slices"
	"strings"

	"weir/internal/connector/parquet/coltype"
	"weir/internal/connector/parquet/pqfile"
)

const (
	arrowSchemaKey = "ARROW:schema"
	// arrowContinuation precedes the length of a message, except in files from before Arrow 0.15.
	arrowContinuation = "\xff\xff\xff\xff"
	// The values of Message.version and of Message.header_type for a schema.
	arrowVersion5, arrowSchemaMessage = int64(4), int64(1)
	// arrowExtensionPrefix starts the keys of a field's metadata that together declare an extension type.
	arrowExtensionPrefix = "ARROW:extension:"
)

// arrowTypeID is a member of the union Type.
type arrowTypeID int32

const (
	arrowNull arrowTypeID = iota + 1
	arrowInt
	arrowFloat
	arrowBinary
	arrowUTF8
	arrowBool
	arrowDecimal
	arrowDate
	arrowTime
	arrowTimestamp
	arrowInterval
	arrowList
	arrowStruct
	_ // unions, which Parquet cannot store
	arrowFixedBinary
	arrowFixedList
	arrowMap
	arrowDuration
	arrowLargeBinary
	arrowLargeUTF8
	arrowLargeList
	_ // run-end encoding, which Parquet cannot store
	arrowBinaryView
	arrowUTF8View
	arrowListView
	arrowLargeListView
)

// An arrowParameter is a scalar field of the table that describes a type.
type arrowParameter struct {
	size     int // in bytes
	ifAbsent int32
}

// arrowTypes has the form and the parameters of each type.
var arrowTypes = map[arrowTypeID]struct {
	form       pqfile.Form
	parameters []arrowParameter
}{
	arrowNull: {}, arrowBool: {},
	arrowBinary: {}, arrowLargeBinary: {}, arrowBinaryView: {}, arrowUTF8: {}, arrowLargeUTF8: {}, arrowUTF8View: {},
	arrowList: {form: pqfile.FormList}, arrowLargeList: {form: pqfile.FormList}, arrowListView: {form: pqfile.FormList}, arrowLargeListView: {form: pqfile.FormList},

	arrowInt:         {pqfile.FormPrimitive, []arrowParameter{{4, 0}, {1, 0}}},           // bits, signed
	arrowFloat:       {pqfile.FormPrimitive, []arrowParameter{{2, 0}}},                   // half, single or double
	arrowDecimal:     {pqfile.FormPrimitive, []arrowParameter{{4, 0}, {4, 0}, {4, 128}}}, // precision, scale, bits
	arrowDate:        {pqfile.FormPrimitive, []arrowParameter{{2, 1}}},                   // days or milliseconds
	arrowTime:        {pqfile.FormPrimitive, []arrowParameter{{2, 1}, {4, 32}}},          // unit, bits
	arrowTimestamp:   {pqfile.FormPrimitive, []arrowParameter{{2, 0}}},                   // unit; the time zone follows
	arrowInterval:    {pqfile.FormPrimitive, []arrowParameter{{2, 0}}},                   // unit
	arrowDuration:    {pqfile.FormPrimitive, []arrowParameter{{2, 1}}},                   // unit
	arrowFixedBinary: {pqfile.FormPrimitive, []arrowParameter{{4, 0}}},                   // bytes
	arrowFixedList:   {pqfile.FormList, []arrowParameter{{4, 0}}},                        // length
	arrowMap:         {pqfile.FormMap, []arrowParameter{{1, 0}}},                         // sorted keys
	arrowStruct:      {form: pqfile.FormObject},
}

// arrowType is the type of one field in Arrow, without the types of its children.
type arrowType struct {
	arrowStorage
	dictionary arrowDictionary
	metadata   []pqfile.KeyValue // sorted
	// categoriesHash identifies the categories of an ordered categorical, in their order. It is 0 if they are unknown.
	categoriesHash uint64
}

type arrowStorage struct {
	id         arrowTypeID
	parameters [3]int32 // as arrowTypes lists them
	timeZone   string
}

// arrowDictionary describes the indexes of a categorical. It is zero for any other field.
type arrowDictionary struct {
	indexBits           int32
	isSigned, isOrdered bool
}

// arrowStorageByKind has the Arrow type of each kind that has no parameters of its own.
var arrowStorageByKind = map[coltype.Kind]arrowStorage{
	coltype.KindNull: {id: arrowNull}, coltype.KindBoolean: {id: arrowBool}, coltype.KindText: {id: arrowUTF8}, coltype.KindJSON: {id: arrowUTF8},
	coltype.KindEnum: {id: arrowBinary}, coltype.KindDate: {id: arrowDate}, coltype.KindInt96: {id: arrowTimestamp, parameters: [3]int32{3}},
	coltype.KindFloat16: {id: arrowFloat}, coltype.KindReal: {id: arrowFloat, parameters: [3]int32{1}}, coltype.KindDouble: {id: arrowFloat, parameters: [3]int32{2}},
}

// impliedArrowType returns the type that pyarrow gives to a field if the footer has no Arrow schema.
func (f *tableField) impliedArrowType() arrowType {
	t := f.valueType
	with := func(id arrowTypeID, parameters ...int32) arrowType {
		implied := arrowType{arrowStorage: arrowStorage{id: id}}
		copy(implied.parameters[:], parameters)
		return implied
	}
	unit := [...]int32{0: 2, 3: 1, 9: 3}[t.secondDigits] // Arrow counts from 0 for seconds.
	switch integer, isInteger := integerRanges[t.kind]; {
	case f.form != pqfile.FormPrimitive:
		return with([...]arrowTypeID{pqfile.FormObject: arrowStruct, pqfile.FormList: arrowList, pqfile.FormMap: arrowMap}[f.form])
	case arrowStorageByKind[t.kind].id != 0:
		return arrowType{arrowStorage: arrowStorageByKind[t.kind]}
	case isInteger:
		return with(arrowInt, int32(integer.bits), int32(flatBool(integer.isSigned)))
	case t.kind == coltype.KindDecimal:
		return with(arrowDecimal, int32(t.precision), int32(t.scale), int32(8*coltype.WideDecimalBytes(t.precision)))
	case t.kind == coltype.KindTime, t.kind == coltype.KindTimeTZ:
		return with(arrowTime, unit, int32(8*f.valueBytes()))
	case t.kind == coltype.KindTimestamp:
		return with(arrowTimestamp, unit)
	case t.kind == coltype.KindTimestampTZ:
		return arrowType{arrowStorage: arrowStorage{arrowTimestamp, [3]int32{unit}, "UTC"}}
	case f.valueBytes() > 0:
		return with(arrowFixedBinary, int32(f.valueBytes()))
	}
	return with(arrowBinary)
}

// largeArrowTypes maps each type of variable size to its form with 64-bit offsets, which can hold the values of all others.
var largeArrowTypes = map[arrowTypeID]arrowTypeID{
	arrowLargeUTF8: arrowLargeUTF8, arrowUTF8View: arrowLargeUTF8, arrowLargeBinary: arrowLargeBinary, arrowBinaryView: arrowLargeBinary,
	arrowLargeList: arrowLargeList, arrowLargeListView: arrowLargeList,
}

// mergeArrowTypes returns the Arrow type of a field that holds the values of the types a and b. implied is the type that
// follows from its Parquet type. ok is false if the values have different meanings.
func mergeArrowTypes(a, b, implied arrowType) (merged arrowType, ok bool) {
	merged = implied
	switch {
	case a.arrowStorage == b.arrowStorage:
		merged.arrowStorage = a.arrowStorage
	case a.id == arrowDuration || b.id == arrowDuration:
		return merged, false
	case a.id == arrowTimestamp && a.timeZone == b.timeZone:
		merged.timeZone = a.timeZone
	case largeArrowTypes[a.id] != 0 || largeArrowTypes[b.id] != 0:
		merged.id = max(largeArrowTypes[a.id], largeArrowTypes[b.id])
	}
	if x, y := a.dictionary, b.dictionary; x.indexBits > 0 && y.indexBits > 0 {
		// Readers would order the union of different categories by their first appearance, which means nothing.
		haveSameCategories := a.categoriesHash == b.categoriesHash || min(a.categoriesHash, b.categoriesHash) == 0
		merged.dictionary = arrowDictionary{x.indexBits, x.isSigned, x.isOrdered && y.isOrdered && haveSameCategories}
		merged.categoriesHash = max(a.categoriesHash, b.categoriesHash)
		if x.indexBits != y.indexBits || x.isSigned != y.isSigned {
			merged.dictionary.indexBits, merged.dictionary.isSigned = 32, true
		}
	}
	merged.metadata = commonPairs(a.metadata, b.metadata)
	if !slices.Equal(a.extension(), b.extension()) {
		merged.metadata = slices.DeleteFunc(merged.metadata, isExtensionKey)
	}
	return merged, true
}

// polarsEnumKey starts the key of a field's metadata in which polars lists the categories. Its dictionaries have only some.
const polarsEnumKey = "_PL_ENUM_VALUES"

// hashCategories sets arrowType.categoriesHash in the schema of parts, from the first dictionary of each column.
func hashCategories(parts []tablePart) {
	if len(parts) == 0 || !parts[0].schema.hasArrow {
		return
	}
	for _, leaf := range parts[0].schema.leaves() {
		t := &leaf.arrow
		listsCategories := slices.ContainsFunc(t.metadata, func(p pqfile.KeyValue) bool { return strings.HasPrefix(p.Key, polarsEnumKey) })
		for i := 0; i < len(parts) && t.dictionary.isOrdered && !listsCategories && t.categoriesHash == 0; i++ {
			c, err := parts[i].newCursor(leaf)
			if err != nil || c.reader.EnsureEntry() != nil || c.reader.Dictionary.Count() == 0 {
				continue // Damage is reported where the chunk is decoded.
			}
			hash := fnv.New64a()
			_ = binary.Write(hash, binary.LittleEndian, c.reader.Dictionary.Offsets) // A hash cannot fail.
			hash.Write(c.reader.Dictionary.Data)
			t.categoriesHash = hash.Sum64()
		}
	}
}

func isExtensionKey(p pqfile.KeyValue) bool { return strings.HasPrefix(p.Key, arrowExtensionPrefix) }

func (t arrowType) extension() []pqfile.KeyValue {
	return slices.DeleteFunc(slices.Clone(t.metadata), func(p pqfile.KeyValue) bool { return !isExtensionKey(p) })
}

// commonPairs returns the pairs that are in both a and b, which must be sorted.
func commonPairs(a, b []pqfile.KeyValue) (common []pqfile.KeyValue) {
	for _, p := range a {
		i, found := slices.BinarySearchFunc(b, p.Key, func(other pqfile.KeyValue, key string) int { return strings.Compare(other.Key, key) })
		if found && b[i] == p {
			common = append(common, p)
		}
	}
	return common
}

// adoptArrowSchema stores the types of an encoded schema in the tree, and returns the schema's own metadata. Like pyarrow,
// it ignores a schema with the wrong number of fields. It also ignores a damaged one.
func (s *tableSchema) adoptArrowSchema(encoded string) (metadata []pqfile.KeyValue) {
	types := make(map[*tableField]arrowType)
	err := func() (err error) {
		defer pqfile.RecoverAsError(&err)
		message, err := base64.StdEncoding.DecodeString(encoded)
		if err != nil {
			return err
		}
		schema := rootFlatTable(bytes.TrimPrefix(message, []byte(arrowContinuation))[4:]).table(2)
		collectArrowTypes(types, s.root.children, schema.tables(1))
		metadata = readArrowMetadata(schema.tables(2))
		return nil
	}()
	if err != nil || len(types) == 0 {
		return nil
	}
	s.hasArrow = true
	for f, t := range types {
		f.arrow = t
	}
	return metadata
}

// collectArrowTypes adds the types of fields and of their descendants to types, as far as the two trees have the same form.
func collectArrowTypes(types map[*tableField]arrowType, fields []*tableField, arrowFields []flatTable) {
	if len(fields) != len(arrowFields) {
		return
	}
	for i, field := range arrowFields {
		t := arrowType{arrowStorage: arrowStorage{id: arrowTypeID(field.scalar(2, 1, 0))}, metadata: withTensorExtension(readArrowMetadata(field.tables(6)))}
		layout, isKnown := arrowTypes[t.id]
		if !isKnown || layout.form != fields[i].form {
			continue
		}
		for k, p := range layout.parameters {
			t.parameters[k] = field.table(3).scalar(k, p.size, p.ifAbsent)
		}
		if t.id == arrowTimestamp {
			t.timeZone = field.table(3).text(1)
		}
		if dictionary := field.table(4); dictionary.start != 0 {
			index := dictionary.table(1)
			t.dictionary = arrowDictionary{index.scalar(0, 4, 32), index.start == 0 || index.scalar(1, 1, 0) != 0, dictionary.scalar(2, 1, 0) != 0}
		}
		types[fields[i]] = t
		children := field.tables(5)
		if t.id == arrowMap && len(children) == 1 { // The key and the value are inside a struct.
			children = children[0].tables(5)
		}
		collectArrowTypes(types, fields[i].children, children)
	}
}

func readArrowMetadata(tables []flatTable) (pairs []pqfile.KeyValue) {
	for _, t := range tables {
		pairs = append(pairs, pqfile.KeyValue{Key: t.text(0), Value: t.text(1)})
	}
	return sortedByKey(pairs)
}

// encodeArrowSchema returns the value of arrowSchemaKey for the children of root.
func encodeArrowSchema(root *tableField, metadata []pqfile.KeyValue) string {
	schema := flatFields{nil, encodeArrowFields(root.children, new(int64)), encodeArrowMetadata(metadata)}
	buffer := encodeFlatBuffer(flatFields{arrowVersion5, arrowSchemaMessage, schema})
	message := binary.LittleEndian.AppendUint32([]byte(arrowContinuation), uint32(len(buffer)))
	return base64.StdEncoding.EncodeToString(append(message, buffer...))
}

// encodeArrowFields returns a table of the type Field for each field. It numbers their dictionaries from nextDictionaryID on.
func encodeArrowFields(fields []*tableField, nextDictionaryID *int64) []flatFields {
	tables := make([]flatFields, len(fields))
	for i, f := range fields {
		t, parameters := f.arrow, flatFields{}
		for k := range arrowTypes[t.id].parameters {
			parameters = append(parameters, int64(t.parameters[k]))
		}
		if t.timeZone != "" {
			parameters = append(parameters, t.timeZone)
		}
		var dictionary any
		if d := t.dictionary; d.indexBits > 0 {
			dictionary = flatFields{*nextDictionaryID, flatFields{int64(d.indexBits), flatBool(d.isSigned)}, flatBool(d.isOrdered)}
			*nextDictionaryID++
		}
		children := encodeArrowFields(f.children, nextDictionaryID)
		if f.form == pqfile.FormMap {
			children = []flatFields{{"entries", flatBool(false), int64(arrowStruct), flatFields{}, nil, children}}
		}
		tables[i] = flatFields{f.name, flatBool(f.isOptional), int64(t.id), parameters, dictionary, children, encodeArrowMetadata(t.storedMetadata())}
	}
	return tables
}

// encodeArrowMetadata returns a field of a flatFields.
func encodeArrowMetadata(pairs []pqfile.KeyValue) any {
	if len(pairs) == 0 {
		return nil
	}
	var tables []flatFields
	for _, p := range pairs {
		tables = append(tables, flatFields{p.Key, p.Value})
	}
	return tables
}

func flatBool(b bool) int64 {
	if b {
		return 1
	}
	return 0
}

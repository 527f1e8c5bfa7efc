package keys

import (
	"maps"
	"slices"
)

// An Edit says what a change of a key means for a pipeline that has already run. Package plan decides by it whether the pipeline can
// continue. For a key whose value is a mapping, it is the meaning of adding or removing that key.
type Edit string

const (
	// Tunes says that no result depends on the key.
	Tunes Edit = "tunes"
	// Computes says that later lines get other results, while positions and state stay valid.
	Computes Edit = "computes"
	// Cuts says that records end elsewhere or take another path, so a record that is sent again would have another ID.
	Cuts Edit = "cuts"
	// Locates says that the key names an input or an output. Each input has a position of its own.
	Locates Edit = "locates"
	// Begins says that the key matters only to a tap without a position.
	Begins Edit = "begins"
	// Rereads says that a tap loses its position, and reads the same input again.
	Rereads Edit = "rereads"
	// Defines says that the state of the role is of no use with another value.
	Defines Edit = "defines"
	// Formats says that what a sink writes no longer fits what it has written.
	Formats Edit = "formats"
	// Groups says that the key only holds other keys, which decide.
	Groups Edit = "groups"
)

// description is what a Schema says of a key. Only its text is published.
type description struct {
	text string
	edit Edit
}

func (d description) MarshalText() ([]byte, error) { return []byte(d.text), nil }

// Edits returns the Edit of each key that a value can have, at any depth. A key is named by its path, as in roles.*.tap.file.
func (s Schema) Edits() map[string]Edit {
	edits := make(map[string]Edit)
	addBelow := func(prefix string, inner Schema) {
		for path, edit := range inner.Edits() {
			edits[prefix+path] = edit
		}
	}
	for name, property := range s.properties() {
		edits[name] = property.edit()
		addBelow(name+".", property)
	}
	if value, ok := s["additionalProperties"].(Schema); ok {
		addBelow("*.", value)
	}
	if item, ok := s["items"].(Schema); ok {
		addBelow("", item)
	}
	return edits
}

// A Use is a key that a file has.
type Use struct {
	Path  string // It is dotted, as in tap.kafka.topic.
	Edit  Edit
	Value Node // It is nil if the value consists of further keys, each of which is a Use too.
}

// Uses returns the keys of the valid mapping n at any depth, sorted by path.
func (s Schema) Uses(n Node) (uses []Use) {
	properties := s.properties()
	for _, name := range slices.Sorted(maps.Keys(Of(n))) {
		property, value := properties[name], ValueOf(n, name)
		if !IsMapping(value) || len(property.properties()) == 0 {
			uses = append(uses, Use{name, property.edit(), value})
			continue
		}
		uses = append(uses, Use{name, property.edit(), nil})
		for _, inner := range property.Uses(value) {
			inner.Path = name + "." + inner.Path
			uses = append(uses, inner)
		}
	}
	return uses
}

// properties returns the keys of that form of a value which is a mapping with declared keys.
func (s Schema) properties() map[string]Schema {
	forms, _ := s["anyOf"].([]Schema)
	for _, form := range forms {
		if properties := form.properties(); properties != nil {
			return properties
		}
	}
	properties, _ := s["properties"].(map[string]Schema)
	return properties
}

func (s Schema) edit() Edit {
	d, _ := s["description"].(description)
	return d.edit
}

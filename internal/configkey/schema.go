package configkey

import "maps"

// A Schema is a JSON Schema in draft 7, which all common editors support. It describes the shape of a value, but not
// which keys may be combined.
type Schema map[string]any

// TextSchema is the schema of a string. It also accepts numbers and booleans, because weir reads an unquoted 42 or true as
// the string "42" or "true".
var TextSchema = Schema{"type": []string{"string", "number", "boolean"}}

// Schema returns the schema of a YAML mapping. The Set s declares the keys that it may contain, and required names those
// that it must contain.
func (s Set) Schema(required ...string) Schema {
	properties := make(map[string]Schema, len(s))
	for name, key := range s {
		properties[name] = maps.Clone(key.Schema)
		// key.Doc is the description that editors show. key.Edit says what changing the key does to an existing pipeline. It is
		// stored alongside for use within weir, and does not appear in the JSON.
		properties[name]["description"] = keyDescription{key.Doc, key.Edit}
	}
	schema := Schema{"type": "object", "properties": properties, "additionalProperties": false}
	if len(required) > 0 {
		schema["required"] = required
	}
	return schema
}

// MapOf returns the schema of a mapping with arbitrary keys.
func MapOf(value Schema) Schema { return Schema{"type": "object", "additionalProperties": value} }

// ListOf returns the schema of a non-empty list.
func ListOf(item Schema) Schema { return Schema{"type": "array", "items": item, "minItems": 1} }

// AnyOf returns the schema of a value that may take any of several forms.
func AnyOf(forms ...Schema) Schema { return Schema{"anyOf": forms} }

// TextOrListSchema accepts a string or a list of strings.
var TextOrListSchema = AnyOf(TextSchema, ListOf(TextSchema))

// IntegerSchema returns the schema of an integer that is at least minimum. weir allows underscores in numbers, as in 1_000.
// Most editors parse that as a string, so the schema also accepts strings of digits and underscores.
func IntegerSchema(minimum int) Schema {
	return Schema{"type": []string{"integer", "string"}, "minimum": minimum, "pattern": "^[0-9_]+$"}
}

package configkey

import "maps"

// A Schema is a JSON Schema of draft 7, which all editors know. It has the shape of a value, and not which keys go together.
type Schema map[string]any

// TextSchema is any scalar, since a number keeps its spelling.
var TextSchema = Schema{"type": []string{"string", "number", "boolean"}}

// Schema describes a mapping with these keys.
func (s Set) Schema(required ...string) Schema {
	properties := make(map[string]Schema, len(s))
	for name, key := range s {
		properties[name] = maps.Clone(key.Schema)
		properties[name]["description"] = description{key.Doc, key.Edit}
	}
	schema := Schema{"type": "object", "properties": properties, "additionalProperties": false}
	if len(required) > 0 {
		schema["required"] = required
	}
	return schema
}

// MapOf describes a mapping with any keys.
func MapOf(value Schema) Schema { return Schema{"type": "object", "additionalProperties": value} }

// ListOf describes a list that is not empty.
func ListOf(item Schema) Schema { return Schema{"type": "array", "items": item, "minItems": 1} }

// AnyOf describes a value that has several forms.
func AnyOf(forms ...Schema) Schema { return Schema{"anyOf": forms} }

// TextOrListSchema describes a text, or a list of texts.
var TextOrListSchema = AnyOf(TextSchema, ListOf(TextSchema))

// IntegerSchema describes a whole number. To most editors 1_000 is a string.
func IntegerSchema(low int) Schema {
	return Schema{"type": []string{"integer", "string"}, "minimum": low, "pattern": "^[0-9_]+$"}
}

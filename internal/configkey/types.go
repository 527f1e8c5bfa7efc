package configkey

import (
	"math"
	"time"

	"weir/internal/base/cron"
)

// Common types of values in a pipeline file. Each pairs a JSON schema with a function that parses a YAML node. To declare
// a key of the file, call the Bind method of its Type with a pointer to where the parsed value belongs.
var (
	// Text is a non-empty string that is taken literally.
	Text = NewType(TextSchema, (*Decoder).Text)
	// ExpandedText is a non-empty string in which ${NAME} is replaced with the value of the variable NAME.
	ExpandedText = NewType(TextSchema, (*Decoder).ExpandedText)
	// Path is an ExpandedText that is resolved against the directory of the pipeline file.
	Path = NewType(TextSchema, (*Decoder).Path)
	// Bool is true or false. The first argument of EnumBool is the word that means true, and the rest are the valid words.
	Bool = NewType(Schema{"type": "boolean"}, EnumBool("true", "true", "false").Read)
	// Flag is a Bool that cannot be set to false: the key is either true or omitted.
	Flag = NewType(Schema{"const": true}, EnumBool("true", "true").Read)
	// SecretText is an ExpandedText that is never printed.
	SecretText = NewType(TextSchema, func(d *Decoder, n Node, key string) (Secret, error) {
		text, err := d.ExpandedText(n, key)
		return Secret(text), err
	})
	// FieldNames is a non-empty list of field names.
	FieldNames = NewType(ListOf(TextSchema), func(d *Decoder, n Node, key string) ([]string, error) {
		return DecodeList(d, n, key, "[status, bytes]", func(v Node) (string, error) { return d.Text(v, "a name of "+key) })
	})
	// Separator is the delimiter between two fields.
	Separator = NewType(TextSchema, func(d *Decoder, n Node, key string) (string, error) {
		switch text, _ := Scalar(n); text {
		case "":
			return "", d.Errorf(n, "%s must be the text between two fields, as in ','", key)
		case `\t`: // The user wrote '\t' for a tab, but YAML does not interpret escapes in single quotes.
			return "\t", nil
		default:
			return text, nil
		}
	})
)

// Cron is a valid cron expression. One that matches no date at all is rejected.
var Cron = Text.WithCheck(func(d *Decoder, n Node, expr string) error {
	if _, err := cron.Parse(expr, ""); err != nil {
		return d.Errorf(n, "%v", err)
	}
	for _, warning := range cron.Warnings(expr) {
		d.warn(d.Pos(n), warning)
	}
	return nil
})

// WarnIfZoneUnused adds a warning if the time zone has no effect on the cron expression expr. n is the YAML mapping that
// contains both.
func (d *Decoder) WarnIfZoneUnused(n Node, expr, zone string) {
	if warning := cron.ZoneWarning(expr, zone); warning != "" {
		d.warn(d.Pos(ValueOf(n, "zone")), warning)
	}
}

// Zone is the name of a time zone.
var Zone = Text.WithCheck(func(d *Decoder, n Node, name string) error {
	if _, err := cron.LoadZone(name); err != nil {
		return d.Errorf(n, "%v", err)
	}
	return nil
})

// Count returns the type of an integer from 1 to limit.
func Count(limit int) Type[int] {
	return NewType(IntegerSchema(1), func(d *Decoder, n Node, key string) (int, error) { return d.Int(n, key, 1, limit) })
}

// Size returns the type of a size from 1 to limit bytes, such as 4KiB.
func Size[T int | int64](limit T) Type[T] {
	return NewType(TextSchema, func(d *Decoder, n Node, key string) (T, error) {
		bytes, err := d.Size(n, key, int(min(limit, math.MaxInt)))
		return T(bytes), err
	})
}

// Duration returns the type of a duration from 1 ms to limit, such as 30s.
func Duration(limit time.Duration) Type[time.Duration] {
	return NewType(TextSchema, func(d *Decoder, n Node, key string) (time.Duration, error) { return d.Duration(n, key, limit) })
}

// OneOf returns the type of a string that must be one of words.
func OneOf[T ~string](words ...T) Type[T] {
	var texts []string
	for _, word := range words {
		texts = append(texts, string(word))
	}
	return NewType(Schema{"enum": texts}, func(d *Decoder, n Node, key string) (T, error) {
		word, err := d.Enum(n, key, texts)
		return T(word), err
	})
}

// Enum returns the type of a string that must be one of words.
func Enum(words ...string) Type[string] {
	return NewType(Schema{"enum": words}, func(d *Decoder, n Node, key string) (string, error) { return d.Enum(n, key, words) })
}

// EnumBool returns the type of a string that must be one of words, and is parsed to true if it equals trueWord.
func EnumBool(trueWord string, words ...string) Type[bool] {
	return NewType(Schema{"enum": words}, func(d *Decoder, n Node, key string) (bool, error) {
		word, err := d.Enum(n, key, words)
		return word == trueWord, err
	})
}

// LimitedText returns the type of an ExpandedText of at most maxBytes bytes.
func LimitedText(maxBytes int) Type[string] {
	return NewType(TextSchema, func(d *Decoder, n Node, key string) (string, error) {
		text, err := d.ExpandedText(n, key)
		// A ${NAME} whose variable has no value yet is left in the text. The final length is then unknown, and is not checked.
		if err == nil && len(text) > maxBytes && !d.IsUnresolved(text) {
			err = d.Errorf(n, "%s has %d bytes; the limit is %d", key, len(text), maxBytes)
		}
		return text, err
	})
}

// Deferred returns a type that yields the unparsed node, so that the caller can parse it after the other keys of the
// mapping.
func Deferred(s Schema) Type[Node] {
	return NewType(s, func(_ *Decoder, n Node, _ string) (Node, error) { return n, nil })
}

// A Secret is a string that is redacted whenever it is formatted or marshaled. Only the conversion string(s) reveals
// it.
type Secret string

func (Secret) String() string { return "***" }

// GoString redacts the secret for %#v.
func (s Secret) GoString() string { return s.String() }

// MarshalText redacts the secret in JSON.
func (s Secret) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

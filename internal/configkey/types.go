package configkey

import (
	"math"
	"time"

	"weir/internal/base/cron"
)

// The usual types of values.
var (
	// Text is a text that is not empty. It takes no variables.
	Text = NewType(TextSchema, (*Decoder).Text)
	// ExpandedText is a Text in which ${NAME} stands for the value of a variable.
	ExpandedText = NewType(TextSchema, (*Decoder).ExpandedText)
	// Path is an Expanded that is joined to the directory of the file.
	Path = NewType(TextSchema, (*Decoder).Path)
	// Bool is true or false.
	Bool = NewType(Schema{"type": "boolean"}, EnumBool("true", "true", "false").Read)
	// Flag is the value of a key that is either true or left out.
	Flag = NewType(Schema{"const": true}, EnumBool("true", "true").Read)
	// SecretText is an Expanded that is never printed.
	SecretText = NewType(TextSchema, func(d *Decoder, n Node, key string) (Secret, error) {
		text, err := d.ExpandedText(n, key)
		return Secret(text), err
	})
	// FieldNames is a list of names of fields.
	FieldNames = NewType(ListOf(TextSchema), func(d *Decoder, n Node, key string) ([]string, error) {
		return DecodeList(d, n, key, "[status, bytes]", func(v Node) (string, error) { return d.Text(v, "a name of "+key) })
	})
	// Separator is the text between two fields.
	Separator = NewType(TextSchema, func(d *Decoder, n Node, key string) (string, error) {
		switch text, _ := Scalar(n); text {
		case "":
			return "", d.Errorf(n, "%s must be the text between two fields, as in ','", key)
		case `\t`: // YAML has no escapes in single quotes.
			return "\t", nil
		default:
			return text, nil
		}
	})
)

// Cron is a cron line that fires.
var Cron = Text.WithCheck(func(d *Decoder, n Node, line string) error {
	if _, err := cron.Parse(line, ""); err != nil {
		return d.Errorf(n, "%v", err)
	}
	for _, doubt := range cron.Warnings(line) {
		d.warn(d.Pos(n), doubt)
	}
	return nil
})

// WarnIfZoneUnused warns of a Zone that has no effect on its Cron. n is the mapping that has both.
func (d *Decoder) WarnIfZoneUnused(n Node, line, zone string) {
	if doubt := cron.ZoneWarning(line, zone); doubt != "" {
		d.warn(d.Pos(ValueOf(n, "zone")), doubt)
	}
}

// Zone is the name of a time zone.
var Zone = Text.WithCheck(func(d *Decoder, n Node, name string) error {
	if _, err := cron.LoadZone(name); err != nil {
		return d.Errorf(n, "%v", err)
	}
	return nil
})

// Count is a whole number from 1 to high.
func Count(high int) Type[int] {
	return NewType(IntegerSchema(1), func(d *Decoder, n Node, key string) (int, error) { return d.Int(n, key, 1, high) })
}

// Size is a number of bytes from 1 to high, as in 4KiB.
func Size[T int | int64](high T) Type[T] {
	return NewType(TextSchema, func(d *Decoder, n Node, key string) (T, error) {
		bytes, err := d.Size(n, key, int(min(high, math.MaxInt)))
		return T(bytes), err
	})
}

// Duration is a time from 1 ms to high, as in 30s.
func Duration(high time.Duration) Type[time.Duration] {
	return NewType(TextSchema, func(d *Decoder, n Node, key string) (time.Duration, error) { return d.Duration(n, key, high) })
}

// OneOf is one of the words.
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

// EnumBool is one of the words. Its value is whether that is the word yes.
func EnumBool(yes string, words ...string) Type[bool] {
	return NewType(Schema{"enum": words}, func(d *Decoder, n Node, key string) (bool, error) {
		word, err := d.Enum(n, key, words)
		return word == yes, err
	})
}

// LimitedText is an Expanded of at most so many bytes.
func LimitedText(bytesMax int) Type[string] {
	return NewType(TextSchema, func(d *Decoder, n Node, key string) (string, error) {
		text, err := d.ExpandedText(n, key)
		if err == nil && len(text) > bytesMax && !d.IsUnresolved(text) {
			err = d.Errorf(n, "%s has %d bytes, it can have %d", key, len(text), bytesMax)
		}
		return text, err
	})
}

// Deferred is a value that the caller reads when it has the other keys of the mapping.
func Deferred(s Schema) Type[Node] {
	return NewType(s, func(_ *Decoder, n Node, _ string) (Node, error) { return n, nil })
}

// Secret is a text that is never printed. Only string(s) shows it.
type Secret string

func (Secret) String() string { return "***" }

// GoString is for %#v.
func (s Secret) GoString() string { return s.String() }

// MarshalText is for JSON.
func (s Secret) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

package perrecord

import (
	"cmp"
	"errors"
	"fmt"
	"hash/maphash"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/base/spellcheck"
	"weir/internal/connector/store"
	"weir/stream"
)

// namePlaceholders lists the placeholders that a file name template may contain, in addition to {header:NAME}. {name} is
// the value of the record's header "name", and {stem} is that value without its extension. {dir} is the value of the
// header "dir". {id} and {key} are the record's ID and key.
var namePlaceholders = []string{"name", "stem", "dir", "id", "key"}

// CheckFileName validates a file name template, such as "{dir}/{stem}.jpg". A sink that writes one file or object per
// record fills in the placeholders from the record's headers, key and ID. The template must not lead out of the sink's
// directory.
func CheckFileName(template string) error {
	if template == "" {
		return errors.New("it is empty")
	}
	sampleName := "" // the template with an x for each placeholder
	err := WalkNameTemplate(template, func(placeholder string) error {
		sampleName += "x"
		header, isHeader := strings.CutPrefix(placeholder, "header:")
		switch {
		case isHeader && header != "", slices.Contains(namePlaceholders, placeholder):
			return nil
		case spellcheck.Nearest(placeholder, namePlaceholders) != "":
			return fmt.Errorf("there is no {%s}: did you mean {%s}?", placeholder, spellcheck.Nearest(placeholder, namePlaceholders))
		}
		return fmt.Errorf("there is no {%s}: use {%s} or {header:NAME}", placeholder, strings.Join(namePlaceholders, "}, {"))
	}, func(text string) { sampleName += text })
	if err == nil && !filepath.IsLocal(sampleName) {
		err = errors.New("it leads out of the directory")
	}
	return err
}

// WalkNameTemplate scans a file name template from left to right. It calls onPlaceholder with the content of each pair
// of braces, and onText with the literal text around them. It stops at the first error.
func WalkNameTemplate(template string, onPlaceholder func(string) error, onText func(string)) error {
	for {
		before, after, found := strings.Cut(template, "{")
		onText(before)
		if !found {
			return nil
		}
		inside, rest, closed := strings.Cut(after, "}")
		if !closed {
			return errors.New("a { has no }")
		}
		if err := onPlaceholder(inside); err != nil {
			return err
		}
		template = rest
	}
}

// ExpandFileName returns the name of a record's file by filling in the placeholders of template. It returns an error if
// the record lacks a value for a placeholder, or if the result is not a safe relative file name.
func ExpandFileName(template string, r *stream.Record) (string, error) {
	var b strings.Builder
	err := WalkNameTemplate(template, func(placeholder string) error {
		value, ok := placeholder, true
		switch placeholder {
		case "id":
			value = store.HexID(r.ID)
		case "key":
			value = string(r.Key)
			ok = r.Key != nil
		case "stem":
			value, ok = r.Header["name"]
			if ext := filepath.Ext(value); ext != value {
				value = strings.TrimSuffix(value, ext)
			}
		default:
			value, ok = r.Header[strings.TrimPrefix(placeholder, "header:")]
		}
		if !ok {
			return fmt.Errorf("its file cannot be named %s: it has no %s", template, strings.Replace(placeholder, ":", " ", 1))
		}
		b.WriteString(value)
		return nil
	}, func(text string) { b.WriteString(text) })
	if err != nil {
		return "", err
	}
	switch name := b.String(); {
	case name == "" || strings.HasSuffix(name, "/"):
		return "", fmt.Errorf("its file would have no name: %s is %q", template, name)
	case !filepath.IsLocal(name):
		return "", fmt.Errorf("its file would be outside of the directory: %s is %q", template, name)
	// The sink reserves tempFilePrefix for its own temporary files.
	case strings.HasPrefix(filepath.Base(name), tempFilePrefix) || strings.ContainsRune(name, 0):
		return "", fmt.Errorf("the file name is not allowed: %s is %q", template, name)
	default:
		return filepath.Clean(name), nil
	}
}

// CollisionDetector warns when a sink gives two different records the same file name, so that one overwrites the other.
// To bound its memory, it remembers only the first maxTrackedNames names.
type CollisionDetector struct {
	log          *slog.Logger
	seed         maphash.Seed
	idByNameHash map[uint64]stream.ID // nil once the warning has been logged
}

// NewCollisionDetector returns a detector that logs its warning to log, which may be nil.
func NewCollisionDetector(log *slog.Logger) CollisionDetector {
	return CollisionDetector{cmp.Or(log, slog.New(slog.DiscardHandler)), maphash.MakeSeed(), make(map[uint64]stream.ID)}
}

// Observe records that the record with the given ID is written as name. If a different record had that name before,
// Observe logs a warning and disables the detector.
func (d *CollisionDetector) Observe(dir, name string, id stream.ID) {
	if d.idByNameHash == nil {
		return
	}
	// Sum is the part of an ID that is a checksum of the body. Ignore it: if an upstream role processes its input a second
	// time, the same record may arrive with a different body.
	id.Sum = 0
	hash := maphash.String(d.seed, name)
	previous, found := d.idByNameHash[hash]
	switch {
	case found && previous != id:
		d.log.Warn("records have the same name, so the last one overwrites the others: make the file names unique",
			"directory", dir, "file", name)
		d.idByNameHash = nil
	case len(d.idByNameHash) < maxTrackedNames:
		d.idByNameHash[hash] = id
	}
}

package write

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

// fileWords are what may stand in braces in the name of a file, beside header:NAME.
var fileWords = []string{"name", "stem", "dir", "id", "key"}

// CheckFileName returns what is wrong with the name of the files of a sink.
func CheckFileName(name string) error {
	if name == "" {
		return errors.New("it is empty")
	}
	like := "" // a name that may come of it
	err := WalkNameTemplate(name, func(word string) error {
		like += "x"
		header, isHeader := strings.CutPrefix(word, "header:")
		switch {
		case isHeader && header != "", slices.Contains(fileWords, word):
			return nil
		case spellcheck.Nearest(word, fileWords) != "":
			return fmt.Errorf("there is no {%s}: did you mean {%s}?", word, spellcheck.Nearest(word, fileWords))
		}
		return fmt.Errorf("there is no {%s}: it can be {%s} or {header:NAME}", word, strings.Join(fileWords, "}, {"))
	}, func(text string) { like += text })
	if err == nil && !filepath.IsLocal(like) {
		err = errors.New("it leads out of the directory")
	}
	return err
}

// WalkNameTemplate goes through the name of a file from left to right. It calls word for what stands in braces, until that
// returns an error, and text for what stands between.
func WalkNameTemplate(name string, word func(string) error, text func(string)) error {
	for {
		before, after, more := strings.Cut(name, "{")
		text(before)
		if !more {
			return nil
		}
		inside, rest, closed := strings.Cut(after, "}")
		if !closed {
			return errors.New("a { has no }")
		}
		if err := word(inside); err != nil {
			return err
		}
		name = rest
	}
}

// ExpandFileName is the name of a record's file: what stands in braces is filled in.
func ExpandFileName(name string, r *stream.Record) (string, error) {
	var b strings.Builder
	err := WalkNameTemplate(name, func(word string) error {
		value, ok := word, true
		switch word {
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
			value, ok = r.Header[strings.TrimPrefix(word, "header:")]
		}
		if !ok {
			return fmt.Errorf("its file cannot be named %s: it has no %s", name, strings.Replace(word, ":", " ", 1))
		}
		b.WriteString(value)
		return nil
	}, func(text string) { b.WriteString(text) })
	if err != nil {
		return "", err
	}
	switch named := b.String(); {
	case named == "" || strings.HasSuffix(named, "/"):
		return "", fmt.Errorf("its file would have no name: %s is %q", name, named)
	case !filepath.IsLocal(named):
		return "", fmt.Errorf("its file would be outside of the directory: %s is %q", name, named)
	case strings.HasPrefix(filepath.Base(named), unfinished) || strings.ContainsRune(named, 0):
		return "", fmt.Errorf("no file may be called so: %s is %q", name, named)
	default:
		return filepath.Clean(named), nil
	}
}

// CollisionDetector notices when a sink gives two records one name.
type CollisionDetector struct {
	log  *slog.Logger
	seed maphash.Seed
	ids  map[uint64]stream.ID // the record that has each hashed name; nil after the warning
}

// NewCollisionDetector returns Names that warn in log, which may be nil.
func NewCollisionDetector(log *slog.Logger) CollisionDetector {
	return CollisionDetector{cmp.Or(log, slog.New(slog.DiscardHandler)), maphash.MakeSeed(), make(map[uint64]stream.ID)}
}

// Observe warns once where another record had the name before: the file is only one of the two.
func (s *CollisionDetector) Observe(dir, name string, id stream.ID) {
	if s.ids == nil {
		return
	}
	id.Sum = 0 // another attempt may have made another body
	hash := maphash.String(s.seed, name)
	other, has := s.ids[hash]
	switch {
	case has && other != id:
		s.log.Warn("records have the same name, and the last one that is written stays: name the files in another way",
			"directory", dir, "file", name)
		s.ids = nil
	case len(s.ids) < namesMax:
		s.ids[hash] = id
	}
}

package spec

// Records that are whole files, and how a sink names the files of a directory. Pure.

import (
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"weir/internal/base/glob"
	"weir/topology"
)

// fileNameDefault keeps the names of the files that a tap reads, and the directories that they are in.
const fileNameDefault = "{dir}/{name}"

// fileWords are what may stand in braces in the name of a file, beside header:NAME.
var fileWords = []string{"name", "stem", "dir", "id", "key"}

// CheckFileName returns what is wrong with the name of the files of a sink.
func CheckFileName(name string) error {
	if name == "" {
		return errors.New("it is empty")
	}
	like := "" // a name that may come of it
	err := FillFileName(name, func(word string) error {
		like += "x"
		header, isHeader := strings.CutPrefix(word, "header:")
		switch {
		case isHeader && header != "", slices.Contains(fileWords, word):
			return nil
		case Nearest(word, fileWords) != "":
			return fmt.Errorf("there is no {%s}: did you mean {%s}?", word, Nearest(word, fileWords))
		}
		return fmt.Errorf("there is no {%s}: it can be {%s} or {header:NAME}", word, strings.Join(fileWords, "}, {"))
	}, func(text string) { like += text })
	if err == nil && !filepath.IsLocal(like) {
		err = errors.New("it leads out of the directory")
	}
	return err
}

// FillFileName goes through the name of a file from left to right. It calls word for what stands in braces, until that
// returns an error, and text for what stands between.
func FillFileName(name string, word func(string) error, text func(string)) error {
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

// lintFiles returns what cannot work with records that are whole files, and with the names of a sink's files.
func (f *flow) lintFiles(role string) (texts []string) {
	say := func(format string, args ...any) { texts = append(texts, fmt.Sprintf(format, args...)) }
	r, files := f.Roles[role], f.filesFrom(role)
	if files != "" && r.Mode == topology.KindLine {
		say("has mode: line, and gets whole files from role %s: use mode: each", files)
	}
	for _, sink := range f.objectSinksMatched(r.Tap) {
		say("would read the objects that role %s writes: write them below another prefix, or narrow the pattern", sink)
	}
	whole := f.follows[topology.KindWhole][role]
	if r.Sink.recordName() == "" || files != "" && !whole || f.follows[topology.KindFrame][role] { // frame can set headers
		return texts
	}
	remedy := "set records: file at the tap, or use {id}"
	if whole {
		remedy = "what mode: whole makes is none, so use {id}"
	}
	if r.Sink.S3 != nil {
		remedy = "end the address with a name such as part-{n}.gz for objects of many lines, or set records: file at the tap"
	}
	for _, word := range []string{"{name}", "{stem}", "{dir}"} {
		if strings.Contains(r.Sink.recordName(), word) {
			say("names files by %s, which only records of whole files have: %s", word, remedy)
			break
		}
	}
	return texts
}

// recordName is the template by which the sink, which may be nil, names a file or an object for each record; "" = it does not.
func (s *Sink) recordName() string {
	switch {
	case s == nil:
		return ""
	case s.S3 != nil && !s.S3.numbered():
		return s.S3.Address
	}
	return s.Name
}

// filesFrom returns the first tap from which a role gets whole files; "" = none.
func (f *flow) filesFrom(role string) string {
	return f.tap(role, "files", func(tap string) bool { return f.Roles[tap].Records == "file" })
}

// onlyFiles reports whether all that a role gets is whole files.
func (f *flow) onlyFiles(role string) bool {
	return f.filesFrom(role) != "" && f.tap(role, "text", func(tap string) bool { return f.Roles[tap].Records != "file" }) == ""
}

// oneDirectory reports whether all files that the patterns match are in one directory.
func oneDirectory(patterns []string) bool {
	dirs := make(map[string]bool)
	for _, word := range words(patterns) {
		dir, plain := glob.Prefix(filepath.Dir(word))
		if dirs[dir] = true; !plain {
			return false
		}
	}
	return len(dirs) <= 1
}

// sameNames returns the tap whose files a sink may give the same name, as they are in several directories; "" = none.
func (f *flow) sameNames(role string) string {
	name := f.Roles[role].Sink.recordName()
	for _, word := range []string{"{dir}", "{id}", "{key}", "{header:"} {
		if strings.Contains(name, word) {
			return ""
		}
	}
	return f.tap(role, "directories", func(tap string) bool {
		globs := f.Roles[tap].Tap.patterns()
		return len(globs) > 1 || !oneDirectory(globs)
	})
}

// sinksMatched returns the sinks whose files one of the patterns matches, sorted.
func (f *flow) sinksMatched(globs []string) (sinks []string) {
	for _, word := range words(globs) {
		literal, _ := glob.Prefix(word)
		literal = strings.TrimSuffix(literal, "/") // a/** matches a
		i, _ := slices.BinarySearchFunc(f.sinks, literal, func(w written, path string) int { return strings.Compare(w.path, path) })
		for ; i < len(f.sinks) && strings.HasPrefix(f.sinks[i].path, literal); i++ {
			if glob.Match(word, f.sinks[i].path) {
				sinks = append(sinks, f.sinks[i].role)
			}
		}
	}
	slices.Sort(sinks)
	return slices.Compact(sinks)
}

// writes is the path of a file that the sink writes, or of one like it; "" = none.
func (s *Sink) writes() string {
	if s.Series().Rotates() {
		return s.Series().Path(time.Time{}, 1)
	}
	if s.Directory == "" {
		return s.File
	}
	path := s.Directory + "/"
	add := func(text string) { path += text }
	word := func(string) error { add("x"); return nil }
	_ = FillFileName(strings.TrimPrefix(s.Name, "{dir}/"), word, add) // it was checked
	return path
}

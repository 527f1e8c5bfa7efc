package configkey

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
)

// MaxFileBytes is the most a pipeline file may hold, in bytes: 1000 roles of 256 bytes.
const MaxFileBytes = 256 << 10

// A Decoder reads the values of one file.
type Decoder struct {
	Name   string // of the file, in errors
	Dir    string // where relative paths begin
	Source string // the text of the file, with LF line ends
	Lookup func(variable string) (value string, ok bool)

	Unset    []error  // has an error for each variable without a value
	Used     []string // has the names of all variables
	Warnings []Error  // name what YAML reads in another way than it looks

	readOtherwise bool // see sourceDiffers and scalarDiffers
}

// Parse parses a file, and returns what read makes of its document. It may call read a second time, with another Decoder and the
// document of the lenient parser.
func Parse[T any](name string, text []byte, read func(*Decoder, Node) (*T, error)) (*T, error) {
	dir, err := filepath.Abs(filepath.Dir(name))
	if err != nil {
		return nil, fmt.Errorf("find the directory of %s: %w", name, err)
	}
	d := Decoder{Name: name, Dir: dir}
	if d.Source, err = d.decodeText(text); err != nil {
		return nil, err
	}
	strict, lenient := d, d
	var result *T
	doc, err := strict.ParseDocument()
	if err == nil {
		result, err = read(&strict, doc)
	}
	if err == nil && !strict.readOtherwise {
		return result, nil
	}
	doc, lenientErr := lenient.lenientDocument()
	if lenientErr == nil {
		var asBefore *T
		if asBefore, lenientErr = read(&lenient, doc); lenientErr == nil {
			return asBefore, nil
		}
	}
	if err == nil {
		return result, nil
	}
	if _, syntax := errors.AsType[notYAML](err); syntax && !errors.Is(lenientErr, errNotLenient) {
		err = lenientErr // The syntax would do, so the fault is another.
	}
	return nil, d.blameLookalike(err)
}

func (d *Decoder) warn(at Pos, text string) { d.Warnings = append(d.Warnings, Error{at, text}) }

// Placeholder stands for values that differ between machines: no file can contain it.
const Placeholder = "\x01"

// WithPlaceholders returns a copy of d that puts marks in place of the file's directory and of the values of variables.
func (d *Decoder) WithPlaceholders() *Decoder {
	m := *d
	m.Dir = Placeholder
	m.Lookup = func(name string) (string, bool) { return Placeholder + name, true }
	return &m
}

// IsUnresolved reports whether a text has a mark or a variable without a value in it. Such a text cannot be checked yet.
func (d *Decoder) IsUnresolved(text string) bool {
	return d.Dir == Placeholder && strings.Contains(text, Placeholder) || len(d.Unset) > 0 && strings.Contains(text, "${")
}

// ShouldValidate reports whether expressions are compiled. The reading of a file as written would only do that a second time.
func (d *Decoder) ShouldValidate() bool { return d.Dir != Placeholder }

// ExpandedText reads a text with variables in it.
func (d *Decoder) ExpandedText(n Node, what string) (string, error) {
	written, err := d.Text(n, what)
	if err != nil {
		return "", err
	}
	s, err := d.Expand(n, written)
	if err == nil && s == "" {
		err = d.Errorf(n, "%s has no value: %s is empty", what, written)
	}
	return s, err
}

// Path reads a path: variables are replaced, and it is joined to the file's directory.
func (d *Decoder) Path(n Node, what string) (string, error) {
	s, err := d.ExpandedText(n, what)
	if err != nil {
		return "", err
	}
	if strings.HasPrefix(s, "~/") {
		d.warn(d.PosInScalar(n, 1, 1), "~ is the name of a directory here: for the home directory, write ${HOME}")
	}
	return d.ResolvePath(s), nil
}

// ResolvePath makes a relative path begin in the file's directory.
func (d *Decoder) ResolvePath(path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(d.Dir, path)
}

// Expand replaces ${NAME}; $${ stands for ${. A variable without a value stays as written, and d.Unset says so.
func (d *Decoder) Expand(n Node, s string) (string, error) {
	return d.ExpandFunc(n, s, func(_, value, _ string) string { return value })
}

// ExpandFunc is expand with a function that writes each value: put gets the value and the text before and after it.
func (d *Decoder) ExpandFunc(n Node, s string, put func(before, value, after string) string) (string, error) {
	var out strings.Builder
	for {
		before, after, ok := strings.Cut(s, "${")
		if !ok {
			out.WriteString(s)
			return out.String(), nil
		}
		if literal, ok := strings.CutSuffix(before, "$"); ok {
			out.WriteString(literal + "${")
			s = after
			continue
		}
		name, rest, closed := strings.Cut(after, "}")
		if !closed || !IsVariableName(name) {
			return "", d.Errorf(n, "${ begins a variable, as in ${NAME}: write $${ for the characters themselves")
		}
		out.WriteString(before)
		d.Used = append(d.Used, name)
		value, ok := d.Lookup(name)
		if ok {
			value = put(out.String(), value, rest)
		} else {
			value = "${" + name + "}"
			d.Unset = append(d.Unset, d.Errorf(n, "the variable %s is not set: use --set %s=VALUE or the environment", name, name))
		}
		out.WriteString(value)
		s = rest
	}
}

// IsVariableName reports whether s is a name that the environment can have.
func IsVariableName(s string) bool {
	for i, c := range s {
		if c != '_' && (c < 'a' || c > 'z') && (c < 'A' || c > 'Z') && (i == 0 || c < '0' || c > '9') {
			return false
		}
	}
	return s != ""
}

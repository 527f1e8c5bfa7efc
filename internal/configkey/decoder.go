package configkey

import (
	"fmt"
	"hash/crc32"
	"path/filepath"
	"regexp"
	"strings"
)

// MaxFileBytes is the size limit of a pipeline file. It allows 1000 roles of 256 bytes each.
const MaxFileBytes = 256 << 10

// A Decoder converts the YAML nodes of one pipeline file to Go values. It expands ${NAME} variables, resolves relative
// paths, and gives each error its position in the file.
type Decoder struct {
	Name   string // file name, used in errors
	Dir    string // directory against which relative paths are resolved
	Source string // text of the file, with LF line endings
	// Lookup returns the value of a ${NAME} variable, and whether it is set.
	Lookup func(variable string) (value string, ok bool)

	Unset []error  // an error for each variable that has no value
	Used  []string // names of all variables encountered
	// HasDefaults is set once a variable has a default, as in ${NAME:-text}.
	HasDefaults bool
	Warnings    []Error // text that YAML interprets differently from how it looks, and similar hazards

	// enclosing has the mappings that DecodeMapping is in, from the outermost on.
	enclosing []openMapping
}

// Parse parses text as YAML, and returns the result of calling decode on its document.
func Parse[T any](name string, text []byte, decode func(*Decoder, Node) (*T, error)) (*T, error) {
	dir, err := filepath.Abs(filepath.Dir(name))
	if err != nil {
		return nil, fmt.Errorf("find the directory of %s: %w", name, err)
	}
	d := Decoder{Name: name, Dir: dir}
	if d.Source, err = d.decodeText(text); err != nil {
		return nil, err
	}
	doc, err := d.ParseDocument()
	if err != nil {
		return nil, d.addLookalikeHint(err)
	}
	result, err := decode(&d, doc)
	if err != nil {
		return nil, d.addLookalikeHint(err)
	}
	return result, nil
}

func (d *Decoder) warn(pos Pos, text string) { d.Warnings = append(d.Warnings, Error{pos, text}) }

// Placeholder stands in for values that differ between machines, which are the file's directory and the values of
// variables. It cannot be confused with real text, because no valid file can contain this character.
const Placeholder = "\x01"

// WithPlaceholders returns a copy of d that substitutes placeholders for the file's directory and for the values of
// variables. Decoding with it yields the file "as written", which is identical on all machines.
func (d *Decoder) WithPlaceholders() *Decoder {
	clone := *d
	clone.Dir = Placeholder
	clone.Lookup = func(name string) (string, bool) { return Placeholder + name, true }
	return &clone
}

// IsUnresolved reports whether text contains a placeholder or a variable without a value. Such a text cannot be
// validated yet.
func (d *Decoder) IsUnresolved(text string) bool {
	return d.Dir == Placeholder && strings.Contains(text, Placeholder) || len(d.Unset) > 0 && strings.Contains(text, "${")
}

// ShouldValidate reports whether expensive checks, such as compiling expressions, should run. It is false for a Decoder
// from WithPlaceholders, because the original Decoder runs those checks on the same file.
func (d *Decoder) ShouldValidate() bool { return d.Dir != Placeholder }

// ExpandedText reads a string and expands its variables. The result must not be empty. subject names the value in
// errors.
func (d *Decoder) ExpandedText(n Node, subject string) (string, error) {
	raw, err := d.Text(n, subject)
	if err != nil {
		return "", err
	}
	s, err := d.Expand(n, raw)
	if err == nil && s == "" {
		err = d.Errorf(n, "%s has no value: %s is empty", subject, raw)
	}
	return s, err
}

// Path reads a path, expands its variables, and resolves it against the file's directory.
func (d *Decoder) Path(n Node, subject string) (string, error) {
	s, err := d.ExpandedText(n, subject)
	if err != nil {
		return "", err
	}
	if strings.HasPrefix(s, "~/") {
		d.warn(d.PosInScalar(n, 1, 1), "~ is not expanded here: for the home directory, write ${HOME}")
	}
	return d.ResolvePath(s), nil
}

// ResolvePath resolves a relative path against the file's directory. It returns an absolute path unchanged.
func (d *Decoder) ResolvePath(path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(d.Dir, path)
}

// VariableSyntax is a regular expression for ${NAME} and ${NAME:-default}. The braces of a default must be balanced, and may
// be nested twice.
const VariableSyntax = `\$\{[A-Za-z_]\w*(?::-(?:[^{}]|\{(?:[^{}]|\{[^{}]*\})*\})*)?\}`

var leadingVariablePattern = regexp.MustCompile("^" + VariableSyntax)

// Expand replaces each ${NAME} in s with the variable's value, and each $${ with ${. ${NAME:-default} takes the default if that
// value is missing or empty. Any other variable without a value is left as written, and recorded in d.Unset. Errors point at n.
func (d *Decoder) Expand(n Node, s string) (string, error) {
	return d.ExpandFunc(n, s, func(_, value, _ string) string { return value })
}

// ExpandFunc is like Expand, but inserts the result of format for each variable, which allows the caller to escape
// values. format receives the value, and the text before and after it.
func (d *Decoder) ExpandFunc(n Node, s string, format func(before, value, after string) string) (string, error) {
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
		variable := leadingVariablePattern.FindString(s[len(before):])
		if variable == "" {
			return "", d.Errorf(n, "${ begins a variable, as in ${NAME}: write $${ for a literal ${")
		}
		rest := s[len(before)+len(variable):]
		name, defaultText, hasDefault := strings.Cut(variable[2:len(variable)-1], ":-")
		out.WriteString(before)
		d.Used = append(d.Used, name)
		value, ok := d.Lookup(name)
		if hasDefault && name != "WEIR_SLOT" {
			var err error
			if value, err = d.valueOrDefault(n, value, defaultText); err != nil {
				return "", err
			}
			ok = true
		}
		switch {
		case ok:
			value = format(out.String(), value, rest)
		case name == "WEIR_SLOT":
			return "", d.Errorf(n, "${WEIR_SLOT} differs between processes, and so works only in env: in a shell command, write $WEIR_SLOT")
		default:
			value = "${" + name + "}"
			d.Unset = append(d.Unset, d.Errorf(n, "the variable %s is not set: use --set %s=VALUE or the environment", name, name))
		}
		out.WriteString(value)
		s = rest
	}
}

// valueOrDefault expands defaultText in any case, since another machine may need its variables.
func (d *Decoder) valueOrDefault(n Node, value, defaultText string) (string, error) {
	unsetBefore := d.Unset
	fallback, err := d.Expand(n, defaultText)
	if d.HasDefaults = true; value == "" {
		return fallback, err
	}
	if d.Unset = unsetBefore; strings.HasPrefix(value, Placeholder) { // The default is a part of the file as written.
		value += fmt.Sprintf("_%08x", crc32.ChecksumIEEE([]byte(defaultText)))
	}
	return value, err
}

// SlotMarker stands for ${WEIR_SLOT} in a value of the key env, until a process starts. No user's value has a NUL character.
const SlotMarker = "\x00WEIR_SLOT\x00"

// IsVariableName reports whether s is a valid name for an environment variable.
func IsVariableName(s string) bool {
	for i, c := range s {
		if c != '_' && (c < 'a' || c > 'z') && (c < 'A' || c > 'Z') && (i == 0 || c < '0' || c > '9') {
			return false
		}
	}
	return s != ""
}

// Package urltemplate knows the URL of an endpoint: which fields of a record go into it, and what of it is secret. It is pure.
package urltemplate

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/tidwall/gjson"

	"weir/internal/base/fieldpath"
)

const (
	// opening begins the place of a field in a URL.
	opening = "{json:"
	// mark stands for a field while net/url reads the rest. Escaping leaves it as it is.
	mark = "~weir~field~"
	// fieldsMax is how many fields a URL may have.
	fieldsMax = 32
	// bytesMax is the longest URL that a record may make, in bytes: few servers take more than 8 KiB.
	bytesMax = 64 << 10
)

// Fields returns the fields that a URL names. No error repeats the URL.
func Fields(text string) ([]string, error) {
	_, fields, err := marked(text)
	return fields, err
}

// marked returns a URL with a mark in the place of each field, and the fields.
func marked(text string) (plain string, fields []string, err error) {
	for {
		before, after, found := strings.Cut(text, opening)
		if plain += before; !found {
			return plain, fields, nil
		}
		name, rest, closed := cutField(after)
		_, place, _ := strings.Cut(plain, "://")
		switch {
		case !closed || name == "":
			return "", nil, errors.New("url has {json: without a field and its brace: write it as in /users/{json:id}")
		case !strings.ContainsAny(place, "/?") || strings.Contains(place, "#"):
			return "", nil, errors.New("url has {json:FIELD} outside its path and its query: a record cannot choose the host")
		case len(fields) == fieldsMax:
			return "", nil, fmt.Errorf("url has more than %d fields", fieldsMax)
		}
		plain, fields, text = plain+mark, append(fields, name), rest
	}
}

// cutField cuts text at the brace that closes a field. A name in quotes may have braces.
func cutField(text string) (name, rest string, closed bool) {
	quoted := false
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '\\':
			i++
		case c == '"':
			quoted = !quoted
		case !quoted && (c == '{' || c == '}'):
			return text[:i], text[i+1:], c == '}'
		}
	}
	return "", "", false
}

// Template is a URL that may have {json:FIELD} in its path and its query.
type Template struct {
	base   *url.URL // with marks
	fields []fieldpath.Path
}

// Parse reads a URL of http or https. No error repeats it.
func Parse(text string) (*Template, error) {
	plain, fields, err := marked(text)
	if err != nil {
		return nil, err
	}
	u, err := url.Parse(plain)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || strings.Contains(text, mark) {
		return nil, errors.New("the URL cannot be read: write it as https://HOST/PATH")
	}
	t := &Template{base: u}
	for _, name := range fields {
		t.fields = append(t.fields, fieldpath.Parse(name))
	}
	return t, nil
}

// HasFields reports whether the URL depends on the record.
func (t *Template) HasFields() bool { return len(t.fields) > 0 }

// Origin is scheme and host: all that may be shown.
func (t *Template) Origin() string { return t.base.Scheme + "://" + t.base.Host }

// Expand returns the URL of a record. A value stays within its segment of the path, or its value of the query.
func (t *Template) Expand(record []byte) (*url.URL, error) {
	u := *t.base
	if !t.HasFields() {
		return &u, nil
	}
	if record = fieldpath.TrimLine(record); !gjson.ValidBytes(record) {
		return nil, fmt.Errorf("the url needs the field %q, and the record is not JSON", t.fields[0])
	}
	f := filler{record: record, fields: t.fields}
	segments := strings.Split(u.EscapedPath(), "/")
	for i, segment := range segments {
		if !strings.Contains(segment, mark) {
			continue
		}
		path := f.fields[0]
		switch segments[i] = f.fill(segment); segments[i] {
		case ".", "..":
			segments[i] = strings.ReplaceAll(segments[i], ".", "%2E")
		case "": // that would be the URL of something else, such as of all users
			f.err = cmp.Or(f.err, fmt.Errorf("the path of the url needs the field %q, which is empty", path))
		}
	}
	u.RawPath, u.RawQuery = strings.Join(segments, "/"), f.fill(u.RawQuery)
	u.Path, _ = url.PathUnescape(u.RawPath) // all of it was escaped here or by net/url
	if len(u.RawPath)+len(u.RawQuery) > bytesMax {
		f.err = cmp.Or(f.err, fmt.Errorf("the fields of the record make a url of more than %d bytes", bytesMax))
	}
	return &u, f.err
}

// filler puts the values of a record in the places of marks, one field after the other.
type filler struct {
	record []byte
	fields []fieldpath.Path // those that are left
	err    error            // the first
}

func (f *filler) fill(text string) string {
	parts := strings.Split(text, mark)
	for i := range parts[1:] {
		value := f.fields[0].Find(f.record)
		if value == nil {
			hint := ""
			if near := fieldpath.SuggestPath(f.fields[0].String(), f.record); near != "" {
				hint = ": did you mean {json:" + near + "}?"
			}
			f.err = cmp.Or(f.err, fmt.Errorf("the url needs the field %q, which the record does not have%s", f.fields[0], hint))
		}
		s := string(fieldpath.AppendUnquoted(nil, value)) // a number keeps its digits
		parts[i] += escape(s[:min(len(s), bytesMax+1)])
		f.fields = f.fields[1:]
	}
	return strings.Join(parts, "")
}

// escape leaves no character that means something in a URL.
func escape(s string) string { return strings.ReplaceAll(url.QueryEscape(s), "+", "%20") }

// IsMultilineDocument reports whether a text of several lines is one JSON value, and so has one URL.
func IsMultilineDocument(text []byte) bool {
	first, _, _ := bytes.Cut(text, []byte{'\n'})
	return !gjson.ValidBytes(fieldpath.TrimLine(first)) && gjson.ValidBytes(fieldpath.TrimLine(text))
}

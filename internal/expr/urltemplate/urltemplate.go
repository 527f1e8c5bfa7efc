// Package urltemplate handles the URLs that roles send HTTP requests to. It fills placeholders such as /users/{json:id}
// with the fields of a JSON record, redacts the secret parts of a URL from messages, and parses s3:// addresses. It does
// no I/O.
package urltemplate

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"weir/internal/base/fieldpath"
)

const (
	// placeholderPrefix starts a placeholder, which has the form {json:FIELD}.
	placeholderPrefix = "{json:"
	// fieldSentinel takes the place of each placeholder while net/url parses the URL. URL escaping leaves it unchanged.
	fieldSentinel = "~weir~field~"
	// maxFields is the most placeholders that a URL may have.
	maxFields = 32
	// maxURLBytes limits the length of a URL once a record's values are filled in. Few servers accept more than 8 KiB.
	maxURLBytes = 64 << 10
)

// Fields returns the names of the fields in the placeholders of a URL, such as "id" for {json:id}. Errors never include
// the URL, which may be secret.
func Fields(text string) ([]string, error) {
	_, fields, err := replacePlaceholders(text)
	return fields, err
}

// replacePlaceholders returns the URL with each placeholder replaced by fieldSentinel, and the fields' names in order.
func replacePlaceholders(text string) (replaced string, fields []string, err error) {
	for {
		before, after, found := strings.Cut(text, placeholderPrefix)
		if replaced += before; !found {
			return replaced, fields, nil
		}
		name, rest, closed := splitFieldName(after)
		_, afterScheme, _ := strings.Cut(replaced, "://")
		switch {
		case !closed || name == "":
			return "", nil, errors.New("url has {json: without a field and its brace: write it as in /users/{json:id}")
		case !strings.ContainsAny(afterScheme, "/?") || strings.Contains(afterScheme, "#"):
			return "", nil, errors.New("url has {json:FIELD} outside its path and its query: a record cannot choose the host")
		case len(fields) == maxFields:
			return "", nil, fmt.Errorf("url has more than %d fields", maxFields)
		}
		replaced, fields, text = replaced+fieldSentinel, append(fields, name), rest
	}
}

// splitFieldName splits text, which follows placeholderPrefix, at the brace that closes the placeholder. A field's name
// may be written in double quotes, and braces within the quotes do not count.
func splitFieldName(text string) (name, rest string, closed bool) {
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

// Template is an HTTP URL that may have {json:FIELD} placeholders in its path and its query.
type Template struct {
	parsedURL *url.URL // has fieldSentinel in place of each placeholder
	fields    []fieldpath.Path
}

// Parse parses an http or https URL. Errors never include the URL, which may be secret.
func Parse(text string) (*Template, error) {
	replaced, fields, err := replacePlaceholders(text)
	if err != nil {
		return nil, err
	}
	u, err := url.Parse(replaced)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || strings.Contains(text, fieldSentinel) {
		return nil, errors.New("the URL cannot be parsed: write it as https://HOST/PATH")
	}
	t := &Template{parsedURL: u}
	for _, name := range fields {
		t.fields = append(t.fields, fieldpath.Parse(name))
	}
	return t, nil
}

// HasFields reports whether the URL depends on the record.
func (t *Template) HasFields() bool { return len(t.fields) > 0 }

// MayRead reports whether a placeholder may select a top-level field of a record, or something inside it.
func (t *Template) MayRead(field string) bool {
	return slices.ContainsFunc(t.fields, func(p fieldpath.Path) bool { return p.Within(field) })
}

// Origin returns the scheme and the host, which are the only parts of the URL that are safe to show.
func (t *Template) Origin() string { return t.parsedURL.Scheme + "://" + t.parsedURL.Host }

// Expand returns the URL for a record. Values are escaped, so that they cannot reach beyond their own path segment or
// query value.
func (t *Template) Expand(record []byte) (*url.URL, error) {
	u := *t.parsedURL
	if !t.HasFields() {
		return &u, nil
	}
	if record = fieldpath.TrimLine(record); !gjson.ValidBytes(record) {
		return nil, fmt.Errorf("the url needs the field %q, and the record is not JSON", t.fields[0])
	}
	f := sentinelFiller{record: record, fields: t.fields}
	segments := strings.Split(u.EscapedPath(), "/")
	for i, segment := range segments {
		if !strings.Contains(segment, fieldSentinel) {
			continue
		}
		field := f.fields[0]
		switch segments[i] = f.fill(segment); segments[i] {
		case ".", "..": // Escape the dots, so that they are not resolved as a relative path.
			segments[i] = strings.ReplaceAll(segments[i], ".", "%2E")
		case "": // An empty segment would address another resource, such as all users instead of one.
			f.err = cmp.Or(f.err, fmt.Errorf("the path of the url needs the field %q, which is empty", field))
		}
	}
	u.RawPath, u.RawQuery = strings.Join(segments, "/"), f.fill(u.RawQuery)
	u.Path, _ = url.PathUnescape(u.RawPath) // Cannot fail: all of it was escaped here or by net/url.
	if len(u.RawPath)+len(u.RawQuery) > maxURLBytes {
		f.err = cmp.Or(f.err, fmt.Errorf("the fields of the record make a url of more than %d bytes", maxURLBytes))
	}
	return &u, f.err
}

// sentinelFiller replaces successive occurrences of fieldSentinel with the values of a record's fields.
type sentinelFiller struct {
	record []byte
	fields []fieldpath.Path // the fields that have not been filled in yet
	err    error            // the first error
}

// fill replaces the sentinels in text, and consumes one field for each.
func (f *sentinelFiller) fill(text string) string {
	parts := strings.Split(text, fieldSentinel)
	for i := range parts[1:] {
		value := f.fields[0].Find(f.record)
		if value == nil {
			hint := ""
			if suggestion := fieldpath.SuggestPath(f.fields[0].String(), f.record); suggestion != "" {
				hint = ": did you mean {json:" + suggestion + "}?"
			}
			f.err = cmp.Or(f.err, fmt.Errorf("the url needs the field %q, which the record does not have%s", f.fields[0], hint))
		}
		s := string(fieldpath.AppendUnquoted(nil, value)) // A number keeps its digits as written.
		// Do not escape more of a huge value than it takes to exceed maxURLBytes, at which point Expand rejects the URL.
		parts[i] += escape(s[:min(len(s), maxURLBytes+1)])
		f.fields = f.fields[1:]
	}
	return strings.Join(parts, "")
}

// escape percent-encodes every character that has a special meaning anywhere in a URL.
func escape(s string) string { return strings.ReplaceAll(url.QueryEscape(s), "+", "%20") }

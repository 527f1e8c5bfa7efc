// Package parse converts a line of text to a JSON object, for weir's parse step. It supports access logs, logfmt,
// syslog, JSON, delimited fields, and lines that a regular expression describes.
//
// The object is always valid JSON in UTF-8. A line that does not match its format yields an error, never a partial
// object. The package starts no goroutines and does no I/O.
package parse

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"weir/internal/base/jsonl"
	"weir/internal/base/rawjson"
)

// Spec describes how lines are parsed into the members (the name-value pairs) of a JSON object. Exactly one of Format,
// Regex and Fields must be set.
type Spec struct {
	Format  string   // "combined" (the access log of Apache and nginx), "logfmt", "syslog" or "json"
	Regex   string   // in the syntax of package regexp; each named group becomes a member
	Fields  []string // the names of the delimited fields of a line
	Sep     string   // the delimiter between Fields; "" means any run of spaces and tabs
	Numbers []string // the members to output as numbers instead of strings

	// From is for input lines that are JSON already. It is the jq path of the string in them that the step parses. If it
	// is "", the step parses the entire line.
	From string `json:",omitempty"`
	Zone string `json:",omitempty"` // the time zone of syslog timestamps that have none; "" means UTC
}

// Parser parses lines of one format. It is safe for concurrent use.
type Parser struct {
	format lineFormat
}

// A lineFormat parses lines of one format.
type lineFormat interface {
	// appendMembers appends the members of line as JSON, each preceded by a comma, without the enclosing braces.
	appendMembers(ctx context.Context, dst, line []byte) ([]byte, error)
	// selectMembers returns a format that may omit the members that are not in names. That saves time when later steps
	// read only a few of them.
	selectMembers(names []string) lineFormat
}

// Compile validates s and returns its Parser. Any error is a single sentence meant for the user.
func Compile(s Spec) (*Parser, error) {
	var f lineFormat
	var err error
	switch hasFormat, hasRegex, hasFields := s.Format != "", s.Regex != "", len(s.Fields) > 0; {
	case hasFormat && hasRegex, hasFormat && hasFields, hasRegex && hasFields:
		err = errors.New("give only one of a format, regex and fields")
	case s.Sep != "" && !hasFields:
		err = errors.New("sep needs fields, the names of what it separates")
	case s.Zone != "" && s.Format != "syslog":
		err = errors.New("zone is valid only with the format syslog: no other has times without a zone")
	case len(s.Numbers) > 0 && s.Format == "json":
		err = errors.New("numbers cannot be combined with json, whose values have types: use tonumber in a jq step")
	case hasRegex:
		f, err = newRegexFormat(s)
	case hasFields:
		f, err = newDelimitedFormat(s)
	case s.Format == "combined":
		f, err = newCombinedFormat(s)
	case s.Format == "logfmt":
		f = logfmtFormat{numericKeys: slices.Clone(s.Numbers)}
	case s.Format == "syslog":
		f, err = newSyslogFormat(s)
	case s.Format == "json":
		f = jsonFormat{}
	case hasFormat:
		err = fmt.Errorf("there is no format %q: use combined, logfmt, syslog, json, regex or fields", s.Format)
	default:
		err = errors.New("specify how to parse a line: combined, logfmt, syslog, json, regex or fields")
	}
	if err != nil {
		return nil, err
	}
	return &Parser{f}, nil
}

// CanMakeNumber reports whether adding a name to Numbers is valid, and turns a string into a number.
func (s *Spec) CanMakeNumber(name string) bool {
	if s.Format == "combined" && (name == "status" || name == "bytes") {
		return false
	}
	with := *s
	with.Numbers = []string{name}
	_, err := Compile(with)
	return err == nil
}

// Append parses line and appends its JSON object, without a newline. It ignores a byte order mark and the line
// ending (LF or CRLF). On an error it returns dst unchanged. ctx cancels a long regex search.
func (p *Parser) Append(ctx context.Context, dst, line []byte) ([]byte, error) {
	const byteOrderMark = "\ufeff"
	if hasPrefix(line, byteOrderMark) {
		line = line[len(byteOrderMark):]
	}
	if n := len(line) - 1; n >= 0 && line[n] == '\n' {
		line = line[:n]
	}
	if n := len(line) - 1; n >= 0 && line[n] == '\r' {
		line = line[:n]
	}
	if !utf8.Valid(line) {
		return dst, jsonl.ErrNotUTF8
	}
	out, err := p.format.appendMembers(ctx, dst, line)
	if err != nil {
		return dst, err
	}
	if len(out) == len(dst) {
		return append(out, "{}"...), nil
	}
	out[len(dst)] = '{' // Replace the comma before the first member.
	return append(out, '}'), nil
}

// AppendEvent is like Append for the message of a multi-line event, such as a log line with a stack trace. The regex,
// syslog and JSON formats parse the entire text, and the others only its first line.
//
// For logfmt, AppendEvent also skips a leading date and time. logfmt treats a word without "=" as a key, so every
// timestamp would otherwise become a member with a new name.
func (p *Parser) AppendEvent(ctx context.Context, dst, text []byte) ([]byte, error) {
	switch p.format.(type) {
	case *regexFormat, *syslogFormat, jsonFormat:
		return p.Append(ctx, dst, text)
	case logfmtFormat:
		text = skipLeadingTimestamp(text)
	}
	first, _, more := bytes.Cut(text, []byte("\n"))
	out, err := p.Append(ctx, dst, first)
	// A quoted logfmt value may continue on the next line.
	if _, isLogfmt := p.format.(logfmtFormat); err != nil && more && isLogfmt && bytes.Contains(first, []byte(`="`)) {
		return p.Append(ctx, dst, text)
	}
	return out, err
}

// HasCRLineEndings reports whether line appears to be several lines that each end in a lone CR. That is the case if
// the texts before and after its first CR both match the format.
func (p *Parser) HasCRLineEndings(ctx context.Context, line []byte) bool {
	i := bytes.IndexByte(line, '\r')
	if i < 0 {
		return false
	}
	parses := func(text []byte) bool {
		_, err := p.Append(ctx, nil, text)
		return err == nil
	}
	second, _, _ := bytes.Cut(bytes.TrimLeft(line[i:], "\r"), []byte("\r"))
	return parses(line[:i]) && parses(second) && !parses(nil) // A format that accepts even an empty line proves nothing.
}

// An outputMember is a member of the output object whose name is known before any line is read.
type outputMember struct {
	name     string
	prefix   string // the encoded `,"name":`
	isNumber bool
	omitted  bool // no later step reads the member, so its value is validated but not written
}

// newMembers returns an outputMember for each name. numbers lists the numeric ones, and must be a subset of names.
func newMembers(names, numbers []string) ([]outputMember, error) {
	for _, name := range numbers {
		if !slices.Contains(names, name) {
			return nil, fmt.Errorf("numbers lists %q, which is not one of the fields %s", name, strings.Join(names, ", "))
		}
	}
	members := make([]outputMember, len(names))
	for i, name := range names {
		members[i] = outputMember{name: name, prefix: "," + string(rawjson.Sanitized.AppendQuoted(nil, []byte(name))) + ":", isNumber: slices.Contains(numbers, name)}
	}
	return members, nil
}

// appendValue appends the member with text as its value.
func (m *outputMember) appendValue(dst, text []byte) ([]byte, error) {
	switch {
	case m.isNumber && m.omitted:
		_, err := AppendNumber(dst, text, m.name)
		return dst, err
	case m.isNumber:
		return AppendNumber(append(dst, m.prefix...), text, m.name)
	case m.omitted:
		return dst, nil
	}
	return rawjson.Sanitized.AppendQuoted(append(dst, m.prefix...), text), nil
}

func (m *outputMember) appendNull(dst []byte) []byte {
	if m.omitted {
		return dst
	}
	return append(append(dst, m.prefix...), "null"...)
}

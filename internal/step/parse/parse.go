// Package parse turns a line of text into a JSON object: a line of an access log, of logfmt, syslog or JSON, of separated fields,
// or one that a regular expression describes.
//
// The object is always valid JSON in UTF-8. A line that does not fit its format is an error, never a partial object.
// The package has no goroutines and does no I/O.
package parse

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Spec says how lines are parsed. Exactly one of Format, Regex and Fields is set.
type Spec struct {
	Format  string   // "combined", "logfmt", "syslog" or "json"
	Regex   string   // in the syntax of package regexp; each named group becomes a member
	Fields  []string // the names of the separated fields of a line
	Sep     string   // what separates Fields; "" is any run of spaces and tabs
	Numbers []string // the members that are numbers instead of strings

	From string `json:",omitempty"` // the jq path of the field that a step parses; "" is the whole line
	Zone string `json:",omitempty"` // of the times of syslog that have none; "" is UTC
}

// Parser parses lines of one format. It is safe for concurrent use.
type Parser struct {
	format format
}

// format appends the members of a line, each with a comma before it.
type format interface {
	appendMembers(ctx context.Context, dst, line []byte) ([]byte, error)
	only(names []string) format
}

// Compile checks a Spec. Its error is one sentence for the user.
func Compile(s Spec) (*Parser, error) {
	var f format
	var err error
	switch named, regex, fields := s.Format != "", s.Regex != "", len(s.Fields) > 0; {
	case named && regex, named && fields, regex && fields:
		err = errors.New("give only one of a format, regex and fields")
	case s.Sep != "" && !fields:
		err = errors.New("sep needs fields, the names of what it separates")
	case s.Zone != "" && s.Format != "syslog":
		err = errors.New("zone goes with the format syslog: no other has times without a zone")
	case len(s.Numbers) > 0 && s.Format == "json":
		err = errors.New("numbers does not go with json, whose values have types: use tonumber in a jq step")
	case regex:
		f, err = newRegex(s)
	case fields:
		f, err = newFields(s)
	case s.Format == "combined":
		f, err = newCombined(s)
	case s.Format == "logfmt":
		f = logfmt{numbers: slices.Clone(s.Numbers)}
	case s.Format == "syslog":
		f, err = newSyslog(s)
	case s.Format == "json":
		f = object{}
	case named:
		err = fmt.Errorf("there is no format %q: use combined, logfmt, syslog, json, regex or fields", s.Format)
	default:
		err = errors.New("say how to parse a line: combined, logfmt, syslog, json, regex or fields")
	}
	if err != nil {
		return nil, err
	}
	return &Parser{f}, nil
}

// Append appends the JSON object of a line, without a newline. The line's ending (LF or CRLF) and a byte order mark are
// ignored. After an error dst comes back as it was. ctx ends a long search for a regex.
func (p *Parser) Append(ctx context.Context, dst, line []byte) ([]byte, error) {
	const mark = "\ufeff"
	if begins(line, mark) {
		line = line[len(mark):]
	}
	if n := len(line) - 1; n >= 0 && line[n] == '\n' {
		line = line[:n]
	}
	if n := len(line) - 1; n >= 0 && line[n] == '\r' {
		line = line[:n]
	}
	out, err := p.format.appendMembers(ctx, dst, line)
	if err != nil {
		return dst, err
	}
	if len(out) == len(dst) {
		return append(out, "{}"...), nil
	}
	out[len(dst)] = '{' // in place of the first comma
	return append(out, '}'), nil
}

// AppendEvent is Append for the message of an event, where a stack trace may follow the first line. Formats without a place for that
// read only the first line. logfmt also skips a leading date and time, which would be other keys in each event.
func (p *Parser) AppendEvent(ctx context.Context, dst, text []byte) ([]byte, error) {
	switch p.format.(type) {
	case *regex, *syslog, object:
		return p.Append(ctx, dst, text)
	case logfmt:
		text = skipTime(text)
	}
	first, _, more := bytes.Cut(text, []byte("\n"))
	out, err := p.Append(ctx, dst, first)
	if _, pairs := p.format.(logfmt); err != nil && more && pairs && bytes.Contains(first, []byte(`="`)) { // A value in quotes may continue.
		return p.Append(ctx, dst, text)
	}
	return out, err
}

// HasCRLineEndings reports whether a line is in fact several that end in CR alone: the texts before and after its first CR both fit the format.
func (p *Parser) HasCRLineEndings(ctx context.Context, line []byte) bool {
	i := bytes.IndexByte(line, '\r')
	if i < 0 {
		return false
	}
	fits := func(text []byte) bool {
		_, err := p.Append(ctx, nil, text)
		return err == nil
	}
	second, _, _ := bytes.Cut(bytes.TrimLeft(line[i:], "\r"), []byte("\r"))
	return fits(line[:i]) && fits(second) && !fits(nil) // A format that takes anything proves nothing.
}

// member is a member of the object whose name is known before any line is read.
type member struct {
	name   string
	prefix string // ,"name":
	number bool
	unread bool // no later step reads it, so it is only checked
}

// newMembers returns a member for each name. Each of numbers must be one of names.
func newMembers(names, numbers []string) ([]member, error) {
	for _, name := range numbers {
		if !slices.Contains(names, name) {
			return nil, fmt.Errorf("numbers names %q, which is none of the fields %s", name, strings.Join(names, ", "))
		}
	}
	members := make([]member, len(names))
	for i, name := range names {
		members[i] = member{name: name, prefix: "," + string(appendString(nil, []byte(name))) + ":", number: slices.Contains(numbers, name)}
	}
	return members, nil
}

// append appends the member with text as its value.
func (m *member) append(dst, text []byte) ([]byte, error) {
	switch {
	case m.number && m.unread:
		_, err := AppendNumber(dst, text, m.name)
		return dst, err
	case m.number:
		return AppendNumber(append(dst, m.prefix...), text, m.name)
	case m.unread:
		return dst, nil
	}
	return appendString(append(dst, m.prefix...), text), nil
}

func (m *member) appendNull(dst []byte) []byte {
	if m.unread {
		return dst
	}
	return append(append(dst, m.prefix...), "null"...)
}

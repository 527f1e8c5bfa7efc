package configkey

// The text of a file to YAML nodes, and what to say of a text that is not YAML. Pure.

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"
)

// notYAML is an *Error of the syntax.
type notYAML struct{ error }

func (e notYAML) Unwrap() error { return e.error }

// ParseDocument parses the source and returns its only document.
func (d *Decoder) ParseDocument() (Node, error) {
	loader, err := yaml.NewLoader(strings.NewReader(d.Source))
	if err != nil {
		return nil, err
	}
	d.readOtherwise = sourceDiffers(d.Source)
	var docs []Node
	for {
		var doc yaml.Node
		switch err := loader.Load(&doc); {
		case errors.Is(err, io.EOF):
			return d.only(docs)
		case err != nil:
			return nil, notYAML{d.syntax(err)}
		}
		docs = append(docs, doc.Content...)
	}
}

// only returns the one document that is not empty, with its aliases written out.
func (d *Decoder) only(docs []Node) (Node, error) {
	var found Node
	for _, doc := range docs {
		switch {
		case IsNull(doc) && doc.Value == "":
		case found != nil:
			return nil, d.Errorf(doc, "a second document begins: a file holds one pipeline")
		default:
			found = doc
		}
	}
	if found == nil {
		return nil, d.at(1, 1, "the file is empty: it needs pipeline, graph and roles")
	}
	return (&expansion{Decoder: d}).copy(found, 0)
}

// line returns a line of the source, counted from 1; "" if there is none.
func (d *Decoder) line(n int) string {
	for line := range strings.SplitSeq(d.Source, "\n") {
		if n--; n == 0 {
			return line
		}
	}
	return ""
}

// syntax makes an error of one of the YAML parser.
func (d *Decoder) syntax(err error) error {
	y, ok := errors.AsType[*yaml.LoadError](err)
	if !ok {
		return d.at(1, 1, "this is not YAML: %v", err)
	}
	at, text := y.Mark, y.Message
	line := d.line(at.Line)
	indent := line[:len(line)-len(strings.TrimLeft(line, " \t"))]
	char := string([]rune(line + "\n")[min(max(at.Column, 1)-1, utf8.RuneCountInString(line))])
	switch tab := strings.IndexByte(indent, '\t'); {
	case tab >= 0 && (char == "\t" || strings.Contains(text, " tab")):
		return d.at(at.Line, tab+1, "a tab cannot indent YAML: use spaces")
	case strings.HasPrefix(text, "exceeded max depth"):
		return d.at(at.Line, 1, "lists and mappings are nested more than %d deep", nestingMax)
	case strings.HasPrefix(text, "unknown anchor"):
		text = "no anchor (&) of this name comes before the alias: define it above, or put a text that begins with * in quotes"
	case strings.HasSuffix(y.ContextMsg, "an alias"), strings.HasSuffix(y.ContextMsg, "an anchor"), strings.HasSuffix(y.ContextMsg, "a tag"):
		at, text = y.ContextMark, "*, & and ! begin an alias, an anchor and a tag: put a text that begins with one in quotes"
	case strings.HasSuffix(text, "cannot start any token"):
		text = "a text cannot begin with " + strconv.Quote(char) + ": put it in quotes"
	case strings.HasSuffix(text, "end of stream"), strings.HasSuffix(text, "document indicator"):
		at, text = y.ContextMark, "this quote is not closed"
	case strings.HasPrefix(text, "did not find expected ','") && at.Line > y.ContextMark.Line:
		at, text = y.ContextMark, fmt.Sprintf("this bracket is not closed by %s, or a comma is missing before line %d", text[len(text)-3:], at.Line)
	case strings.HasPrefix(text, "did not find expected ','"):
		text = "a comma or " + text[len(text)-3:] + " must come here: within brackets, put a text that has , [ ] { or } in quotes"
	case strings.HasPrefix(text, "could not find expected ':'"):
		at, text = y.ContextMark, "a key needs a colon and a space behind it"
	case remedies[text] != "":
		text = remedies[text]
	}
	if unquotedFilter.MatchString(line) {
		text += QuoteHint
	}
	if at.Line == 0 { // the parser's reader, which refuses control characters, does not count lines
		before := d.Source[:max(strings.IndexFunc(d.Source, func(r rune) bool { return unicode.IsControl(r) && r != '\n' && r != '\t' }), 0)]
		at.Line, at.Column = 1+strings.Count(before, "\n"), 1+utf8.RuneCountInString(before[strings.LastIndexByte(before, '\n')+1:])
	}
	return d.at(at.Line, max(at.Column, 1), "this is not YAML: %s", text)
}

// remedies are plainer words for errors of the parser.
var remedies = map[string]string{
	"mapping values are not allowed in this context": "no key can end here: indent it as the keys beside it, or put a text that has \": \" in quotes",
	"did not find expected key":                      "a key must come here: indent it as the keys beside it, or put the whole value in quotes",
	"found unknown escape character":                 backslashRemedy,
	"did not find expected hexadecimal number":       backslashRemedy,
}

const backslashRemedy = "a backslash in double quotes begins an escape: use single quotes, or write it twice"

// QuoteHint ends an error that a filter without quotes may have caused.
const QuoteHint = "; if this is part of a filter, put the whole filter in single quotes"

// unquotedFilter matches a line of YAML with a value that looks like a filter and has no single quotes.
var unquotedFilter = regexp.MustCompile(`\bjq: +[^' ]|: +(\.[A-Za-z_\[]|[a-z]+\()`)

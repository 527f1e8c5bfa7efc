package configkey

// This file parses the text of a pipeline file into YAML nodes, and rewrites the parser's syntax errors into messages
// that suggest a fix. A document here is a YAML document, of which a text can hold several, separated by "---".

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

// ParseDocument parses d.Source, which must contain exactly one document, and returns that document with its aliases
// expanded.
func (d *Decoder) ParseDocument() (Node, error) {
	loader, err := yaml.NewLoader(strings.NewReader(d.Source))
	if err != nil {
		return nil, err
	}
	var docs []Node
	for {
		var doc yaml.Node
		switch err := loader.Load(&doc); {
		case errors.Is(err, io.EOF):
			return d.singleDocument(docs)
		case err != nil:
			return nil, d.explainSyntaxError(err)
		}
		docs = append(docs, doc.Content...)
	}
}

// singleDocument returns the only non-empty document in docs, with its aliases expanded.
func (d *Decoder) singleDocument(docs []Node) (Node, error) {
	var found Node
	for _, doc := range docs {
		switch {
		case IsNull(doc) && doc.Value == "":
		case found != nil:
			return nil, d.Errorf(doc, "found a second YAML document: a file holds one pipeline")
		default:
			found = doc
		}
	}
	if found == nil {
		return nil, d.errorAt(1, 1, "the file is empty: it needs pipeline, graph and roles")
	}
	return (&expander{Decoder: d}).expand(found, 0)
}

// sourceLine returns line n of the source, counted from 1, or "" if there is no such line.
func (d *Decoder) sourceLine(n int) string {
	for line := range strings.SplitSeq(d.Source, "\n") {
		if n--; n == 0 {
			return line
		}
	}
	return ""
}

// explainSyntaxError converts an error of the YAML parser to an *Error with a position and, where possible, a remedy.
func (d *Decoder) explainSyntaxError(err error) error {
	loadErr, ok := errors.AsType[*yaml.LoadError](err)
	if !ok {
		return d.errorAt(1, 1, "this is not YAML: %v", err)
	}
	// Mark is where the parser found the problem. ContextMark, used below, is where the enclosing construct begins.
	pos, message := loadErr.Mark, loadErr.Message
	line := d.sourceLine(pos.Line)
	indent := line[:len(line)-len(strings.TrimLeft(line, " \t"))]
	// char is the character at the position of the error.
	char := string([]rune(line + "\n")[min(max(pos.Column, 1)-1, utf8.RuneCountInString(line))])
	switch tab := strings.IndexByte(indent, '\t'); {
	case tab >= 0 && (char == "\t" || strings.Contains(message, " tab")):
		return d.errorAt(pos.Line, tab+1, "a tab cannot indent YAML: use spaces")
	case strings.HasPrefix(message, "exceeded max depth"):
		return d.errorAt(pos.Line, 1, "lists and mappings are nested more than %d deep", maxNestingDepth)
	case strings.HasPrefix(message, "unknown anchor"):
		message = "no anchor (&) of this name comes before the alias: define it above, or put text that begins with * in quotes"
	case strings.HasSuffix(loadErr.ContextMsg, "an alias"), strings.HasSuffix(loadErr.ContextMsg, "an anchor"), strings.HasSuffix(loadErr.ContextMsg, "a tag"):
		pos, message = loadErr.ContextMark, "*, & and ! begin an alias, an anchor and a tag: put text that begins with one in quotes"
	case strings.HasSuffix(message, "cannot start any token"):
		message = "unquoted text cannot begin with " + strconv.Quote(char) + ": put it in quotes"
	case strings.HasSuffix(message, "end of stream"), strings.HasSuffix(message, "document indicator"):
		pos, message = loadErr.ContextMark, "this quote is not closed"
	// In the next two cases, the parser's message ends with the closing bracket that it expected, in quotes: ']' or '}'.
	case strings.HasPrefix(message, "did not find expected ','") && pos.Line > loadErr.ContextMark.Line:
		pos, message = loadErr.ContextMark, fmt.Sprintf("this bracket is not closed by %s, or a comma is missing before line %d", message[len(message)-3:], pos.Line)
	case strings.HasPrefix(message, "did not find expected ','"):
		message = "a comma or " + message[len(message)-3:] + " must come here: within brackets, put text that has , [ ] { or } in quotes"
	case strings.HasPrefix(message, "could not find expected ':'"):
		pos, message = loadErr.ContextMark, "a key needs a colon and a space after it"
	case friendlyMessages[message] != "":
		message = friendlyMessages[message]
	}
	if unquotedFilterPattern.MatchString(line) {
		message += QuoteHint
	}
	if pos.Line == 0 { // The parser reports no position for a control character, so find the first one.
		before := d.Source[:max(strings.IndexFunc(d.Source, func(r rune) bool { return unicode.IsControl(r) && r != '\n' && r != '\t' }), 0)]
		pos.Line, pos.Column = 1+strings.Count(before, "\n"), 1+utf8.RuneCountInString(before[strings.LastIndexByte(before, '\n')+1:])
	}
	return d.errorAt(pos.Line, max(pos.Column, 1), "this is not YAML: %s", message)
}

// friendlyMessages maps messages of the YAML parser to more helpful ones.
var friendlyMessages = map[string]string{
	"mapping values are not allowed in this context": "unexpected colon: indent the line like its neighbors, or put text that has \": \" in quotes",
	"did not find expected key":                      "expected a key: indent the line like its neighbors, or put the whole value in quotes",
	"found incompatible YAML document":               "remove the line with %YAML",
	"found unknown escape character":                 backslashRemedy,
	"did not find expected hexadecimal number":       backslashRemedy,
}

const backslashRemedy = "a backslash in double quotes begins an escape: use single quotes, or write it twice"

// QuoteHint is appended to an error that an unquoted jq filter may have caused.
const QuoteHint = "; if this is part of a filter, put the whole filter in single quotes"

// unquotedFilterPattern matches a line of YAML whose value resembles a jq filter and is not in single quotes.
var unquotedFilterPattern = regexp.MustCompile(`\bjq: +[^' ]|: +(\.[A-Za-z_\[]|[a-z]+\()`)

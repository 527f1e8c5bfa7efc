package kind

// Expressions in the jq language, and the variables in them. Pure but for variables of the environment.

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"weir/internal/configkey"
	"weir/internal/step/jq"
)

// Filter is the value of a key that has a jq filter.
var Filter = configkey.NewType(configkey.TextSchema, readFilter)

// readFilter reads a jq filter and compiles it.
func readFilter(d *configkey.Decoder, n configkey.Node, what string) (string, error) {
	e, err := ReadExpression(d, n, what)
	if err != nil || !d.ShouldValidate() {
		return e.Text, err
	}
	_, err = jq.Compile(e.Text)
	if bad, ok := errors.AsType[*jq.SyntaxError](err); ok {
		return "", e.ErrorAt(d, bad.Offset, bad.Text)
	}
	e.WarnOfAssignment(d, strings.HasPrefix(what, "route "))
	return e.Text, err
}

// An Expression is the text of a filter, with the values of its variables.
type Expression struct {
	Text string

	node    configkey.Node
	what    string // names it in errors
	written string
	values  []substitution
}

// substitution is where the value of a variable is in the text of an expression, and where the variable is as written, in bytes.
type substitution struct{ from, to, writtenFrom, writtenTo int }

// ReadExpression reads an expression. A variable without a value counts as the empty string, so that the rest can be checked.
func ReadExpression(d *configkey.Decoder, n configkey.Node, what string) (e Expression, err error) {
	e = Expression{node: n, what: what}
	switch {
	case configkey.IsMapping(n), configkey.IsList(n):
		return e, d.Errorf(n, "YAML reads the filter of %s as %s: put it in single quotes", what, configkey.DescribeNode(n))
	case configkey.IsNull(n):
		return e, d.Errorf(n, "%s has no filter%s", what, CommaHint(n))
	}
	if e.written, err = d.Text(n, what); err != nil {
		return e, err
	}
	if _, err := d.Expand(n, e.written); err != nil { // it notes the variables without a value
		return e, err
	}
	lenient, scanner := *d, jqScanner{}
	lenient.Lookup = func(name string) (string, bool) { value, _ := d.Lookup(name); return value, true }
	e.Text, err = lenient.ExpandFunc(n, e.written, func(before, value, after string) string {
		value, end := jqValue(scanner.contextOf(before), value), len(e.written)-len(after)
		e.values = append(e.values, substitution{len(before), len(before) + len(value), strings.LastIndex(e.written[:end], "${"), end})
		return value
	})
	return e, err
}

// ErrorAt makes an error of a place in the text of an expression, in bytes.
func (e Expression) ErrorAt(d *configkey.Decoder, offset int, text string) error {
	at := offset
	for _, v := range e.values {
		if offset >= v.to {
			at = v.writtenTo + offset - v.to
		} else if offset >= v.from {
			at = v.writtenFrom
		}
	}
	before := e.written[:min(max(at, 0), len(strings.TrimRight(e.written, "\n")))]
	line, col := 1+strings.Count(before, "\n"), 1+utf8.RuneCountInString(before[strings.LastIndexByte(before, '\n')+1:])
	return &configkey.Error{Pos: d.PosInScalar(e.node, line, col), Text: configkey.Truncate(fmt.Sprintf("%s: %s", e.what, text))}
}

// WarnOfAssignment warns of = in a condition. isCondition says that the whole expression is one.
func (e Expression) WarnOfAssignment(d *configkey.Decoder, isCondition bool) {
	if d.ShouldValidate() && jq.AssignsInCondition(e.Text, isCondition) {
		text := e.what + ": = assigns, so the condition is the same for every line: write == to compare"
		d.Warnings = append(d.Warnings, configkey.Error{Pos: d.Pos(e.node), Text: text})
	}
}

// jqLiteral matches the values that stand for themselves outside a string: the numbers and constants of JSON.
var jqLiteral = regexp.MustCompile(`^(-?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][-+]?[0-9]+)?|true|false|null)$`)

// jqValue writes the value of a variable so that it is data, never code, in its context.
func jqValue(context jqContext, value string) string {
	quoted, _ := json.Marshal(value) // a text can be encoded
	switch context {
	case inString:
		return string(quoted[1 : len(quoted)-1])
	case inEscape:
		return "?" // no escape has it, so the filter is refused: a value could complete the backslash to \(
	case inComment:
		return ""
	}
	if jqLiteral.MatchString(value) {
		return "(" + value + ")" // it must not join the token before it
	}
	return string(quoted)
}

// jqContext is what a place of a filter is in.
type jqContext int

const (
	inCode jqContext = iota
	inString
	inEscape // behind a backslash of a string
	inComment
)

// jqScanner goes through the text of a filter once, while that grows.
type jqScanner struct {
	at      int // bytes that it has seen
	context jqContext
	open    []jqContext // what goes on behind each open parenthesis
}

// contextOf returns what the end of a text is in. The text begins with that of the last call.
func (s *jqScanner) contextOf(text string) jqContext {
	i, context, open := s.at, s.context, s.open
	for ; i < len(text); i++ {
		switch c := text[i]; {
		case context == inEscape && c == '(':
			context, open = inCode, append(open, inString)
		case context == inEscape, context == inCode && c == '"':
			context = inString
		case context == inString && c == '\\':
			context = inEscape
		case context == inComment && c == '\\': // a comment goes on behind a backslash at the end of its line
			i++
		case context == inString && c == '"', context == inComment && (c == '\n' || c == '\r'):
			context = inCode
		case context != inCode:
		case c == '#':
			context = inComment
		case c == '(':
			open = append(open, inCode)
		case c == ')' && len(open) > 0:
			context, open = open[len(open)-1], open[:len(open)-1]
		}
	}
	*s = jqScanner{i, context, open}
	return context
}

// CommaHint is configkey.QuoteHint for a key without a value: within braces YAML takes what follows a comma for the next key.
func CommaHint(value configkey.Node) string {
	if configkey.IsNull(value) {
		return configkey.QuoteHint
	}
	return ""
}

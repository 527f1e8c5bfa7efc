package kind

// This file reads jq expressions, which jq calls filters, from a pipeline file. It replaces each ${VAR} with the value of
// that environment variable, in such a way that a value is always data and cannot inject code. It also maps error
// positions back to the text as written. Its only external input is the environment.

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"weir/internal/base/stablejson"
	"weir/internal/configkey"
	"weir/internal/expr/jq"
)

// Filter is the type of a key of the pipeline file whose value is a jq filter.
var Filter = configkey.NewType(configkey.TextSchema, readFilter)

// readFilter decodes a jq filter. label names the filter in errors. The filter is also compiled to check for errors,
// unless d skips expensive checks because they have already been made.
func readFilter(d *configkey.Decoder, n configkey.Node, label string) (string, error) {
	e, err := ReadExpression(d, n, label)
	if err != nil || !d.ShouldValidate() {
		return e.Text, err
	}
	_, err = jq.Compile(e.Text)
	if syntaxErr, ok := errors.AsType[*jq.SyntaxError](err); ok {
		return "", e.ErrorAt(d, syntaxErr.Offset, syntaxErr.Text)
	}
	// The step "route" has a filter for each of its ports, labeled "route PORT". Such a filter is a condition as a whole,
	// and so is that of the key "accept".
	e.WarnOfAssignment(d, strings.HasPrefix(label, "route ") || label == "accept")
	return e.Text, err
}

// An Expression is a jq filter from a pipeline file. Text is the filter after variable substitution.
type Expression struct {
	Text string

	node          configkey.Node
	label         string // names the expression in errors
	original      string // the text before substitution
	substitutions []substitution
}

// substitution locates one substituted variable. Its value is at Expression.Text[from:to], and the ${VAR} that it
// replaces is at Expression.original[originalFrom:originalTo].
type substitution struct{ from, to, originalFrom, originalTo int }

// ReadExpression decodes an expression and substitutes its variables. An unset variable is treated as the empty string,
// so that the rest of the expression can still be checked.
func ReadExpression(d *configkey.Decoder, n configkey.Node, label string) (e Expression, err error) {
	e = Expression{node: n, label: label}
	switch {
	case configkey.IsMapping(n), configkey.IsList(n):
		return e, d.Errorf(n, "YAML reads the filter of %s as %s: put it in single quotes", label, configkey.DescribeNode(n))
	case configkey.IsNull(n):
		return e, d.Errorf(n, "%s has no filter%s", label, CommaHint(n))
	}
	if e.original, err = d.Text(n, label); err != nil {
		return e, err
	}
	// This first expansion is only for its checks. It also lists any unset variables in d.Unset.
	if _, err := d.Expand(n, e.original); err != nil {
		return e, err
	}
	// lenient is a copy of the decoder for which an unset variable is empty, and not an error.
	lenient, scanner := *d, jqScanner{}
	lenient.Lookup = func(name string) (string, bool) { value, _ := d.Lookup(name); return value, true }
	// The callback gets the substituted text before a reference, the variable's value, and the original text after it.
	e.Text, err = lenient.ExpandFunc(n, e.original, func(before, value, after string) string {
		value, end := escapeForJQ(scanner.contextAtEnd(before), value), len(e.original)-len(after)
		e.substitutions = append(e.substitutions, substitution{len(before), len(before) + len(value), strings.LastIndex(e.original[:end], "${"), end})
		return value
	})
	return e, err
}

// ErrorAt returns an error whose position in the pipeline file corresponds to the given byte offset in e.Text.
func (e Expression) ErrorAt(d *configkey.Decoder, offset int, text string) error {
	originalOffset := offset
	for _, v := range e.substitutions {
		if offset >= v.to {
			originalOffset = v.originalTo + offset - v.to
		} else if offset >= v.from {
			originalOffset = v.originalFrom
		}
	}
	before := e.original[:min(max(originalOffset, 0), len(strings.TrimRight(e.original, "\n")))]
	line, col := 1+strings.Count(before, "\n"), 1+utf8.RuneCountInString(before[strings.LastIndexByte(before, '\n')+1:])
	return &configkey.Error{Pos: d.PosInScalar(e.node, line, col), Text: configkey.Truncate(fmt.Sprintf("%s: %s", e.label, text))}
}

// WarnOfAssignment warns if a condition uses = where == was probably meant. isCondition is set if the entire expression
// is a condition.
func (e Expression) WarnOfAssignment(d *configkey.Decoder, isCondition bool) {
	if d.ShouldValidate() && jq.AssignsInCondition(e.Text, isCondition) {
		text := e.label + ": = assigns, so the condition is the same for every line: write == to compare"
		d.Warnings = append(d.Warnings, configkey.Error{Pos: d.Pos(e.node), Text: text})
	}
}

// jqLiteral matches the values that are inserted without quotes outside a string: JSON numbers, true, false and null.
var jqLiteral = regexp.MustCompile(`^(-?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][-+]?[0-9]+)?|true|false|null)$`)

// escapeForJQ encodes the value of a variable so that jq treats it as data, never as code, in the given context.
func escapeForJQ(context jqContext, value string) string {
	quoted, _ := stablejson.Marshal(value) // a string always encodes successfully
	switch context {
	case inString:
		return string(quoted[1 : len(quoted)-1])
	case inEscape:
		// In a jq string, \( starts embedded code, so a value that follows a backslash could inject code. Produce the invalid
		// escape \? instead, so that the filter is rejected.
		return "?"
	case inComment:
		return ""
	}
	if jqLiteral.MatchString(value) {
		return "(" + value + ")" // the parentheses keep it from merging with the previous token
	}
	return string(quoted)
}

// jqContext is the lexical context of a position in a filter.
type jqContext int

const (
	inCode jqContext = iota
	inString
	inEscape // after a backslash in a string
	inComment
)

// jqScanner tracks the lexical context of a filter incrementally, so that the growing text is scanned only once.
type jqScanner struct {
	offset  int // number of bytes scanned so far
	context jqContext
	stack   []jqContext // for each open parenthesis, the context to return to when it closes
}

// contextAtEnd returns the context at the end of text. The text of the previous call must be a prefix of it.
func (s *jqScanner) contextAtEnd(text string) jqContext {
	i, context, stack := s.offset, s.context, s.stack
	for ; i < len(text); i++ {
		switch c := text[i]; {
		case context == inEscape && c == '(':
			context, stack = inCode, append(stack, inString)
		case context == inEscape, context == inCode && c == '"':
			context = inString
		case context == inString && c == '\\':
			context = inEscape
		case context == inComment && c == '\\': // a backslash at the end of a line continues a comment
			i++
		case context == inString && c == '"', context == inComment && (c == '\n' || c == '\r'):
			context = inCode
		case context != inCode:
		case c == '#':
			context = inComment
		case c == '(':
			stack = append(stack, inCode)
		case c == ')' && len(stack) > 0:
			context, stack = stack[len(stack)-1], stack[:len(stack)-1]
		}
	}
	*s = jqScanner{i, context, stack}
	return context
}

// CommaHint returns advice to quote the filter, for appending to an error message, if value is null. Otherwise it returns
// "". A null value often results from an unquoted filter with a comma: within braces, YAML treats the text after a comma
// as the next key, which then has no value.
func CommaHint(value configkey.Node) string {
	if configkey.IsNull(value) {
		return configkey.QuoteHint
	}
	return ""
}

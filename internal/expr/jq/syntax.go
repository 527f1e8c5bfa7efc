package jq

import (
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/itchyny/gojq"
)

// maxFilterBytes limits the length of a filter, and with it the depth of the syntax tree and the time to compile
// it.
const maxFilterBytes = 64 << 10

// A SyntaxError reports an invalid filter.
type SyntaxError struct {
	Filter int    // which filter is invalid, as an index into the filters that were compiled together
	Offset int    // the position of the error, in bytes from the start of that filter
	Text   string // the message: one sentence without a final period
}

func (e *SyntaxError) Error() string { return e.Text }

// unavailableBuiltins maps each jq builtin that weir rejects to the reason. These builtins need or affect something other
// than the current input line, such as the environment or files.
var unavailableBuiltins = func() map[string]string {
	reasons := map[string]string{}
	for reason, names := range map[string]string{
		"a filter does not read the environment":              "env $ENV $__prog_args $ARGS",
		"a filter sees one line at a time":                    "input inputs input_line_number",
		"a filter does not read files":                        "modulemeta get_search_list",
		"a filter has no standard error":                      "debug stderr",
		"use error to reject a line":                          "halt halt_error",
		"nodes may differ in time zone; use gmtime, strftime": "localtime strflocaltime",
	} {
		for name := range strings.FieldsSeq(names) {
			reasons[name] = reason
		}
	}
	return reasons
}()

// takesRegex reports whether the first argument of a builtin is a regular expression.
func takesRegex(f *gojq.Func) bool {
	return nameAndArity(f) == "split/2" ||
		len(f.Args) > 0 && slices.Contains([]string{"test", "match", "capture", "scan", "splits", "sub", "gsub"}, f.Name)
}

// parseFilter parses a jq filter with the gojq library and validates it, so that users learn of errors before any
// line is processed. It returns a syntax tree only if gojq can compile the filter, and if the filter uses nothing
// beyond its input line, such as files or the environment.
func parseFilter(text string) (*gojq.Query, *SyntaxError) {
	if len(text) > maxFilterBytes {
		return nil, &SyntaxError{Offset: maxFilterBytes, Text: fmt.Sprintf("the filter is longer than %d bytes", maxFilterBytes)}
	}
	if !utf8.ValidString(text) {
		return nil, &SyntaxError{Offset: firstInvalidUTF8([]byte(text), 0), Text: "the filter is not UTF-8"}
	}
	if i := strings.IndexByte(text, 0); i >= 0 { // gojq would treat a zero byte as the end of the filter.
		return nil, &SyntaxError{Offset: i, Text: "the filter has a zero byte"}
	}
	q, err := gojq.Parse(text)
	if err != nil {
		syntaxErr := &SyntaxError{Offset: len(text), Text: "the filter ends too early"}
		if e, ok := errors.AsType[*gojq.ParseError](err); ok && e.Error() != "unexpected EOF" {
			syntaxErr.Offset, syntaxErr.Text = min(max(e.Offset-len(e.Token), 0), len(text)), toShortLine(e.Error())
		}
		return nil, syntaxErr
	}
	if len(q.Imports) > 0 {
		offset := regexp.MustCompile(`(import|include)\s*"|$`).FindStringIndex(text)[0]
		return nil, &SyntaxError{Offset: offset, Text: "import and include are not available: a filter does not read files"}
	}
	if q.Term == nil && q.Left == nil { // There is neither a term nor an operator with operands.
		return nil, &SyntaxError{Offset: len(text), Text: `the filter is empty; "." passes every line`}
	}
	if syntaxErr := checkFilter(text, q); syntaxErr != nil {
		return nil, syntaxErr
	}
	// Check that all names are defined. Also declare $meta, a variable that weir provides, if the filter uses it.
	if q, err = resolveNames(q); err != nil {
		// gojq's messages end with the name: "function not defined: f/1", "variable not defined: $x", "label not defined:
		// $x".
		name := err.Error()[strings.LastIndexByte(err.Error(), ' ')+1:]
		return nil, &SyntaxError{Offset: findOffset(text, name, nil), Text: toShortLine(err.Error())}
	}
	return q, nil
}

// checkFilter returns the first error that gojq would report only at run time, or not at all: an unavailable
// builtin, an unknown format such as @foo, or a literal regex or regex flag that is invalid.
func checkFilter(text string, q *gojq.Query) (syntaxErr *SyntaxError) {
	// A name that the filter itself defines is not checked anywhere, not even outside the scope of the definition. A call of
	// an unavailable builtin can slip through that way. That is harmless, because gojq is given no environment, inputs or
	// files.
	userDefined := map[string]bool{}
	walkSyntax(q, func(node any) {
		switch node := node.(type) {
		case *gojq.FuncDef:
			for _, name := range append([]string{node.Name}, node.Args...) {
				userDefined[name], userDefined[strings.TrimPrefix(name, "$")] = true, true
			}
		case *gojq.Pattern:
			userDefined[node.Name] = true
		case *gojq.PatternObject:
			userDefined[node.Key] = userDefined[node.Key] || strings.HasPrefix(node.Key, "$")
		}
	})
	walkSyntax(q, func(node any) {
		f := referenceAsCall(node)
		if syntaxErr != nil || f == nil || userDefined[f.Name] {
			return
		}
		var message string
		if reason := unavailableBuiltins[f.Name]; reason != "" {
			message = f.Name + " is not available: " + reason
		} else if f.Name[0] == '@' && formatBuiltins[f.Name] == nil {
			message = "format not defined: " + f.Name
		} else if takesRegex(f) {
			pattern, _ := constantString(f.Args[0])
			if _, err := regexp.Compile(pattern); err != nil {
				message = "the pattern of " + f.Name + " is invalid: " + strings.TrimPrefix(err.Error(), "error parsing regexp: ")
			} else if flag := unknownRegexFlag(f); flag != "" {
				message = fmt.Sprintf("%s has no flag %q: there are g, i and m", f.Name, flag)
			}
		}
		if message != "" {
			syntaxErr = &SyntaxError{Offset: findOffset(text, f.Name, f), Text: toShortLine(message)}
		}
	})
	return syntaxErr
}

// AssignsInCondition reports whether a filter has = where == was probably meant, as in select(.a = 1). isCondition
// is set if the entire filter is used as a condition.
func AssignsInCondition(filter string, isCondition bool) bool {
	if len(filter) > maxFilterBytes {
		return false
	}
	q, err := gojq.Parse(filter)
	if err != nil {
		return false
	}
	found := isCondition && conditionIsAssignment(q)
	walkSyntax(q, func(node any) {
		switch node := node.(type) {
		case *gojq.Func:
			if len(node.Args) > 0 && slices.Contains([]string{"select", "any", "all"}, node.Name) {
				found = found || conditionIsAssignment(node.Args[len(node.Args)-1])
			}
		case *gojq.If:
			found = found || conditionIsAssignment(node.Cond)
		case *gojq.IfElif:
			found = found || conditionIsAssignment(node.Cond)
		}
	})
	return found
}

// conditionIsAssignment reports whether the condition q tests the result of an assignment.
func conditionIsAssignment(q *gojq.Query) bool {
	// Look inside parentheses. bareTerm returns nil unless an expression is just one term of the given type.
	if t := bareTerm(q, gojq.TermTypeQuery); t != nil {
		return conditionIsAssignment(t.Query)
	}
	switch q.Op {
	case gojq.OpAnd, gojq.OpOr, gojq.OpComma:
		return conditionIsAssignment(q.Left) || conditionIsAssignment(q.Right)
	case gojq.OpPipe:
		t := bareTerm(q.Right, gojq.TermTypeFunc)
		return conditionIsAssignment(q.Right) || t != nil && t.Func.Name == "not" && conditionIsAssignment(q.Left)
	}
	return q.Op == gojq.OpAssign
}

// unknownRegexFlag returns the first flag in a call of a regex builtin that gojq does not support, or "". It checks only
// flags that are given as a string literal.
func unknownRegexFlag(f *gojq.Func) string {
	flagsIndex := 1
	if strings.HasSuffix(f.Name, "sub") { // sub and gsub take the replacement before the flags
		flagsIndex = 2
	}
	if flagsIndex < len(f.Args) {
		flags, _ := constantString(f.Args[flagsIndex])
		for _, flag := range flags {
			if !strings.ContainsRune("gim", flag) {
				return string(flag)
			}
		}
	}
	return ""
}

// referenceAsCall returns the function, variable, label or format to which a syntax node refers. It represents all of
// these as a call, so that they can be handled alike. It returns nil for other nodes.
func referenceAsCall(node any) *gojq.Func {
	var name string
	switch node := node.(type) {
	case *gojq.Func:
		return node
	case *gojq.Term:
		name = node.Format + node.Break // a format such as @csv, or the label of a break; at most one is set
	case *gojq.String:
		name = node.Format
	case *gojq.ObjectKeyVal:
		if strings.HasPrefix(node.Key, "$") {
			name = node.Key
		}
	}
	if name == "" {
		return nil
	}
	return &gojq.Func{Name: name}
}

// findOffset returns the byte offset in text of the first reference to name, which may end in /arity. If call is
// not nil, the reference must have the same arguments.
//
// The syntax tree has no offsets, and the name may also occur in a string or as a field. findOffset therefore
// appends a marker to each occurrence in turn, parses the text again, and looks for the marked name in the tree.
func findOffset(text, name string, call *gojq.Func) int {
	const marker, maxTries = "_located_", 200
	name, arity, _ := strings.Cut(name, "/")
	for end, try := 0, 0; try < maxTries; try++ {
		i := strings.Index(text[end:], name)
		if i < 0 {
			break
		}
		end += i + len(name)
		found := false
		q, _ := gojq.Parse(text[:end] + marker + text[end:])
		walkSyntax(q, func(node any) {
			if f := referenceAsCall(node); f != nil && f.Name == name+marker && (arity == "" || nameAndArity(f) == f.Name+"/"+arity) {
				found = found || call == nil || reflect.DeepEqual(f.Args, call.Args)
			}
		})
		if found {
			return end - len(name)
		}
	}
	return max(strings.Index(text, name), 0)
}

// walkSyntax visits every node of a syntax tree, parents first.
func walkSyntax(q *gojq.Query, visit func(node any)) {
	var descend func(reflect.Value)
	descend = func(v reflect.Value) {
		switch {
		case v.Kind() == reflect.Slice:
			for i := range v.Len() {
				descend(v.Index(i))
			}
		case v.Kind() == reflect.Pointer && !v.IsNil():
			visit(v.Interface())
			for i := range v.Elem().NumField() {
				descend(v.Elem().Field(i))
			}
		}
	}
	descend(reflect.ValueOf(q))
}

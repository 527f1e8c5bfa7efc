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

// filterBytesMax is the length of the longest filter. It bounds the depth of the syntax tree and the time to compile it.
const filterBytesMax = 64 << 10

// A SyntaxError is a mistake in a filter.
type SyntaxError struct {
	Filter int    // the index of the filter among the arguments of Compile
	Offset int    // in bytes from the start of that filter
	Text   string // one sentence without a full stop
}

func (e *SyntaxError) Error() string { return e.Text }

// refused is the builtins of jq that reach outside the line, with the reason.
var refused = func() map[string]string {
	reasons := map[string]string{}
	for reason, names := range map[string]string{
		"a filter does not read the environment":              "env $ENV $__prog_args $ARGS",
		"a filter sees one line at a time":                    "input inputs input_line_number",
		"a filter does not read files":                        "modulemeta get_search_list",
		"a filter has no standard error":                      "debug stderr",
		"use error to refuse a line":                          "halt halt_error",
		"nodes may differ in time zone; use gmtime, strftime": "localtime strflocaltime",
	} {
		for name := range strings.FieldsSeq(names) {
			reasons[name] = reason
		}
	}
	return reasons
}()

// takesPattern reports whether the first argument of a builtin is a regular expression.
func takesPattern(f *gojq.Func) bool {
	return signature(f) == "split/2" ||
		len(f.Args) > 0 && slices.Contains([]string{"test", "match", "capture", "scan", "splits", "sub", "gsub"}, f.Name)
}

// parse returns the syntax tree of a filter that gojq can compile and that stays within its line.
func parse(text string) (*gojq.Query, *SyntaxError) {
	if len(text) > filterBytesMax {
		return nil, &SyntaxError{Offset: filterBytesMax, Text: fmt.Sprintf("the filter is longer than %d bytes", filterBytesMax)}
	}
	if !utf8.ValidString(text) {
		return nil, &SyntaxError{Offset: firstInvalid([]byte(text), 0), Text: "the filter is not UTF-8"}
	}
	if i := strings.IndexByte(text, 0); i >= 0 { // gojq would take it for the end
		return nil, &SyntaxError{Offset: i, Text: "the filter has a zero byte"}
	}
	q, err := gojq.Parse(text)
	if err != nil {
		mistake := &SyntaxError{Offset: len(text), Text: "the filter ends too early"}
		if e, ok := errors.AsType[*gojq.ParseError](err); ok && e.Error() != "unexpected EOF" {
			mistake.Offset, mistake.Text = min(max(e.Offset-len(e.Token), 0), len(text)), oneLine(e.Error())
		}
		return nil, mistake
	}
	if len(q.Imports) > 0 {
		offset := regexp.MustCompile(`(import|include)\s*"|$`).FindStringIndex(text)[0]
		return nil, &SyntaxError{Offset: offset, Text: "import and include are not available: a filter does not read files"}
	}
	if q.Term == nil && q.Left == nil {
		return nil, &SyntaxError{Offset: len(text), Text: `the filter is empty; "." passes every line`}
	}
	if mistake := inspect(text, q); mistake != nil {
		return nil, mistake
	}
	if q, err = resolve(q); err != nil {
		// The messages end in a name: "function not defined: f/1", "variable not defined: $x", "label not defined: $x".
		name := err.Error()[strings.LastIndexByte(err.Error(), ' ')+1:]
		return nil, &SyntaxError{Offset: locate(text, name, nil), Text: oneLine(err.Error())}
	}
	return q, nil
}

// inspect finds the mistakes that gojq lets pass until a line reaches them, or for ever.
func inspect(text string, q *gojq.Query) (mistake *SyntaxError) {
	own := map[string]bool{} // names that the filter defines. Outside their scope the builtins are harmless.
	walk(q, func(node any) {
		switch node := node.(type) {
		case *gojq.FuncDef:
			for _, name := range append([]string{node.Name}, node.Args...) {
				own[name], own[strings.TrimPrefix(name, "$")] = true, true
			}
		case *gojq.Pattern:
			own[node.Name] = true
		case *gojq.PatternObject:
			own[node.Key] = own[node.Key] || strings.HasPrefix(node.Key, "$")
		}
	})
	walk(q, func(node any) {
		f := use(node)
		if mistake != nil || f == nil || own[f.Name] {
			return
		}
		var sentence string
		if reason := refused[f.Name]; reason != "" {
			sentence = f.Name + " is not available: " + reason
		} else if f.Name[0] == '@' && formats[f.Name] == nil {
			sentence = "format not defined: " + f.Name
		} else if takesPattern(f) {
			pattern, _ := constantString(f.Args[0])
			if _, err := regexp.Compile(pattern); err != nil {
				sentence = "the pattern of " + f.Name + " is wrong: " + strings.TrimPrefix(err.Error(), "error parsing regexp: ")
			} else if flag := unknownFlag(f); flag != "" {
				sentence = fmt.Sprintf("%s has no flag %q: there are g, i and m", f.Name, flag)
			}
		}
		if sentence != "" {
			mistake = &SyntaxError{Offset: locate(text, f.Name, f), Text: oneLine(sentence)}
		}
	})
	return mistake
}

// AssignsInCondition reports whether a filter has = where == is meant, as in select(.a = 1). isCondition says that the whole filter is one.
func AssignsInCondition(filter string, isCondition bool) bool {
	if len(filter) > filterBytesMax {
		return false
	}
	q, err := gojq.Parse(filter)
	if err != nil {
		return false
	}
	found := isCondition && assigns(q)
	walk(q, func(node any) {
		switch node := node.(type) {
		case *gojq.Func:
			if len(node.Args) > 0 && slices.Contains([]string{"select", "any", "all"}, node.Name) {
				found = found || assigns(node.Args[len(node.Args)-1])
			}
		case *gojq.If:
			found = found || assigns(node.Cond)
		case *gojq.IfElif:
			found = found || assigns(node.Cond)
		}
	})
	return found
}

// assigns reports whether the truth of a condition is that of an assignment.
func assigns(q *gojq.Query) bool {
	if t := bare(q, gojq.TermTypeQuery); t != nil {
		return assigns(t.Query)
	}
	switch q.Op {
	case gojq.OpAnd, gojq.OpOr, gojq.OpComma:
		return assigns(q.Left) || assigns(q.Right)
	case gojq.OpPipe:
		t := bare(q.Right, gojq.TermTypeFunc)
		return assigns(q.Right) || t != nil && t.Func.Name == "not" && assigns(q.Left)
	}
	return q.Op == gojq.OpAssign
}

// unknownFlag returns the first constant flag of a regular expression that gojq lacks, or "".
func unknownFlag(f *gojq.Func) string {
	i := 1
	if strings.HasSuffix(f.Name, "sub") {
		i = 2
	}
	if i < len(f.Args) {
		flags, _ := constantString(f.Args[i])
		for _, flag := range flags {
			if !strings.ContainsRune("gim", flag) {
				return string(flag)
			}
		}
	}
	return ""
}

// use returns the function, variable, label or format that a node of the syntax tree names, or nil.
func use(node any) *gojq.Func {
	var name string
	switch node := node.(type) {
	case *gojq.Func:
		return node
	case *gojq.Term:
		name = node.Format + node.Break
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

// locate returns the offset of the first use of a name, which may end in /arity; if like is given, of a use with its
// arguments. The syntax tree has no offsets, so locate changes each occurrence in turn and looks for the change in the tree.
func locate(text, name string, like *gojq.Func) int {
	const mark, triesMax = "_located_", 200
	name, arity, _ := strings.Cut(name, "/")
	for end, try := 0, 0; try < triesMax; try++ {
		i := strings.Index(text[end:], name)
		if i < 0 {
			break
		}
		end += i + len(name)
		found := false
		q, _ := gojq.Parse(text[:end] + mark + text[end:])
		walk(q, func(node any) {
			if f := use(node); f != nil && f.Name == name+mark && (arity == "" || signature(f) == f.Name+"/"+arity) {
				found = found || like == nil || reflect.DeepEqual(f.Args, like.Args)
			}
		})
		if found {
			return end - len(name)
		}
	}
	return max(strings.Index(text, name), 0)
}

// walk visits every node of a syntax tree, parents first.
func walk(q *gojq.Query, visit func(node any)) {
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

package jq

// This file determines which top-level fields (members) of a JSON line a jq filter depends on, so that the others need
// not be read, decoded or sent. The analysis is conservative: any construct that it does not recognize counts as reading
// the entire line.
//
// One dependency is easy to miss. The gojq interpreter keeps objects in Go maps, which have no order. When weir prints an
// object that matches neither an input object nor an object literal of the filter, it therefore guesses the order of the
// members from where each name occurs in the input line. Such output depends on the entire line.

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/itchyny/gojq"
)

// FieldUsage is the set of fields that filters need from a line that is a JSON object.
type FieldUsage struct {
	// Known is set if the analysis succeeded: the outputs and errors depend only on the line's fields that are named in
	// Fields. If it is false, the rest of this struct is meaningless.
	Known  bool
	Fields []string
	// Passes is set if a filter either outputs the line unchanged or drops it, as select does.
	Passes bool
	// Merges is set if a filter may merge the objects in those fields, with + or *. The order of the result's members may
	// then depend on the entire line.
	Merges bool
}

// IgnoresLine reports whether the filters are known to need nothing of the line, as when they only read $meta.
func (u FieldUsage) IgnoresLine() bool { return u.Known && !u.Passes && len(u.Fields) == 0 }

// analyzableBuiltins lists the builtins that read only their input and arguments. Builtins that create objects are left
// out, because the order of such an object's members would depend on the entire line. _each_ and _each_or_none_ are the
// internal names of .[] and .[]?.
const analyzableBuiltins = `select empty error not length utf8bytelength type tostring tonumber tojson values nulls numbers strings
	ascii_downcase ascii_upcase startswith endswith ltrimstr rtrimstr trim ltrim rtrim contains inside index rindex split splits join
	test sub gsub scan explode implode floor ceil round sqrt pow log log2 log10 exp fabs abs has keys IN any all map first last limit
	range min max min_by max_by sort sort_by unique unique_by group_by reverse flatten
	fromdate todate fromdateiso8601 todateiso8601 strftime strptime mktime gmtime now _each_ _each_or_none_`

// Reads returns which fields of a line are needed by p, which is a list of compiled filters.
func (p *Program) Reads() FieldUsage {
	r := readAnalyzer{FieldUsage{Known: true}}
	for _, f := range p.filters {
		q, err := gojq.Parse(f.text) // Parse again, because the syntax tree was rewritten when the filter was compiled.
		if err != nil {
			return FieldUsage{}
		}
		r.checkConstructs(q)
		if r.visitQuery(q) {
			r.Passes = true
			// Passes promises that the line is never output twice. evalOne is set on a compiled filter that has at most one output.
			r.markUnknownUnless(f.compiled != nil && f.compiled.evalOne != nil)
		}
	}
	return r.FieldUsage
}

// A readAnalyzer tracks where the input line flows within a filter. Each visit method takes an expression whose
// input is the line. visitQuery and visitTerm also report whether the expression outputs the line itself.
type readAnalyzer struct{ FieldUsage }

// markUnknownUnless marks the result as unknown unless cond is true.
func (r *readAnalyzer) markUnknownUnless(cond bool) { r.Known = r.Known && cond }

// checkConstructs marks the result as unknown if any construct in q, at any depth, may depend on the entire line.
func (r *readAnalyzer) checkConstructs(q *gojq.Query) {
	builtins := strings.Fields(analyzableBuiltins)
	numObjectLiterals := 0
	walkSyntax(q, func(node any) {
		switch node := node.(type) {
		case *gojq.FuncDef, *gojq.PatternObject:
			r.markUnknownUnless(false)
		case *gojq.Func:
			r.markUnknownUnless(isVariable(node.Name) || slices.Contains(builtins, node.Name))
		case *gojq.Object:
			numObjectLiterals++
			var names []string
			for _, kv := range node.KeyVals {
				name, isConstant := constantKey(kv)
				// A key must be constant and unique. metaFuncName is the internal name of $meta, the record's metadata.
				r.markUnknownUnless(isConstant && kv.Key != metaFuncName && !slices.Contains(names, name))
				names = append(names, name)
			}
		case *gojq.Query:
			r.checkOperator(node)
		}
	})
	// Merging two object literals creates an object that matches neither literal. The order of its members would have to be
	// guessed from the entire line.
	r.markUnknownUnless(!r.Merges || numObjectLiterals <= 1)
}

func isVariable(name string) bool { return strings.HasPrefix(name, "$") && name != metaFuncName }

// checkOperator records whether the operator of q may merge objects. If it is an assignment, the result becomes unknown.
func (r *readAnalyzer) checkOperator(q *gojq.Query) {
	isScalarLiteral := func(q *gojq.Query) bool {
		return bareTerm(q, gojq.TermTypeNumber) != nil || bareTerm(q, gojq.TermTypeString) != nil
	}
	switch q.Op {
	case gojq.OpAdd, gojq.OpMul:
		r.Merges = r.Merges || !isScalarLiteral(q.Left) && !isScalarLiteral(q.Right)
	case gojq.OpPipe, gojq.OpComma, gojq.OpSub, gojq.OpDiv, gojq.OpMod, gojq.OpAnd, gojq.OpOr, gojq.OpAlt,
		gojq.OpEq, gojq.OpNe, gojq.OpGt, gojq.OpLt, gojq.OpGe, gojq.OpLe:
	default:
		r.markUnknownUnless(q.Term != nil) // q is either a single term without an operator, or an assignment.
	}
}

// visitOperands visits expressions whose outputs may be used in any way, so none of them may output the line
// itself. It skips nil expressions.
func (r *readAnalyzer) visitOperands(queries ...*gojq.Query) {
	for _, q := range queries {
		r.markUnknownUnless(q == nil || !r.visitQuery(q))
	}
}

func (r *readAnalyzer) visitQuery(q *gojq.Query) (isLine bool) {
	switch {
	case q.Term != nil:
		isLine = r.visitTerm(q.Term)
		for _, s := range q.Term.SuffixList {
			r.markUnknownUnless(!isLine || !s.Iter) // .[] on the line reads all of its fields.
			if s.Index != nil {
				r.visitIndex(s.Index, isLine)
				isLine = false
			}
		}
		return isLine
	case q.Op != gojq.OpPipe:
		r.visitOperands(q.Left, q.Right)
		return false
	case len(q.Patterns) > 0: // In "LEFT as $x | RIGHT", both sides get the line.
		r.visitOperands(q.Left)
		return r.visitQuery(q.Right)
	}
	// If the left side of a pipe outputs something other than the line, the right side never sees the line.
	return r.visitQuery(q.Left) && r.visitQuery(q.Right)
}

func (r *readAnalyzer) visitTerm(t *gojq.Term) (isLine bool) {
	switch t.Type {
	case gojq.TermTypeNull, gojq.TermTypeTrue, gojq.TermTypeFalse, gojq.TermTypeNumber:
	case gojq.TermTypeIdentity:
		return true
	case gojq.TermTypeQuery:
		return r.visitQuery(t.Query)
	case gojq.TermTypeIndex:
		r.visitIndex(t.Index, true)
	case gojq.TermTypeArray:
		r.visitOperands(t.Array.Query)
	case gojq.TermTypeString:
		r.visitOperands(t.Str.Queries...)
	case gojq.TermTypeUnary:
		r.visitOperands(&gojq.Query{Term: t.Unary.Term})
	case gojq.TermTypeTry:
		r.visitOperands(t.Try.Body)
	case gojq.TermTypeObject:
		for _, kv := range t.Object.KeyVals {
			if name, _ := constantKey(kv); kv.Val == nil && !isVariable(kv.Key) { // {a} is short for {a: .a}.
				r.addField(name)
			}
			r.visitOperands(kv.Val)
		}
	case gojq.TermTypeIf:
		r.markUnknownUnless(t.If.Else != nil) // Without an else, the expression may output the line.
		r.visitOperands(t.If.Cond, t.If.Then, t.If.Else)
		for _, branch := range t.If.Elif {
			r.visitOperands(branch.Cond, branch.Then)
		}
	case gojq.TermTypeFunc:
		isLine = t.Func.Name == "select"
		ignoresInput := t.Func.Name == "empty" || t.Func.Name == "now" || isVariable(t.Func.Name)
		r.markUnknownUnless(isLine || ignoresInput) // Any other function may read the entire line.
		r.visitOperands(t.Func.Args...)
	default:
		r.markUnknownUnless(false)
	}
	return isLine
}

// visitIndex visits an index, which applies to the line if ofLine is set, and to another value otherwise.
func (r *readAnalyzer) visitIndex(x *gojq.Index, ofLine bool) {
	if ofLine {
		name, isConstant := constantName(x)
		r.markUnknownUnless(isConstant)
		r.addField(name)
	}
	r.visitOperands(x.Start, x.End)
	if x.Str != nil {
		r.visitOperands(x.Str.Queries...)
	}
}

func (r *readAnalyzer) addField(name string) {
	if !slices.Contains(r.Fields, name) {
		r.Fields = append(r.Fields, name)
	}
}

// A Projection copies selected members out of a line, without decoding them. It does not scan the line itself. A Machine,
// which runs a Program's filters, scans each line that is loaded into it, and records the byte range of every member that
// the Program needs. The Projection uses those ranges.
type Projection []projectedMember

type projectedMember struct {
	key       []byte // the name as a JSON string, followed by a colon
	spanIndex int    // the index into scanner.spans, which holds the byte range of the member's value
}

// Project adds the named top-level members to those that p needs, and returns their Projection. Call it before any Machine
// is created for p.
func (p *Program) Project(names []string) (projection Projection) {
	for _, name := range names {
		key, _ := json.Marshal(name) // Marshaling a string cannot fail.
		// childPath adds the member to p's tree of needed paths, whose nodes are numbered by index.
		projection = append(projection, projectedMember{append(key, ':'), p.childPath(&p.rootPath, name).index})
	}
	return projection
}

// Append appends to dst a JSON object with the selected members of the line that is loaded into m. Members that the line
// lacks are left out. The line must be an object.
func (p Projection) Append(dst []byte, m *Machine) []byte {
	dst = append(dst, '{')
	start := len(dst)
	for _, member := range p {
		s := m.scanner.spans[member.spanIndex]
		if s.end == 0 { // The line lacks the member.
			continue
		}
		if len(dst) > start {
			dst = append(dst, ',')
		}
		dst = append(append(dst, member.key...), m.scanner.line[s.start:s.end]...)
	}
	return append(dst, '}')
}

package jq

// This file finds the top-level fields that filters depend on. Whatever it does not know counts as reading the whole line.

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/itchyny/gojq"
)

// Reads says what filters need of a line that is an object.
type Reads struct {
	// Known says that outputs and errors depend on Fields alone. Without it, the rest means nothing.
	Known  bool
	Fields []string
	// Passes says that the output is the line itself, at most once.
	Passes bool
	// Merges says that objects among Fields may be merged. The order of the result's members then depends on the whole line.
	Merges bool
}

// objectlessBuiltins read only their input and their arguments, and make no objects. codec.order sorts the members of a new object by
// the names in the whole line, unless the object is a literal.
const objectlessBuiltins = `select empty error not length utf8bytelength type tostring tonumber tojson values nulls numbers strings
	ascii_downcase ascii_upcase startswith endswith ltrimstr rtrimstr trim ltrim rtrim contains inside index rindex split splits join
	test sub gsub scan explode implode floor ceil round sqrt pow log log2 log10 exp fabs abs has keys IN any all map first last limit
	range min max min_by max_by sort sort_by unique unique_by group_by reverse flatten
	fromdate todate fromdateiso8601 todateiso8601 strftime strptime mktime gmtime now _each_ _each_or_none_`

// Reads returns what the filters of p need of a line.
func (p *Program) Reads() Reads {
	r := readFinder{Reads{Known: true}}
	for _, f := range p.filters {
		q, err := gojq.Parse(f.text) // The compiler has rewritten its own tree.
		if err != nil {
			return Reads{}
		}
		r.checkParts(q)
		if r.query(q) {
			r.Passes = true
			r.need(f.compiled != nil && f.compiled.one != nil)
		}
	}
	return r.Reads
}

// A readFinder follows the line through a filter. Its methods take an expression whose input is the line. Those with a result report
// whether the output is the line too.
type readFinder struct{ Reads }

// need gives up unless a condition holds.
func (r *readFinder) need(holds bool) { r.Known = r.Known && holds }

// checkParts looks for what may depend on the whole line, wherever in a filter it stands.
func (r *readFinder) checkParts(q *gojq.Query) {
	builtins := strings.Fields(objectlessBuiltins)
	literals := 0
	walk(q, func(node any) {
		switch node := node.(type) {
		case *gojq.FuncDef, *gojq.PatternObject:
			r.need(false)
		case *gojq.Func:
			r.need(isVariable(node.Name) || slices.Contains(builtins, node.Name))
		case *gojq.Object:
			literals++
			var names []string
			for _, kv := range node.KeyVals {
				name, constant := constantKey(kv)
				r.need(constant && kv.Key != metaName && !slices.Contains(names, name))
				names = append(names, name)
			}
		case *gojq.Query:
			r.checkOperator(node)
		}
	})
	r.need(!r.Merges || literals <= 1)
}

func isVariable(name string) bool { return strings.HasPrefix(name, "$") && name != metaName }

func (r *readFinder) checkOperator(q *gojq.Query) {
	scalar := func(q *gojq.Query) bool {
		return bare(q, gojq.TermTypeNumber) != nil || bare(q, gojq.TermTypeString) != nil
	}
	switch q.Op {
	case gojq.OpAdd, gojq.OpMul:
		r.Merges = r.Merges || !scalar(q.Left) && !scalar(q.Right)
	case gojq.OpPipe, gojq.OpComma, gojq.OpSub, gojq.OpDiv, gojq.OpMod, gojq.OpAnd, gojq.OpOr, gojq.OpAlt,
		gojq.OpEq, gojq.OpNe, gojq.OpGt, gojq.OpLt, gojq.OpGe, gojq.OpLe:
	default:
		r.need(q.Term != nil)
	}
}

// values follows expressions, which may be nil, whose outputs are used in any way.
func (r *readFinder) values(queries ...*gojq.Query) {
	for _, q := range queries {
		r.need(q == nil || !r.query(q))
	}
}

func (r *readFinder) query(q *gojq.Query) (isLine bool) {
	switch {
	case q.Term != nil:
		isLine = r.term(q.Term)
		for _, s := range q.Term.SuffixList {
			r.need(!isLine || !s.Iter)
			if s.Index != nil {
				r.index(s.Index, isLine)
				isLine = false
			}
		}
		return isLine
	case q.Op != gojq.OpPipe:
		r.values(q.Left, q.Right)
		return false
	case len(q.Patterns) > 0:
		r.values(q.Left)
		return r.query(q.Right)
	}
	return r.query(q.Left) && r.query(q.Right) // Any other output of the left side keeps the line from the right side.
}

func (r *readFinder) term(t *gojq.Term) (isLine bool) {
	switch t.Type {
	case gojq.TermTypeNull, gojq.TermTypeTrue, gojq.TermTypeFalse, gojq.TermTypeNumber:
	case gojq.TermTypeIdentity:
		return true
	case gojq.TermTypeQuery:
		return r.query(t.Query)
	case gojq.TermTypeIndex:
		r.index(t.Index, true)
	case gojq.TermTypeArray:
		r.values(t.Array.Query)
	case gojq.TermTypeString:
		r.values(t.Str.Queries...)
	case gojq.TermTypeUnary:
		r.values(&gojq.Query{Term: t.Unary.Term})
	case gojq.TermTypeTry:
		r.values(t.Try.Body)
	case gojq.TermTypeObject:
		for _, kv := range t.Object.KeyVals {
			if name, _ := constantKey(kv); kv.Val == nil && !isVariable(kv.Key) {
				r.read(name)
			}
			r.values(kv.Val)
		}
	case gojq.TermTypeIf:
		r.need(t.If.Else != nil)
		r.values(t.If.Cond, t.If.Then, t.If.Else)
		for _, branch := range t.If.Elif {
			r.values(branch.Cond, branch.Then)
		}
	case gojq.TermTypeFunc:
		isLine = t.Func.Name == "select"
		r.need(isLine || t.Func.Name == "empty" || isVariable(t.Func.Name))
		r.values(t.Func.Args...)
	default:
		r.need(false)
	}
	return isLine
}

// index follows an index of the line or of another value.
func (r *readFinder) index(x *gojq.Index, ofLine bool) {
	if ofLine {
		name, constant := constantName(x)
		r.need(constant)
		r.read(name)
	}
	r.values(x.Start, x.End)
	if x.Str != nil {
		r.values(x.Str.Queries...)
	}
}

func (r *readFinder) read(name string) {
	if !slices.Contains(r.Fields, name) {
		r.Fields = append(r.Fields, name)
	}
}

// A Projection copies some members of a line from where the scanner has found them.
type Projection []projected

type projected struct {
	key   []byte // in JSON, with its colon
	place int
}

// Project has the scanner find the named members. Call it before Machine.
func (p *Program) Project(names []string) (all Projection) {
	for _, name := range names {
		key, _ := json.Marshal(name) // A string cannot fail.
		all = append(all, projected{append(key, ':'), p.below(&p.root, name).index})
	}
	return all
}

// Append appends an object with those of the members that the loaded line has. The line must be an object.
func (p Projection) Append(dst []byte, m *Machine) []byte {
	dst = append(dst, '{')
	start := len(dst)
	for _, member := range p {
		s := m.scanner.spans[member.place]
		if s.end == 0 {
			continue
		}
		if len(dst) > start {
			dst = append(dst, ',')
		}
		dst = append(append(dst, member.key...), m.scanner.line[s.start:s.end]...)
	}
	return append(dst, '}')
}

package main

import (
	"fmt"
	"go/types"
	"iter"
	"maps"
	"slices"
	"strings"
)

// change is a difference that can break a program.
type change struct {
	what   string // as the exceptions list it
	detail string
}

// comparison pairs each named type of a release with its successor, and compares everything else by structure.
// A type's successor is what its public name stands for today. For a type without such a name, it is the first one found in its place.
type comparison struct {
	successors map[*types.Named]*types.Named
	paired     []*types.Named // the keys of successors, in the order in which they were found
	changes    []change
}

func compare(old, now api) []change {
	c := comparison{successors: map[*types.Named]*types.Named{}}
	names := slices.Sorted(maps.Keys(old))
	for _, name := range names {
		_, named := types.Unalias(old[name].Type()).(*types.Named)
		if named && kindOf(old[name]) == "type" && kindOf(now[name]) == "type" {
			c.same(old[name].Type(), now[name].Type())
		}
	}
	for _, name := range names {
		c.object(name, old[name], now[name])
	}
	for i := 0; i < len(c.paired); i++ { // Members may lead to more types.
		c.members(c.paired[i], c.successors[c.paired[i]])
	}
	slices.SortStableFunc(c.changes, func(a, b change) int { return strings.Compare(a.what, b.what) })
	return slices.CompactFunc(c.changes, func(a, b change) bool { return a.what == b.what })
}

func (c *comparison) report(name, what string) {
	c.changes = append(c.changes, change{what: name + ": " + what})
}

func (c *comparison) changed(name, what string, old, now fmt.Stringer) {
	c.changes = append(c.changes, change{name + ": " + what, fmt.Sprintf("\n\twas %s\n\tis  %s", old, now)})
}

func kindOf(o types.Object) string {
	switch o.(type) {
	case *types.TypeName:
		return "type"
	case *types.Const:
		return "const"
	case *types.Func:
		return "func"
	case *types.Var:
		return "var"
	}
	return ""
}

// forwards reports whether a function has become a variable, which programs can use in all the same ways.
func forwards(old, now types.Object) bool {
	f, ok := old.(*types.Func)
	return ok && f.Signature().Recv() == nil && kindOf(now) == "var"
}

// object compares a declaration, a field or a method. now is nil if it is gone.
func (c *comparison) object(name string, old, now types.Object) {
	switch {
	case now == nil:
		c.report(name, "removed")
	case kindOf(old) != kindOf(now) && !forwards(old, now) || !c.same(old.Type(), now.Type()):
		c.changed(name, "changed", old, now)
	case kindOf(old) == "const":
		if was, is := old.(*types.Const).Val(), now.(*types.Const).Val(); was.ExactString() != is.ExactString() {
			c.changed(name, "another value", was, is)
		}
	}
}

// members compares a named type with its successor.
func (c *comparison) members(old, now *types.Named) {
	name := old.Obj().Pkg().Path() + "." + old.Obj().Name()
	if types.Comparable(old) && !types.Comparable(now) {
		c.report(name, "no longer comparable")
	}
	c.methods(name, old, now)
	c.methods(name, types.NewPointer(old), types.NewPointer(now))
	var same bool
	switch was := old.Underlying().(type) {
	case *types.Struct:
		_, same = now.Underlying().(*types.Struct)
		c.fields(name, old, now)
	case *types.Interface:
		// Users may implement an interface, unless it has an unexported method. So only such a one may grow.
		sealed := slices.ContainsFunc(slices.Collect(was.Methods()), func(m *types.Func) bool { return !m.Exported() })
		same = sealed && types.IsInterface(now) || c.same(was, now.Underlying())
	default:
		same = c.same(was, now.Underlying())
	}
	if !same || !c.sameConstraints(old.TypeParams(), now.TypeParams()) {
		c.changed(name, "changed", old.Obj(), now.Obj())
	}
}

func (c *comparison) methods(name string, old, now types.Type) {
	for m := range types.NewMethodSet(old).Methods() {
		if was := m.Obj(); was.Exported() {
			is, _, _ := types.LookupFieldOrMethod(now, false, nil, was.Name())
			c.object(name+"."+was.Name(), was, is)
		}
	}
}

func (c *comparison) fields(name string, old, now types.Type) {
	for _, field := range fieldNames(old, map[*types.Struct]bool{}) {
		was, wasAt, _ := types.LookupFieldOrMethod(old, true, nil, field)
		if was == nil {
			continue // Two embedded structs have it, so nobody could select it.
		}
		is, isAt, _ := types.LookupFieldOrMethod(now, true, nil, field)
		c.object(name+"."+field, was, is)
		if len(wasAt) == 1 && len(isAt) > 1 {
			c.report(name+"."+field, "promoted, so no literal can set it")
		}
	}
}

// fieldNames returns the exported fields of a struct, and those of the structs that it embeds.
func fieldNames(t types.Type, seen map[*types.Struct]bool) (names []string) {
	if p, ok := t.Underlying().(*types.Pointer); ok {
		t = p.Elem()
	}
	s, ok := t.Underlying().(*types.Struct)
	if !ok || seen[s] {
		return nil
	}
	seen[s] = true
	for f := range s.Fields() {
		if f.Exported() {
			names = append(names, f.Name())
		}
		if f.Embedded() {
			names = append(names, fieldNames(f.Type(), seen)...)
		}
	}
	return names
}

// same is types.Identical, except that a named type of the module equals its successor.
func (c *comparison) same(old, now types.Type) bool {
	now = types.Unalias(now)
	switch a := types.Unalias(old).(type) {
	case *types.Named:
		b, ok := now.(*types.Named)
		return ok && c.successor(a.Origin(), b.Origin()) == b.Origin() && pairwise(a.TypeArgs().Types(), b.TypeArgs().Types(), c.same)
	case *types.Pointer:
		b, ok := now.(*types.Pointer)
		return ok && c.same(a.Elem(), b.Elem())
	case *types.Slice:
		b, ok := now.(*types.Slice)
		return ok && c.same(a.Elem(), b.Elem())
	case *types.Array:
		b, ok := now.(*types.Array)
		return ok && a.Len() == b.Len() && c.same(a.Elem(), b.Elem())
	case *types.Chan:
		b, ok := now.(*types.Chan)
		return ok && a.Dir() == b.Dir() && c.same(a.Elem(), b.Elem())
	case *types.Map:
		b, ok := now.(*types.Map)
		return ok && c.same(a.Key(), b.Key()) && c.same(a.Elem(), b.Elem())
	case *types.TypeParam:
		b, ok := now.(*types.TypeParam)
		return ok && a.Index() == b.Index()
	case *types.Signature:
		b, ok := now.(*types.Signature)
		return ok && a.Variadic() == b.Variadic() && c.sameConstraints(a.TypeParams(), b.TypeParams()) &&
			c.same(a.Params(), b.Params()) && c.same(a.Results(), b.Results())
	case *types.Tuple:
		b, ok := now.(*types.Tuple)
		return ok && pairwise(a.Variables(), b.Variables(), func(x, y *types.Var) bool { return c.same(x.Type(), y.Type()) })
	case *types.Struct:
		b, ok := now.(*types.Struct)
		return ok && pairwise(a.Fields(), b.Fields(), func(x, y *types.Var) bool { return c.sameMember(x, y) })
	case *types.Interface:
		b, ok := now.(*types.Interface)
		return ok && pairwise(a.Methods(), b.Methods(), func(x, y *types.Func) bool { return c.sameMember(x, y) }) &&
			(a.IsMethodSet() && b.IsMethodSet() || pairwise(a.EmbeddedTypes(), b.EmbeddedTypes(), c.same))
	}
	return types.Identical(old, now)
}

func (c *comparison) sameMember(old, now types.Object) bool {
	return old.Name() == now.Name() && c.same(old.Type(), now.Type())
}

func (c *comparison) sameConstraints(old, now *types.TypeParamList) bool {
	return pairwise(old.TypeParams(), now.TypeParams(), func(x, y *types.TypeParam) bool { return c.same(x.Constraint(), y.Constraint()) })
}

// successor returns the type that has taken the place of old. If none has yet, candidate does.
func (c *comparison) successor(old, candidate *types.Named) *types.Named {
	if pkg := old.Obj().Pkg(); pkg == nil || !inModule(pkg.Path()) {
		return old
	}
	if c.successors[old] == nil {
		c.successors[old] = candidate
		c.paired = append(c.paired, old)
	}
	return c.successors[old]
}

func pairwise[T any](a, b iter.Seq[T], same func(T, T) bool) bool {
	return slices.EqualFunc(slices.Collect(a), slices.Collect(b), same)
}

package main

import (
	"fmt"
	"go/types"
	"iter"
	"maps"
	"slices"
	"strings"
)

// breakingChange is a difference from a released API that can break a program written against that release.
type breakingChange struct {
	summary string // "name: problem", as in the file that lists the accepted changes
	detail  string // the old and the current declaration, if they help
}

// apiComparer compares the API of a release with the current one. Types may move to other packages and change their
// names, as long as an alias preserves the released name, so named types cannot be matched by name.
//
// Instead, the comparer pairs each named type of the release with a counterpart in the current code, and compares
// everything else by structure. If a public package exports the type under some name, its counterpart is whatever that
// name refers to today. Other types, such as those of internal packages, are reachable only through a field or a
// signature. Their counterpart is the first type that is found in the same position, for example in the same field.
type apiComparer struct {
	counterparts map[*types.Named]*types.Named // from the released type to the current one
	pairedTypes  []*types.Named                // the keys of counterparts, in order of discovery
	changes      []breakingChange
}

// findBreakingChanges returns the changes from old to cur that can break a program, sorted and without duplicates.
func findBreakingChanges(old, cur exportedAPI) []breakingChange {
	c := apiComparer{counterparts: map[*types.Named]*types.Named{}}
	names := slices.Sorted(maps.Keys(old))
	// First pair the types that public packages export, so that those pairs take precedence. sameType is called here only
	// because it records the pair.
	for _, name := range names {
		_, named := types.Unalias(old[name].Type()).(*types.Named)
		if named && kindOf(old[name]) == "type" && kindOf(cur[name]) == "type" {
			c.sameType(old[name].Type(), cur[name].Type())
		}
	}
	for _, name := range names {
		c.compareObject(name, old[name], cur[name])
	}
	for i := 0; i < len(c.pairedTypes); i++ { // Comparing members may append further types.
		c.compareMembers(c.pairedTypes[i], c.counterparts[c.pairedTypes[i]])
	}
	slices.SortStableFunc(c.changes, func(a, b breakingChange) int { return strings.Compare(a.summary, b.summary) })
	return slices.CompactFunc(c.changes, func(a, b breakingChange) bool { return a.summary == b.summary })
}

func (c *apiComparer) report(name, problem string) {
	c.changes = append(c.changes, breakingChange{summary: name + ": " + problem})
}

func (c *apiComparer) reportChanged(name, problem string, old, cur fmt.Stringer) {
	c.changes = append(c.changes, breakingChange{name + ": " + problem, fmt.Sprintf("\n\twas %s\n\tis  %s", old, cur)})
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

// funcBecameVar reports whether a function has become a variable. That is compatible, because programs can use the
// variable in all the same ways.
func funcBecameVar(old, cur types.Object) bool {
	f, ok := old.(*types.Func)
	return ok && f.Signature().Recv() == nil && kindOf(cur) == "var"
}

// compareObject compares a declaration, a field or a method. cur is nil if it has been removed.
func (c *apiComparer) compareObject(name string, old, cur types.Object) {
	switch {
	case cur == nil:
		c.report(name, "removed")
	case kindOf(old) != kindOf(cur) && !funcBecameVar(old, cur) || !c.sameType(old.Type(), cur.Type()):
		c.reportChanged(name, "changed", old, cur)
	case kindOf(old) == "const":
		if oldValue, curValue := old.(*types.Const).Val(), cur.(*types.Const).Val(); oldValue.ExactString() != curValue.ExactString() {
			c.reportChanged(name, "another value", oldValue, curValue)
		}
	}
}

// compareMembers compares the methods, fields and underlying type of a named type with those of its counterpart.
func (c *apiComparer) compareMembers(old, cur *types.Named) {
	name := old.Obj().Pkg().Path() + "." + old.Obj().Name()
	if types.Comparable(old) && !types.Comparable(cur) {
		c.report(name, "no longer comparable")
	}
	c.compareMethods(name, old, cur)
	c.compareMethods(name, types.NewPointer(old), types.NewPointer(cur))
	var compatible bool
	switch oldUnderlying := old.Underlying().(type) {
	case *types.Struct:
		_, compatible = cur.Underlying().(*types.Struct)
		c.compareFields(name, old, cur)
	case *types.Interface:
		// Users may implement an interface unless it has an unexported method, so only such a sealed one may gain methods.
		sealed := slices.ContainsFunc(slices.Collect(oldUnderlying.Methods()), func(m *types.Func) bool { return !m.Exported() })
		compatible = sealed && types.IsInterface(cur) || c.sameType(oldUnderlying, cur.Underlying())
	default:
		compatible = c.sameType(oldUnderlying, cur.Underlying())
	}
	if !compatible || !c.sameConstraints(old.TypeParams(), cur.TypeParams()) {
		c.reportChanged(name, "changed", old.Obj(), cur.Obj())
	}
}

func (c *apiComparer) compareMethods(name string, old, cur types.Type) {
	for m := range types.NewMethodSet(old).Methods() {
		if oldMethod := m.Obj(); oldMethod.Exported() {
			// Look only in the method set of cur itself (addressable is false). The caller checks the pointer type separately.
			curMethod, _, _ := types.LookupFieldOrMethod(cur, false, nil, oldMethod.Name())
			c.compareObject(name+"."+oldMethod.Name(), oldMethod, curMethod)
		}
	}
}

func (c *apiComparer) compareFields(name string, old, cur types.Type) {
	for _, field := range exportedFieldNames(old, map[*types.Struct]bool{}) {
		oldField, oldIndex, _ := types.LookupFieldOrMethod(old, true, nil, field)
		if oldField == nil {
			continue // The name is ambiguous between two embedded structs, so no program could use it.
		}
		curField, curIndex, _ := types.LookupFieldOrMethod(cur, true, nil, field)
		c.compareObject(name+"."+field, oldField, curField)
		// An index path longer than 1 means that the field is reached through an embedded struct.
		if len(oldIndex) == 1 && len(curIndex) > 1 {
			c.report(name+"."+field, "promoted, so no literal can set it")
		}
	}
}

// exportedFieldNames returns the exported fields of a struct, including those of the structs that it embeds.
func exportedFieldNames(t types.Type, seen map[*types.Struct]bool) (names []string) {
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
			names = append(names, exportedFieldNames(f.Type(), seen)...)
		}
	}
	return names
}

// sameType is like types.Identical, except that a named type of this module equals its counterpart. As a side effect,
// it pairs named types that have no counterpart yet.
func (c *apiComparer) sameType(old, cur types.Type) bool {
	cur = types.Unalias(cur)
	switch a := types.Unalias(old).(type) {
	case *types.Named:
		b, ok := cur.(*types.Named)
		return ok && c.counterpartOf(a.Origin(), b.Origin()) == b.Origin() && equalPairwise(a.TypeArgs().Types(), b.TypeArgs().Types(), c.sameType)
	case *types.Pointer:
		b, ok := cur.(*types.Pointer)
		return ok && c.sameType(a.Elem(), b.Elem())
	case *types.Slice:
		b, ok := cur.(*types.Slice)
		return ok && c.sameType(a.Elem(), b.Elem())
	case *types.Array:
		b, ok := cur.(*types.Array)
		return ok && a.Len() == b.Len() && c.sameType(a.Elem(), b.Elem())
	case *types.Chan:
		b, ok := cur.(*types.Chan)
		return ok && a.Dir() == b.Dir() && c.sameType(a.Elem(), b.Elem())
	case *types.Map:
		b, ok := cur.(*types.Map)
		return ok && c.sameType(a.Key(), b.Key()) && c.sameType(a.Elem(), b.Elem())
	case *types.TypeParam:
		b, ok := cur.(*types.TypeParam)
		return ok && a.Index() == b.Index()
	case *types.Signature:
		b, ok := cur.(*types.Signature)
		return ok && a.Variadic() == b.Variadic() && c.sameConstraints(a.TypeParams(), b.TypeParams()) &&
			c.sameType(a.Params(), b.Params()) && c.sameType(a.Results(), b.Results())
	case *types.Tuple:
		b, ok := cur.(*types.Tuple)
		return ok && equalPairwise(a.Variables(), b.Variables(), func(x, y *types.Var) bool { return c.sameType(x.Type(), y.Type()) })
	case *types.Struct:
		b, ok := cur.(*types.Struct)
		return ok && equalPairwise(a.Fields(), b.Fields(), func(x, y *types.Var) bool { return c.sameMember(x, y) })
	case *types.Interface:
		b, ok := cur.(*types.Interface)
		return ok && equalPairwise(a.Methods(), b.Methods(), func(x, y *types.Func) bool { return c.sameMember(x, y) }) &&
			(a.IsMethodSet() && b.IsMethodSet() || equalPairwise(a.EmbeddedTypes(), b.EmbeddedTypes(), c.sameType))
	}
	return types.Identical(old, cur)
}

func (c *apiComparer) sameMember(old, cur types.Object) bool {
	return old.Name() == cur.Name() && c.sameType(old.Type(), cur.Type())
}

func (c *apiComparer) sameConstraints(old, cur *types.TypeParamList) bool {
	return equalPairwise(old.TypeParams(), cur.TypeParams(), func(x, y *types.TypeParam) bool { return c.sameType(x.Constraint(), y.Constraint()) })
}

// counterpartOf returns the current type that corresponds to old. If there is none yet, candidate becomes the
// counterpart. A type from outside the module is its own counterpart.
func (c *apiComparer) counterpartOf(old, candidate *types.Named) *types.Named {
	if pkg := old.Obj().Pkg(); pkg == nil || !inModule(pkg.Path()) {
		return old
	}
	if c.counterparts[old] == nil {
		c.counterparts[old] = candidate
		c.pairedTypes = append(c.pairedTypes, old)
	}
	return c.counterparts[old]
}

func equalPairwise[T any](a, b iter.Seq[T], same func(T, T) bool) bool {
	return slices.EqualFunc(slices.Collect(a), slices.Collect(b), same)
}

package stream

import (
	"cmp"
	"go/ast"
	"go/build"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"weir/internal/tier"
)

// DESIGN.md lists the order in which locks may be acquired. This test checks it by static analysis: it finds
// which locks are acquired while which others are held, in a function or in any function that it calls.
func TestLockOrder(t *testing.T) {
	tier.Slow(t)
	allowed := make(map[string]bool)
	for _, line := range regexp.MustCompile("(?m)^\\| `.*").FindAllString(designSections(t, "Lock order", "Acks and IDs"), -1) {
		row := regexp.MustCompile(`\w+`).FindAllString(line, -1)
		for _, inner := range row[1:] {
			allowed[row[0]+".mu → "+inner+".mu"] = true
		}
	}
	r := analyzeLocks(t)
	for order, where := range r.orders {
		if !allowed[order] {
			t.Errorf("%s: %s is not in the lock order of DESIGN.md", where, order)
		}
	}
	if len(r.orders) < 5 {
		t.Errorf("only %d orders were found: %v", len(r.orders), slices.Sorted(maps.Keys(r.orders)))
	}
}

// acquisition is a lock that a function acquires, along with those locks of its caller that it has released before.
type acquisition struct{ lock, released string }

// lockAnalyzer finds which locks are acquired while others are held.
type lockAnalyzer struct {
	info      *types.Info
	fset      *token.FileSet
	external  types.Importer
	packages  map[string]*types.Package // by import path
	functions map[*types.Func]*ast.FuncDecl
	byName    map[string][]*types.Func // for resolving calls of interface methods
	acquired  map[*types.Func]map[acquisition]bool
	orders    map[string]string // maps "a.mu → b.mu" to a source position with that order
}

func analyzeLocks(t *testing.T) *lockAnalyzer {
	r := &lockAnalyzer{
		fset: token.NewFileSet(), functions: make(map[*types.Func]*ast.FuncDecl), byName: make(map[string][]*types.Func),
		acquired: make(map[*types.Func]map[acquisition]bool), orders: make(map[string]string),
		info: &types.Info{Selections: make(map[*ast.SelectorExpr]*types.Selection), Defs: make(map[*ast.Ident]types.Object),
			Uses: make(map[*ast.Ident]types.Object), Types: make(map[ast.Expr]types.TypeAndValue)},
	}
	goroot, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		t.Fatal(err)
	}
	build.Default.GOROOT = strings.TrimSpace(string(goroot)) // the importer needs it, and -trimpath omits it from the binary
	r.external, r.packages = importer.ForCompiler(r.fset, "source", nil), make(map[string]*types.Package)
	if _, err := r.Import(streamPackage + "/receive"); err != nil { // Package receive imports the rest of the data path.
		t.Fatal(err)
	}
	// The result for recursive functions depends on where the analysis enters them, so fix the order.
	for _, fn := range slices.SortedFunc(maps.Keys(r.functions), func(a, b *types.Func) int { return cmp.Compare(a.Pos(), b.Pos()) }) {
		r.analyzeFunc(fn)
	}
	return r
}

const streamPackage = "weir/stream"

// Import type-checks a package. If that is this package or one below it, its functions become part of the analysis.
func (r *lockAnalyzer) Import(path string) (*types.Package, error) {
	dir, isOurs := strings.CutPrefix(path, streamPackage)
	if !isOurs {
		return r.external.Import(path)
	}
	if pkg := r.packages[path]; pkg != nil {
		return pkg, nil
	}
	sources, err := build.ImportDir("."+dir, 0)
	if err != nil {
		return nil, err
	}
	var files []*ast.File
	for _, name := range sources.GoFiles {
		f, err := parser.ParseFile(r.fset, filepath.Join(sources.Dir, name), nil, 0)
		if err != nil {
			return nil, err
		}
		files = append(files, f)
	}
	config := types.Config{Importer: r}
	if r.packages[path], err = config.Check(path, r.fset, files, r.info); err != nil {
		return nil, err
	}
	for _, f := range files {
		for _, d := range f.Decls {
			if d, ok := d.(*ast.FuncDecl); ok {
				fn := r.info.Defs[d.Name].(*types.Func)
				r.functions[fn] = d
				r.byName[fn.Name()] = append(r.byName[fn.Name()], fn)
			}
		}
	}
	return r.packages[path], nil
}

// analyzeFunc returns the locks that a function acquires, and records the lock orders within it.
func (r *lockAnalyzer) analyzeFunc(fn *types.Func) map[acquisition]bool {
	if all, ok := r.acquired[fn]; ok {
		return all
	}
	all := make(map[acquisition]bool)
	r.acquired[fn] = all // set before the walk, so that recursion terminates
	if d := r.functions[fn]; d != nil && d.Body != nil {
		r.walk(d.Body, &lockState{all: all})
	}
	return all
}

// lockState is the locks that a function holds at some point, and those of its caller that it has released.
type lockState struct {
	locks, released []string
	all             map[acquisition]bool
}

// walk visits statements in order. An unlock in a block that ends in a return or a branch does not affect the code
// after that block.
func (r *lockAnalyzer) walk(n ast.Node, h *lockState) {
	ast.Inspect(n, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.BlockStmt:
			inner := lockState{slices.Clone(h.locks), slices.Clone(h.released), h.all}
			for _, s := range n.List {
				r.walk(s, &inner)
			}
			if len(n.List) == 0 || !exitsBlock(n.List[len(n.List)-1]) {
				h.locks, h.released = inner.locks, inner.released
			}
			return false
		case *ast.GoStmt:
			return false
		case *ast.DeferStmt:
			return r.lockOf(n.Call) == "" // a deferred unlock happens only at the end
		case *ast.CallExpr:
			if name := nameOf(n.Fun); name == "Go" || name == "AfterFunc" {
				return false // runs in another goroutine
			}
			r.visitCall(n, h)
		}
		return true
	})
}

func (r *lockAnalyzer) visitCall(c *ast.CallExpr, h *lockState) {
	if lock := r.lockOf(c); lock != "" {
		at := slices.Index(h.locks, lock)
		switch {
		case nameOf(c.Fun) == "Lock":
			r.recordOrder(acquisition{lock, strings.Join(h.released, " ")}, h, c)
			h.locks = append(h.locks, lock)
		case at >= 0:
			h.locks = slices.Delete(h.locks, at, at+1)
		default:
			h.released = append(h.released, lock)
		}
		return
	}
	var callees []*types.Func
	switch f := c.Fun.(type) {
	case *ast.Ident:
		if fn, ok := r.info.Uses[f].(*types.Func); ok {
			callees = append(callees, fn)
		}
	case *ast.SelectorExpr:
		fn, _ := r.info.Uses[f.Sel].(*types.Func)
		ours := fn != nil && fn.Pkg() != nil && r.packages[fn.Pkg().Path()] != nil
		if s := r.info.Selections[f]; ours && s != nil && types.IsInterface(s.Recv()) {
			callees = r.implementations(fn)
		} else if fn != nil {
			callees = append(callees, fn)
		}
	}
	for _, fn := range callees {
		for x := range r.analyzeFunc(fn.Origin()) {
			r.recordOrder(acquisition{x.lock, strings.TrimSpace(x.released + " " + strings.Join(h.released, " "))}, h, c)
		}
	}
}

// implementations returns the methods that a call of an interface's method may reach.
func (r *lockAnalyzer) implementations(method *types.Func) []*types.Func {
	return slices.DeleteFunc(slices.Clone(r.byName[method.Name()]), func(fn *types.Func) bool {
		return !types.Identical(fn.Type(), method.Type()) // Identical ignores the receivers.
	})
}

// recordOrder records that a lock is acquired while the locks in h are held.
func (r *lockAnalyzer) recordOrder(x acquisition, h *lockState, at ast.Node) {
	h.all[x] = true
	for _, outer := range h.locks {
		if !slices.Contains(strings.Fields(x.released), outer) {
			r.orders[outer+" → "+x.lock] = r.fset.Position(at.Pos()).String()
		}
	}
}

// lockOf returns the lock in a call of x.mu.Lock or x.mu.Unlock, in the form Type.mu. It returns "" for any other call.
func (r *lockAnalyzer) lockOf(c *ast.CallExpr) string {
	f, ok := c.Fun.(*ast.SelectorExpr)
	if !ok || f.Sel.Name != "Lock" && f.Sel.Name != "Unlock" {
		return ""
	}
	mu, ok := f.X.(*ast.SelectorExpr)
	if !ok {
		return ""
	}
	owner := r.info.Types[mu.X].Type
	if p, ok := owner.(*types.Pointer); ok {
		owner = p.Elem()
	}
	name := owner.(*types.Named).Obj().Name()
	// The parts of an inlet point to its mutex, which is the only admission.Mutex.
	if strings.HasSuffix(r.info.Types[mu].Type.String(), "admission.Mutex") {
		return "Inlet.mu"
	}
	// The two owners of acks embed their Receiver or Source.
	sameLock := map[string]string{"linkOwner": "Receiver", "sourceOwner": "Source"}
	return cmp.Or(sameLock[name], name) + "." + mu.Sel.Name
}

func nameOf(f ast.Expr) string {
	if f, ok := f.(*ast.SelectorExpr); ok {
		return f.Sel.Name
	}
	return ""
}

func exitsBlock(s ast.Stmt) bool {
	switch s.(type) {
	case *ast.ReturnStmt, *ast.BranchStmt:
		return true
	}
	return false
}

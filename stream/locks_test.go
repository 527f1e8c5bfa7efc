package stream

import (
	"fmt"
	"go/ast"
	"go/build"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"weir/internal/tier"
)

// The package comment lists the locks in the order in which they may be taken. This test reads the code: which lock is
// taken while which others are held, in a function or in one that it calls.
func TestLockOrder(t *testing.T) {
	tier.Slow(t)
	text, err := os.ReadFile("doc.go")
	if err != nil {
		t.Fatal(err)
	}
	allowed, listed := make(map[string]bool), make(map[string]bool)
	for _, line := range regexp.MustCompile(`(?m)^//\t.*\.mu.*$`).FindAllString(string(text), -1) {
		row := regexp.MustCompile(`\w+\.mu`).FindAllString(line, -1)
		for i, lock := range row {
			listed[lock] = true
			for _, inner := range row[i+1:] {
				allowed[lock+" → "+inner] = true
			}
		}
	}
	r := readLocks(t)
	for lock := range r.locks {
		if !listed[lock] {
			t.Errorf("the package comment does not list %s", lock)
		}
	}
	for order, where := range r.orders {
		if !allowed[order] {
			t.Errorf("%s: %s is not in the order of the package comment", where, order)
		}
	}
	if len(r.orders) < 5 {
		t.Errorf("only %d orders were found: %v", len(r.orders), slices.Sorted(maps.Keys(r.orders)))
	}
}

// taken is a lock that a function takes, and those that it gave up before though its caller has them.
type taken struct{ lock, without string }

// lockReader finds which locks are taken under which.
type lockReader struct {
	info      *types.Info
	fset      *token.FileSet
	functions map[*types.Func]*ast.FuncDecl
	byName    map[string][]*types.Func // methods, for calls of an interface
	takes     map[*types.Func]map[taken]bool
	locks     map[string]bool
	orders    map[string]string // "a.mu → b.mu" to a place where that is so
}

func readLocks(t *testing.T) *lockReader {
	r := &lockReader{
		fset: token.NewFileSet(), functions: make(map[*types.Func]*ast.FuncDecl), byName: make(map[string][]*types.Func),
		takes: make(map[*types.Func]map[taken]bool), locks: make(map[string]bool), orders: make(map[string]string),
		info: &types.Info{Selections: make(map[*ast.SelectorExpr]*types.Selection), Defs: make(map[*ast.Ident]types.Object),
			Uses: make(map[*ast.Ident]types.Object), Types: make(map[ast.Expr]types.TypeAndValue)},
	}
	names, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	var files []*ast.File
	for _, name := range names {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		f, err := parser.ParseFile(r.fset, name, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, f)
	}
	goroot, err := exec.Command("go", "env", "GOROOT").Output()
	if err != nil {
		t.Fatal(err)
	}
	build.Default.GOROOT = strings.TrimSpace(string(goroot)) // The importer needs it, and -trimpath leaves it out of the binary.
	config := types.Config{Importer: importer.ForCompiler(r.fset, "source", nil)}
	if _, err := config.Check("weir/stream", r.fset, files, r.info); err != nil {
		t.Fatal(err)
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
	for fn := range r.functions {
		r.read(fn)
	}
	return r
}

// read returns what a function takes, and notes the orders in it.
func (r *lockReader) read(fn *types.Func) map[taken]bool {
	if all, ok := r.takes[fn]; ok {
		return all
	}
	all := make(map[taken]bool)
	r.takes[fn] = all // a function that calls itself takes nothing else
	if d := r.functions[fn]; d != nil && d.Body != nil {
		r.block(d.Body, &held{all: all})
	}
	return all
}

// held is which locks a function has at one place, and which of its caller's it gave up.
type held struct {
	locks, without []string
	all            map[taken]bool
}

// block follows statements in their order. What a branch that leaves the function unlocks stays locked behind it.
func (r *lockReader) block(n ast.Node, h *held) {
	ast.Inspect(n, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.BlockStmt:
			inner := held{slices.Clone(h.locks), slices.Clone(h.without), h.all}
			for _, s := range n.List {
				r.block(s, &inner)
			}
			if len(n.List) == 0 || !leaves(n.List[len(n.List)-1]) {
				h.locks, h.without = inner.locks, inner.without
			}
			return false
		case *ast.GoStmt:
			return false
		case *ast.DeferStmt:
			return r.lockOf(n.Call) == "" // an unlock at the end
		case *ast.CallExpr:
			if name := nameOf(n.Fun); name == "Go" || name == "AfterFunc" {
				return false // another goroutine
			}
			r.call(n, h)
		}
		return true
	})
}

func (r *lockReader) call(c *ast.CallExpr, h *held) {
	if lock := r.lockOf(c); lock != "" {
		at := slices.Index(h.locks, lock)
		switch {
		case nameOf(c.Fun) == "Lock":
			r.locks[lock] = true
			r.note(taken{lock, strings.Join(h.without, " ")}, h, c)
			h.locks = append(h.locks, lock)
		case at >= 0:
			h.locks = slices.Delete(h.locks, at, at+1)
		default:
			h.without = append(h.without, lock)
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
		ours := fn != nil && fn.Pkg() != nil && fn.Pkg().Path() == "weir/stream"
		if s := r.info.Selections[f]; ours && s != nil && types.IsInterface(s.Recv()) {
			callees = r.byName[fn.Name()]
		} else if fn != nil {
			callees = append(callees, fn)
		}
	}
	for _, fn := range callees {
		for x := range r.read(fn) {
			r.note(taken{x.lock, strings.TrimSpace(x.without + " " + strings.Join(h.without, " "))}, h, c)
		}
	}
}

// note keeps that a lock is taken where others are held.
func (r *lockReader) note(x taken, h *held, at ast.Node) {
	h.all[x] = true
	for _, outer := range h.locks {
		if !slices.Contains(strings.Fields(x.without), outer) {
			r.orders[outer+" → "+x.lock] = r.fset.Position(at.Pos()).String()
		}
	}
}

// lockOf names the lock of a call of x.mu.Lock or x.mu.Unlock, as Type.mu.
func (r *lockReader) lockOf(c *ast.CallExpr) string {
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
	return fmt.Sprintf("%s.%s", owner.(*types.Named).Obj().Name(), mu.Sel.Name)
}

func nameOf(f ast.Expr) string {
	if f, ok := f.(*ast.SelectorExpr); ok {
		return f.Sel.Name
	}
	return ""
}

func leaves(s ast.Stmt) bool {
	switch s.(type) {
	case *ast.ReturnStmt, *ast.BranchStmt:
		return true
	}
	return false
}

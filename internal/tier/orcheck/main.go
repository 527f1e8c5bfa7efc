// Command orcheck finds uses of cmp.Or that read as "stop at the first error". Go evaluates all arguments, so
// cmp.Or(write(), commit()) commits after a failed write.
//
// The rule: in a cmp.Or of errors, only the first argument may contain a call that returns an error. The functions in
// errorAccessors are exempt, and so are tests. Return early instead. If both calls must run, as with Close, give the
// second result a name on a line of its own.
//
// Usage:
//
//	go run ./internal/tier/orcheck [DIRECTORY...]
//
// orcheck checks the packages in and below each directory, by default the current one. It reads the types of their
// imports from the build cache, so it is quick once they are compiled.
package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
)

// errorAccessors are the functions that only construct, wrap or look up an error, by their types.Func.FullName.
var errorAccessors = []string{
	"cmp.Or", "errors.New", "errors.Join", "fmt.Errorf", "context.Cause", "(context.Context).Err",
	"weir/internal/failure/exitcode.Errorf", "weir/internal/failure/exitcode.Wrap",
}

var errorInterface = types.Universe.Lookup("error").Type().Underlying().(*types.Interface)

func main() {
	dirs, failed := os.Args[1:], false
	if len(dirs) == 0 {
		dirs = []string{"."}
	}
	for _, dir := range dirs {
		findings, err := checkTree(dir)
		if err != nil {
			findings = []string{fmt.Sprintf("cannot check %s: %v", dir, err)}
		}
		for _, finding := range findings {
			fmt.Fprintln(os.Stderr, finding)
			failed = true
		}
	}
	if failed {
		os.Exit(1)
	}
}

// listedPackage is a package as `go list -json` prints it.
type listedPackage struct {
	ImportPath, Dir string
	Export          string // the file with the compiled package's types
	GoFiles         []string
	DepOnly         bool
}

// checkTree returns a message for each violation in the packages in and below dir.
func checkTree(dir string) (findings []string, err error) {
	list := exec.Command("go", "list", "-C", dir, "-deps", "-export", "-json=ImportPath,Dir,Export,GoFiles,DepOnly", "./...")
	list.Stderr = os.Stderr
	listing, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w", err)
	}
	fset, exports := token.NewFileSet(), make(map[string]string)
	imports := importer.ForCompiler(fset, "gc", func(path string) (io.ReadCloser, error) { return os.Open(exports[path]) })
	for packages := json.NewDecoder(bytes.NewReader(listing)); packages.More(); {
		var p listedPackage
		if err := packages.Decode(&p); err != nil {
			return nil, fmt.Errorf("read the output of go list: %w", err)
		}
		exports[p.ImportPath] = p.Export // go list prints a package after its imports.
		if p.DepOnly {
			continue
		}
		found, err := checkPackage(fset, imports, p)
		if err != nil {
			return nil, err
		}
		findings = append(findings, found...)
	}
	return findings, nil
}

func checkPackage(fset *token.FileSet, imports types.Importer, p listedPackage) (findings []string, err error) {
	var files []*ast.File
	var ors []*ast.CallExpr
	for _, name := range p.GoFiles {
		file, err := parser.ParseFile(fset, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		files = append(files, file)
		for _, decl := range file.Decls {
			found := findOrsWithLaterCalls(decl)
			ors = append(ors, found...)
			if function, ok := decl.(*ast.FuncDecl); ok && len(found) == 0 {
				function.Body = nil // Most of the type checker's time would go into such bodies.
			}
		}
	}
	if len(ors) == 0 {
		return nil, nil
	}
	info := &types.Info{Types: make(map[ast.Expr]types.TypeAndValue), Uses: make(map[*ast.Ident]types.Object)}
	// The package compiles, so the errors are about the removed bodies. A type that is missing is reported below.
	_, _ = (&types.Config{Importer: imports, Error: func(error) {}}).Check(p.ImportPath, fset, files, info)
	for _, or := range ors {
		if info.TypeOf(or) == nil {
			return nil, fmt.Errorf("%s: the type of cmp.Or is unknown", fset.Position(or.Pos()))
		}
		if !returnsError(info, or) {
			continue
		}
		for _, call := range laterCalls(or) {
			if returnsError(info, call) && !slices.Contains(errorAccessors, calleeName(info, call)) {
				findings = append(findings, fmt.Sprintf("%s: cmp.Or calls %s even after an error: return early, or name its result first",
					fset.Position(call.Pos()), types.ExprString(call.Fun)))
				break
			}
		}
	}
	return findings, nil
}

// findOrsWithLaterCalls returns each cmp.Or in root that has a call after its first argument.
func findOrsWithLaterCalls(root ast.Node) (ors []*ast.CallExpr) {
	for n := range ast.Preorder(root) {
		if call, ok := n.(*ast.CallExpr); ok && types.ExprString(call.Fun) == "cmp.Or" && len(laterCalls(call)) > 0 {
			ors = append(ors, call)
		}
	}
	return ors
}

// laterCalls returns the calls, at any depth, in all arguments of or but the first.
func laterCalls(or *ast.CallExpr) (calls []*ast.CallExpr) {
	for _, argument := range or.Args[1:] {
		for n := range ast.Preorder(argument) {
			if call, ok := n.(*ast.CallExpr); ok {
				calls = append(calls, call)
			}
		}
	}
	return calls
}

// returnsError reports whether call is no conversion, and has one result, which is an error.
func returnsError(info *types.Info, call *ast.CallExpr) bool {
	return !info.Types[call.Fun].IsType() && types.Implements(info.TypeOf(call), errorInterface)
}

// calleeName returns the full name of the function or method that call names, or "" if it calls a value.
func calleeName(info *types.Info, call *ast.CallExpr) string {
	name, _ := call.Fun.(*ast.Ident)
	if selector, ok := call.Fun.(*ast.SelectorExpr); ok {
		name = selector.Sel
	}
	if function, ok := info.Uses[name].(*types.Func); ok {
		return function.FullName()
	}
	return ""
}

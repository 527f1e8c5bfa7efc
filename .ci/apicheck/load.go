package main

import (
	"errors"
	"fmt"
	"go/ast"
	"go/build"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"
)

const modulePath = "weir"

func inModule(importPath string) bool { return strings.HasPrefix(importPath+"/", modulePath+"/") }

// exportedAPI maps qualified names, such as weir/node.Config, to the exported declarations of the public packages.
type exportedAPI map[string]types.Object

// sourceTree is the parsed source of one version of the module. It type-checks its packages on demand.
type sourceTree struct {
	fset             *token.FileSet
	files            map[string][]*ast.File    // by import path
	packages         map[string]*types.Package // by import path; nil while the package is being checked
	externalImporter types.Importer            // for packages from outside the module
	errs             []error                   // type errors
}

// loadAPIs type-checks the current sources and those of the releases. It returns the current API, and that of each
// release.
//
// All versions are checked against the dependencies of the current sources, so types from outside the module are identical
// in all of them. A release may import a dependency that has since been removed, so type errors in releases are ignored.
// If such an error makes a type in a release's API invalid, that type is reported as changed.
func loadAPIs(current fs.FS, releases ...fs.FS) (exportedAPI, []exportedAPI, error) {
	fset := token.NewFileSet()
	imports := map[string]bool{}
	var trees []*sourceTree
	for _, files := range append([]fs.FS{current}, releases...) {
		t := &sourceTree{fset: fset, files: map[string][]*ast.File{}, packages: map[string]*types.Package{}}
		if err := t.parseFiles(files, imports); err != nil {
			return nil, nil, err
		}
		trees = append(trees, t)
	}
	externalImporter, err := newExportDataImporter(fset, slices.Sorted(maps.Keys(imports)))
	if err != nil {
		return nil, nil, err
	}
	var apis []exportedAPI
	for _, t := range trees {
		t.externalImporter = externalImporter
		apis = append(apis, t.collectAPI())
	}
	return apis[0], apis[1:], errors.Join(trees[0].errs...)
}

// newExportDataImporter returns an importer that reads the compiled export data of the given packages from the build
// cache.
func newExportDataImporter(fset *token.FileSet, imports []string) (types.Importer, error) {
	exportFiles := map[string]string{}
	if len(imports) > 0 {
		out, err := commandOutput("go", append([]string{"list", "-e", "-export", "-f", "{{.ImportPath}} {{.Export}}"}, imports...)...)
		if err != nil {
			return nil, err
		}
		for line := range strings.SplitSeq(string(out), "\n") {
			name, file, _ := strings.Cut(line, " ")
			exportFiles[name] = file
		}
	}
	return importer.ForCompiler(fset, "gc", func(name string) (io.ReadCloser, error) { return os.Open(exportFiles[name]) }), nil
}

// parseFiles parses the module's library packages, skipping tests, commands and nested modules. It adds their imports
// from outside the module to imports.
func (t *sourceTree) parseFiles(files fs.FS, imports map[string]bool) error {
	buildContext := build.Default
	buildContext.CgoEnabled = false // Releases are built without cgo.
	buildContext.OpenFile = func(name string) (io.ReadCloser, error) { return files.Open(name) }
	return fs.WalkDir(files, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		if d.IsDir() {
			if _, err := fs.Stat(files, name+"/go.mod"); err == nil || d.Name() == "testdata" || d.Name()[0] == '.' {
				return fs.SkipDir
			}
			return nil
		}
		if path.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go") {
			return nil
		}
		if ok, err := buildContext.MatchFile(path.Split(name)); !ok {
			return err
		}
		text, err := fs.ReadFile(files, name)
		if err != nil {
			return err
		}
		file, err := parser.ParseFile(t.fset, name, text, parser.SkipObjectResolution)
		if err != nil || file.Name.Name == "main" {
			return err
		}
		for _, spec := range file.Imports {
			if imported := strings.Trim(spec.Path.Value, `"`); !inModule(imported) {
				imports[imported] = true
			}
		}
		pkg := path.Join(modulePath, path.Dir(name))
		t.files[pkg] = append(t.files[pkg], file)
		return nil
	})
}

// collectAPI returns the exported declarations of all packages that are not internal.
func (t *sourceTree) collectAPI() exportedAPI {
	all := exportedAPI{}
	for pkg := range t.files {
		if strings.Contains(pkg+"/", "/internal/") {
			continue
		}
		scope := t.typeCheck(pkg).Scope()
		for _, name := range scope.Names() {
			if token.IsExported(name) {
				all[pkg+"."+name] = scope.Lookup(name)
			}
		}
	}
	return all
}

// Import implements types.Importer.
func (t *sourceTree) Import(name string) (*types.Package, error) {
	if !inModule(name) {
		return t.externalImporter.Import(name)
	}
	if pkg := t.typeCheck(name); pkg != nil {
		return pkg, nil
	}
	return nil, fmt.Errorf("%s is in an import cycle", name)
}

// typeCheck type-checks a package on first use, and caches the result. It returns nil if the check of that package is
// still in progress, which means an import cycle.
func (t *sourceTree) typeCheck(name string) *types.Package {
	if _, started := t.packages[name]; !started {
		t.packages[name] = nil
		cfg := types.Config{Importer: t, IgnoreFuncBodies: true, Error: func(err error) { t.errs = append(t.errs, err) }}
		t.packages[name], _ = cfg.Check(name, t.fset, t.files[name], nil) // cfg.Error has collected all errors.
	}
	return t.packages[name]
}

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

const module = "weir"

func inModule(importPath string) bool { return strings.HasPrefix(importPath+"/", module+"/") }

// api is the exported declarations of the public packages, by names such as weir/node.Config.
type api map[string]types.Object

// tree is one version of the module.
type tree struct {
	set      *token.FileSet
	files    map[string][]*ast.File // by import path
	packages map[string]*types.Package
	outside  types.Importer
	errs     []error
}

// load returns the APIs of the current sources and of releases. All share today's dependencies, whose types are therefore identical.
// A release may import one that is gone, so its type errors are ignored: a type that they leave invalid counts as changed.
func load(current fs.FS, releases ...fs.FS) (api, []api, error) {
	set := token.NewFileSet()
	imports := map[string]bool{}
	var trees []*tree
	for _, files := range append([]fs.FS{current}, releases...) {
		t := &tree{set: set, files: map[string][]*ast.File{}, packages: map[string]*types.Package{}}
		if err := t.parse(files, imports); err != nil {
			return nil, nil, err
		}
		trees = append(trees, t)
	}
	outside, err := compiled(set, slices.Sorted(maps.Keys(imports)))
	if err != nil {
		return nil, nil, err
	}
	var apis []api
	for _, t := range trees {
		t.outside = outside
		apis = append(apis, t.api())
	}
	return apis[0], apis[1:], errors.Join(trees[0].errs...)
}

// compiled returns an importer that reads these packages from the build cache.
func compiled(set *token.FileSet, imports []string) (types.Importer, error) {
	files := map[string]string{}
	if len(imports) > 0 {
		out, err := output("go", append([]string{"list", "-e", "-export", "-f", "{{.ImportPath}} {{.Export}}"}, imports...)...)
		if err != nil {
			return nil, err
		}
		for line := range strings.SplitSeq(string(out), "\n") {
			name, file, _ := strings.Cut(line, " ")
			files[name] = file
		}
	}
	return importer.ForCompiler(set, "gc", func(name string) (io.ReadCloser, error) { return os.Open(files[name]) }), nil
}

// parse reads the module's libraries, and adds what they import from outside it to imports.
func (t *tree) parse(files fs.FS, imports map[string]bool) error {
	platform := build.Default
	platform.CgoEnabled = false // Releases are built without it.
	platform.OpenFile = func(name string) (io.ReadCloser, error) { return files.Open(name) }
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
		if ok, err := platform.MatchFile(path.Split(name)); !ok {
			return err
		}
		text, err := fs.ReadFile(files, name)
		if err != nil {
			return err
		}
		file, err := parser.ParseFile(t.set, name, text, parser.SkipObjectResolution)
		if err != nil || file.Name.Name == "main" {
			return err
		}
		for _, spec := range file.Imports {
			if imported := strings.Trim(spec.Path.Value, `"`); !inModule(imported) {
				imports[imported] = true
			}
		}
		pkg := path.Join(module, path.Dir(name))
		t.files[pkg] = append(t.files[pkg], file)
		return nil
	})
}

func (t *tree) api() api {
	all := api{}
	for pkg := range t.files {
		if strings.Contains(pkg+"/", "/internal/") {
			continue
		}
		scope := t.check(pkg).Scope()
		for _, name := range scope.Names() {
			if token.IsExported(name) {
				all[pkg+"."+name] = scope.Lookup(name)
			}
		}
	}
	return all
}

// Import implements types.Importer.
func (t *tree) Import(name string) (*types.Package, error) {
	if !inModule(name) {
		return t.outside.Import(name)
	}
	if pkg := t.check(name); pkg != nil {
		return pkg, nil
	}
	return nil, fmt.Errorf("%s is in an import cycle", name)
}

// check type-checks a package once. It returns nil while that is under way.
func (t *tree) check(name string) *types.Package {
	if _, begun := t.packages[name]; !begun {
		t.packages[name] = nil
		cfg := types.Config{Importer: t, IgnoreFuncBodies: true, Error: func(err error) { t.errs = append(t.errs, err) }}
		t.packages[name], _ = cfg.Check(name, t.set, t.files[name], nil) // Error has got them all.
	}
	return t.packages[name]
}

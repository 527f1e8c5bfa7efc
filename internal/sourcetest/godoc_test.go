package sourcetest

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"weir/internal/tier"
)

// notForUsers must be in the comment of each public package that docs/reference/go-library.md does not list.
const notForUsers = "Programs that use weir do not need this package."

// TestGodoc checks that "go doc" tells users which packages they can ignore, and that it names the fields which an
// alias of an internal type would otherwise hide.
func TestGodoc(t *testing.T) {
	tier.In(t, tier.Default, tier.Gate)
	tier.Slow(t)
	root := filepath.Join("..", "..")
	library, err := os.ReadFile(filepath.Join(root, "docs", "reference", "go-library.md"))
	if err != nil {
		t.Fatal(err)
	}
	forUsers := strings.Join(regexp.MustCompile("(?m)^\\| `weir[^|]*").FindAllString(string(library), -1), "")
	packages := map[string][]*ast.File{}
	for _, f := range readModuleSources(t) {
		if f.isTest {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(root, f.path), nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		name := path.Join("weir", f.pkg)
		packages[name] = append(packages[name], file)
	}
	for name, files := range packages {
		if isInternal(name) || files[0].Name.Name == "main" {
			continue
		}
		comment := ""
		for _, file := range files {
			comment += file.Doc.Text()
			checkAliases(t, file, packages)
		}
		listed := strings.Contains(forUsers, "`"+name+"`")
		if listed == strings.Contains(strings.Join(strings.Fields(comment), " "), notForUsers) {
			t.Errorf("%s must either be in the table of library.md, or say %q in its package comment", name, notForUsers)
		}
	}
}

func isInternal(importPath string) bool {
	return slices.Contains(strings.Split(importPath, "/"), "internal")
}

// checkAliases checks that the comment of each exported alias of an internal struct names all its exported fields.
func checkAliases(t *testing.T, file *ast.File, packages map[string][]*ast.File) {
	internal := map[string][]*ast.File{}
	for _, imp := range file.Imports {
		importPath := strings.Trim(imp.Path.Value, `"`)
		name := path.Base(importPath)
		if imp.Name != nil {
			name = imp.Name.Name
		}
		if isInternal(importPath) {
			internal[name] = packages[importPath]
		}
	}
	forEachType(file, func(alias *ast.TypeSpec, comment string) {
		target, ok := alias.Type.(*ast.SelectorExpr)
		if !ok || !alias.Assign.IsValid() || !alias.Name.IsExported() {
			return
		}
		words := regexp.MustCompile(`\w+`).FindAllString(comment, -1)
		for _, field := range exportedFields(internal[target.X.(*ast.Ident).Name], target.Sel.Name) {
			if !slices.Contains(words, field) {
				t.Errorf("the comment of %s.%s does not name its field %s", file.Name, alias.Name, field)
			}
		}
	})
}

// exportedFields returns the names of the exported fields of the named struct.
func exportedFields(files []*ast.File, name string) (names []string) {
	for _, file := range files {
		forEachType(file, func(spec *ast.TypeSpec, _ string) {
			s, ok := spec.Type.(*ast.StructType)
			if !ok || spec.Name.Name != name {
				return
			}
			for _, field := range s.Fields.List {
				for _, id := range field.Names {
					if id.IsExported() {
						names = append(names, id.Name)
					}
				}
			}
		})
	}
	return names
}

// forEachType calls f with each type that file declares, and with all the comments on that type.
func forEachType(file *ast.File, f func(spec *ast.TypeSpec, comment string)) {
	for _, d := range file.Decls {
		if decl, ok := d.(*ast.GenDecl); ok && decl.Tok == token.TYPE {
			for _, s := range decl.Specs {
				spec := s.(*ast.TypeSpec)
				f(spec, decl.Doc.Text()+spec.Doc.Text()+spec.Comment.Text())
			}
		}
	}
}

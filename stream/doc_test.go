package stream

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// designSections returns the part of DESIGN.md from one heading up to another.
func designSections(t *testing.T, first, next string) string {
	text, err := os.ReadFile("DESIGN.md")
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(text), "## "+first)
	sections, _, ok := strings.Cut(rest, "## "+next)
	if !ok {
		t.Fatalf("DESIGN.md has no section %q before %q", first, next)
	}
	return sections
}

// DESIGN.md traces the path of a record. Every Type.method and every file that it mentions there must exist.
func TestDesignNamesExist(t *testing.T) {
	text := designSections(t, "The path of a record", "Lock order")
	files, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	below, _ := filepath.Glob("*/*.go")
	internal, _ := filepath.Glob("internal/*/*.go")
	declared := make(map[string]bool)
	fset := token.NewFileSet()
	for _, file := range slices.Concat(files, below, internal) {
		if strings.HasSuffix(file, "_test.go") {
			continue
		}
		declared[filepath.Base(file)] = true
		f, err := parser.ParseFile(fset, file, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(f, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.FuncDecl:
				if n.Recv != nil {
					recv := n.Recv.List[0].Type
					if star, ok := recv.(*ast.StarExpr); ok {
						recv = star.X
					}
					declared[types.ExprString(recv)+"."+n.Name.Name] = true
				}
			case *ast.TypeSpec:
				if it, ok := n.Type.(*ast.InterfaceType); ok {
					for _, m := range it.Methods.List {
						for _, name := range m.Names { // an embedded interface has no names
							declared[n.Name.Name+"."+name.Name] = true
						}
					}
				}
			}
			return true
		})
	}
	named := regexp.MustCompile(`\b[A-Za-z_]+\.[A-Za-z]+\b`).FindAllString(text, -1)
	found := 0
	for _, name := range named {
		found++
		if !declared[name] {
			t.Errorf("DESIGN.md names %s, which is not there", name)
		}
	}
	if found < 15 {
		t.Errorf("DESIGN.md names %d methods; the path of a record has more", found)
	}
}

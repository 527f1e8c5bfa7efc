package tier_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The table in library.md lists only names that exist, and all names of the packages that exist only for users.
func TestPromisedNamesExist(t *testing.T) {
	const root = "../.."
	onlyForUsers := []string{"", "/mapreduce", "/node/tap", "/node/sink", "/node/worker", "/node/job", "/node/whole", "/node/spec"}
	page, err := os.ReadFile(root + "/docs/reference/go-library.md")
	if err != nil {
		t.Fatal(err)
	}
	promised := make(map[string][]string)
	for _, row := range regexp.MustCompile("(?m)^\\| `weir([^`]*)` \\|.*\\| (.*) \\|$").FindAllStringSubmatch(string(page), -1) {
		promised[row[1]] = strings.Fields(strings.ReplaceAll(row[2], "`", ""))
	}
	for dir, names := range promised {
		exported := exportedNames(t, root+dir)
		for _, name := range names {
			if !slices.Contains(exported, name) {
				t.Errorf("library.md promises %s, which weir%s does not export", name, dir)
			}
		}
	}
	for _, dir := range onlyForUsers {
		for _, name := range exportedNames(t, root+dir) {
			if !slices.Contains(promised[dir], name) {
				t.Errorf("weir%s exports %s, which library.md does not list", dir, name)
			}
		}
	}
}

// exportedNames returns the exported functions, types, constants and variables of the package in dir.
func exportedNames(t *testing.T, dir string) (names []string) {
	paths, _ := filepath.Glob(dir + "/*.go") // The pattern is valid.
	for _, path := range slices.DeleteFunc(paths, func(path string) bool { return strings.HasSuffix(path, "_test.go") }) {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(file, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.File, *ast.GenDecl:
				return true
			case *ast.FuncDecl:
				if n.Recv == nil {
					names = append(names, n.Name.Name)
				}
			case *ast.TypeSpec:
				names = append(names, n.Name.Name)
			case *ast.ValueSpec:
				for _, id := range n.Names {
					names = append(names, id.Name)
				}
			}
			return false
		})
	}
	return slices.DeleteFunc(names, func(name string) bool { return !token.IsExported(name) })
}

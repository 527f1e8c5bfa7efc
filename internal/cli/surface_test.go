package cli

import (
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// surface is what users' programs may depend on, a line for each thing.
type surface map[string]bool

func (s surface) add(words ...string) { s[strings.Join(words, " ")] = true }

// TestSurface holds the verbs, flags, file keys, JSON fields, routes and exported names against testdata/surface.txt.
// -update adds what is new to that list, and never removes a line. .ci/api compares the Go API in depth.
func TestSurface(t *testing.T) {
	now := surface{}
	now.addVerb(newRoot())
	for _, f := range sources(t) {
		if !f.test && !strings.HasPrefix(f.room, "examples/") {
			now.addFile(t, f)
		}
	}
	path := filepath.Join("testdata", "surface.txt")
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	listed := surface{}
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		if listed.add(line); !now[line] {
			t.Errorf("%q is gone, and users' programs may depend on it: deprecate and forward it", line)
		}
	}
	for line := range now {
		if !listed[line] && !*update {
			t.Errorf("%q is new: go test ./internal/cli -run TestSurface -update", line)
		}
		listed.add(line)
	}
	if *update {
		if err := os.WriteFile(path, []byte(strings.Join(slices.Sorted(maps.Keys(listed)), "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

func (s surface) addVerb(cmd *cobra.Command) {
	s.add("verb", cmd.CommandPath())
	for _, alias := range cmd.Aliases {
		s.add("verb", cmd.Parent().CommandPath(), alias)
	}
	addFlag := func(f *pflag.Flag) {
		s.add("flag", cmd.CommandPath(), "--"+f.Name)
		if f.Shorthand != "" {
			s.add("flag", cmd.CommandPath(), "-"+f.Shorthand)
		}
	}
	cmd.LocalFlags().VisitAll(addFlag)
	cmd.InheritedFlags().VisitAll(addFlag)
	for _, sub := range cmd.Commands() {
		s.addVerb(sub)
	}
}

// addFile reads the rest from a source file. Keys and fields are listed with the declaration that holds them.
func (s surface) addFile(t *testing.T, f source) {
	file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(root, f.path), nil, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	declared := func(name *ast.Ident, n ast.Node, topLevel bool) {
		if topLevel && name.IsExported() && !strings.Contains(f.room, "internal") {
			s.add("go", f.room, name.Name)
		}
		ast.Inspect(n, func(n ast.Node) bool { s.addNode(f.room, name.Name, n); return true })
	}
	for _, d := range file.Decls {
		switch d := d.(type) {
		case *ast.FuncDecl:
			declared(d.Name, d, d.Recv == nil)
		case *ast.GenDecl:
			for _, spec := range d.Specs {
				switch spec := spec.(type) {
				case *ast.TypeSpec:
					declared(spec.Name, spec, true)
				case *ast.ValueSpec:
					for _, name := range spec.Names {
						declared(name, spec, true)
					}
				}
			}
		}
	}
}

var (
	routePattern = regexp.MustCompile(`^(GET|POST|PUT|PATCH|DELETE) /[^%? ]*$`)
	// routeClients ask routes and serve none.
	routeClients = []string{"Get", "AtEnd"}
)

func (s surface) addNode(room, holder string, n ast.Node) {
	switch n := n.(type) {
	case *ast.Field:
		tags := reflect.StructTag(literal(n.Tag))
		for _, kind := range []string{"json", "query", "header"} {
			if name, _, _ := strings.Cut(tags.Get(kind), ","); name != "" && name != "-" {
				s.add(kind, holder, name)
			}
		}
	case *ast.CompositeLit:
		if kind, ok := n.Type.(*ast.Ident); ok && kind.Name == "keys" && room == "node/spec" {
			for _, pair := range n.Elts {
				s.add("key", holder, literal(pair.(*ast.KeyValueExpr).Key))
			}
		}
	case *ast.BasicLit:
		if route := literal(n); routePattern.MatchString(route) && room != "internal/cli" && !slices.Contains(routeClients, holder) {
			s.add("route", route)
		}
	}
}

// literal is the text of a string literal, and empty for anything else.
func literal(n ast.Node) string {
	lit, _ := n.(*ast.BasicLit)
	if lit == nil {
		return ""
	}
	text, _ := strconv.Unquote(lit.Value)
	return text
}

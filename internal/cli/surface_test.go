package cli

import (
	"encoding/json"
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

	"weir/internal/tier"
	"weir/node/spec"
)

// A publicSurface is the set of everything that users' programs may depend on, with one line of text for each item.
type publicSurface map[string]bool

func (s publicSurface) add(words ...string) { s[strings.Join(words, " ")] = true }

// TestSurface guards backward compatibility. It compares the subcommands, flags, pipeline file keys, JSON fields,
// routes and exported names with testdata/surface.txt. -update adds new items to that list, but never removes any.
// .ci/api compares the Go API in more depth.
func TestSurface(t *testing.T) {
	tier.Slow(t)
	current := publicSurface{}
	current.addCommand(newTestRootCommand())
	current.addKeys(t, nil, spec.Schema())
	for _, f := range readModuleSources(t) {
		if !f.isTest && !strings.HasPrefix(f.pkg, "examples/") {
			current.addFile(t, f)
		}
	}
	path := filepath.Join("testdata", "surface.txt")
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	listed := publicSurface{}
	for line := range strings.Lines(string(text)) {
		listed.add(strings.TrimSpace(line))
	}
	listed.followRenames(current)
	for line := range listed {
		if !current[line] {
			t.Errorf("%q is gone, and users' programs may depend on it: deprecate and forward it", line)
		}
	}
	for line := range current {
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

// followRenames updates the list when a declaration with tagged fields has been renamed, since users never see its
// name. A declaration counts as renamed if all the fields that it has lost are new in one other declaration.
func (s publicSurface) followRenames(current publicSurface) {
	gained := current.fieldsNotIn(s)
	for from, lost := range s.fieldsNotIn(current) {
		var matches []fieldHolder
		for to, fields := range gained {
			if to.kind == from.kind && !slices.ContainsFunc(lost, func(f string) bool { return !slices.Contains(fields, f) }) {
				matches = append(matches, to)
			}
		}
		if len(matches) == 0 {
			continue
		}
		// Several declarations may have shared a name, so a field is copied even if the old name still has it.
		for _, to := range matches {
			for _, field := range gained[to] {
				if s[from.line(field)] {
					s.add(to.line(field))
				}
			}
		}
		for _, field := range lost {
			delete(s, from.line(field))
		}
	}
}

// A fieldHolder is a declaration that has fields with a struct tag of one of fieldKinds.
type fieldHolder struct{ kind, name string }

func (h fieldHolder) line(field string) string { return h.kind + " " + h.name + " " + field }

// fieldsNotIn returns the fields that are in s but not in other.
func (s publicSurface) fieldsNotIn(other publicSurface) map[fieldHolder][]string {
	fields := map[fieldHolder][]string{}
	for line := range s {
		if words := strings.Fields(line); !other[line] && len(words) == 3 && slices.Contains(fieldKinds, words[0]) {
			h := fieldHolder{words[0], words[1]}
			fields[h] = append(fields[h], words[2])
		}
	}
	return fields
}

func TestSurfaceRenames(t *testing.T) {
	parse := func(lines string) publicSurface {
		s := publicSurface{}
		for line := range strings.SplitSeq(lines, ", ") {
			s.add(line)
		}
		return s
	}
	const before = "json a x, json a y, json b x"
	for current, same := range map[string]bool{
		"json c x, json c y, json b x":           true,
		"json c x, json c y, json a x, json b x": true,
		"json c x, json b x":                     false,
		"json c x, json c z, json b x":           false,
		"json a y, json b x":                     false,
		"query c x, query c y, json b x":         false,
	} {
		listed := parse(before)
		listed.followRenames(parse(current))
		if maps.Equal(listed, parse(current)) != same {
			t.Errorf("from %q to %q: the list becomes %v", before, current, listed)
		}
	}
}

// addKeys adds the keys of a JSON Schema as paths, such as roles.*.tap.kafka.topic. A * stands for a user-chosen name.
func (s publicSurface) addKeys(t *testing.T, path []string, text json.RawMessage) {
	if !strings.HasPrefix(string(text), "{") {
		return // The schema is absent or a boolean.
	}
	var schema struct {
		Properties, PatternProperties map[string]json.RawMessage
		AdditionalProperties, Items   json.RawMessage
		AnyOf                         []json.RawMessage
	}
	if err := json.Unmarshal(text, &schema); err != nil {
		t.Fatal(err)
	}
	for _, keys := range []map[string]json.RawMessage{schema.Properties, schema.PatternProperties} {
		for key, value := range keys {
			below := append(slices.Clone(path), key)
			s.add("key", strings.Join(below, "."))
			s.addKeys(t, below, value)
		}
	}
	s.addKeys(t, append(slices.Clone(path), "*"), schema.AdditionalProperties)
	for _, form := range append(schema.AnyOf, schema.Items) {
		s.addKeys(t, path, form)
	}
}

func (s publicSurface) addCommand(cmd *cobra.Command) {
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
		s.addCommand(sub)
	}
}

// addFile adds the exported names, tagged fields and routes of a source file. Each field is listed with the declaration
// that contains it.
func (s publicSurface) addFile(t *testing.T, f sourceFile) {
	file, err := parser.ParseFile(token.NewFileSet(), filepath.Join(repoRoot, f.path), nil, parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	declared := func(name *ast.Ident, n ast.Node, topLevel bool) {
		if topLevel && name.IsExported() && !strings.Contains(f.pkg, "internal") {
			s.add("go", f.pkg, name.Name)
		}
		ast.Inspect(n, func(n ast.Node) bool { s.addNode(f.pkg, name.Name, n); return true })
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
	// fieldKinds are the struct tags that name a field for users.
	fieldKinds   = []string{"json", "query", "header"}
	routePattern = regexp.MustCompile(`^(GET|POST|PUT|PATCH|DELETE) /[^%? ]*$`)
	// routeClients are the functions that request routes rather than serve them.
	routeClients = []string{"Get", "AtEnd"}
)

func (s publicSurface) addNode(pkg, holder string, n ast.Node) {
	switch n := n.(type) {
	case *ast.Field:
		tags := reflect.StructTag(stringLiteral(n.Tag))
		for _, kind := range fieldKinds {
			if name, _, _ := strings.Cut(tags.Get(kind), ","); name != "" && name != "-" {
				s.add(kind, holder, name)
			}
		}
	case *ast.BasicLit:
		if route := stringLiteral(n); routePattern.MatchString(route) && pkg != "internal/cli" && !slices.Contains(routeClients, holder) {
			s.add("route", route)
		}
	}
}

// stringLiteral returns the value of n if it is a string literal, and "" otherwise.
func stringLiteral(n ast.Node) string {
	lit, _ := n.(*ast.BasicLit)
	if lit == nil {
		return ""
	}
	text, _ := strconv.Unquote(lit.Value)
	return text
}

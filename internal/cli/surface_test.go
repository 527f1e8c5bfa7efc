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

// surface is what users' programs may depend on, a line for each thing.
type surface map[string]bool

func (s surface) add(words ...string) { s[strings.Join(words, " ")] = true }

// TestSurface holds the verbs, flags, file keys, JSON fields, routes and exported names against testdata/surface.txt.
// -update adds what is new to that list, and never removes anything. .ci/api compares the Go API in depth.
func TestSurface(t *testing.T) {
	tier.Slow(t)
	now := surface{}
	now.addVerb(newRoot())
	now.addKeys(t, nil, spec.Schema())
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
		listed.add(strings.TrimSpace(line))
	}
	listed.followRenames(now)
	for line := range listed {
		if !now[line] {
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

// followRenames moves fields to the new name of the declaration that holds them, which users never see.
// A holder counts as renamed if all the fields that it has lost are new in one other holder.
func (s surface) followRenames(now surface) {
	gained := now.fieldsNotIn(s)
	for from, lost := range s.fieldsNotIn(now) {
		var matches []fieldHolder
		for to, fields := range gained {
			if to.kind == from.kind && !slices.ContainsFunc(lost, func(f string) bool { return !slices.Contains(fields, f) }) {
				matches = append(matches, to)
			}
		}
		if len(matches) == 0 {
			continue
		}
		// Several holders may have had one name, so a field moves along even if the old name still has it.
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

// fieldHolder is a declaration with fields of one of the fieldKinds.
type fieldHolder struct{ kind, name string }

func (h fieldHolder) line(field string) string { return h.kind + " " + h.name + " " + field }

// fieldsNotIn returns the fields that s has and other lacks.
func (s surface) fieldsNotIn(other surface) map[fieldHolder][]string {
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
	parse := func(lines string) surface {
		s := surface{}
		for line := range strings.SplitSeq(lines, ", ") {
			s.add(line)
		}
		return s
	}
	const before = "json a x, json a y, json b x"
	for now, same := range map[string]bool{
		"json c x, json c y, json b x":           true,
		"json c x, json c y, json a x, json b x": true,
		"json c x, json b x":                     false,
		"json c x, json c z, json b x":           false,
		"json a y, json b x":                     false,
		"query c x, query c y, json b x":         false,
	} {
		listed := parse(before)
		listed.followRenames(parse(now))
		if maps.Equal(listed, parse(now)) != same {
			t.Errorf("from %q to %q: the list becomes %v", before, now, listed)
		}
	}
}

// addKeys adds the keys of a JSON Schema as paths, such as roles.*.tap.kafka.topic. A * stands for a name that the user chooses.
func (s surface) addKeys(t *testing.T, path []string, text json.RawMessage) {
	if !strings.HasPrefix(string(text), "{") {
		return // The schema is absent, or a boolean.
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

// addFile reads the rest from a source file. Fields are listed with the declaration that holds them.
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
	// fieldKinds are the struct tags that name a field for users.
	fieldKinds   = []string{"json", "query", "header"}
	routePattern = regexp.MustCompile(`^(GET|POST|PUT|PATCH|DELETE) /[^%? ]*$`)
	// routeClients ask routes and serve none.
	routeClients = []string{"Get", "AtEnd"}
)

func (s surface) addNode(room, holder string, n ast.Node) {
	switch n := n.(type) {
	case *ast.Field:
		tags := reflect.StructTag(literal(n.Tag))
		for _, kind := range fieldKinds {
			if name, _, _ := strings.Cut(tags.Get(kind), ","); name != "" && name != "-" {
				s.add(kind, holder, name)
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

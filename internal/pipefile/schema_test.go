package pipefile_test

import (
	"bytes"
	"encoding/json"
	"flag"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"go.yaml.in/yaml/v4"

	"weir/internal/pipefile"
	"weir/internal/specfile"
	"weir/internal/tier"
)

func TestPublishedSchemaIsCurrent(t *testing.T) {
	const path = "../../docs/weir.schema.json"
	if flag.Lookup("update").Value.String() == "true" {
		if err := os.WriteFile(path, pipefile.Schema(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if text, err := os.ReadFile(path); err != nil || !bytes.Equal(text, pipefile.Schema()) {
		t.Errorf("%s is not what weir schema prints (%v): run this test with -update", path, err)
	}
}

// A schemaNode is the part of a JSON Schema that these tests inspect.
type schemaNode struct {
	Description          string
	Properties           map[string]schemaNode
	AnyOf                []schemaNode
	Enum                 []string
	AdditionalProperties json.RawMessage
}

// The decoder's errors list the keys and enum values that it accepts at each location. The schema must list the same
// ones.
func TestSchemaMatchesDecoder(t *testing.T) {
	tier.Slow(t)
	const unknown = "qqqqqqqqqqqqqqqq"
	listedInError := func(template, value, before, after string) []string {
		text := strings.Replace(template, "@", value, 1)
		if strings.HasPrefix(text, "{edges") { // Edges are parsed last, so the rest of the file must be valid.
			text = "{pipeline: p, graph: a -> b, roles: {a: {tap: stdin}}, " + text[1:]
		}
		_, err := specfile.Parse("f.yaml", []byte(text), nil)
		if err == nil {
			return nil
		}
		found := regexp.MustCompile(before + "(.*)" + after).FindStringSubmatch(err.Error())
		if found == nil {
			return nil
		}
		most, last, several := strings.Cut(found[1], " or ")
		if !several {
			return []string{most}
		}
		return slices.Sorted(slices.Values(append(strings.Split(most, ", "), last)))
	}
	var walk func(s schemaNode, template string)
	walk = func(s schemaNode, template string) {
		if words := listedInError(template, unknown, " must be ", `, not "`); s.Enum != nil && !slices.Equal(words, slices.Sorted(slices.Values(s.Enum))) {
			t.Errorf("at %s the decoder has the words %v, the schema %v", template, words, s.Enum)
		}
		for _, form := range s.AnyOf {
			if form.Properties != nil {
				s = form
			}
		}
		var each schemaNode
		if json.Unmarshal(s.AdditionalProperties, &each) == nil {
			name := "a"
			if template == "{edges: @}" {
				name = "a -> b"
			}
			walk(each, strings.Replace(template, "@", "{"+name+": @}", 1))
			return
		}
		want := slices.Sorted(maps.Keys(s.Properties))
		if got := listedInError(template, "{"+unknown+": 1}", ": the valid settings are ", "$"); !slices.Equal(got, want) {
			t.Errorf("at %s the decoder has the keys %v, the schema %v", template, got, want)
		}
		for key, value := range s.Properties {
			if value.Description == "" {
				t.Errorf("%s at %s has no description", key, template)
			}
			walk(value, strings.Replace(template, "@", "{"+key+": @}", 1))
		}
	}
	var file schemaNode
	if err := json.Unmarshal(pipefile.Schema(), &file); err != nil {
		t.Fatal(err)
	}
	walk(file, "@")
}

func TestSchemaAcceptsExamples(t *testing.T) {
	doc, err := jsonschema.UnmarshalJSON(bytes.NewReader(pipefile.Schema()))
	if err != nil {
		t.Fatal(err)
	}
	compiler := jsonschema.NewCompiler()
	if err := compiler.AddResource("weir.schema.json", doc); err != nil {
		t.Fatal(err)
	}
	compiled := compiler.MustCompile("weir.schema.json")
	validate := func(text string) error {
		var file any
		if err := yaml.Load([]byte(text), &file); err != nil {
			return err
		}
		return compiled.Validate(file)
	}
	completeFile := regexp.MustCompile("(?ms)^(?:x-|pipeline: ).*?(?:^```|\\z)")
	count := 0
	for _, pattern := range []string{"examples/*/*.yaml", "docs/*.md", "docs/*/*.md", "docs/*/*/*.md", "README.md"} {
		paths, _ := filepath.Glob("../../" + pattern)
		for _, path := range paths {
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			for _, file := range completeFile.FindAllString(string(text), -1) {
				file = strings.TrimSuffix(file, "```")
				if _, err := specfile.Parse(path, []byte(file), nil); err != nil && filepath.Ext(path) == ".md" {
					continue // a fragment of a file or of a script
				}
				if count++; validate(file) != nil {
					t.Errorf("%s: %v", path, validate(file))
				}
			}
		}
	}
	if count < 20 {
		t.Errorf("only %d examples were found", count)
	}
	for _, role := range []string{"{exce: [cat]}", "{exec: cat}", "{sh: cat, mode: lines}", "{sh: cat, procs: 0}", "{sink: {sqlite: {file: a}}}"} {
		if validate("{pipeline: p, graph: a -> b, roles: {a: "+role+"}}") == nil {
			t.Errorf("the schema accepts %s", role)
		}
	}
}

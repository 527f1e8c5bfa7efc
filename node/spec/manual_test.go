package spec

import (
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"weir/internal/connector/kinds"
)

// pageOf has the kinds that share the page of their connector. Any other has a page of its own name.
var pageOf = map[string]string{
	"glob": "file", "directory": "file", "exec": "program", "sh": "program", "result": "jobs",
	"stdin": "stdio", "stdout": "stdio", "put": "stdio", "discard": "stdio",
}

// below returns the keys that a value has where it is a mapping.
func (s shown) below() map[string]shown {
	for _, form := range s.AnyOf {
		if form.Properties != nil {
			return form.Properties
		}
	}
	return s.Properties
}

// A keyRow is a row of a table of keys.
type keyRow struct{ key, of, meaning string }

// addKey adds a key, and those below it. A key that means the same to tap and sink has one row.
func addKey(rows []keyRow, key, of string, s shown) []keyRow {
	meaning := regexp.MustCompile(`'[^' ]+'|\S*[{*]\S*[^\s.,;]`).ReplaceAllString(s.Description, "`$0`")
	if s.Enum != nil {
		meaning = "`" + strings.Join(s.Enum, "` or `") + "`. " + meaning
	}
	if i := slices.IndexFunc(rows, func(r keyRow) bool { return r.key == key && r.meaning == meaning }); i < 0 {
		rows = append(rows, keyRow{key, of, meaning})
	} else if rows[i].of != of {
		rows[i].of = "both"
	}
	for _, name := range slices.Sorted(maps.Keys(s.below())) {
		rows = addKey(rows, key+"."+name, of, s.below()[name])
	}
	return rows
}

// The page of each connector has a table of the keys that it declares.
func TestKeysInManual(t *testing.T) {
	var file struct {
		Properties struct {
			Roles struct{ AdditionalProperties shown }
		}
	}
	if err := json.Unmarshal(Schema(), &file); err != nil {
		t.Fatal(err)
	}
	role := file.Properties.Roles.AdditionalProperties
	csv := role.Properties["tap"].below()["csv"]
	pages := map[string][]keyRow{"csv": addKey(nil, "csv", "tap", csv)}
	role.Properties["tap"].below()["csv"] = shown{Description: "Reads [CSV](csv.md)."}
	for _, key := range []string{"json", "format", "multiline", "encoding"} {
		pages["text"] = addKey(pages["text"], key, "tap", role.Properties["tap"].below()[key])
		role.Properties["tap"].below()[key] = shown{Description: "See [logs and JSON](text.md)."}
	}
	add := func(of, name string, options []string) {
		page := name
		if pageOf[name] != "" {
			page = pageOf[name]
		}
		for _, key := range append([]string{name}, options...) {
			pages[page] = addKey(pages[page], key, of, role.Properties[of].below()[key])
		}
	}
	for _, row := range kinds.Taps {
		add("tap", row.Name, row.Options)
	}
	for _, row := range kinds.Sinks {
		add("sink", row.Name, row.Options)
	}
	marked := regexp.MustCompile(`(?s)<!-- keys -->.*?<!-- end -->`)
	for page, rows := range pages {
		table := "<!-- keys -->\n| key | of | meaning |\n|---|---|---|\n"
		for _, r := range rows {
			table += fmt.Sprintf("| `%s` | %s | %s |\n", r.key, r.of, r.meaning)
		}
		path := "../../docs/reference/connectors/" + page + ".md"
		text, _ := os.ReadFile(path) // A missing page has no marks.
		switch want := marked.ReplaceAllLiteralString(string(text), table+"<!-- end -->"); {
		case !marked.Match(text):
			t.Errorf("write %s, with the lines <!-- keys --> and <!-- end --> where its keys belong", path)
		case want == string(text):
		case flag.Lookup("update").Value.String() != "true":
			t.Errorf("%s has other keys than its connector: run this test with -update", path)
		default:
			if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
				t.Fatal(err)
			}
		}
	}
}

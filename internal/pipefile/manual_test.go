package pipefile_test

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
	"weir/internal/pipefile"
)

// manualPageByKind lists the taps and sinks that are documented on a shared page. All others have a page under their
// own name.
var manualPageByKind = map[string]string{
	"glob": "file", "directory": "file", "exec": "program", "sh": "program", "result": "jobs",
	"stdin": "stdio", "stdout": "stdio", "put": "stdio", "discard": "stdio",
}

// nestedKeys returns the keys of the form of a value that is a mapping.
func (s schemaNode) nestedKeys() map[string]schemaNode {
	for _, form := range s.AnyOf {
		if form.Properties != nil {
			return form.Properties
		}
	}
	return s.Properties
}

// A keyRow is one row of a table of keys in the manual. appliesTo is "tap", "sink" or "both".
type keyRow struct{ key, appliesTo, meaning string }

// appendKeyRows appends rows for a key and its nested keys. A key with the same meaning for tap and sink gets a single
// row.
func appendKeyRows(rows []keyRow, key, appliesTo string, s schemaNode) []keyRow {
	meaning := regexp.MustCompile(`'[^' ]+'|\S*[{*]\S*[^\s.,;]`).ReplaceAllString(s.Description, "`$0`")
	if s.Enum != nil {
		meaning = "`" + strings.Join(s.Enum, "` or `") + "`. " + meaning
	}
	if i := slices.IndexFunc(rows, func(r keyRow) bool { return r.key == key && r.meaning == meaning }); i < 0 {
		rows = append(rows, keyRow{key, appliesTo, meaning})
	} else if rows[i].appliesTo != appliesTo {
		rows[i].appliesTo = "both"
	}
	for _, name := range slices.Sorted(maps.Keys(s.nestedKeys())) {
		rows = appendKeyRows(rows, key+"."+name, appliesTo, s.nestedKeys()[name])
	}
	return rows
}

// The manual page of each connector must have an up-to-date table of the keys that the connector declares.
func TestKeysInManual(t *testing.T) {
	var file struct {
		Properties struct {
			Roles struct{ AdditionalProperties schemaNode }
		}
	}
	if err := json.Unmarshal(pipefile.Schema(), &file); err != nil {
		t.Fatal(err)
	}
	role := file.Properties.Roles.AdditionalProperties
	csv := role.Properties["tap"].nestedKeys()["csv"]
	pages := map[string][]keyRow{"csv": appendKeyRows(nil, "csv", "tap", csv)}
	role.Properties["tap"].nestedKeys()["csv"] = schemaNode{Description: "Reads [CSV](csv.md)."}
	for _, key := range []string{"json", "format", "multiline", "encoding"} {
		pages["text"] = appendKeyRows(pages["text"], key, "tap", role.Properties["tap"].nestedKeys()[key])
		role.Properties["tap"].nestedKeys()[key] = schemaNode{Description: "See [logs and JSON](text.md)."}
	}
	add := func(appliesTo, name string, options []string) {
		page := name
		if manualPageByKind[name] != "" {
			page = manualPageByKind[name]
		}
		for _, key := range append([]string{name}, options...) {
			pages[page] = appendKeyRows(pages[page], key, appliesTo, role.Properties[appliesTo].nestedKeys()[key])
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
		table := "<!-- keys -->\n| setting | for | meaning |\n|---|---|---|\n"
		likeFiles := make(map[string][]string)
		for _, r := range rows {
			if page != "file" && slices.Contains(pages["file"], r) {
				likeFiles[r.appliesTo] = append(likeFiles[r.appliesTo], r.key)
				continue
			}
			table += fmt.Sprintf("| `%s` | %s | %s |\n", r.key, r.appliesTo, r.meaning)
		}
		for _, appliesTo := range []string{"tap", "sink", "both"} {
			if keys := likeFiles[appliesTo]; keys != nil {
				table += fmt.Sprintf("| `%s` | %s | As for [files](file.md#settings). |\n", strings.Join(keys, "`, `"), appliesTo)
			}
		}
		path := "../../docs/reference/connectors/" + page + ".md"
		text, _ := os.ReadFile(path) // A missing page is reported below as lacking the markers.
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

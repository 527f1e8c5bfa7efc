package plan

import (
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"weir/internal/configkey"
	"weir/internal/pipefile"
)

// manualEditRows are the rows of the table in the manual that explains what happens after the edits that have
// rules of their own. The text above the table covers the other effects.
var manualEditRows = []struct {
	effect  configkey.EditEffect
	outcome string
}{
	{configkey.ChangesRecordIDs, "It continues, unless [records are in flight](#records-in-flight)."},
	{configkey.ChangesStartPosition, "It continues with a warning, since a tap that has a position ignores the setting."},
	{configkey.ResetsPosition, "It is rejected if a role downstream would get the old input twice."},
	{configkey.InvalidatesState, "It is rejected while the role has state. You can still change `idle`, `late`, `dedupe.time` and `dedupe.within`."},
	{configkey.ChangesFormat, "It is rejected if the sink has written to the same destination. " +
		"You can change the columns of numbered Parquet files, and declare the columns that weir had inferred."},
}

// Every configuration key must declare the effect of editing it, and the manual must list it if that effect has a row.
func TestEditsInManual(t *testing.T) {
	edits := pipefile.EditEffects()
	listed := map[configkey.EditEffect][]string{
		configkey.GroupsKeys: nil, configkey.TuningOnly: nil, configkey.ChangesResults: nil, configkey.ChangesLocation: nil,
	}
	for _, row := range manualEditRows {
		listed[row.effect] = nil
	}
	for _, path := range slices.Sorted(maps.Keys(edits)) {
		effect := edits[path]
		if _, known := listed[effect]; !known {
			t.Errorf("the key %s does not declare what a change of it means: it has %q", path, effect)
		}
		if parent := path[:max(strings.LastIndex(path, "."), 0)]; edits[parent] != effect && !strings.HasPrefix(path, "tests.") {
			name := "`" + strings.NewReplacer("roles.*.", "", "*.", "").Replace(path) + "`"
			if edits["roles.*."+path] != "" {
				name += " (top level)"
			}
			listed[effect] = append(listed[effect], name)
		}
	}
	table := "<!-- edits -->\n| after a change of | the pipeline |\n|---|---|\n"
	for _, row := range manualEditRows {
		slices.Sort(listed[row.effect])
		table += fmt.Sprintf("| %s | %s |\n", strings.Join(listed[row.effect], ", "), row.outcome)
	}
	const path = "../../docs/reference/what-counts-as-an-edit.md"
	page, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	marked := regexp.MustCompile(`(?s)<!-- edits -->.*?<!-- end -->`)
	switch want := marked.ReplaceAllLiteralString(string(page), table+"<!-- end -->"); {
	case !marked.Match(page):
		t.Errorf("%s lacks the lines <!-- edits --> and <!-- end -->", path)
	case want == string(page):
	case !*update:
		t.Errorf("%s has other edits than the keys declare: run this test with -update", path)
	default:
		if err := os.WriteFile(path, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

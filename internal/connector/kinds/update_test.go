package kinds

import (
	"os"
	"slices"
	"strings"
	"testing"
)

func TestEachKindDeclaresWhatAnUpdateDoes(t *testing.T) {
	taps := Taps.names(func(i int) bool { return Taps[i].update == "" })
	sinks := Sinks.names(func(i int) bool { return Sinks[i].update == "" })
	if len(taps)+len(sinks) > 0 {
		t.Errorf("the taps %q and the sinks %q do not declare what --update does with them: call updates on their rows", taps, sinks)
	}
}

func TestManualSaysWhatAnUpdateDoesWithEachKind(t *testing.T) {
	page, err := os.ReadFile("../../../docs/reference/second-runs.md")
	if err != nil {
		t.Fatal(err)
	}
	all := func(int) bool { return true }
	for noun, names := range map[string][]string{"tap": Taps.names(all), "sink": Sinks.names(all)} {
		for _, name := range names {
			if !slices.ContainsFunc(strings.Split(string(page), "\n"), func(row string) bool {
				return strings.HasPrefix(row, "| "+noun+" ") && strings.Contains(strings.Split(row, "|")[1], "`"+name+"`")
			}) {
				t.Errorf("the table of connectors in second-runs.md lacks the %s %s", noun, name)
			}
		}
	}
}

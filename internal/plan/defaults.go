package plan

// This file chooses the defaults that depend on a role's neighbors or on the name of its file. See pipefile.Default.

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"weir/internal/pipefile"
)

// A defaultRule returns the defaults of one role.
type defaultRule func(p *Plan, name string) []pipefile.Default

// applyDefaults writes the defaults into f. Each rule sees those of the rules before it.
func applyDefaults(f *pipefile.File) {
	p := buildPlan(f, RunMode{})
	for _, rule := range []defaultRule{
		(*Plan).defaultWholeMode, (*Plan).defaultWholeOrder, (*Plan).defaultCSVTap, (*Plan).defaultCSVSink, (*Plan).defaultNumbers,
		(*Plan).defaultInputTypes, (*Plan).defaultHiveTap, (*Plan).defaultHiveSink, (*Plan).defaultOverwrite,
		(*Plan).defaultPythonValues, (*Plan).defaultRangeIndex, (*Plan).defaultKeptWindows, (*Plan).defaultHeaderFirst, (*Plan).defaultFieldDirectories,
		(*Plan).defaultKeyOrder, (*Plan).defaultCellTypes,
	} {
		hasChanged := false
		for _, name := range slices.Sorted(maps.Keys(f.Roles)) {
			for _, d := range rule(p, name) {
				hasChanged = f.SetDefault(d) || hasChanged
			}
		}
		if hasChanged {
			p = buildPlan(f, RunMode{})
		}
	}
}

// explainDefaults returns a sentence for each default of a role.
func (p *Plan) explainDefaults(name string) string {
	var text strings.Builder
	for _, d := range p.file.Defaults() {
		if d.Role == name {
			fmt.Fprintf(&text, "Role %s gets %s, since %s.\n", name, d.Setting(), d.Reason)
		}
	}
	return text.String()
}

package plan

// Sinks for tabular formats infer their columns from the first rows, unless the pipeline file lists the columns.

import (
	"fmt"

	"weir/internal/connector/kinds"
)

// lintInferredColumns warns about a sink that infers its columns although its first rows may not be representative:
// its input is unbounded, or each of its nodes sees different rows.
func (p *Plan) lintInferredColumns(name string) []string {
	r := p.role(name)
	// columnsKey is the YAML key under which the user could list the columns. It is "" unless the role is a sink that infers
	// them.
	columnsKey := kinds.ColumnDeclarationKey(r.Sink)
	if columnsKey == "" {
		return nil
	}
	if tap := p.unboundedTapOf(name); tap != "" {
		return []string{fmt.Sprintf("guesses its columns from the first rows, and role %s never ends, so later rows may not fit and become "+
			"dead letters: list them under %s on the sink", tap, columnsKey)}
	}
	if r.Nodes > 1 {
		return []string{fmt.Sprintf("has %d nodes that each guess their columns, so the files may differ: list them under %s on the sink", r.Nodes, columnsKey)}
	}
	return nil
}

package plan

// Sinks that guess their columns.

import (
	"fmt"

	"weir/internal/connector/kinds"
)

// lintGuess warns of a sink whose first rows cannot stand for all.
func (p *Plan) lintGuess(name string) []string {
	r := p.of(name)
	key := kinds.ColumnDeclarationKey(r.Sink)
	if key == "" {
		return nil
	}
	if tap := p.endlessAbove(name); tap != "" {
		return []string{fmt.Sprintf("guesses its columns from the first rows, and role %s never ends, so later rows may not fit and become "+
			"dead letters: list them under %s on the sink", tap, key)}
	}
	if r.Nodes > 1 {
		return []string{fmt.Sprintf("has %d nodes that each guess their columns, so the files may differ: list them under %s on the sink", r.Nodes, key)}
	}
	return nil
}

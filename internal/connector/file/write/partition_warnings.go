package write

import (
	"fmt"
	"sync"
)

// encodingWarnings tracks the warnings that a sink logs when the conversion to CSV changes the text of a line.
// Each warning is logged only once.
type encodingWarnings struct {
	formulaOnce    sync.Once // a Once, because several goroutines encode rows
	emptyValueOnce sync.Once
}

// warnFormulaEscaped is called for each CSV cell that gets a leading apostrophe, which keeps a spreadsheet from
// evaluating it as a formula.
func (s *partitionedSink) warnFormulaEscaped(cell []byte) {
	s.warnings.formulaOnce.Do(func() {
		s.cfg.Log.Warn("a cell that a spreadsheet would take for a formula gets a leading apostrophe", "role", s.cfg.Role,
			"cell", fmt.Sprintf("%.40s", cell), "remedy", "set formulas: keep on the sink to write cells unchanged")
	})
}

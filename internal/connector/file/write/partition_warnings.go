package write

import (
	"fmt"
	"slices"
	"sync"
	"unicode/utf8"

	"weir/stream"
)

// encodingWarnings tracks the warnings that a sink logs when the conversion to CSV or Parquet changes the text of a line.
// Each warning is logged only once.
type encodingWarnings struct {
	formulaOnce       sync.Once // a Once, because several goroutines encode rows
	emptyValueOnce    sync.Once
	loggedInvalidUTF8 bool
}

// warnFormulaEscaped is called for each CSV cell that gets a leading apostrophe, which keeps a spreadsheet from
// evaluating it as a formula.
func (s *partitionedSink) warnFormulaEscaped(cell []byte) {
	s.warnings.formulaOnce.Do(func() {
		s.cfg.Log.Warn("a cell that a spreadsheet would take for a formula gets a leading apostrophe", "role", s.cfg.Role,
			"cell", fmt.Sprintf("%.40s", cell), "remedy", "set formulas: keep on the sink to write cells unchanged")
	})
}

// warnInvalidUTF8 warns if a record for a Parquet sink is not valid UTF-8, which Parquet requires of strings.
func (s *partitionedSink) warnInvalidUTF8(records []stream.Record) {
	// cfg.Encoding creates the Parquet encoder, and is nil for other formats. It is unrelated to the tap's key "encoding" in
	// the warning below, which names the input's character set.
	if s.cfg.Encoding == nil || s.warnings.loggedInvalidUTF8 {
		return
	}
	s.warnings.loggedInvalidUTF8 = slices.ContainsFunc(records, func(r stream.Record) bool { return !utf8.Valid(r.Body) })
	if s.warnings.loggedInvalidUTF8 {
		s.cfg.Log.Warn("bytes that are not UTF-8 become U+FFFD", "role", s.cfg.Role, "remedy", "set encoding on the tap, as in encoding: gbk")
	}
}

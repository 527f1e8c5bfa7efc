package write

import (
	"fmt"
	"slices"
	"sync"
	"unicode/utf8"

	"weir/stream"
)

// partWarnings are given once by a sink that changes the text of its lines.
type partWarnings struct {
	formula sync.Once // Several goroutines make rows.
	bytes   bool
}

// warnOfFormula is told of each cell of CSV that is guarded.
func (s *parts) warnOfFormula(cell []byte) {
	s.warned.formula.Do(func() {
		s.cfg.Log.Warn("a cell that a spreadsheet would take for a formula gets a leading apostrophe", "role", s.cfg.Role,
			"cell", fmt.Sprintf("%.40s", cell), "remedy", "set formulas: keep on the sink to write cells unchanged")
	})
}

// warnOfBytes warns of records that are not UTF-8, as the strings of Parquet must be.
func (s *parts) warnOfBytes(rs []stream.Record) {
	if s.cfg.Encoding == nil || s.warned.bytes {
		return
	}
	s.warned.bytes = slices.ContainsFunc(rs, func(r stream.Record) bool { return !utf8.Valid(r.Body) })
	if s.warned.bytes {
		s.cfg.Log.Warn("bytes that are not UTF-8 become U+FFFD", "role", s.cfg.Role, "remedy", "set encoding on the tap, as in encoding: gbk")
	}
}

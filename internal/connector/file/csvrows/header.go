package csvrows

import (
	"encoding/csv"
	"encoding/json"
	"io"
	"slices"
	"strings"

	"weir/internal/connector/file/textformat"
)

// maxHeaderBytes is how much of a CSV file is read, at most, to find its header.
const maxHeaderBytes = 4 << 20

// HasColumn implements connector.SeriesEncoding.
func (e *Encoding) HasColumn(column string) bool { return slices.Contains(e.columnNames, column) }

// SchemaOf implements connector.SeriesEncoding. It reads the header line, and strips the apostrophes that were added to
// keep spreadsheets from evaluating column names as formulas.
func (e *Encoding) SchemaOf(name string, file *io.SectionReader) (_ []byte, err error) {
	if file.Size() == 0 {
		return nil, nil
	}
	text, err := textformat.FormatOf(name, "").NewReader(file)
	if err != nil {
		return nil, err
	}
	reader := csv.NewReader(io.LimitReader(text, maxHeaderBytes))
	reader.Comma = rune(e.Separator)
	names, err := reader.Read()
	if err == io.EOF {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	for i, name := range names {
		unescaped, found := strings.CutPrefix(name, "'")
		if found && isFormula([]byte(unescaped)) {
			names[i] = unescaped
		}
	}
	return json.Marshal(names)
}

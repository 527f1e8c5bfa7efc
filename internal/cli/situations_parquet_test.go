package cli

import (
	"fmt"

	"weir/internal/connector"
	"weir/internal/connector/parquet"
)

// parquetTap adds a file for each batch of lines, with a column that the tap leaves out.
func parquetTap(r *rig) (string, func(int, int)) {
	encoding := parquet.NewEncoding([]connector.Column{{Name: "pad", Type: "text"}, {Name: "other", Type: "date"}, {Name: "n", Type: "bigint"}})
	return "{tap: {glob: 'in*.parquet', columns: [n, pad]}}", func(first, end int) {
		rows := encoding.NewRowBuffer()
		for _, line := range inputLines(first, end) {
			r.must(rows.Add([]byte(line)))
		}
		file, err := rows.Finish()
		r.must(err)
		name := fmt.Sprintf("in%09d.parquet", first)
		r.writeFile(name, string(file))
		r.note(`lines %d %d | duckdb -c "copy (from read_json('/dev/stdin')) to '%s'"`, first, end, name)
	}
}

package systemtest

import (
	"fmt"
	"strings"

	"weir/internal/connector"
	"weir/internal/connector/parquet"
)

// parquetTap is a tapCase that writes a Parquet file for each batch of lines, with an extra column that the tap omits.
func parquetTap(r *connectorRig) (string, func(int, int)) {
	encoding := parquet.NewEncoding([]connector.Column{{Name: "pad", Type: "text"}, {Name: "other", Type: "date"}, {Name: "n", Type: "bigint"}})
	return "{tap: {glob: 'in*.parquet', columns: [n, pad]}}", func(first, end int) {
		rows := encoding.NewRowBuffer()
		for _, line := range inputLines(first, end) {
			r.must(rows.Add([]byte(line), nil))
		}
		file, err := rows.Finish()
		r.must(err)
		name := fmt.Sprintf("in%09d.parquet", first)
		r.writeFile(name, string(file))
		r.logStep(`lines %d %d | duckdb -c "copy (from read_json('/dev/stdin')) to '%s'"`, first, end, name)
	}
}

// slicesTap is parquetTap with `records: table`, and with slices that are smaller than most batches.
func slicesTap(r *connectorRig) (string, func(int, int)) {
	role, add := parquetTap(r)
	return strings.TrimSuffix(role, "}") + ", records: table, rows: 7}", add
}

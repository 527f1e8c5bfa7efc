package main

// maxDataDirRatio is how much longer a narrow query may take with a data directory, if its tap lists its columns.
const maxDataDirRatio = 1.25

// dataDirJobs returns the jobs that measure what a data directory costs a sum over two columns of a wide file. Without a
// data directory, weir finds those columns by itself. With one, the user must list them.
func dataDirJobs() []benchJob {
	const setup = `[ -e wide.parquet ] || duckdb -c "copy (from 'wide.csv') to 'wide.parquet' (compression zstd)"`
	job := func(format, tap string) benchJob {
		pipeline := func(columns string) string {
			return pipelineFiles("in -> sum -> out", `
  in:  {tap: {`+tap+columns+`}}
  sum: {aggregate: {by: {c1: .c1}, into: {total: sum(.c40)}}}
  out: {sink: {file: out}}`)["weir.yaml"]
		}
		return benchJob{
			name: "data directory: two of 64 columns of " + format, isJSON: true, requiredProgram: "duckdb", setup: setup,
			files: map[string]string{"weir.yaml": pipeline(", columns: [c1, c40]"), "all.yaml": pipeline("")},
			tools: []tool{
				weirRunTool,
				{"weir without --data-dir", "weir", "weir run weir.yaml", maxDataDirRatio},
				{"weir without columns", "weir", "weir run all.yaml --data-dir out.state", 0},
			},
		}
	}
	return []benchJob{job("CSV", "file: wide.csv, csv: {numbers: [c40]}"), job("Parquet", "file: wide.parquet")}
}

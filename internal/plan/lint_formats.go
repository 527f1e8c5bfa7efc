package plan

import (
	"fmt"
	"slices"

	"weir/internal/connector"
	"weir/topology"
)

// unwritableExtensions belong to well-known formats that no file or object sink writes.
var unwritableExtensions = []string{
	".xlsx", ".xls", ".ods", ".arrow", ".feather", ".avro", ".orc", ".db", ".sqlite", ".sqlite3", ".duckdb", ".npy", ".npz", ".pkl", ".h5",
	".zip", ".tar", ".tgz", ".7z", ".xz", ".lzma", ".bz2", ".lz4", ".br",
}

// lintSinkFormat rejects a sink that would write lines under the name of another format.
func (p *Plan) lintSinkFormat(name string) []string {
	r := p.role(name)
	extension := connector.FormatExtension(r.outputName())
	getsOnlyLines := func(e topology.Edge) bool {
		from := p.role(e.From)
		isProgram := p.file.RunsProgram(e.From) && from.Function == nil || from.tapTraits.Program.IsSet()
		return !isProgram && !from.tapTraits.Stdin && from.Records != Files && !from.OutputFiles && !p.getsOnlyWholeFiles(e.From)
	}
	if !slices.Contains(unwritableExtensions, extension) || !slices.ContainsFunc(p.index.In(name), getsOnlyLines) {
		return nil
	}
	remedy := "end the name with .jsonl, .csv or .parquet, or put a program before the sink that makes the format"
	if slices.Contains([]string{".db", ".sqlite", ".sqlite3"}, extension) {
		remedy = "use the sink sqlite for a database"
	}
	return []string{fmt.Sprintf("would write lines into a %s file, a format that weir cannot write: %s", extension, remedy)}
}

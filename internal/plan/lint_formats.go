package plan

import (
	"cmp"
	"fmt"
	"slices"

	"weir/internal/base/fileformat"
	"weir/topology"
)

// lintSinkFormat rejects a sink that would write lines under the name of another format.
func (p *Plan) lintSinkFormat(name string) []string {
	r := p.role(name)
	template := cmp.Or(r.outputName(), r.sinkTraits.RecordName)
	format := fileformat.Of(template)
	getsOnlyLines := func(e topology.Edge) bool {
		from := p.role(e.From)
		isProgram := p.file.RunsProgram(e.From) && from.Function == nil || from.tapTraits.Program.IsSet()
		makesJSON := from.Function != nil || from.Step != nil && !from.Step.Raw
		hasFiles := from.Records == Files || p.getsOnlyWholeFiles(e.From) && !makesJSON
		return !isProgram && !from.tapTraits.Stdin && !hasFiles && !from.OutputFiles
	}
	if format != fileformat.Foreign && format != fileformat.Database || !slices.ContainsFunc(p.index.In(name), getsOnlyLines) {
		return nil
	}
	remedy := "end the name with .jsonl, .csv or .parquet, or put a program before the sink that makes the format"
	if format == fileformat.Database {
		remedy = "use the sink sqlite for a database"
	}
	return []string{fmt.Sprintf("would write lines into a %s file, a format that weir cannot write: %s", fileformat.Extension(template), remedy)}
}

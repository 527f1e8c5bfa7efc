package read

// This file tells a Parquet sink the column types of the files that a tap reads.

import (
	"context"
	"slices"

	"weir/internal/connector"
	"weir/internal/connector/file/read/filelist"
	"weir/internal/connector/file/read/inputfile"
	"weir/stream"
)

// DescribeTables implements connector.TapCapabilities.DescribeTables.
func (t *rangesTap) DescribeTables(context.Context, int) ([]connector.InputTable, error) {
	return inputfile.Describe(t.cfg, nil, t.path)
}

// DescribeTables implements connector.TapCapabilities.DescribeTables.
func (t *filesTap) DescribeTables(ctx context.Context, maxFiles int) (tables []connector.InputTable, _ error) {
	files, listing, err := t.RegularFiles(ctx)
	if err != nil {
		return nil, err
	}
	if len(files) == 0 {
		return nil, listing.NoMatchErr
	}
	view := t.newObjectView(files)
	if view != nil {
		view.Context = ctx
	}
	// The further byte ranges of an object have the same footer as its first.
	files = slices.DeleteFunc(slices.Clone(filelist.InReadOrder(files, "")), func(f filelist.File) bool { return f.Object != nil && f.Object.Start > 0 })
	for _, f := range files[:min(len(files), maxFiles)] {
		described, err := inputfile.Describe(t.Config, view, f.Path)
		// Exit code 65 (EX_DATAERR) marks a malformed file, which the tap reports or skips when it gets there.
		if err != nil && stream.ExitCode(err) != 65 {
			return nil, err
		}
		tables = append(tables, described...)
	}
	return tables, nil
}

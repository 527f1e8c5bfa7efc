package read

// This file tells a Parquet sink the column types of the files that a tap reads.

import (
	"context"
	"slices"

	"weir/internal/connector"
	"weir/stream"
)

// DescribeTables implements connector.TapCapabilities.DescribeTables.
func (t *rangesTap) DescribeTables(context.Context, int) ([]connector.InputTable, error) {
	return Describe(t.cfg, nil, t.path)
}

// DescribeTables implements connector.TapCapabilities.DescribeTables.
func (t *filesTap) DescribeTables(ctx context.Context, maxFiles int) (tables []connector.InputTable, _ error) {
	files, listing, err := t.RegularFiles(ctx)
	if err != nil {
		return nil, err
	}
	if len(files) == 0 {
		return nil, listing.noMatchErr
	}
	view := t.newObjectView(files)
	if view != nil {
		view.Context = ctx
	}
	// The further byte ranges of an object have the same footer as its first.
	files = slices.DeleteFunc(slices.Clone(inReadOrder(files, "")), func(f File) bool { return f.object != nil && f.object.start > 0 })
	for _, f := range files[:min(len(files), maxFiles)] {
		described, err := Describe(t.Config, view, f.path)
		// Exit code 65 (EX_DATAERR) marks a malformed file, which the tap reports or skips when it gets there.
		if err != nil && stream.ExitCode(err) != 65 {
			return nil, err
		}
		tables = append(tables, described...)
	}
	return tables, nil
}

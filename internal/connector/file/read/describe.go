package read

// This file tells a Parquet sink the column types of the files that a tap reads.

import (
	"cmp"
	"context"
	"os"
	"slices"

	"weir/internal/connector"
	"weir/internal/connector/text"
	"weir/stream"
)

// DescribeTables implements connector.TapCapabilities.DescribeTables.
func (t *rangesTap) DescribeTables(context.Context, int) ([]connector.InputTable, error) {
	return describeFile(t.cfg, nil, t.path)
}

// DescribeTables implements connector.TapCapabilities.DescribeTables.
func (t *filesTap) DescribeTables(ctx context.Context, maxFiles int) (tables []connector.InputTable, _ error) {
	files, listing, err := t.listRegularFiles(ctx)
	if err != nil {
		return nil, err
	}
	if len(files) == 0 {
		return nil, listing.noMatchErr
	}
	view := t.newObjectView(files)
	if view != nil {
		view.ctx = ctx
	}
	// The further byte ranges of an object have the same footer as its first.
	files = slices.DeleteFunc(slices.Clone(inReadOrder(files, "")), func(f listedFile) bool { return f.object != nil && f.object.start > 0 })
	for _, f := range files[:min(len(files), maxFiles)] {
		described, err := describeFile(t.cfg, view, f.path)
		// Exit code 65 (EX_DATAERR) marks a malformed file, which the tap reports or skips when it gets there.
		if err != nil && stream.ExitCode(err) != 65 {
			return nil, err
		}
		tables = append(tables, described...)
	}
	return tables, nil
}

// listRegularFiles returns the tap's current files or objects, sorted by path, and the listing that they come from.
func (t *filesTap) listRegularFiles(ctx context.Context) ([]listedFile, *fileListing, error) {
	if t.objects != nil {
		if err := (objectsTap{incrementalTap{filesTap: t}}).refreshListing(ctx, false); err != nil {
			return nil, nil, err
		}
	}
	listing, err := t.currentListing(false)
	if err != nil {
		return nil, nil, err
	}
	files := slices.DeleteFunc(slices.Concat(listing.buckets[:]...), func(f listedFile) bool { return !f.isRegular })
	slices.SortFunc(files, func(a, b listedFile) int { return cmp.Compare(a.path, b.path) })
	return files, listing, nil
}

// describeFile returns the columns of a file, or nothing if it is not Parquet or has none.
func describeFile(cfg text.Config, objects *objectView, path string) ([]connector.InputTable, error) {
	if info, err := os.Stat(path); objects == nil && err == nil && !info.Mode().IsRegular() { // Opening a named pipe would block.
		return nil, nil
	}
	in, err := openUnchecked(objects, path, cfg)
	if err != nil {
		return nil, err
	}
	defer in.Close()
	if in.parquetReader() == nil {
		return nil, nil
	}
	return in.parquetReader().Describe()
}

package text

// The headers of a tap's CSV files may differ in letter case, as in city and City. Such columns are one. Their spelling is the
// one that the next steps read, or else that of the first listed file, so it does not depend on where a reader resumes.

import (
	"weir/internal/base/colname"
	"weir/internal/base/fileformat"
	"weir/internal/connector/csv"
)

// WithFieldsRead returns c for a tap whose next steps read the given fields.
func WithFieldsRead(c Config, fields []string) Config {
	c.fieldsRead = fields
	return c
}

// A ListedSource is a FileSource that has a listing of its files.
type ListedSource interface {
	// FirstListedPath returns the first file of the listing, even if that was read earlier, or "" if there is none.
	FirstListedPath() string
}

// dialectOfFile returns the CSV settings for the file at path.
func dialectOfFile(c Config, path string) csv.Dialect {
	d := Dialect(c)
	d.MayLackTabs = fileformat.Of(path) == fileformat.TSV
	return d
}

// newSpellings returns the spellings that the pipeline file itself has.
func newSpellings(c Config) *colname.Spellings {
	spellings := new(colname.Spellings)
	spellings.Add(Dialect(c).Numbers)
	spellings.Add(c.fieldsRead)
	return spellings
}

// nameColumns gives the columns of the current file, whose format is f, their final names.
func (r *CSVReader) nameColumns(f *csv.FileFormat) error {
	if r.cfg.Columns == nil && !r.legacyParsing {
		if r.spellings == nil {
			r.spellings = newSpellings(r.cfg)
			r.spellings.Unify(r.firstListedHeader())
		}
		f.RenameColumns(r.spellings.Unify(f.ColumnNames()))
	}
	return f.SelectColumns(r.cfg.Columns, HiveColumns(r.cfg, r.path))
}

// firstListedHeader returns the columns of the first listed file, unless that is the current one. A file that cannot be read
// has none, and fails when it is its turn.
func (r *CSVReader) firstListedHeader() []string {
	listed, isListed := r.src.(ListedSource)
	if !isListed || listed.FirstListedPath() == "" || listed.FirstListedPath() == r.path {
		return nil
	}
	path := listed.FirstListedPath()
	in, err := r.files.Reopen(path)
	if err != nil {
		return nil
	}
	defer in.Close() // The file is only read.
	f, err := csv.ReadFormat(in, dialectOfFile(r.cfg, path), MaxRecordBytes(r.cfg), false)
	if err != nil || f.Unclear != "" {
		return nil
	}
	return f.ColumnNames()
}

package inputfile

// This file reads the columns that were pruned from a row of a local file. See fieldprune.StoredColumns.

import (
	"fmt"
	"io"
	"os"
	"path/filepath"

	"weir/internal/connector/parquet"
	"weir/internal/connector/text"
	"weir/internal/record/fieldprune"
)

// NewRowReader returns a reader of the whole rows that a tap with the settings cfg prunes. It keeps no file open.
func NewRowReader(cfg text.Config) fieldprune.RowReader {
	cursor := &rowCursor{cfg: text.WithReadColumns(cfg, fieldprune.Columns{})}
	return cursor.read
}

// A rowCursor remembers where the last row was, since the next is usually close to it.
type rowCursor struct {
	cfg        text.Config
	path, mark string // of the last row
	parquet    *parquet.Reader
	csvRows    map[uint64][]byte // the block of the last row, by line
}

func (c *rowCursor) read(row fieldprune.PrunedRow) (whole []byte, err error) {
	isAtHand := row.Path == c.path && row.Mark == c.mark && (c.cfg.CSV || c.parquet.CanReach(int64(row.Line)-1))
	if !isAtHand {
		c.path = ""
		if err := c.open(row); err != nil {
			return nil, fmt.Errorf("read the other columns of line %d of %s: %w", row.Line, row.Path, err)
		}
		c.path, c.mark = row.Path, row.Mark
	}
	if c.cfg.CSV {
		whole = c.csvRows[row.Line]
	} else {
		whole, err = c.parquet.Row(int64(row.Line) - 1)
	}
	if err == io.EOF || err == nil && !row.IsPartOf(whole) {
		err = fmt.Errorf("%s was changed while it was read, so line %d lacks its other columns: run again once it is complete", row.Path, row.Line)
	}
	return whole, err
}

func (c *rowCursor) open(row fieldprune.PrunedRow) error {
	path, err := filepath.Abs(row.Path) // Hive columns come from the whole path.
	if err != nil {
		return err
	}
	in, err := Open(c.cfg, nil, path)
	if err != nil {
		return err
	}
	defer in.Close()
	if c.cfg.CSV {
		c.csvRows, err = text.RereadCSVBlock(c.cfg, path, in, row.Mark)
	} else if c.parquet = newParquetReader(reopeningFile{in.InputFile}, c.cfg); c.parquet == nil {
		err = text.BadDataErrorf("it is no longer Parquet")
	}
	return err
}

// A reopeningFile can still be read after it was closed.
type reopeningFile struct{ text.InputFile }

func (f reopeningFile) ReadAt(p []byte, offset int64) (int, error) {
	file, err := os.Open(f.Name())
	if err != nil {
		return 0, err
	}
	defer file.Close() // The file is only read.
	return file.ReadAt(p, offset)
}

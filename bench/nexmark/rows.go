package main

import (
	"bufio"
	"bytes"
	"fmt"
	"hash/maphash"
	"io/fs"
	"os"
	"path"
	"strings"
)

// rows is equal for two results that have the same lines in the same directories, in any order.
type rows struct {
	count int
	sum   uint64
}

var seed = maphash.MakeSeed()

// add counts a line to the byte, except that DuckDB's 1.0 is weir's 1.
func (r *rows) add(dir string, line []byte) {
	for _, end := range []string{".0,", ".0}"} {
		if bytes.Contains(line, []byte(end)) {
			line = bytes.ReplaceAll(line, []byte(end), []byte(end[2:]))
		}
	}
	r.count++
	r.sum += maphash.Comparable(seed, [2]uint64{maphash.String(seed, dir), maphash.Bytes(seed, line)})
}

// readRows reads all files below dir that are not hidden.
func readRows(dir string) (r rows, err error) {
	files := os.DirFS(dir)
	err = fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || strings.Contains("/"+name, "/.") {
			return err
		}
		f, err := files.Open(name)
		if err != nil {
			return err
		}
		defer f.Close()
		partition := path.Dir(name)
		lines := bufio.NewScanner(f)
		lines.Buffer(make([]byte, bufio.MaxScanTokenSize), 0)
		for lines.Scan() {
			r.add(partition, lines.Bytes())
		}
		return lines.Err()
	})
	return r, err
}

// check compares weir's rows with DuckDB's. Two empty results prove nothing.
func (r rows) check(want rows) error {
	if r != want || r.count == 0 {
		return fmt.Errorf("weir's %d rows do not match DuckDB's %d", r.count, want.count)
	}
	return nil
}

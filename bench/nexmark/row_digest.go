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

// rowDigest is an order-independent hash of the output of one Nexmark query, by which weir's result is compared with
// DuckDB's. A query may divide its rows among subdirectories, called partitions. Two results have equal digests if they
// have the same lines in the same subdirectories.
type rowDigest struct {
	count int
	sum   uint64
}

var hashSeed = maphash.MakeSeed()

// add includes a line from the subdirectory dir in the digest. Lines must match byte for byte, except that a number that
// DuckDB prints as 1.0 matches weir's 1.
func (d *rowDigest) add(dir string, line []byte) {
	for _, numberSuffix := range []string{".0,", ".0}"} {
		if bytes.Contains(line, []byte(numberSuffix)) {
			line = bytes.ReplaceAll(line, []byte(numberSuffix), []byte(numberSuffix[2:])) // Drop the ".0", and keep the JSON delimiter.
		}
	}
	d.count++
	d.sum += maphash.Comparable(hashSeed, [2]uint64{maphash.String(hashSeed, dir), maphash.Bytes(hashSeed, line)})
}

// digestDirectory computes the digest of all files below dir, except hidden ones.
func digestDirectory(dir string) (d rowDigest, err error) {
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
			d.add(partition, lines.Bytes())
		}
		return lines.Err()
	})
	return d, err
}

// verify returns an error unless d, which is weir's result, equals DuckDB's. Two empty results are an error too,
// because they prove nothing.
func (d rowDigest) verify(want rowDigest) error {
	if d != want || d.count == 0 {
		return fmt.Errorf("weir's %d rows do not match DuckDB's %d", d.count, want.count)
	}
	return nil
}

// Package testcases runs the tests of a pipeline file.
//
//	Load ──> Case ── newRig ──> the graph of the case ── run ──> what each place got ── check ──> Result
//
// Each case runs on a node of its own in this process, which has no socket. Steps, merges and programs are assembled from the
// unchanged file, so records are cut as in a real run. No tap, sink or endpoint of the file is ever opened.
package testcases

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"weir/internal/configkey"
	"weir/internal/connector/file"
	"weir/internal/connector/file/read"
	"weir/internal/connector/text"
	"weir/internal/pipefile"
	"weir/internal/pipefile/casefile"
	"weir/internal/plan"
)

// bytesMax is the most text that a file of a case may hold, and that one place may get. It is all compared in memory.
const bytesMax = 64 << 20

// The parts of the key tests.
type (
	Case   = casefile.Case
	Input  = casefile.Input
	Mock   = casefile.Mock
	Expect = casefile.Expectation
)

// Load returns the cases of the pipeline file at path, which f was read from, and those of NAME.test.yaml beside it. It refuses a
// case that does not fit the pipeline, or whose input is missing. A pipe has no cases, since it cannot be read again.
func Load(path string, f *pipefile.File) ([]Case, error) {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() || file.IsPerProcessStream(path) {
		return nil, err
	}
	var all []Case
	for _, name := range append([]string{path}, testFiles(path)...) {
		source, err := readSource(name)
		if err != nil {
			return nil, err
		}
		some, err := parse(name, source, name != path)
		if err != nil {
			return nil, err
		}
		all = append(all, some...)
	}
	named := make(map[string]configkey.Pos)
	for _, c := range all {
		if first, twice := named[c.Name]; twice {
			return nil, refuse(c.Pos, "the case at %s is named %q too: rename one", first, c.Name)
		}
		named[c.Name] = c.Pos
		g, err := newRig(f, c)
		if err != nil {
			return nil, err
		}
		for _, in := range c.Inputs {
			if _, err := ReadInput(in); err != nil && !g.isFiles(in) && !read.IsParquet(in.File) {
				return nil, err
			}
		}
	}
	return all, nil
}

// isFiles reports whether an input is a regular file that becomes one record. It need not be text.
func (g *rig) isFiles(in Input) bool {
	records, _, _ := g.whole.InjectedInput(in.Role)
	info, err := os.Stat(in.File)
	return err == nil && info.Mode().IsRegular() && records == plan.Files
}

// parse reads the key tests. If the file is only for tests, it must have that key, and may have no other but those with x-.
func parse(name string, source []byte, onlyTests bool) ([]Case, error) {
	const needs = "the file needs the key tests, with a list of cases"
	all, err := configkey.Parse(name, source, func(d *configkey.Decoder, doc configkey.Node) (*[]Case, error) {
		if onlyTests && (!configkey.IsMapping(doc) || configkey.ValueOf(doc, "tests") == nil) {
			return nil, d.Errorf(doc, needs)
		}
		all := new([]Case)
		return all, d.ForEachPair(doc, "the file", func(key string, at, value configkey.Node) error {
			switch {
			case key == "tests":
				return casefile.TestsKey(all).Read(d, value, key)
			case onlyTests && !strings.HasPrefix(key, "x-"):
				return d.Errorf(at, "a file of tests has no key %q: it has only tests", key)
			}
			return nil
		})
	})
	if bad, ok := errors.AsType[*configkey.Error](err); ok && strings.HasPrefix(bad.Text, "the file is empty") {
		bad.Text = needs // The parser names the keys of a pipeline file.
	}
	if err != nil {
		return nil, err
	}
	return *all, nil
}

// readSource reads enough of a YAML file for its parser to tell whether it is too large.
func readSource(path string) ([]byte, error) {
	f, err := openRegular(path)
	if err != nil {
		return nil, refuse(configkey.Pos{File: path}, "%v", err)
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, configkey.MaxFileBytes+1))
}

// ReadInput returns the lines of an input. A compressed file is unpacked.
func ReadInput(in Input) ([]byte, error) {
	if in.File == "" {
		return []byte(joinLines(in.Lines)), nil
	}
	data, err := readFile(in.File, text.Decompress)
	if err != nil {
		return nil, refuse(in.Pos, "cannot read %s, the input of %s: %v", shortPath(in.File), in.Role, err)
	}
	return data, nil
}

var errNoFile = errors.New("there is no such file")

// openRegular refuses a pipe or a device, which could block for ever. Its error does not name the file.
func openRegular(path string) (*os.File, error) {
	switch info, err := os.Stat(path); {
	case errors.Is(err, fs.ErrNotExist):
		return nil, errNoFile
	case err == nil && !info.Mode().IsRegular():
		return nil, errors.New("it is no regular file")
	}
	f, err := os.Open(path)
	return f, errors.Unwrap(err)
}

// readFile returns what a reader makes of a regular file, if that is at most bytesMax.
func readFile(path string, reader func(*os.File) io.Reader) ([]byte, error) {
	f, err := openRegular(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(reader(f), bytesMax+1))
	if len(data) > bytesMax {
		return nil, fmt.Errorf("it has more than %d MiB, so take a sample", bytesMax>>20)
	}
	return data, err
}

// shortPath names a file below the current directory by its relative path.
func shortPath(path string) string {
	dir, _ := os.Getwd() // Without one, Rel fails.
	if rel, err := filepath.Rel(dir, path); err == nil && filepath.IsLocal(rel) {
		return rel
	}
	return path
}

func refuse(at configkey.Pos, format string, args ...any) error {
	return &configkey.Error{Pos: at, Text: configkey.Truncate(fmt.Sprintf(format, args...))}
}

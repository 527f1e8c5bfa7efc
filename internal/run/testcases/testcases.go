// Package testcases implements `weir test`, which runs the test cases of a pipeline file. A case gives input to some
// roles, and states the output that it expects at other roles or at their ports.
//
// Load reads the cases. For each one, the package derives a test graph from the pipeline's graph, runs it, and compares
// the outputs with the expectations:
//
//	Load ──> Case ── newTestGraph ──> graph of the case ── execute ──> outputs ── evaluate ──> Result
//
// Each case runs on its own node in this process, and that node has no socket. Steps, merges and programs are configured
// as they would be in the complete pipeline, so records are framed as in a real run. The file's taps, sinks and HTTP
// endpoints are never opened.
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
	"weir/internal/connector/file/read/inputfile"
	"weir/internal/connector/text"
	"weir/internal/pipefile"
	"weir/internal/pipefile/casefile"
	"weir/internal/plan"
)

// maxTextBytes limits the size of each input or expected file, and of the output collected for one expectation.
// Everything is compared in memory.
const maxTextBytes = 64 << 20

// These types describe the entries under the `tests` key of a pipeline file.
type (
	Case   = casefile.Case
	Input  = casefile.Input
	Mock   = casefile.Mock // replaces an HTTP endpoint or a program during a test
	Expect = casefile.Expectation
)

// Load returns the cases of the pipeline file at path, from which f was parsed, and those of NAME.test.yaml next to
// it. It rejects a case that does not match the pipeline or whose input is missing. If path is a pipe, Load returns no
// cases, because a pipe cannot be read a second time.
func Load(path string, f *pipefile.File) ([]Case, error) {
	// A path such as /dev/stdin refers to an open stream of this process, so it is treated like a pipe even if it leads to a
	// regular file.
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() || file.IsPerProcessStream(path) {
		return nil, err
	}
	var all []Case
	for _, name := range append([]string{path}, siblingTestFiles(path)...) {
		source, err := readYAMLFile(name)
		if err != nil {
			return nil, err
		}
		parsed, err := parseCases(name, source, name != path) // A sibling file may contain only tests.
		if err != nil {
			return nil, err
		}
		all = append(all, parsed...)
	}
	posByName := make(map[string]configkey.Pos)
	for _, c := range all {
		if first, duplicate := posByName[c.Name]; duplicate {
			return nil, errorAt(c.Pos, "the case at %s is named %q too: rename one", first, c.Name)
		}
		posByName[c.Name] = c.Pos
		g, err := newTestGraph(f, c)
		if err != nil {
			return nil, err
		}
		for _, in := range c.Inputs {
			// Check that the input can be read. An error is ignored for the files that are not read as text: a file that becomes a
			// single record, and a Parquet file.
			if _, err := ReadInput(in); err != nil && !g.isWholeFileInput(in) && !inputfile.IsParquet(in.File) {
				return nil, err
			}
		}
	}
	return all, nil
}

// isWholeFileInput reports whether an input is a regular file that is read as a single record. Such a file need not be
// text.
func (g *testGraph) isWholeFileInput(in Input) bool {
	// Ask the plan of the complete pipeline in which framing the role normally receives its input. A test must provide the
	// input in the same framing.
	framing, _, _ := g.fullPlan.InjectedInput(in.Role)
	info, err := os.Stat(in.File)
	return err == nil && info.Mode().IsRegular() && framing == plan.Files
}

// parseCases parses the `tests` key of a YAML file. If onlyTests is set, the file must have that key, and its only
// other keys may be those that start with "x-", which weir ignores.
func parseCases(name string, source []byte, onlyTests bool) ([]Case, error) {
	const missingKeyMsg = "the file needs a tests setting, with a list of cases"
	all, err := configkey.Parse(name, source, func(d *configkey.Decoder, doc configkey.Node) (*[]Case, error) {
		if onlyTests && (!configkey.IsMapping(doc) || configkey.ValueOf(doc, "tests") == nil) {
			return nil, d.Errorf(doc, missingKeyMsg)
		}
		all := new([]Case)
		return all, d.ForEachPair(doc, "the file", func(key string, keyNode, value configkey.Node) error {
			switch {
			case key == "tests":
				return casefile.TestsKey(all).Read(d, value, key)
			case onlyTests && !strings.HasPrefix(key, "x-"):
				return d.Errorf(keyNode, "a file of tests has no setting %q: it has only tests", key)
			}
			return nil
		})
	})
	if keyErr, ok := errors.AsType[*configkey.Error](err); ok && strings.HasPrefix(keyErr.Text, "the file is empty") {
		keyErr.Text = missingKeyMsg // The parser's own message would list the keys of a pipeline file.
	}
	if err != nil {
		return nil, err
	}
	return *all, nil
}

// readYAMLFile reads a YAML file, up to one byte beyond the size limit, so that the parser can detect an oversized file.
func readYAMLFile(path string) ([]byte, error) {
	f, err := openRegular(path)
	if err != nil {
		return nil, errorAt(configkey.Pos{File: path}, "%v", err)
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, configkey.MaxFileBytes+1))
}

// ReadInput returns the text of an input, from its inline lines or its file. A compressed file is decompressed.
func ReadInput(in Input) ([]byte, error) {
	if in.File == "" {
		return []byte(joinLines(in.Lines)), nil
	}
	data, err := readBoundedFile(in.File, text.Decompress)
	if err != nil {
		return nil, errorAt(in.Pos, "cannot read %s, the input of %s: %v", shortPath(in.File), in.Role, err)
	}
	return data, nil
}

var errNoFile = errors.New("there is no such file")

// openRegular opens a regular file. It rejects pipes and devices, which could block forever. Its errors do not include
// the path.
func openRegular(path string) (*os.File, error) {
	switch info, err := os.Stat(path); {
	case errors.Is(err, fs.ErrNotExist):
		return nil, errNoFile
	case err == nil && !info.Mode().IsRegular():
		return nil, errors.New("it is not a regular file")
	}
	f, err := os.Open(path)
	return f, errors.Unwrap(err) // Unwrap removes the path from the error.
}

// readBoundedFile reads a regular file through newReader, and fails if the result exceeds maxTextBytes.
func readBoundedFile(path string, newReader func(*os.File) io.Reader) ([]byte, error) {
	f, err := openRegular(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(newReader(f), maxTextBytes+1))
	if len(data) > maxTextBytes {
		return nil, fmt.Errorf("it has more than %d MiB, so take a sample", maxTextBytes>>20)
	}
	return data, err
}

// shortPath returns the relative path of a file below the current directory, and any other path unchanged.
func shortPath(path string) string {
	dir, _ := os.Getwd() // If this fails, so does Rel.
	if rel, err := filepath.Rel(dir, path); err == nil && filepath.IsLocal(rel) {
		return rel
	}
	return path
}

// errorAt returns an error that points to a position in a YAML file.
func errorAt(pos configkey.Pos, format string, args ...any) error {
	return &configkey.Error{Pos: pos, Text: configkey.Truncate(fmt.Sprintf(format, args...))}
}

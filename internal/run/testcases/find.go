package testcases

// This file finds the pipeline files that have tests.

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/configkey"
)

// extensions are those of the files that are looked for.
var extensions = []string{".yaml", ".yml"}

// Find returns the pipeline files that paths stand for, each once. NAME.test.yaml stands for NAME.yaml, and a directory for those of
// its files that have tests.
func Find(paths []string) (found []string, err error) {
	for _, path := range paths {
		files := []string{filepath.Clean(path)}
		if info, err := os.Stat(path); err != nil {
			_, err = readSource(path) // It says what is wrong.
			return nil, err
		} else if info.IsDir() {
			if files, err = withTests(path); err != nil {
				return nil, err
			}
		}
		for _, file := range files {
			pipelines := []string{file}
			if name, ok := strings.CutSuffix(stem(file), ".test"); ok {
				if pipelines = existing(name); len(pipelines) == 0 {
					return nil, refuse(configkey.Pos{File: file}, "these tests have no pipeline: it must be in %s.yaml", name)
				}
			}
			if !slices.Contains(found, pipelines[0]) {
				found = append(found, pipelines[0])
			}
		}
	}
	return found, nil
}

func withTests(dir string) (files []string, err error) {
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		if !entry.IsDir() && slices.Contains(extensions, filepath.Ext(path)) && hasTests(path) {
			files = append(files, path)
		}
	}
	if err == nil && len(files) == 0 {
		err = refuse(configkey.Pos{File: dir}, "this directory has no pipeline file with the key tests, and no NAME.test.yaml")
	}
	return files, err
}

// hasTests also counts a broken file that may have tests, so that a mistake in it cannot make them pass.
func hasTests(path string) bool {
	source, err := readSource(path)
	if err != nil || strings.HasSuffix(stem(path), ".test") {
		return true
	}
	has, err := configkey.Parse(path, source, func(_ *configkey.Decoder, doc configkey.Node) (*bool, error) {
		seen := configkey.KeyNodes(doc)
		return new(seen["tests"] != nil && (seen["pipeline"] != nil || seen["graph"] != nil)), nil
	})
	if err != nil {
		source = bytes.ReplaceAll(source, []byte{0}, nil) // It may be UTF-16.
		return bytes.Contains(source, []byte("tests")) && bytes.Contains(source, []byte("graph"))
	}
	return *has
}

// testFiles returns the files of tests beside a pipeline file.
func testFiles(path string) []string { return existing(stem(path) + ".test") }

// existing returns the files of that stem.
func existing(stem string) (paths []string) {
	for _, ext := range extensions {
		if _, err := os.Lstat(stem + ext); err == nil {
			paths = append(paths, stem+ext)
		}
	}
	return paths
}

func stem(path string) string { return strings.TrimSuffix(path, filepath.Ext(path)) }

// ReferencesVariable reports whether the text of a pipeline file has ${variable}.
func ReferencesVariable(path, variable string) bool {
	source, _ := readSource(path) // Whoever loads the file reports the error.
	return bytes.Contains(bytes.ReplaceAll(source, []byte{0}, nil), []byte("${"+variable+"}"))
}

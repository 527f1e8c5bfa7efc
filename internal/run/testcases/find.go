package testcases

// This file finds the pipeline files that the arguments of `weir test` refer to. The tests of the pipeline in NAME.yaml
// are under its key `tests`, or in a separate test file, NAME.test.yaml.

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/configkey"
)

// yamlExtensions lists the extensions of pipeline files and test files.
var yamlExtensions = []string{".yaml", ".yml"}

// Find resolves paths to pipeline files, without duplicates. NAME.test.yaml resolves to NAME.yaml, and a directory
// resolves to those of its files that have tests.
func Find(paths []string) (found []string, err error) {
	for _, path := range paths {
		files := []string{filepath.Clean(path)}
		if info, err := os.Stat(path); err != nil {
			// The path cannot be accessed. Try to read it anyway, to get the same error message as for any unreadable YAML file.
			_, err = readYAMLFile(path)
			return nil, err
		} else if info.IsDir() {
			if files, err = filesWithTests(path); err != nil {
				return nil, err
			}
		}
		for _, file := range files {
			pipelines := []string{file}
			if name, ok := strings.CutSuffix(trimExt(file), ".test"); ok {
				if pipelines = existingYAMLFiles(name); len(pipelines) == 0 {
					return nil, errorAt(configkey.Pos{File: file}, "these tests have no pipeline: it must be in %s.yaml", name)
				}
			}
			if !slices.Contains(found, pipelines[0]) {
				found = append(found, pipelines[0])
			}
		}
	}
	return found, nil
}

// filesWithTests returns the YAML files in dir that have tests. It fails if there are none.
func filesWithTests(dir string) (files []string, err error) {
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		if !entry.IsDir() && slices.Contains(yamlExtensions, filepath.Ext(path)) && hasTests(path) {
			files = append(files, path)
		}
	}
	if err == nil && len(files) == 0 {
		err = errorAt(configkey.Pos{File: dir}, "this directory has no pipeline file with a tests setting, and no NAME.test.yaml")
	}
	return files, err
}

// hasTests reports whether path is a test file, or a pipeline file with a `tests` key. It also returns true for a
// broken file that might have tests. Otherwise `weir test` would skip a file with a syntax error, and report success.
func hasTests(path string) bool {
	source, err := readYAMLFile(path)
	if err != nil || strings.HasSuffix(trimExt(path), ".test") {
		return true
	}
	has, err := configkey.Parse(path, source, func(_ *configkey.Decoder, doc configkey.Node) (*bool, error) {
		topKeys := configkey.KeyNodes(doc)
		return new(topKeys["tests"] != nil && (topKeys["pipeline"] != nil || topKeys["graph"] != nil)), nil
	})
	if err != nil {
		// The file cannot be parsed, so search its text. If it is UTF-16, removing the NUL bytes turns these words into ASCII.
		source = bytes.ReplaceAll(source, []byte{0}, nil)
		return bytes.Contains(source, []byte("tests")) && bytes.Contains(source, []byte("graph"))
	}
	return *has
}

// siblingTestFiles returns the NAME.test.yaml and NAME.test.yml files next to a pipeline file.
func siblingTestFiles(path string) []string { return existingYAMLFiles(trimExt(path) + ".test") }

// existingYAMLFiles returns the existing files whose path is stem plus a YAML extension.
func existingYAMLFiles(stem string) (paths []string) {
	for _, ext := range yamlExtensions {
		if _, err := os.Lstat(stem + ext); err == nil {
			paths = append(paths, stem+ext)
		}
	}
	return paths
}

func trimExt(path string) string { return strings.TrimSuffix(path, filepath.Ext(path)) }

// ReferencesVariable reports whether the text of the pipeline file at path contains ${variable}, with or without a default.
func ReferencesVariable(path, variable string) bool {
	source, _ := readYAMLFile(path) // The error is reported when the file is loaded.
	// If the file is UTF-16, removing its NUL bytes leaves ASCII text that can be searched.
	source = bytes.ReplaceAll(source, []byte{0}, nil)
	return bytes.Contains(source, []byte("${"+variable+"}")) || bytes.Contains(source, []byte("${"+variable+":-"))
}

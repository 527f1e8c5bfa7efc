package spec

import (
	"os"
	"path/filepath"

	"weir/internal/base/glob"
)

// Literal is a pattern of a glob that matches only this path.
func Literal(path string) string { return glob.Quote(path) }

// globs reads a pattern or a list of them.
func (d *decoder) globs(n yamlNode) ([]string, error) {
	return items(d, asList(n), "glob", "['logs/*.txt']", func(v yamlNode) (string, error) {
		g, err := d.pattern(v)
		if err != nil {
			return "", err
		}
		if err := CheckGlob(g); err != nil && !d.open(g) {
			return "", d.fail(v, "glob: %v", err)
		}
		return g, nil
	})
}

// pattern reads one pattern. The name of the file's directory is no pattern, nor is a variable's value that names a directory or a file.
func (d *decoder) pattern(n yamlNode) (string, error) {
	text, err := d.text(n, "glob")
	if err != nil {
		return "", err
	}
	pattern, err := d.expandBy(n, text, func(before, value, _ string) string {
		if quoted := glob.Quote(value); quoted != value {
			path, _ := glob.Prefix(before)
			if _, err := os.Lstat(d.join(path + value)); err == nil {
				return quoted
			}
		}
		return value
	})
	if err == nil && pattern == "" {
		_, err = d.expanded(n, "glob") // it says that the value is empty
	}
	if err != nil || filepath.IsAbs(pattern) {
		return pattern, err
	}
	return filepath.Join(glob.Quote(d.dir), pattern), nil
}

// CheckGlob returns what is wrong with the pattern of a glob, on any machine.
func CheckGlob(pattern string) error { return glob.Check(pattern) }

// words returns the patterns with their braces expanded.
func words(patterns []string) (all []string) {
	for _, pattern := range patterns {
		some, _ := glob.Words(pattern) // a wrong pattern is refused before
		all = append(all, some...)
	}
	return all
}

package spec

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
)

// Literal is a pattern of a glob that matches only this path.
func Literal(path string) string {
	return strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`).Replace(path)
}

// globs reads a pattern or a list of them.
func (d *decoder) globs(n yamlNode) ([]string, error) {
	values := []yamlNode{n}
	if isList(n) {
		var err error
		if values, err = d.values(n, "glob", "['logs/*.txt']"); err != nil {
			return nil, err
		}
	}
	var globs []string
	for _, v := range values {
		g, err := d.path(v, "glob")
		if err != nil {
			return nil, err
		}
		if err := CheckGlob(g); err != nil && !d.open(g) {
			return nil, d.fail(v, "glob: %v", err)
		}
		globs = append(globs, g)
	}
	return globs, nil
}

// CheckGlob returns what is wrong with the pattern of a glob, on any machine.
func CheckGlob(pattern string) error {
	if pattern == "" {
		return errors.New("the pattern is empty")
	}
	for seg := range strings.SplitSeq(pattern, "/") {
		if _, err := path.Match(seg, ""); err != nil {
			return errors.New("a bracket is not closed, or a backslash is last")
		}
		if seg != "**" && strings.Contains(seg, "**") {
			return fmt.Errorf("%q: ** stands alone between slashes", seg)
		}
	}
	return nil
}

// matches reports whether the pattern of a glob matches a path: ** is any number of directories.
func matches(glob, file string) bool {
	pattern, parts := strings.Split(glob, "/"), strings.Split(file, "/")
	i, n, star, from := 0, 0, -1, 0 // star is the last ** so far, which takes parts[from:n]
	for n < len(parts) {
		fits := false
		if i < len(pattern) && pattern[i] != "**" {
			fits, _ = path.Match(pattern[i], parts[n]) // a wrong pattern is refused before
		}
		switch {
		case i < len(pattern) && pattern[i] == "**":
			star, from = i, n
			i++
		case fits:
			i, n = i+1, n+1
		case star < 0:
			return false
		default:
			from++
			i, n = star+1, from
		}
	}
	return !slices.ContainsFunc(pattern[i:], func(part string) bool { return part != "**" })
}

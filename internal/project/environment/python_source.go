package environment

// A virtualenv outlasts the files that it was built from, and serves several runs, each with its own working copy. It must
// therefore have the metadata of the project's packages, but none of their code:
//
//   - An editable install has the path of the source in a .pth file, or in a module beside it. That path is replaced by an
//     expression that reads the variable project.DirVariable.
//   - A package that was copied from the source, as by "pip install .", loses its files. Its folder joins sys.path instead.
//
// A file that the source lacks, such as a compiled extension, has to stay. outputs.go has the rule for those.

import (
	"bytes"
	"encoding/csv"
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"weir/internal/base/glob"
	"weir/internal/project"
)

// projectDirExpression is Python for the project's folder. Without the variable, it names one that does not exist.
const projectDirExpression = `__import__("os").environ.get("` + project.DirVariable + `", "/dev/null")`

// editableHookPattern matches the files with which an editable install only points to its source.
var editableHookPattern = regexp.MustCompile(`\.(pth|pyc)$|^_[^/]*\.py$`)

// detachFromSource rewrites the Python packages in envDir that were installed from the directory source. retainsCode
// means that one has a file which the source cannot replace.
func detachFromSource(envDir, source string) (retainsCode bool, _ error) {
	realSource, err := filepath.EvalSymlinks(source)
	if err != nil {
		return false, err
	}
	sources := []string{realSource, source} // A tool may have recorded either.
	for _, sitePackages := range glob.FindIn(envDir, "lib/python*/site-packages") {
		for _, metadataDir := range glob.FindIn(sitePackages, "*.dist-info") {
			retains, err := detachPackage(metadataDir, sources)
			if err != nil {
				return false, err
			}
			retainsCode = retainsCode || retains
		}
		for _, path := range append(glob.FindIn(sitePackages, "*.pth"), glob.FindIn(sitePackages, "_*.py")...) {
			if err := redirectFile(path, sources); err != nil {
				return false, err
			}
		}
	}
	return retainsCode, nil
}

// directURL is the file direct_url.json, which says where a package was installed from (PEP 610).
type directURL struct {
	URL     string
	DirInfo *struct{ Editable bool } `json:"dir_info"`
}

// detachPackage replaces the files of a package by a .pth file, if they were copied from a folder of the source.
func detachPackage(metadataDir string, sources []string) (retainsCode bool, _ error) {
	var origin directURL
	text, _ := os.ReadFile(filepath.Join(metadataDir, "direct_url.json")) // A package from an index has none.
	if json.Unmarshal(text, &origin) != nil || origin.DirInfo == nil {
		return false, nil
	}
	location, err := url.Parse(origin.URL)
	if err != nil {
		return false, nil
	}
	if _, isInSource := cutSource(location.Path, sources); !isInSource {
		return false, nil
	}
	text, err = os.ReadFile(filepath.Join(metadataDir, "RECORD"))
	if err != nil {
		return false, err
	}
	rows, err := csv.NewReader(bytes.NewReader(text)).ReadAll()
	if err != nil {
		return false, fmt.Errorf("read the RECORD in %s: %w", metadataDir, err)
	}
	sitePackages, metadataName := filepath.Split(metadataDir)
	roots := []string{filepath.Join(location.Path, "src"), location.Path}
	rootWith := func(name string) int {
		return slices.IndexFunc(roots, func(root string) bool { return exists(filepath.Join(root, name)) })
	}
	for _, row := range rows {
		name := row[0]
		switch top, _, _ := strings.Cut(name, "/"); {
		case !filepath.IsLocal(name), top == metadataName: // The package's commands lie outside.
		case origin.DirInfo.Editable:
			retainsCode = retainsCode || !editableHookPattern.MatchString(name)
		case rootWith(name) >= 0, filepath.Ext(name) == ".pyc":
			removeWithEmptyParents(sitePackages, name)
		case rootWith(top) >= 0: // Python looks for the file beside the rest of its package.
			if err := moveWithParents(filepath.Join(sitePackages, name), filepath.Join(roots[rootWith(top)], name)); err != nil {
				return false, err
			}
			removeWithEmptyParents(sitePackages, filepath.Dir(name))
		default:
			retainsCode = true
		}
	}
	if origin.DirInfo.Editable {
		return retainsCode, nil
	}
	for _, staged := range append(glob.FindIn(location.Path, "build/lib"), glob.FindIn(location.Path, "build/*.*-*")...) {
		_ = os.RemoveAll(staged) // The copies of setuptools would only count as generated files.
	}
	return retainsCode, os.WriteFile(strings.TrimSuffix(metadataDir, ".dist-info")+"-source.pth", []byte(strings.Join(roots, "\n")), 0o600)
}

// removeWithEmptyParents also removes the directories, which Python would take for namespace packages.
func removeWithEmptyParents(dir, name string) {
	for name != "." && os.Remove(filepath.Join(dir, name)) == nil {
		name = filepath.Dir(name)
	}
}

// cutSource returns what follows the source directory in path, with its slash.
func cutSource(path string, sources []string) (rest string, found bool) {
	for _, source := range sources {
		if rest, found := strings.CutPrefix(path, source); found && (rest == "" || rest[0] == '/') {
			return rest, true
		}
	}
	return "", false
}

// redirectFile applies redirect to a file. It makes a new one, because the old one may be a hard link into uv's cache.
func redirectFile(path string, sources []string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	redirected := redirect(string(text), filepath.Ext(path) == ".pth", sources)
	if redirected == string(text) {
		return nil
	}
	if err := os.Remove(path); err != nil {
		return err
	}
	return os.WriteFile(path, []byte(redirected), 0o600)
}

// redirect replaces the source directory in the text of a .pth file or a Python module.
func redirect(text string, isPathFile bool, sources []string) string {
	var replacements []string
	for _, source := range sources {
		for _, quote := range []string{`'`, `"`} {
			replacements = append(replacements, quote+source, projectDirExpression+" + "+quote)
		}
	}
	inLiterals := strings.NewReplacer(replacements...)
	var result strings.Builder
	for line := range strings.Lines(text) {
		if rest, isSource := cutSource(strings.TrimSpace(line), sources); isSource && isPathFile {
			fmt.Fprintf(&result, "import sys; sys.path.append(%s + %+q)\n", projectDirExpression, rest)
		} else {
			result.WriteString(inLiterals.Replace(line))
		}
	}
	return result.String()
}

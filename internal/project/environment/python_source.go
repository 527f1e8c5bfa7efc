package environment

// A virtualenv outlasts the files that it was built from, and serves several runs, each with its own working copy. It must
// therefore have the metadata of the project's packages, but none of their code:
//
//   - An editable install has the path of the source in a .pth file, or in a module beside it. That path is replaced by an
//     expression that reads the variable project.DirVariable.
//   - A package that was copied from the source, as by "pip install .", loses its files. Its folder joins sys.path instead.

import (
	"bytes"
	"encoding/csv"
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"weir/internal/base/glob"
	"weir/internal/project"
)

// projectDirExpression is Python for the project's folder. Without the variable, it names one that does not exist.
const projectDirExpression = `__import__("os").environ.get("` + project.DirVariable + `", "/dev/null")`

// detachFromSource rewrites the Python packages in envDir that were installed from the directory source.
func detachFromSource(envDir, source string) error {
	realSource, err := filepath.EvalSymlinks(source)
	if err != nil {
		return err
	}
	sources := []string{realSource, source} // A tool may have recorded either.
	for _, sitePackages := range glob.FindIn(envDir, "lib/python*/site-packages") {
		for _, metadataDir := range glob.FindIn(sitePackages, "*.dist-info") {
			if err := replaceCopiedPackage(metadataDir, sources); err != nil {
				return err
			}
		}
		for _, path := range append(glob.FindIn(sitePackages, "*.pth"), glob.FindIn(sitePackages, "_*.py")...) {
			if err := redirectFile(path, sources); err != nil {
				return err
			}
		}
	}
	return nil
}

// directURL is the file direct_url.json, which says where a package was installed from (PEP 610).
type directURL struct {
	URL     string
	DirInfo *struct{ Editable bool } `json:"dir_info"`
}

// replaceCopiedPackage replaces the files of a package by a .pth file, if they were copied from a folder of the source.
func replaceCopiedPackage(metadataDir string, sources []string) error {
	var origin directURL
	text, _ := os.ReadFile(filepath.Join(metadataDir, "direct_url.json")) // A package from an index has none.
	if json.Unmarshal(text, &origin) != nil || origin.DirInfo == nil || origin.DirInfo.Editable {
		return nil
	}
	location, err := url.Parse(origin.URL)
	if err != nil {
		return nil
	}
	if _, isInSource := cutSource(location.Path, sources); !isInSource {
		return nil
	}
	text, err = os.ReadFile(filepath.Join(metadataDir, "RECORD"))
	if err != nil {
		return err
	}
	rows, err := csv.NewReader(bytes.NewReader(text)).ReadAll()
	if err != nil {
		return fmt.Errorf("read the RECORD in %s: %w", metadataDir, err)
	}
	sitePackages, metadataName := filepath.Split(metadataDir)
	for _, row := range rows {
		if name := row[0]; filepath.IsLocal(name) && !strings.HasPrefix(name, metadataName+"/") { // The package's commands lie outside.
			removeWithEmptyParents(sitePackages, name)
		}
	}
	roots := location.Path + "\n" + filepath.Join(location.Path, "src") + "\n"
	return os.WriteFile(strings.TrimSuffix(metadataDir, ".dist-info")+"-source.pth", []byte(roots), 0o600)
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

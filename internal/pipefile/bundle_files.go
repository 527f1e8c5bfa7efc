package pipefile

// The root of a bundle is normally the directory of the pipeline file. It lies above that if the project does, or if a
// package.json there decides the type of a function's file. Programs then run in a subdirectory of the working copy.

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"weir/internal/base/glob"
	"weir/internal/connector/fileseries"
	"weir/internal/project"
)

// maxPackageJSONBytes limits how much of a package.json is read for its type.
const maxPackageJSONBytes = 1 << 20

// BundleFiles describes the contents of a bundle.
type BundleFiles struct {
	Root     string   // absolute
	Patterns []string // relative to Root; a directory stands for everything in it
	Names    []string // relative to Root; each stands only for itself
	// Substitutes has what is shipped in place of some files, unless Patterns or Names include them. The keys are relative to Root.
	Substitutes map[string][]byte
	Warnings    []string
}

// BundleFiles returns what the shipped roles need. patterns are their RequiredFiles.
func (f *File) BundleFiles(patterns []string) (files BundleFiles, err error) {
	files.Root = f.bundleRoot()
	workDir := f.workDirInBundle()
	for _, pattern := range patterns {
		if workDir != "" {
			pattern = path.Join(glob.Quote(workDir), pattern)
		}
		files.Patterns = append(files.Patterns, pattern)
	}
	for _, name := range f.packageJSONsAbove() {
		files.Names = append(files.Names, filepath.Join(workDir, name))
	}
	if !f.HasProject() {
		return files, nil
	}
	settings, folder := f.ProjectSettings()
	for _, gap := range project.GapsOf(os.DirFS(folder), settings) { // Other nodes get no environment of this machine.
		if err := f.CheckGap(gap); err != nil {
			return files, fmt.Errorf("project: %w", err)
		}
	}
	names, warnings, err := f.projectFiles()
	for _, name := range append(names, ".") {
		files.Names = append(files.Names, filepath.Join(workDir, f.project.Dir, name))
	}
	files.Substitutes, files.Warnings = f.npmSettingsIn(filepath.Join(workDir, f.project.Dir)), warnings
	return files, err
}

// BuildFiles returns the files in which this machine builds the project's environment: those that other nodes would get.
func (f *File) BuildFiles() (files BundleFiles, err error) {
	_, files.Root = f.ProjectSettings()
	files.Names, _, err = f.projectFiles()
	files.Names = slices.AppendSeq(files.Names, maps.Keys(f.projectFilesMatching(f.listedPatterns())))
	files.Substitutes = f.npmSettingsIn(".")
	return files, err
}

// EditableBuildFiles returns the names of those BuildFiles that a user may edit: no directory, and no log or the like.
func (f *File) EditableBuildFiles() []string {
	files, _ := f.BuildFiles() // A build reports the error.
	return slices.DeleteFunc(files.Names, func(name string) bool {
		return isByproduct(name) || !f.hasFile(filepath.Join(f.project.Dir, name))
	})
}

// npmSettingsIn returns the BundleFiles.Substitutes for a bundle that has the project at dir.
func (f *File) npmSettingsIn(dir string) map[string][]byte {
	_, folder := f.ProjectSettings()
	if settings := project.ReadNPMSettings(os.DirFS(folder)); len(settings) > 0 {
		return map[string][]byte{filepath.Join(dir, project.NPMSettingsFile): settings}
	}
	return nil
}

// listedPatterns returns the entries of all keys files.
func (f *File) listedPatterns() []string {
	patterns := slices.Clone(f.Files)
	for _, r := range f.Roles {
		patterns = append(patterns, r.Files...)
	}
	return patterns
}

// runFileFilter returns a function that recognizes the files of the project that the run reads or writes, including this
// process's standard streams.
func (f *File) runFileFilter() func(name string, info fs.FileInfo) bool {
	var streams []fs.FileInfo
	for _, stream := range []*os.File{os.Stdin, os.Stdout, os.Stderr} {
		if info, err := stream.Stat(); err == nil {
			streams = append(streams, info)
		}
	}
	var templates []string // These may contain a field of the line, which isInputOrOutput does not know.
	for _, r := range f.Roles {
		if template := r.sinkTraits().File; template != "" {
			templates = append(templates, template)
		}
	}
	isSinkFile := fileseries.Matcher(templates...)
	return func(name string, info fs.FileInfo) bool {
		name = filepath.Join(f.project.Dir, name)
		isStream := slices.ContainsFunc(streams, func(stream fs.FileInfo) bool { return os.SameFile(info, stream) })
		return isStream || f.isInputOrOutput(name) || isSinkFile(filepath.Join(f.Dir, name))
	}
}

// projectFiles returns the names that the project ships, relative to its folder.
func (f *File) projectFiles() (names, warnings []string, err error) {
	settings, folder := f.ProjectSettings()
	recipe, err := f.projectRecipe()
	if err != nil {
		return nil, nil, fmt.Errorf("project: %w", err)
	}
	listing, warnings, err := f.listProject()
	if err != nil {
		return nil, nil, fmt.Errorf("project %s: %w", folder, err)
	}
	for _, entry := range listing.Entries {
		names = append(names, entry.Name)
	}
	gaps := project.GapsOf(os.DirFS(folder), settings)
	if len(recipe)+len(gaps) == 0 && f.hasFile(filepath.Join(f.project.Dir, "pyproject.toml")) {
		warnings = append(warnings, "the project has neither uv.lock nor requirements.txt, so the nodes install nothing: run uv lock, or set setup")
	}
	return append(names, recipe.RequiredFiles()...), warnings, nil
}

// listProject returns what the project ships by default, within its size limit.
func (f *File) listProject() (listing project.Listing, warnings []string, err error) {
	_, folder := f.ProjectSettings()
	if listing, err = project.List(folder, f.runFileFilter()); err != nil {
		return listing, nil, err
	}
	patterns := f.listedPatterns()
	for role := range f.Roles {
		patterns = append(patterns, f.namedFiles(role)...)
	}
	isNamed := f.projectFilesMatching(patterns)
	dropped, err := listing.FitSize(func(name string) bool { return !isNamed[name] })
	if len(dropped) > 0 {
		warnings = append(warnings, fmt.Sprintf("%q is not shipped although Git tracks it, because %s: list it under files if the programs need it",
			dropped[0], listing.RuleAgainst(dropped[0])))
	}
	if links := slices.DeleteFunc(listing.SkippedLinks, func(name string) bool { return isNamed[name] }); len(links) > 0 {
		warnings = append(warnings, fmt.Sprintf("the link %q is not shipped, since its target is not: "+
			"add it to .gitignore if the programs do not need it", links[0]))
	}
	return listing, warnings, err
}

// projectFilesMatching returns the set of the project's files that patterns match. The patterns are relative to Dir, and the
// results to the project's folder.
func (f *File) projectFilesMatching(patterns []string) map[string]bool {
	matched := make(map[string]bool)
	for _, pattern := range slices.Compact(slices.Sorted(slices.Values(patterns))) {
		for _, name := range f.expandPattern(pattern) {
			if inProject, isLocal := f.nameInProject(name); isLocal && !f.isInputOrOutput(name) {
				matched[inProject] = true
			}
		}
	}
	return matched
}

// bundleRoot returns the lowest directory that contains Dir and all that is shipped from above it.
func (f *File) bundleRoot() string {
	names := f.packageJSONsAbove()
	if f.HasProject() {
		names = append(names, f.project.Dir)
	}
	root := f.Dir
	for _, name := range names {
		if dir := filepath.Join(f.Dir, parentPrefixPattern.FindString(name+"/")); len(dir) < len(root) {
			root = dir
		}
	}
	return root
}

// workDirInBundle returns the path of Dir below bundleRoot, or "" if the two are the same.
func (f *File) workDirInBundle() string {
	return strings.TrimPrefix(strings.TrimPrefix(f.Dir, f.bundleRoot()), "/")
}

// packageJSONsAbove returns each package.json above Dir that gives the files of a function their type, relative to Dir.
func (f *File) packageJSONsAbove() (names []string) {
	for role, r := range f.Roles {
		if r.Function == nil || r.namesModule() {
			continue
		}
		file := f.relativeProgram(role)
		if filepath.Ext(file) == ".py" {
			continue
		}
		if name := f.nearestPackageJSON(file); strings.HasPrefix(name, "../") && f.declaresModuleType(name) {
			names = append(names, name)
		}
	}
	return names
}

// declaresModuleType reports whether a package.json has the field type.
func (f *File) declaresModuleType(name string) bool {
	if f.statFile(name).size > maxPackageJSONBytes {
		return true
	}
	var manifest struct{ Type string }
	text, _ := os.ReadFile(filepath.Join(f.Dir, name)) // Node could not read it either.
	return json.Unmarshal(text, &manifest) == nil && manifest.Type != ""
}

package pipefile

// This file collects the version of a role, which package roleversion describes. version_filters.go has its uses.

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"weir/internal/pipefile/roleversion"
	"weir/internal/project"
)

// hiddenFilePattern matches the name of a hidden file, but not that of a directory.
var hiddenFilePattern = regexp.MustCompile(`(^|/)\.[^/]+$`)

// Version returns the items of a role that have one of kinds. It may have others too, but skips the work that only those need.
func (f *File) Version(role string, kinds roleversion.Kind) (list roleversion.List) {
	for _, source := range []struct {
		kinds   roleversion.Kind
		collect func(role string) roleversion.List
	}{
		{roleversion.Definition, f.definition},
		{roleversion.Setting, f.resultSettings},
		{roleversion.Request, f.responseSettings},
		{roleversion.FileGroup, f.fileGroups},
		{roleversion.LockFile, f.lockFiles},
		{roleversion.Environment, f.environmentFiles},
		{roleversion.Fingerprinted | roleversion.PackageSource | roleversion.ExecutableOnNode, f.fingerprintedFiles},
		{roleversion.Listed, f.listedFiles},
		{roleversion.Script | roleversion.Argument, f.commandFiles},
		{roleversion.Table | roleversion.SinkScript, f.tableAndSinkFiles},
	} {
		if kinds&source.kinds != 0 {
			list = append(list, source.collect(role)...)
		}
	}
	if kinds&roleversion.Implied != 0 {
		list.AddFiles(roleversion.Implied, f.impliedFiles(role, list)...)
	}
	return list
}

// impliedFiles returns the names in list that are roleversion.Implied.
func (f *File) impliedFiles(role string, list roleversion.List) []string {
	const code = roleversion.Listed | roleversion.Script | roleversion.Executable | roleversion.Table
	list = append(slices.Clip(list), f.listedFiles(role)...)
	names := list.Names(roleversion.Package, code|roleversion.Shipped|roleversion.PackageSource|roleversion.Argument)
	for _, name := range list.Names(roleversion.Shipped|roleversion.Argument, code) {
		isSearched := f.RunsPython(role) && resolvePath(f.Dir, name) == resolvePath(f.Dir, string(f.Roles[role].Env["PYTHONPATH"]))
		if isSearched || hiddenFilePattern.MatchString(name) && name != f.relativeProgram(role) {
			names = append(names, name)
		}
	}
	return names
}

func (f *File) lockFiles(role string) roleversion.List {
	return f.projectItems(role, roleversion.LockFile, f.LockFileDigests)
}

func (f *File) environmentFiles(role string) roleversion.List {
	return f.projectItems(role, roleversion.Environment, f.EnvironmentDigests)
}

// projectItems converts digests by name in the project, if the role runs there.
func (f *File) projectItems(role string, kind roleversion.Kind, digests func() map[string]string) (list roleversion.List) {
	if !f.NeedsEnvironment(role) {
		return nil
	}
	for name, digest := range digests() {
		list = append(list, roleversion.Item{Kind: kind, Name: filepath.Join(f.project.Dir, name), Value: digest})
	}
	return list
}

// EnvironmentDigests returns a digest of each file that decides the packages of the project's programs, by name in the project.
func (f *File) EnvironmentDigests() map[string]string {
	if !f.HasProject() {
		return nil
	}
	settings, folder := f.ProjectSettings()
	recipe, _ := f.projectRecipe() // CheckProject reports the error.
	return project.ResultDigests(os.DirFS(folder), settings, recipe)
}

// fingerprintedFiles omits the files that programs are known to write.
func (f *File) fingerprintedFiles(role string) (list roleversion.List) {
	shipped, packaged := f.expandPatterns(f.namedFiles(role)), f.moduleFiles(role)
	list.AddFiles(roleversion.Shipped, shipped...)
	list.AddFiles(roleversion.Package, packaged...)
	for _, name := range list.Names(roleversion.Package, roleversion.Shipped) {
		if filepath.Ext(name) == ".py" {
			list.AddFiles(roleversion.PackageSource, name)
		}
	}
	relativeProgram := filepath.Join(f.Dir, f.relativeProgram(role)) // as the parser has resolved it
	for _, words := range f.Roles[role].commandWords() {
		for _, path := range programAndScript(words) {
			name, isInDir := strings.CutPrefix(path, filepath.Clean(f.Dir)+"/")
			isUsers := filepath.IsAbs(path) && !isSystemPath(path)
			if isInDir || isUsers {
				list.AddFiles(roleversion.Executable, name)
			}
			if isInDir && path == relativeProgram {
				list.AddFiles(roleversion.ExecutableOnNode, name)
			} else if isUsers {
				list.AddFiles(roleversion.ExecutableOnNode, path)
			}
		}
	}
	return slices.DeleteFunc(list, func(item roleversion.Item) bool { return isByproduct(item.Name) })
}

func (f *File) listedFiles(role string) (list roleversion.List) {
	list.AddFiles(roleversion.Listed, f.expandPatterns(slices.Concat(f.Files, f.Roles[role].Files))...)
	return list
}

func (f *File) commandFiles(role string) (list roleversion.List) {
	scripts, others := f.commandPaths(role)
	list.AddFiles(roleversion.Script, scripts...)
	list.AddFiles(roleversion.Argument, others...)
	return list
}

func (f *File) tableAndSinkFiles(role string) (list roleversion.List) {
	r := f.Roles[role]
	if table := r.stepTraits().Table; table != nil && table.Path != "" && !(table.Database && f.isInputOrOutput(table.Path)) {
		list.AddFiles(roleversion.Table, table.Path)
		if wal := table.Path + "-wal"; table.Database && f.statFile(wal).size > 0 { // SQLite keeps its newest rows there.
			list.AddFiles(roleversion.Table, wal)
		}
	}
	if program := r.sinkTraits().Program; program.IsSet() {
		scripts, _ := f.WithRole(role, Role{Exec: program.Exec, Sh: program.Sh}).commandPaths(role)
		list.AddFiles(roleversion.SinkScript, scripts...)
	}
	return list
}

func (f *File) expandPatterns(patterns []string) (names []string) {
	for _, pattern := range patterns {
		names = append(names, f.expandPattern(pattern)...)
	}
	return names
}

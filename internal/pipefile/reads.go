package pipefile

// This file says which of the things that a role reads can count as its code. Package readlist describes the facts.

import (
	"cmp"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	"weir/internal/base/glob"
	"weir/internal/configkey"
	"weir/internal/expr/urltemplate"
	"weir/internal/pipefile/roleversion"
	"weir/internal/project"
	"weir/internal/responsecache/readlist"
	"weir/internal/worker/function"
)

var (
	// copySuffixPattern matches the end of the name of a rotated input, or of an output that a start over has kept.
	copySuffixPattern   = regexp.MustCompile(`\.\d+$`)
	pipelineFilePattern = regexp.MustCompile(`\.ya?ml$`)
	// sinkPlaceholderPattern matches any placeholder in the path of a sink, including a field of the line.
	sinkPlaceholderPattern = regexp.MustCompile(`\{[^{}]+\}`)
	// dataDirEntryPattern matches the entries of a data directory, other than the directories of its nodes.
	dataDirEntryPattern = regexp.MustCompile(`^(answers|secret|pipeline\.json|from-start|limit\.blocks.*|unfinished\..*|weir-.*)$`)
	// sessionVariablePattern matches the variables that describe a machine or a login, in which a terminal and cron differ.
	sessionVariablePattern = regexp.MustCompile(`^((WEIR|LC|XDG|SSH|TERM|CONDA|SLURM)_.*|PATH|HOME|USER|USERNAME|LOGNAME|SHELL|SHLVL|_|` +
		`PWD|OLDPWD|HOSTNAME|TMPDIR|TEMP|TMP|LANG|LANGUAGE|TERM|COLORTERM|NO_COLOR|COLUMNS|LINES|DISPLAY|EDITOR|PAGER|MAIL|MAILTO|` +
		`VIRTUAL_ENV|PYTHONPATH|LD_LIBRARY_PATH|(CUDA|HIP|ROCR)_VISIBLE_DEVICES|(?i:(https?|all|no)_proxy))$`)
)

// RunsProgram reports whether a role calls a program or a function for its records.
func (f *File) RunsProgram(role string) bool { return f.Roles[role].runsProgram() }

// RunsPython reports whether a role calls a Python function.
func (f *File) RunsPython(role string) bool {
	r := f.Roles[role]
	return r.Function != nil && len(r.Exec) > 0 && !function.IsJavaScript(r.Exec[0])
}

// ReadSource returns where a role finds what it reads on this machine.
func (f *File) ReadSource(role string) readlist.Source {
	filter, envFiles := sync.OnceValue(func() func(string, bool) bool { return f.nonCodeFilter(role) }), make(map[string]func(string) string)
	source := readlist.Source{Dir: realPath(f.Dir), IsNoCode: func(path string, isDir bool) bool { return filter()(path, isDir) }}
	source.LookUp = func(key readlist.Key) (value string, counts bool) {
		kind, name := key.Split()
		switch kind {
		case readlist.Arguments:
			return string(f.Roles[role].Env[name]), true
		case readlist.Parameter:
			value, exists := f.parameters(role)[name]
			return value, exists
		case readlist.Variable:
			value, _ = readlist.InheritedValue(key)
		case readlist.DotEnv:
			path := source.Path(filepath.Dir(name))
			if envFiles[path] == nil {
				envFiles[path] = f.dotEnvValues(path)
			}
			name = filepath.Base(name)
			value = envFiles[path](name)
		default:
			return "", false
		}
		_, isInEnv := f.Roles[role].Env[name]
		return value, !isInEnv && !sessionVariablePattern.MatchString(name) && !namesCertainCredential(name)
	}
	return source
}

// namesCertainCredential reports whether a variable holds a credential, or the path of one.
func namesCertainCredential(name string) bool {
	return urltemplate.IsCertainCredentialName(pathSuffixPattern.ReplaceAllString(name, ""))
}

// WatchedFolder returns the folder in which any file that is opened may count, without links: the project's, or else the
// pipeline's directory. It is "" for a role that was shipped without files, and so runs among those of its node.
func (f *File) WatchedFolder(role string) string {
	if logged, _ := f.Pipeline.Role(role); f.IsShipped() && f.Pipeline.BundleOf(logged) == "" {
		return ""
	}
	if f.HasProject() {
		return realPath(filepath.Join(f.Dir, f.project.Dir))
	}
	return realPath(f.Dir)
}

// ReadFilter returns a function that recognizes the files and directories whose use need not be recorded: those of nonCodeFilter, and
// what `files` lists, which counts anyway. Its paths start from a ReadSource's Dir.
func (f *File) ReadFilter(role string) func(path string, isDir bool) bool {
	return f.nonCodeFilter(role, f.listedFiles(role).Names(roleversion.Listed, 0)...)
}

// nonCodeFilter returns a function that recognizes the files and directories that say nothing about a role's code: input, output, logs,
// environments, credentials, and what weir reads by itself. It also recognizes the further names.
func (f *File) nonCodeFilter(role string, further ...string) func(path string, isDir bool) bool {
	root, realDir := f.WatchedFolder(role), realPath(f.Dir)
	excluded, isRunFile, rootIsDataDir := f.excludedPaths(further), f.runFileMatcher(), isToolDirectory(root)
	return func(path string, isDir bool) bool {
		if rootIsDataDir && filepath.Dir(path) == root && (dataDirEntryPattern.MatchString(filepath.Base(path)) || exists(path+"/node.json")) {
			return true
		}
		if name, err := filepath.Rel(realDir, path); err == nil && strings.HasPrefix(path, root+"/") {
			path = filepath.Join(f.Dir, name) // as the parser has resolved the paths of the file
		}
		if isDir {
			return excluded[path] || isToolDirectory(path) || exists(path+"/conda-meta")
		}
		original := copySuffixPattern.ReplaceAllString(path, "")
		return excluded[path] || isByproduct(original) || isRunFile(path) || original != path && isRunFile(original)
	}
}

// excludedPaths returns the set of the paths that weir itself reads or writes, that hold credentials, or that are interpreters. It
// includes those of names.
func (f *File) excludedPaths(names []string) map[string]bool {
	if f.HasProject() {
		_, folder := f.ProjectSettings()
		recipe, _ := f.projectRecipe() // CheckProject reports the error.
		_, built := project.ReadInstallation(folder)
		for _, name := range slices.Concat(recipe.RequiredFiles(), slices.Collect(maps.Keys(recipe.FurtherInputs())), slices.Collect(maps.Keys(built))) {
			names = append(names, filepath.Join(folder, name))
		}
	}
	for other, r := range f.Roles {
		if position := f.Position(other); position.File != "" {
			names = append(names, filepath.Base(position.File))
		}
		if names = append(names, f.credentialPaths(other)...); r.Function != nil {
			names = append(names, r.Function.Interpreter...)
		}
		for _, kv := range f.KeyValues(other) {
			info, err := os.Stat(resolvePath(f.Dir, kv.Value))
			if isConnector := !r.runsProgram() && r.Step == nil; isConnector && err == nil && !info.IsDir() { // such as a certificate
				names = append(names, kv.Value)
			}
		}
		if dir := r.sinkTraits().Directory; dir != "" && dir != f.Dir {
			names = append(names, dir)
		}
	}
	for _, variable := range os.Environ() {
		if name, value, _ := strings.Cut(variable, "="); namesCertainCredential(name) {
			names = append(names, value)
		}
	}
	excluded := make(map[string]bool)
	for _, name := range names {
		excluded[resolvePath(f.Dir, name)] = true
	}
	return excluded
}

// credentialPaths returns the values that a role gives to flags and variables such as --token-file.
func (f *File) credentialPaths(role string) (paths []string) {
	r := f.Roles[role]
	for name, value := range r.Env {
		if namesCertainCredential(name) {
			paths = append(paths, string(value))
		}
	}
	for _, words := range r.commandWords() {
		for i, word := range words {
			if flag, value, hasValue := strings.Cut(word, "="); namesCertainCredential(flag) && (hasValue || i+1 < len(words)) {
				paths = append(paths, cmp.Or(value, words[min(i+1, len(words)-1)]))
			}
		}
	}
	return paths
}

// runFileMatcher returns a function that recognizes the files that a tap reads, or a sink writes.
func (f *File) runFileMatcher() func(path string) bool {
	var inputs []func(string) bool
	var patterns []string
	add := func(template, suffix string) {
		if template == "" {
			return
		}
		toGlob := func(text string) string { return glob.JoinByWildcards(sinkPlaceholderPattern.Split(text, -1)) }
		if dir, rest, hasInput := strings.Cut(template, "/{input}"); hasInput { // The name of an input may have directories.
			patterns = append(patterns, toGlob(dir)+"/**/*"+toGlob(rest))
		}
		patterns = append(patterns, toGlob(template)+suffix)
	}
	for _, r := range f.Roles {
		tap, sink := r.tapTraits(), r.sinkTraits()
		add(sink.File, "")
		add(sink.Database, "*") // includes the database's journal files
		if sink.Directory != f.Dir {
			add(sink.Directory, "/**")
		}
		inputs = append(inputs, tap.FileMatcher())
		for _, word := range slices.Concat(Role{Exec: tap.Program.Exec, Sh: tap.Program.Sh}.commandWords()...) {
			patterns = append(patterns, resolvePath(glob.Quote(f.Dir), word)) // as in `cat in/*.jsonl`
		}
	}
	return func(path string) bool {
		return slices.ContainsFunc(inputs, func(isInput func(string) bool) bool { return isInput(path) }) ||
			slices.ContainsFunc(patterns, func(pattern string) bool { return glob.Match(pattern, path) })
	}
}

// OtherPipelineMatcher returns a function that recognizes the other pipeline files among the opened names, with their input and
// output. A Python function reports what it reads, so for such a role all pipeline files of the directory are considered.
func (f *File) OtherPipelineMatcher(role string, opened []string) func(name string) bool {
	if f.RunsPython(role) {
		entries, _ := os.ReadDir(f.Dir) // Without the list, more files count.
		for _, entry := range entries {
			opened = append(opened, entry.Name())
		}
	}
	var matchers []func(path string) bool
	for _, name := range configkey.SortedUnique(opened) {
		path := resolvePath(f.Dir, name)
		if !pipelineFilePattern.MatchString(name) || f.statFile(name).size > maxParsedScriptBytes {
			continue
		}
		text, _ := os.ReadFile(path) // An empty text is no pipeline.
		if other, err := Parse(path, text, nil, func(*File) error { return nil }); err == nil {
			isRunFile := other.runFileMatcher()
			matchers = append(matchers, func(file string) bool { return file == path || isRunFile(file) })
		}
	}
	return func(name string) bool {
		return slices.ContainsFunc(matchers, func(matches func(string) bool) bool { return matches(resolvePath(f.Dir, name)) })
	}
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

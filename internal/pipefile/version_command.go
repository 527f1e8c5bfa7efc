package pipefile

// This file finds the files that the command of a role names. It knows no program's flags, and so errs in
// both directions: the key files adds what it misses, and --keep overrides what it should not have counted.

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"weir/internal/base/shellcmd"
	"weir/internal/configkey"
	"weir/internal/expr/urltemplate"
)

var (
	// sourceFilePattern matches the names of files in interpreted languages.
	sourceFilePattern = regexp.MustCompile(`\.(py|(ba|z)?sh|[cm]?[jt]s|rb|p[lm]|php|lua|[rR]|jl|jq|awk|sed|sql)$`)
	// pathSuffixPattern matches the end of a name such as TOKEN_FILE.
	pathSuffixPattern = regexp.MustCompile(`(?i)[-_]?(file|path)$`)
	// assignmentPattern matches NAME=VALUE in a shell command, and captures both.
	assignmentPattern = regexp.MustCompile(`(?:^|[\s;&|(])([A-Za-z_]\w*)=["']?([^\s"';&|)]+)`)
)

// commandPaths returns the existing scripts, and the other files and directories, that a role's command, env or args names. The
// names have the form that responsecache.Digests describes.
func (f *File) commandPaths(role string) (scripts, others []string) {
	r, dir := f.Roles[role], f.Dir
	excluded := f.excludedWords(role)
	add := func(word string, isScript bool) {
		switch name := f.dependencyName(resolvePath(dir, word)); {
		case word == "" || name == "" || excluded[word]:
		case !strings.HasSuffix(name, "/") && (isScript || IsSourceFile(name)):
			scripts = append(scripts, name)
		default:
			others = append(others, name)
		}
	}
	for _, value := range r.Env {
		add(string(value), false)
	}
	if r.Function != nil {
		var args any
		_ = json.Unmarshal([]byte(r.Function.Args), &args) // fails only if there are none
		for _, text := range stringsIn(args) {
			add(text, false)
		}
	}
	for _, match := range assignmentPattern.FindAllStringSubmatch(r.Sh, -1) { // Shell assignments count like env.
		if !namesCredential(match[1]) && !excluded["$"+match[1]] {
			for _, path := range filepath.SplitList(match[2]) {
				add(path, false)
			}
		}
	}
	for _, words := range r.commandWords() {
		if len(words) == 2 && words[0] == "cd" {
			dir = resolvePath(dir, words[1])
			continue
		}
		flag := "" // the word before this one, or the part of it before =
		for i, word := range words {
			if name, value, found := strings.Cut(word, "="); found {
				flag, word = name, value
			}
			switch {
			case namesCredential(flag), i == 0 && !strings.Contains(word, "/"):
			case flag == "-m" && slices.ContainsFunc(words[:i], isInterpreter) && !strings.Contains(word, "/"):
				for _, root := range append(filepath.SplitList(string(r.Env["PYTHONPATH"])), ".") {
					module := filepath.Join(root, strings.ReplaceAll(word, ".", "/"))
					add(module+".py", true)
					add(module+"/__main__.py", true)
				}
				add(word, false)
			default:
				add(strings.TrimPrefix(word, "@"), slices.Contains(programAndScript(words), word))
			}
			flag = words[i]
		}
	}
	return configkey.SortedUnique(scripts), configkey.SortedUnique(others)
}

// stringsIn returns the strings at any depth of a JSON value, except under the name of a credential.
func stringsIn(value any) (all []string) {
	switch value := value.(type) {
	case string:
		return []string{value}
	case []any:
		for _, item := range value {
			all = append(all, stringsIn(item)...)
		}
	case map[string]any:
		for name, item := range value {
			if !namesCredential(name) {
				all = append(all, stringsIn(item)...)
			}
		}
	}
	return all
}

// commandWords returns the words of each program in the role's command.
func (r Role) commandWords() [][]string {
	commands := [][]string{r.Exec}
	for _, c := range shellcmd.Commands(r.Exec, r.Sh) {
		commands = append(commands, c.Words)
	}
	return commands
}

// excludedWords returns the words of a role that name a credential, or a file that its command writes with > or tee.
func (f *File) excludedWords(role string) map[string]bool {
	r, excluded := f.Roles[role], make(map[string]bool)
	for _, match := range outputRedirectPattern.FindAllStringSubmatch(strings.Join(r.Exec, " ")+r.Sh, -1) {
		excluded[strings.Trim(match[3], `"'`)] = true
	}
	values := f.Variables(role)
	for name, value := range r.Env {
		values[name] = string(value)
	}
	for name, value := range values {
		if namesCredential(name) || excluded["$"+name] {
			excluded[value] = true
		}
	}
	return excluded
}

// dependencyName returns the name of the file or directory at path. It returns "" if there is none, or if it is no part of a
// program: a system file, a log, the pipeline's input or output, or a directory that is shared with unrelated files.
func (f *File) dependencyName(path string) string {
	info, err := os.Stat(path)
	relative, _ := filepath.Rel(f.Dir, path)
	name, inProject := strings.CutPrefix(path, f.Dir+"/")
	switch {
	case err != nil, !inProject && isSystemPath(path+"/"), isByproduct(path), f.isInputOrOutput(relative):
	case info.Mode().IsRegular() && !isInterpreter(path):
		return name
	// The sticky bit marks a directory such as /tmp.
	case info.IsDir() && info.Mode()&os.ModeSticky == 0 && path != "/" && !strings.HasPrefix(f.Dir+"/", path+"/") && !isToolDirectory(path):
		return name + "/"
	}
	return ""
}

// isToolDirectory reports whether dir holds installed packages, or is a data directory of weir.
func isToolDirectory(dir string) bool {
	has := func(name string) bool { _, err := os.Lstat(filepath.Join(dir, name)); return err == nil }
	return filepath.Base(dir) == "node_modules" || has("pyvenv.cfg") || has("pipeline.json") && has("secret")
}

// IsSourceFile reports whether a file is named like source code, which people edit and programs do not write.
func IsSourceFile(name string) bool { return sourceFilePattern.MatchString(name) }

func isInterpreter(path string) bool { return interpreterPattern.MatchString(filepath.Base(path)) }

func isSystemPath(path string) bool {
	return slices.ContainsFunc(systemDirs, func(dir string) bool { return strings.HasPrefix(path, dir) })
}

// isByproduct reports whether programs are known to write the file at path.
func isByproduct(path string) bool {
	return strings.Contains(path, "__pycache__/") || filepath.Ext(path) == ".log"
}

// namesCredential reports whether a flag or variable holds a credential, or the path of one.
func namesCredential(name string) bool {
	return urltemplate.IsCredentialName(pathSuffixPattern.ReplaceAllString(name, ""))
}

// resolvePath returns the absolute path that a word names for a command that runs in dir.
func resolvePath(dir, word string) string {
	word = strings.NewReplacer("$PWD/", "./", "$HOME/", "~/").Replace(word)
	if rest, inHome := strings.CutPrefix(word, "~/"); inHome {
		return filepath.Join(os.Getenv("HOME"), rest)
	}
	if filepath.IsAbs(word) {
		return filepath.Clean(word)
	}
	return filepath.Join(dir, word)
}

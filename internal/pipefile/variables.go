package pipefile

// This file finds the value of a ${NAME} variable: in --set, in the environment, or in the file .env.

import (
	"bytes"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/sirupsen/logrus"

	"weir/internal/configkey"
)

// maxDotEnvBytes limits the file .env, which is parsed in memory.
const maxDotEnvBytes = 1 << 20

// variableSources provides the variables of one pipeline file while it is parsed.
type variableSources struct {
	dir string
	// overrides starts with the values from --set. Each value that is taken from .env joins them, and so travels to other
	// nodes as they do.
	overrides map[string]string

	hasReadDotEnv bool
	dotEnv        map[string]string
	dotEnvErr     error
}

func newVariableSources(dir string, overrides map[string]string) *variableSources {
	v := &variableSources{dir: dir, overrides: make(map[string]string)}
	maps.Copy(v.overrides, overrides)
	return v
}

// lookup reads .env only for a variable that nothing else defines, because the file may be meant for another tool.
func (v *variableSources) lookup(name string) (string, bool) {
	if value, ok := lookupVariable(v.overrides, name); ok {
		return value, true
	}
	if !v.hasReadDotEnv {
		v.hasReadDotEnv = true
		v.dotEnv, v.dotEnvErr = v.readDotEnv(filepath.Join(v.dir, ".env"))
	}
	value, ok := v.dotEnv[name]
	if ok {
		v.overrides[name] = value
	}
	return value, ok
}

// readDotEnv returns no error if there is no such file. Its errors never quote the file, which holds secrets.
func (v *variableSources) readDotEnv(path string) (map[string]string, error) {
	info, err := os.Stat(path)
	switch {
	case err != nil, !info.Mode().IsRegular(): // A virtualenv may have this name.
		return nil, nil
	case info.Size() > maxDotEnvBytes:
		return nil, fmt.Errorf("%s has more than %d MiB, and was not read", path, maxDotEnvBytes>>20)
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	values, ok := parseDotEnv(text, func(name string) (string, bool) { return lookupVariable(v.overrides, name) })
	if !ok {
		return nil, fmt.Errorf("%s is not valid, and was not used: write NAME=VALUE on each line, and close all quotes", path)
	}
	return values, nil
}

// dotEnvLogMu serializes the replacement of the parser's log.
var dotEnvLogMu sync.Mutex

// parseDotEnv silences the parser's global log while it runs. A warning there would quote what follows a $ in a password.
func parseDotEnv(text []byte, lookup dotenv.LookupFn) (values map[string]string, ok bool) {
	dotEnvLogMu.Lock()
	defer dotEnvLogMu.Unlock()
	defer logrus.SetOutput(logrus.StandardLogger().Out)
	logrus.SetOutput(io.Discard)
	if values, err := dotenv.ParseWithLookup(bytes.NewReader(text), lookup); err == nil {
		return values, true
	}
	return nil, false
}

// lookupVariable returns the value of a variable from overrides, or else from the environment.
func lookupVariable(overrides map[string]string, name string) (string, bool) {
	if v, ok := overrides[name]; ok {
		return v, true
	}
	return os.LookupEnv(name)
}

var variableWithDefaultPattern = regexp.MustCompile(configkey.VariableSyntax)

// chooseDefaults replaces each ${NAME:-default} in the text of one of a role's keys by ${NAME} or by the default, whichever
// applies. In a role that expands no such variable, the text belongs to a shell, and stays.
func (f *File) chooseDefaults(role, text string) string {
	if !f.sources[f.DeclaredName(role)].hasDefaults {
		return text
	}
	values := f.Variables(role)
	return variableWithDefaultPattern.ReplaceAllStringFunc(text, func(variable string) string {
		name, defaultText, hasDefault := strings.Cut(variable[2:len(variable)-1], ":-")
		if value, isUsed := values[name]; !hasDefault || !isUsed {
			return variable
		} else if value != "" {
			return "${" + name + "}"
		}
		return f.chooseDefaults(role, defaultText)
	})
}

package spec

// The variables that a role's program gets. Pure but for variables of the environment.

import (
	"maps"
	"slices"
	"strings"
)

// envBytesMax is the most bytes of the names and values of a role's env: half of what Linux takes for one variable (execve(2)).
const envBytesMax = 64 << 10

// env reads names and their values. No error shows a value.
func (d *decoder) env(n yamlNode) (map[string]Secret, error) {
	if !isMapping(n) {
		return nil, d.fail(n, "env must be a mapping of names to values, as in {LC_ALL: C, TOKEN: '${TOKEN}'}")
	}
	env, size := make(map[string]Secret), 0
	err := d.each(n, "env", func(name string, at, v yamlNode) error {
		written, ok := scalar(v)
		switch before, _, assigns := strings.Cut(name, "="); {
		case assigns:
			return d.fail(at, "env has %s with an equals sign: write %[1]s: VALUE", before)
		case !isVariable(name):
			return d.fail(at, "env has %q: a name has letters a-z and A-Z, digits and _, and begins with no digit", name)
		case strings.HasPrefix(name, "WEIR_") && name != "WEIR_TOKEN":
			return d.fail(at, "env has %s: weir keeps the names that begin with WEIR_ for itself, except WEIR_TOKEN", name)
		case !ok:
			return d.fail(v, "%s must be text, not %s: write '' for an empty text", name, shape(v))
		case strings.ContainsRune(written, 0):
			return d.fail(v, "%s has a NUL character in it", name)
		}
		value, err := d.expand(v, written)
		env[name], size = Secret(value), size+len(name)+len(value)
		return err
	})
	if err == nil && size > envBytesMax && d.checks() {
		err = d.fail(n, "env has %d bytes, it can have %d: give the program the path of a file instead", size, envBytesMax)
	}
	return env, err
}

// fitsEnv checks that a role with env runs a program.
func (d *decoder) fitsEnv(what string, r Role, seen map[string]yamlNode) error {
	runs := r.program() || r.Tap != nil && r.Tap.program() || r.Sink != nil && (len(r.Sink.Exec) > 0 || r.Sink.Sh != "")
	if n := seen["env"]; n != nil && !runs {
		return d.fail(n, "%s has env, which goes with exec or sh, also in a tap or a sink: it runs no program", what)
	}
	return nil
}

// Environ returns Env as NAME=VALUE, sorted.
func (r Role) Environ() (env []string) {
	for _, name := range slices.Sorted(maps.Keys(r.Env)) {
		env = append(env, name+"="+string(r.Env[name]))
	}
	return env
}

package pipefile

// The variables that a role's program gets. Pure but for variables of the environment.

import (
	"maps"
	"slices"
	"strings"

	"weir/internal/base/keys"
)

// envBytesMax is the most bytes of the names and values of a role's env: half of what Linux takes for one variable (execve(2)).
const envBytesMax = 64 << 10

// readEnv reads names and their values. No error shows a value.
func readEnv(d *keys.Decoder, n keys.Node, _ string) (map[string]keys.Secret, error) {
	if !keys.IsMapping(n) {
		return nil, d.Fail(n, "env must be a mapping of names to values, as in {LC_ALL: C, TOKEN: '${TOKEN}'}")
	}
	env, size := make(map[string]keys.Secret), 0
	err := d.Each(n, "env", func(name string, at, v keys.Node) error {
		written, ok := keys.Scalar(v)
		switch before, _, assigns := strings.Cut(name, "="); {
		case assigns:
			return d.Fail(at, "env has %s with an equals sign: write %[1]s: VALUE", before)
		case !keys.IsVariable(name):
			return d.Fail(at, "env has %q: a name has letters a-z and A-Z, digits and _, and begins with no digit", name)
		case strings.HasPrefix(name, "WEIR_") && name != "WEIR_TOKEN":
			return d.Fail(at, "env has %s: weir keeps the names that begin with WEIR_ for itself, except WEIR_TOKEN", name)
		case !ok:
			return d.Fail(v, "%s must be text, not %s: write '' for an empty text", name, keys.Shape(v))
		case strings.ContainsRune(written, 0):
			return d.Fail(v, "%s has a NUL character in it", name)
		}
		value, err := d.Expand(v, written)
		env[name], size = keys.Secret(value), size+len(name)+len(value)
		return err
	})
	if err == nil && size > envBytesMax && d.Checks() {
		err = d.Fail(n, "env has %d bytes, it can have %d: give the program the path of a file instead", size, envBytesMax)
	}
	return env, err
}

// fitsEnv checks that a role with env runs a program.
func fitsEnv(d *keys.Decoder, what string, r Role, seen map[string]keys.Node) error {
	runs := r.program() || r.tap().Program.IsSet() || r.sink().Program.IsSet()
	if n := seen["env"]; n != nil && !runs {
		return d.Fail(n, "%s has env, which goes with exec or sh, also in a tap or a sink: it runs no program", what)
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

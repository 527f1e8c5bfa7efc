package pipefile

// The variables that a role's program gets. Pure but for variables of the environment.

import (
	"maps"
	"slices"
	"strings"

	"weir/internal/configkey"
)

// envBytesMax is the most bytes of the names and values of a role's env: half of what Linux takes for one variable (execve(2)).
const envBytesMax = 64 << 10

// readEnv reads names and their values. No error shows a value.
func readEnv(d *configkey.Decoder, n configkey.Node, _ string) (map[string]configkey.Secret, error) {
	if !configkey.IsMapping(n) {
		return nil, d.Errorf(n, "env must be a mapping of names to values, as in {LC_ALL: C, TOKEN: '${TOKEN}'}")
	}
	env, size := make(map[string]configkey.Secret), 0
	err := d.ForEachPair(n, "env", func(name string, at, v configkey.Node) error {
		written, ok := configkey.Scalar(v)
		switch before, _, assigns := strings.Cut(name, "="); {
		case assigns:
			return d.Errorf(at, "env has %s with an equals sign: write %[1]s: VALUE", before)
		case !configkey.IsVariableName(name):
			return d.Errorf(at, "env has %q: a name has letters a-z and A-Z, digits and _, and begins with no digit", name)
		case strings.HasPrefix(name, "WEIR_") && name != "WEIR_TOKEN":
			return d.Errorf(at, "env has %s: weir keeps the names that begin with WEIR_ for itself, except WEIR_TOKEN", name)
		case !ok:
			return d.Errorf(v, "%s must be text, not %s: write '' for an empty text", name, configkey.DescribeNode(v))
		case strings.ContainsRune(written, 0):
			return d.Errorf(v, "%s has a NUL character in it", name)
		}
		value, err := d.Expand(v, written)
		env[name], size = configkey.Secret(value), size+len(name)+len(value)
		return err
	})
	if err == nil && size > envBytesMax && d.ShouldValidate() {
		err = d.Errorf(n, "env has %d bytes, it can have %d: give the program the path of a file instead", size, envBytesMax)
	}
	return env, err
}

// fitsEnv checks that a role with env runs a program.
func fitsEnv(d *configkey.Decoder, what string, r Role, seen map[string]configkey.Node) error {
	runs := r.program() || r.tap().Program.IsSet() || r.sink().Program.IsSet()
	if n := seen["env"]; n != nil && !runs {
		return d.Errorf(n, "%s has env, which goes with exec or sh, also in a tap or a sink: it runs no program", what)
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

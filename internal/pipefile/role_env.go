package pipefile

// This file parses the key "env" of a role, which sets the environment variables of its program.

import (
	"maps"
	"slices"
	"strings"

	"weir/internal/configkey"
)

// maxEnvBytes limits the total size of the names and values under a role's key "env". It is half of the Linux limit for a
// single variable; see execve(2).
const maxEnvBytes = 64 << 10

// readEnv parses a mapping of variable names to values. Its errors never contain a value, because that may be secret.
func readEnv(d *configkey.Decoder, n configkey.Node, _ string) (map[string]configkey.Secret, error) {
	if !configkey.IsMapping(n) {
		return nil, d.Errorf(n, "env must be a mapping of names to values, as in {LC_ALL: C, TOKEN: '${TOKEN}'}")
	}
	env, size := make(map[string]configkey.Secret), 0
	err := d.ForEachPair(n, "env", func(name string, nameNode, valueNode configkey.Node) error {
		raw, ok := configkey.Scalar(valueNode)
		switch beforeEquals, _, hasEquals := strings.Cut(name, "="); {
		case hasEquals:
			return d.Errorf(nameNode, "env has %s with an equals sign: write %[1]s: VALUE", beforeEquals)
		case !configkey.IsVariableName(name):
			return d.Errorf(nameNode, "env has %q: a name has letters a-z and A-Z, digits and _, and cannot start with a digit", name)
		case strings.HasPrefix(name, "WEIR_") && name != "WEIR_TOKEN":
			return d.Errorf(nameNode, "env has %s: weir reserves names that start with WEIR_, except WEIR_TOKEN", name)
		case !ok:
			return d.Errorf(valueNode, "%s must be text, not %s: write '' for an empty string", name, configkey.DescribeNode(valueNode))
		case strings.ContainsRune(raw, 0):
			return d.Errorf(valueNode, "%s has a NUL character in it", name)
		}
		value, err := d.Expand(valueNode, markSlots(raw)) // replaces each ${NAME} with the value of that variable
		env[name], size = configkey.Secret(value), size+len(name)+len(value)
		return err
	})
	// weir parses each file a second time without the values of variables, to get a form that is the same on all machines.
	// ShouldValidate is false in that pass, which need not repeat the check.
	if err == nil && size > maxEnvBytes && d.ShouldValidate() {
		err = d.Errorf(n, "env has %d bytes; the limit is %d: give the program the path of a file instead", size, maxEnvBytes)
	}
	return env, err
}

// markSlots replaces ${WEIR_SLOT}, but not its escaped form, with configkey.SlotMarker.
func markSlots(value string) string {
	return strings.NewReplacer("$${", "$${", "${WEIR_SLOT}", configkey.SlotMarker).Replace(value)
}

// checkEnvKey verifies that a role with the key "env" runs a program. subject names the role in errors, and keyNodes has
// the YAML node of each key that is present.
func checkEnvKey(d *configkey.Decoder, subject string, r Role, keyNodes map[string]configkey.Node) error {
	hasProgram := r.runsProgram() || r.tapTraits().Program.IsSet() || r.sinkTraits().Program.IsSet()
	if n := keyNodes["env"]; n != nil && !hasProgram {
		return d.Errorf(n, "%s has env, which is valid only with exec or sh, also in a tap or a sink: it runs no program", subject)
	}
	return nil
}

// Environ returns Env as sorted NAME=VALUE strings.
func (r Role) Environ() (env []string) {
	for _, name := range slices.Sorted(maps.Keys(r.Env)) {
		env = append(env, name+"="+string(r.Env[name]))
	}
	return env
}

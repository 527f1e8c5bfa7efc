package pipefile

// This file fits the table of steps into the keys of a role. It is pure.

import (
	"maps"
	"slices"

	"weir/internal/configkey"
	"weir/internal/step"
)

// stepKinds are the keys that make a role a step. builtInKeys are all keys of the steps that every node has.
var stepKinds, builtInKeys = func() (names, builtIn []string) {
	for _, k := range step.Kinds {
		names = append(names, k.Name)
		if !k.UserCode {
			builtIn = slices.AppendSeq(builtIn, maps.Keys(k.Keys(new(step.Settings))))
		}
	}
	return names, builtIn
}()

// step returns the traits of the role's step. Any other role has none.
func (r Role) step() step.Traits { return step.TraitsOf(r.Step) }

// stepKeys declares the keys of all steps.
func (r *Role) stepKeys() configkey.Set {
	var s step.Settings
	set := make(configkey.Set)
	for _, k := range step.Kinds {
		set.With(k.Keys(&s))
		set[k.Name] = set[k.Name].OnPresent(func() { r.Step = &s })
	}
	return set
}

// notOfBuiltIns are the keys that no built-in step can have.
var notOfBuiltIns = []step.RejectedKeys{
	{Keys: []string{"attempts", "backoff"}, Why: "a line that a built-in step fails on is a dead letter at once"},
	{Keys: []string{"procs", "mode", "ok"}, Why: "a built-in step runs no program, and uses every core"},
}

// fitsStep refuses the keys of another step than doer, and those that doer cannot have if it is a step.
func fitsStep(d *configkey.Decoder, what, doer string, seen map[string]configkey.Node) error {
	var refusals []step.RejectedKeys
	for _, k := range step.Kinds {
		if k.Name == doer && !k.UserCode {
			refusals = slices.Concat(notOfBuiltIns, k.Refuses)
		}
		for _, key := range slices.Sorted(maps.Keys(k.Keys(new(step.Settings)))) {
			if seen[key] != nil && k.Name != doer {
				return d.Errorf(seen[key], "%s has %s, which goes with %s, not with %s", what, key, k.Name, doer)
			}
		}
	}
	for _, not := range refusals {
		for _, key := range not.Keys {
			if seen[key] != nil {
				return d.Errorf(seen[key], "%s has %s, which does not go with %s: %s", what, key, doer, not.Why)
			}
		}
	}
	return nil
}

package pipefile

// Package step has a table of all steps (jq, aggregate, dedupe and so on), each of which declares its own configuration
// keys. This file adds those keys to the keys of a role, and validates their combination.

import (
	"maps"
	"slices"

	"weir/internal/configkey"
	"weir/internal/step"
)

// stepNames are the keys that make a role a step, such as "jq".
var stepNames = func() (names []string) {
	for _, k := range step.Kinds {
		names = append(names, k.Name)
	}
	return names
}()

// stepTraits returns the traits of the role's step, or the zero value if the role is not a step.
func (r Role) stepTraits() step.Traits { return step.TraitsOf(r.Step) }

// stepKeys declares the keys of all steps. r.Step is set only if a key that selects a step is present.
func (r *Role) stepKeys() configkey.Set {
	var s step.Settings
	set := make(configkey.Set)
	for _, k := range step.Kinds {
		for name, key := range k.Keys(&s) {
			key.IsShippedAsText = !k.UserCode // A Go function of the user cannot be shipped.
			set[name] = key
		}
		set[k.Name] = set[k.Name].OnPresent(func() { r.Step = &s }) // OnPresent runs the function if the file has the key.
	}
	return set
}

// keysForbiddenOnBuiltIns are the keys that no built-in step may have, each with the reason.
var keysForbiddenOnBuiltIns = []step.RejectedKeys{
	{Keys: []string{"attempts", "backoff"}, Why: "a line that a built-in step fails on is a dead letter immediately"},
	{Keys: []string{"procs", "mode", "ok"}, Why: "a built-in step runs no program, and uses every core"},
}

// checkStepKeys rejects the keys of any step other than the one that the role runs. actionKey is the key that determines
// what the role does, such as "jq" or "exec". If that is a built-in step, checkStepKeys also rejects the keys that this
// step forbids. subject names the role in errors, and keyNodes has the YAML node of each key that is present.
func checkStepKeys(d *configkey.Decoder, subject, actionKey string, keyNodes map[string]configkey.Node) error {
	var forbidden []step.RejectedKeys
	for _, k := range step.Kinds {
		if k.Name == actionKey && !k.UserCode {
			forbidden = slices.Concat(keysForbiddenOnBuiltIns, k.Refuses) // Refuses lists the keys that this particular step rejects.
		}
		for _, key := range slices.Sorted(maps.Keys(k.Keys(new(step.Settings)))) {
			if keyNodes[key] != nil && k.Name != actionKey {
				return d.Errorf(keyNodes[key], "%s has %s, which is valid only with %s, not with %s", subject, key, k.Name, actionKey)
			}
		}
	}
	for _, rule := range forbidden {
		for _, key := range rule.Keys {
			if keyNodes[key] != nil {
				return d.Errorf(keyNodes[key], "%s has %s, which cannot be combined with %s: %s", subject, key, actionKey, rule.Why)
			}
		}
	}
	return nil
}

package pipefile

// This file collects the settings in the version of a role.

import (
	"slices"
	"strings"

	"weir/internal/configkey"
	"weir/internal/expr/urltemplate"
	"weir/internal/pipefile/roleversion"
)

// resultSettings names each setting by the key's path or by a description. The values of variables count, unless they are
// named like credentials: see ParameterFacts.
func (f *File) resultSettings(role string) (list roleversion.List) {
	r, values := f.Roles[role], f.Variables(role)
	add := func(name, value string) {
		list = append(list, roleversion.Item{Kind: roleversion.Setting, Name: name, Value: f.settingDigest(value, 8)})
	}
	withoutCredential := func(variable string) string {
		if name := strings.Trim(variable, "${}"); !urltemplate.IsCredentialName(name) {
			return values[name]
		}
		return variable
	}
	makesCalls := r.runsProgram() || r.HTTP != nil
	for _, kv := range f.KeyValues(role) {
		switch {
		case strings.HasPrefix(kv.Path, "sink.rotate"): // A resumed run may tune it, but it decides which files there are.
			add(kv.Path, kv.Value)
		case kv.Edit == configkey.TuningOnly, kv.Edit == configkey.GroupsKeys:
		case makesCalls && slices.Contains([]string{"env", "http", "http.url", "http.header"}, kv.Path): // added below
		case r.Step != nil, kv.Edit == configkey.ChangesLocation, kv.Edit == configkey.ResetsPosition: // Here, a "key" is data.
			add(kv.Path, kv.Value)
		default:
			add(kv.Path, variablePattern.ReplaceAllStringFunc(f.chooseDefaults(role, kv.Written), withoutCredential))
		}
	}
	if makesCalls {
		for _, s := range f.responseSettings(role) {
			if s.Name == "its URL" || strings.HasPrefix(s.Name, "env ") || strings.HasPrefix(s.Name, "header ") {
				add(strings.TrimPrefix(s.Name, "its "), s.Value)
			}
		}
	}
	if f.NeedsEnvironment(role) && f.project.Setup != "" {
		add("project.setup", f.project.Setup)
	}
	return list
}

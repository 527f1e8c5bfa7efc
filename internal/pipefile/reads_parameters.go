package pipefile

// A role's settings leave out every variable that is named like a credential, and stored keys depend on that. This file finds those
// among them that may be none, such as SORT_KEY. Each is a readlist.Parameter.

import (
	"regexp"
	"slices"
	"strings"

	"weir/internal/configkey"
	"weir/internal/expr/urltemplate"
	"weir/internal/responsecache/readlist"
)

var (
	// labelPattern matches the end of the text before a value, if that has a flag (group 1) or a name (group 2) for the value.
	labelPattern = regexp.MustCompile(`(?i)(?:(--[\w-]+)['"]?[\s,]+|([\w-]+)['"]?[=:]\s*)['"]?(?:(?:bearer|basic) )?$`)
	// urlUserPattern matches the end of the text before the password of a URL.
	urlUserPattern = regexp.MustCompile(`://[^/@\s]*:$`)
)

// ParameterFacts returns the facts for the variables that a role's settings leave out, although they may be no credentials.
func (f *File) ParameterFacts(role string) readlist.Set {
	var keys []readlist.Key
	for name := range f.parameters(role) {
		keys = append(keys, readlist.KeyOf(readlist.Parameter, name))
	}
	return f.ReadSource(role).Answers(keys...)
}

// parameters returns the values of those variables, by name. They include the entries of env that have such a name.
func (f *File) parameters(role string) map[string]string {
	r, values, parameters := f.Roles[role], f.Variables(role), make(map[string]string)
	for _, kv := range f.KeyValues(role) {
		if kv.Edit == configkey.TuningOnly {
			continue
		}
		text := kv.Path + ": " + f.chooseDefaults(role, kv.Written+kv.requestQuery)
		for _, span := range variablePattern.FindAllStringIndex(text, -1) {
			name, label := strings.Trim(text[span[0]:span[1]], "${}"), labelOf(text[:span[0]], text[span[1]:])
			// The settings also leave out a header or a query parameter with such a name, whichever variable it has.
			isLeftOut := isAmbiguousName(name) || r.HTTP != nil && isAmbiguousName(label)
			if isLeftOut && !urltemplate.IsCertainCredentialName(name) && !urltemplate.IsCertainCredentialName(label) {
				parameters[name] = values[name]
			}
		}
	}
	var credentials []string
	for name, value := range values {
		if urltemplate.IsCertainCredentialName(name) {
			credentials = append(credentials, value)
		}
	}
	for name, value := range r.Env {
		if isAmbiguousName(name) && !slices.Contains(credentials, string(value)) {
			parameters[name] = string(value)
		}
	}
	return parameters
}

// labelOf returns the name under which the value between two texts is passed on, or "".
func labelOf(before, after string) string {
	if urlUserPattern.MatchString(before) && strings.HasPrefix(after, "@") {
		return "password"
	}
	if match := labelPattern.FindStringSubmatch(before); match != nil {
		return match[1] + match[2]
	}
	return ""
}

func isAmbiguousName(name string) bool {
	return urltemplate.IsCredentialName(name) && !urltemplate.IsCertainCredentialName(name)
}

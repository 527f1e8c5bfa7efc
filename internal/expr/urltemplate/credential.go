package urltemplate

import (
	"maps"
	"regexp"
	"slices"
	"strings"
)

// credentialNamePattern does not match MAX_TOKENS or author.
var credentialNamePattern = regexp.MustCompile(`(?i)(token|secret|passw(or)?d|authorization|cookie|credentials?|signature|apikey|` +
	`(^|[^a-z])(key|key.id|auth|sig|pass)|(?-i:[a-z]Key))$`)

// IsCredentialName reports whether a header, a query parameter or a variable of that name only authenticates the caller.
func IsCredentialName(name string) bool { return credentialNamePattern.MatchString(name) }

// certainCredentialPattern leaves out the names that only end in key, auth, sig or pass, as SORT_KEY and SECOND_PASS do.
var certainCredentialPattern = regexp.MustCompile(`(?i)(token|secret|passw(or)?d|authorization|cookie|credentials?|signature|` +
	`(api|access|secret|private|license|subscription)[-_]?key([-_]?id)?)$`)

// IsCertainCredentialName is IsCredentialName for the names that cannot mean anything else.
func IsCertainCredentialName(name string) bool { return certainCredentialPattern.MatchString(name) }

// IsCredentialParameter reports whether NAME=VALUE in a query is a credential. A value with a placeholder is record data.
func IsCredentialParameter(parameter string) bool {
	name, value, _ := strings.Cut(parameter, "=")
	return IsCredentialName(name) && !strings.Contains(value, "{json:")
}

// HasCredential reports whether every request with this URL template and these headers has a credential.
func HasCredential(rawURL string, header map[string]string) bool {
	if t, err := Parse(rawURL); err == nil && t.parsedURL.User != nil {
		return true
	}
	_, query, _ := strings.Cut(rawURL, "?")
	return slices.ContainsFunc(strings.Split(query, "&"), IsCredentialParameter) ||
		slices.ContainsFunc(slices.Collect(maps.Keys(header)), IsCredentialName)
}

package urltemplate

import (
	"errors"
	"net/url"
	"slices"
	"strings"
)

const (
	// redactedText replaces a secret in messages.
	redactedText = "***"
	// minSecretWordLength is the length from which a single word of a URL or header counts as a secret. A word that
	// contains a digit needs only half that length. Shorter words, such as "api" or "v1", also occur in ordinary error
	// messages, which must stay readable.
	minSecretWordLength = 8
)

// Redact returns a form of an endpoint's URL that is safe to show to anyone: its scheme and host. The path is hidden
// too, because the path of a webhook is its secret.
func Redact(rawURL string) string {
	t, err := Parse(rawURL)
	switch {
	case err != nil:
		return redactedText
	case len(t.parsedURL.Path) > 1: // The path is more than "/".
		return t.Origin() + "/" + redactedText
	}
	return t.Origin()
}

// Secrets lists the strings that must not appear in error messages, longest first. They can get there because servers
// quote the request, as in "Cannot POST /hook/…".
type Secrets []string

// CollectSecrets extracts the secrets from a URL and from the given header values.
func CollectSecrets(rawURL string, values ...string) Secrets {
	var secrets Secrets
	if t, err := Parse(rawURL); err == nil {
		password, _ := t.parsedURL.User.Password()
		// The password, the path and the query are secrets in their entirety. In addition, the user name, the path and the query
		// are searched for secret words, like the header values.
		secrets = append(secrets, password, t.parsedURL.Path, t.parsedURL.EscapedPath(), t.parsedURL.RawQuery)
		values = append(values, t.parsedURL.User.Username(), t.parsedURL.EscapedPath(), t.parsedURL.RawQuery)
	}
	for _, value := range values {
		// Split at URL separators and spaces. A URL may also contain placeholders such as {json:FIELD}, which are filled in from
		// each record. Parse has replaced them with fieldSentinel, so split there too.
		for word := range strings.FieldsFuncSeq(strings.ReplaceAll(value, fieldSentinel, "/"),
			func(c rune) bool { return strings.ContainsRune("/&= ", c) }) {
			if len(word) >= minSecretWordLength || len(word) >= minSecretWordLength/2 && strings.ContainsAny(word, "0123456789") {
				unescaped, _ := url.PathUnescape(word) // Empty if the escaping is invalid.
				secrets = append(secrets, word, unescaped)
			}
		}
	}
	// Drop empty strings and single characters, such as the path "/".
	secrets = slices.DeleteFunc(secrets, func(s string) bool { return len(s) < 2 })
	slices.SortStableFunc(secrets, func(a, b string) int { return len(b) - len(a) })
	return secrets
}

// Redact returns text with each secret replaced.
func (s Secrets) Redact(text string) string {
	for _, secret := range s {
		text = strings.ReplaceAll(text, secret, redactedText)
	}
	return text
}

// RedactError removes the URL and all secrets from the error of an HTTP request.
func (s Secrets) RedactError(err error) error {
	if urlErr, ok := errors.AsType[*url.Error](err); ok {
		err = urlErr.Err
	}
	if text := s.Redact(err.Error()); text != err.Error() {
		return errors.New(text)
	}
	return err
}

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
	// minSecretWordLength is the length from which a single word of a URL or header counts as a secret. Half of that is
	// enough if the word contains a digit. Shorter words, such as "api" or "v1", occur in ordinary text.
	minSecretWordLength = 8
)

// Redact returns a form of an endpoint's URL that is safe to show to anyone: its scheme and host. The path is hidden
// too, because the path of a webhook is its secret.
func Redact(text string) string {
	t, err := Parse(text)
	switch {
	case err != nil:
		return redactedText
	case len(t.parsedURL.Path) > 1:
		return t.Origin() + "/" + redactedText
	}
	return t.Origin()
}

// Secrets lists the strings that must not appear in error messages, longest first. They can get there because servers
// quote the request, as in "Cannot POST /hook/…".
type Secrets []string

// CollectSecrets extracts the secrets from a URL and from the given header values.
func CollectSecrets(rawURL string, values ...string) Secrets {
	var all Secrets
	if t, err := Parse(rawURL); err == nil {
		password, _ := t.parsedURL.User.Password()
		all = append(all, password, t.parsedURL.Path, t.parsedURL.EscapedPath(), t.parsedURL.RawQuery)
		values = append(values, t.parsedURL.User.Username(), t.parsedURL.EscapedPath(), t.parsedURL.RawQuery)
	}
	for _, value := range values {
		// Split at URL separators and spaces. Also split at fieldSentinel, the marker that Parse puts in place of each
		// {json:FIELD} placeholder.
		for word := range strings.FieldsFuncSeq(strings.ReplaceAll(value, fieldSentinel, "/"),
			func(c rune) bool { return strings.ContainsRune("/&= ", c) }) {
			if len(word) >= minSecretWordLength || len(word) >= minSecretWordLength/2 && strings.ContainsAny(word, "0123456789") {
				unescaped, _ := url.PathUnescape(word) // Empty if the escaping is invalid.
				all = append(all, word, unescaped)
			}
		}
	}
	all = slices.DeleteFunc(all, func(s string) bool { return len(s) < 2 })
	slices.SortStableFunc(all, func(a, b string) int { return len(b) - len(a) })
	return all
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

package urltemplate

import (
	"errors"
	"net/url"
	"slices"
	"strings"
)

const (
	// hidden stands for a secret.
	hidden = "***"
	// wordMin is the length from which a word of a URL counts as a secret by itself; with a digit in it, half of that. Shorter
	// ones, such as "api" or "v1", are in any text.
	wordMin = 8
)

// Redact is a URL as everybody may see it. The secret of a webhook is its path.
func Redact(text string) string {
	t, err := Parse(text)
	switch {
	case err != nil:
		return hidden
	case len(t.base.Path) > 1:
		return t.Origin() + "/" + hidden
	}
	return t.Origin()
}

// Secrets are the texts that no error may repeat, the longest first. Servers quote a request, as in "Cannot POST /hook/…".
type Secrets []string

// CollectSecrets returns the secrets of a URL, and of the values of headers.
func CollectSecrets(text string, values ...string) Secrets {
	var all Secrets
	if t, err := Parse(text); err == nil {
		password, _ := t.base.User.Password()
		all = append(all, password, t.base.Path, t.base.EscapedPath(), t.base.RawQuery)
		values = append(values, t.base.User.Username(), t.base.EscapedPath(), t.base.RawQuery)
	}
	for _, value := range values {
		for word := range strings.FieldsFuncSeq(strings.ReplaceAll(value, mark, "/"), func(c rune) bool { return strings.ContainsRune("/&= ", c) }) {
			if len(word) >= wordMin || len(word) >= wordMin/2 && strings.ContainsAny(word, "0123456789") {
				plain, _ := url.PathUnescape(word) // "" where it is not escaped well
				all = append(all, word, plain)
			}
		}
	}
	all = slices.DeleteFunc(all, func(s string) bool { return len(s) < 2 })
	slices.SortStableFunc(all, func(a, b string) int { return len(b) - len(a) })
	return all
}

// Redact returns a text without the secrets.
func (s Secrets) Redact(text string) string {
	for _, secret := range s {
		text = strings.ReplaceAll(text, secret, hidden)
	}
	return text
}

// RedactError returns the error of a request without its URL, and without the secrets.
func (s Secrets) RedactError(err error) error {
	if of, ok := errors.AsType[*url.Error](err); ok {
		err = of.Err
	}
	if text := s.Redact(err.Error()); text != err.Error() {
		return errors.New(text)
	}
	return err
}

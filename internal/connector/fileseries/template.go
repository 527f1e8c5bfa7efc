package fileseries

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"weir/internal/base/fieldpath"
)

// timeLayouts maps each time placeholder to its layout for time.Format. datePlaceholder is {date}.
var timeLayouts = map[string]string{datePlaceholder: time.DateOnly, "{year}": "2006", "{month}": "01", "{day}": "02", "{hour}": "15"}

// fixedPlaceholders lists all placeholders except {json:PATH}, which stands for a field of the line. The last two are
// {n}, the sequence number of a file, and {node}, the node that writes it.
var fixedPlaceholders = []string{datePlaceholder, "{year}", "{month}", "{day}", "{hour}", numberPlaceholder, nodePlaceholder}

const fieldPrefix = "{json:"

// tokenize splits the name template of a sink, such as out/{json:app}/{date}-{n}.jsonl, into placeholders, with their
// braces, and the literal text between them.
func tokenize(name string) (tokens []string) {
	for name != "" {
		end := strings.IndexByte(name[1:], '{') + 1
		end = cmp.Or(end, len(name))
		if closing := strings.IndexByte(name[:end], '}'); name[0] == '{' && closing > 0 {
			end = closing + 1
		}
		tokens = append(tokens, name[:end])
		name = name[end:]
	}
	return tokens
}

func isFieldPlaceholder(token string) bool {
	return strings.HasPrefix(token, fieldPrefix) && strings.HasSuffix(token, "}")
}

func isTimePlaceholder(token string) bool { return timeLayouts[token] != "" }

func fieldPathOf(token string) fieldpath.Path {
	return fieldpath.Parse(token[len(fieldPrefix) : len(token)-1])
}

// HasField reports whether a name has {json:PATH}.
func HasField(name string) bool { return slices.ContainsFunc(tokenize(name), isFieldPlaceholder) }

// HasTime reports whether a name has a time placeholder, such as {date} or {hour}.
func HasTime(name string) bool { return slices.ContainsFunc(tokenize(name), isTimePlaceholder) }

// HasPerLinePlaceholder reports whether a name must be expanded separately for each line, which the type NameExpander
// does. That is so if the name has a {json:PATH} field, or a time placeholder other than {date}.
func HasPerLinePlaceholder(name string) bool {
	return slices.ContainsFunc(tokenize(name), func(t string) bool { return isFieldPlaceholder(t) || isTimePlaceholder(t) && t != datePlaceholder })
}

// CheckName returns an error if a name has braces that do not form a valid placeholder.
func CheckName(name string) error {
	for _, t := range tokenize(name) {
		switch {
		case t[0] != '{', slices.Contains(fixedPlaceholders, t):
		case !strings.HasSuffix(t, "}"):
			return fmt.Errorf("%.40s has no }", t)
		case isFieldPlaceholder(t):
			if fieldPathOf(t).IsLikelyTypo() {
				return fmt.Errorf("%.40s names no field: write a path, as in {json:user.id}", t)
			}
		default:
			return fmt.Errorf("there is no %.40s: it can be {json:PATH}, %s or %s", t,
				strings.Join(fixedPlaceholders[:len(fixedPlaceholders)-1], ", "), nodePlaceholder)
		}
	}
	return nil
}

// SampleName returns an example of what a name template could expand to at the given time. It leaves {node} and unknown
// placeholders unchanged.
func SampleName(name string, now time.Time) string {
	tokens := tokenize(WithNumber(name, 1))
	for i, t := range tokens {
		if isFieldPlaceholder(t) {
			tokens[i] = "x"
		} else if isTimePlaceholder(t) {
			tokens[i] = now.UTC().Format(timeLayouts[t])
		}
	}
	return strings.Join(tokens, "")
}

// WithNumber replaces {n} with the zero-padded number n.
func WithNumber(name string, n int64) string {
	return strings.ReplaceAll(name, numberPlaceholder, fmt.Sprintf("%0*d", numberDigits, n))
}

// maskPlaceholders replaces each placeholder other than {node} with replacement.
func maskPlaceholders(name, replacement string) string {
	tokens := tokenize(name)
	for i, t := range tokens {
		if isFieldPlaceholder(t) || isTimePlaceholder(t) || t == numberPlaceholder {
			tokens[i] = replacement
		}
	}
	return strings.Join(tokens, "")
}

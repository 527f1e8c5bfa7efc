package fileseries

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"weir/internal/base/fieldpath"
)

// timeLayouts maps each time placeholder of a sink's name template to its layout for time.Format. A template such as
// out/{json:app}/{date}-{n}.jsonl gives the names of the sink's files. datePlaceholder is {date}.
var timeLayouts = map[string]string{datePlaceholder: time.DateOnly, "{year}": "2006", "{month}": "01", "{day}": "02", "{hour}": "15"}

// simplePlaceholders lists the placeholders that take no argument: all except {json:PATH}, which stands for a field of the
// line. The last two are {n}, the sequence number of a file, and {node}, the node that writes it.
var simplePlaceholders = []string{datePlaceholder, "{year}", "{month}", "{day}", "{hour}", numberPlaceholder, nodePlaceholder}

const fieldPrefix = "{json:"

// inputPlaceholder stands for the input file from which a line descends, and so may span directories. Only a file sink has it.
const inputPlaceholder = "{input}"

// HasInput reports whether a name template has {input}.
func HasInput(template string) bool { return strings.Contains(template, inputPlaceholder) }

// WithInput replaces {input} with the name of an input.
func WithInput(template, name string) string {
	return cleanLocation(strings.ReplaceAll(template, inputPlaceholder, name))
}

// OtherPlaceholder returns the first placeholder of a template that is not {input}, or "".
func OtherPlaceholder(template string) string {
	for _, t := range tokenize(template) {
		if isFieldPlaceholder(t) || slices.Contains(simplePlaceholders, t) {
			return t
		}
	}
	return ""
}

// tokenize splits a name template into placeholders, with their braces, and the literal text between them.
func tokenize(template string) (tokens []string) {
	for template != "" {
		end := strings.IndexByte(template[1:], '{') + 1
		end = cmp.Or(end, len(template))
		if closing := strings.IndexByte(template[:end], '}'); template[0] == '{' && closing > 0 {
			end = closing + 1
		}
		tokens = append(tokens, template[:end])
		template = template[end:]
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

// HasField reports whether a name template has {json:PATH}.
func HasField(template string) bool {
	return slices.ContainsFunc(tokenize(template), isFieldPlaceholder)
}

// HasTime reports whether a name template has a time placeholder, such as {date} or {hour}.
func HasTime(template string) bool { return slices.ContainsFunc(tokenize(template), isTimePlaceholder) }

// HasPerLinePlaceholder reports whether a name template must be expanded separately for each line. That is so if it has
// {json:PATH}, or a time placeholder other than {date}. Without those, {date} is simply the current day, and does not
// depend on the line.
func HasPerLinePlaceholder(template string) bool {
	return slices.ContainsFunc(tokenize(template), func(t string) bool { return isFieldPlaceholder(t) || isTimePlaceholder(t) && t != datePlaceholder })
}

// CheckName returns an error if a name template has braces that do not form a valid placeholder.
func CheckName(template string) error {
	for _, t := range tokenize(template) {
		switch {
		case t[0] != '{', slices.Contains(simplePlaceholders, t):
		case !strings.HasSuffix(t, "}"):
			return fmt.Errorf("%.40s has no }", t)
		case isFieldPlaceholder(t):
			if fieldPathOf(t).IsLikelyTypo() {
				return fmt.Errorf("%.40s names no field: write a path, as in {json:user.id}", t)
			}
		default:
			return fmt.Errorf("there is no %.40s: use {json:PATH}, %s or %s", t,
				strings.Join(simplePlaceholders[:len(simplePlaceholders)-1], ", "), nodePlaceholder)
		}
	}
	return nil
}

// CheckFileName is CheckName for a file sink, which may also have {input}.
func CheckFileName(template string) error {
	return CheckName(strings.ReplaceAll(template, inputPlaceholder, "x"))
}

// SampleName returns an example of what a name template could expand to at the given time. It leaves {node} and unknown
// placeholders unchanged.
func SampleName(template string, now time.Time) string {
	tokens := tokenize(WithNumber(template, 1))
	for i, t := range tokens {
		if isFieldPlaceholder(t) || t == inputPlaceholder {
			tokens[i] = "x"
		} else if isTimePlaceholder(t) {
			tokens[i] = now.UTC().Format(timeLayouts[t])
		}
	}
	return strings.Join(tokens, "")
}

// WithNumber replaces {n} with the zero-padded number n.
func WithNumber(template string, n int64) string {
	return strings.ReplaceAll(template, numberPlaceholder, fmt.Sprintf("%0*d", numberDigits, n))
}

// maskPlaceholders replaces each placeholder other than {node} with replacement.
func maskPlaceholders(template, replacement string) string {
	tokens := tokenize(template)
	for i, t := range tokens {
		if isFieldPlaceholder(t) || isTimePlaceholder(t) || t == numberPlaceholder || t == inputPlaceholder {
			tokens[i] = replacement
		}
	}
	return strings.Join(tokens, "")
}

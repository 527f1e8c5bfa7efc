package fileseries

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"weir/internal/base/fieldpath"
)

// layouts has the placeholders of a time.
var layouts = map[string]string{date: time.DateOnly, "{year}": "2006", "{month}": "01", "{day}": "02", "{hour}": "15"}

// words are the placeholders but for those of fields.
var words = []string{date, "{year}", "{month}", "{day}", "{hour}", number, node}

const fieldPrefix = "{json:"

// tokens cuts a name into texts in braces and those between them.
func tokens(name string) (all []string) {
	for name != "" {
		end := strings.IndexByte(name[1:], '{') + 1
		end = cmp.Or(end, len(name))
		if closing := strings.IndexByte(name[:end], '}'); name[0] == '{' && closing > 0 {
			end = closing + 1
		}
		all = append(all, name[:end])
		name = name[end:]
	}
	return all
}

func isField(token string) bool {
	return strings.HasPrefix(token, fieldPrefix) && strings.HasSuffix(token, "}")
}

func isTime(token string) bool { return layouts[token] != "" }

func pathOf(token string) fieldpath.Path {
	return fieldpath.Parse(token[len(fieldPrefix) : len(token)-1])
}

// HasField reports whether a name has {json:PATH}.
func HasField(name string) bool { return slices.ContainsFunc(tokens(name), isField) }

// HasTime reports whether a name has {date} or a part of a time.
func HasTime(name string) bool { return slices.ContainsFunc(tokens(name), isTime) }

// NeedsNamer reports whether a name has a placeholder that only a Namer fills in.
func NeedsNamer(name string) bool {
	return slices.ContainsFunc(tokens(name), func(t string) bool { return isField(t) || isTime(t) && t != date })
}

// CheckName returns an error if a name has braces that are no placeholder.
func CheckName(name string) error {
	for _, t := range tokens(name) {
		switch {
		case t[0] != '{', slices.Contains(words, t):
		case !strings.HasSuffix(t, "}"):
			return fmt.Errorf("%.40s has no }", t)
		case isField(t):
			if pathOf(t).IsLikelyTypo() {
				return fmt.Errorf("%.40s names no field: write a path, as in {json:user.id}", t)
			}
		default:
			return fmt.Errorf("there is no %.40s: it can be {json:PATH}, %s or %s", t, strings.Join(words[:len(words)-1], ", "), node)
		}
	}
	return nil
}

// SampleName returns a name that a line might get at a time. It leaves {node}, and unknown placeholders.
func SampleName(name string, at time.Time) string {
	all := tokens(WithNumber(name, 1))
	for i, t := range all {
		if isField(t) {
			all[i] = "x"
		} else if isTime(t) {
			all[i] = at.UTC().Format(layouts[t])
		}
	}
	return strings.Join(all, "")
}

// WithNumber fills in {n}.
func WithNumber(name string, n int64) string {
	return strings.ReplaceAll(name, number, fmt.Sprintf("%0*d", digits, n))
}

// mask replaces each placeholder but {node} by a text.
func mask(name, by string) string {
	all := tokens(name)
	for i, t := range all {
		if isField(t) || isTime(t) || t == number {
			all[i] = by
		}
	}
	return strings.Join(all, "")
}

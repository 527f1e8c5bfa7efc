package spec

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"weir/internal/connector/csv"
)

// The key csv of a tap. Pure.

// Dialect is what a pipeline says of its CSV. A field with the zero value is detected for each file, or has the default.
type Dialect = csv.Dialect

// skipMax is the most lines that may be above a table.
const skipMax = 10_000

// dialect reads true, for which it returns nil, or a mapping.
func (d *decoder) dialect(n yamlNode) (*Dialect, error) {
	if _, ok := scalar(n); ok {
		return nil, d.yes(n, "csv")
	}
	var c Dialect
	err := d.mapping(n, "csv", keys{
		"sep": func(_, v yamlNode) error {
			if c.Sep, _ = scalar(v); c.Sep == "tab" || c.Sep == `\t` {
				c.Sep = "\t"
			}
			if len(c.Sep) != 1 || strings.ContainsAny(c.Sep, "\"\r\n\x00") {
				return d.fail(v, "sep must be tab, or one ASCII character in quotes, as in sep: ';'")
			}
			return nil
		},
		"skip": func(_, v yamlNode) error {
			lines, err := d.number(v, "skip", 0, skipMax)
			c.Skip = &lines
			return err
		},
		"encoding": func(_, v yamlNode) (err error) {
			c.Encoding, err = d.text(v, "encoding")
			if e, _ := c.Charset(); err == nil && e == nil {
				err = d.fail(v, "encoding is %q: write a name such as windows-1252, iso-8859-2, macintosh, cp850, shift_jis, gbk or utf-16le", c.Encoding)
			}
			return err
		},
		"names":   withKey(&c.Names, d.names),
		"numbers": withKey(&c.Numbers, d.names),
		"decimal": oneOf(d, &c.Decimal, ",", "."),
		"quotes":  oneOf(d, &c.Quotes, "backslash", "none"),
		"ragged":  oneOf(d, &c.Ragged, "fill", "skip"),
	})
	if err == nil && c.Decimal != "" && c.Numbers == nil {
		err = d.fail(n, "csv has decimal, which goes with numbers: name the columns, as in numbers: [price]")
	}
	return &c, err
}

// withDialect adds the dialect of a put tap to the settings of its role, as JSON. Any node may read what is put, also one without the file.
func (t *Tap) withDialect(settings map[string]string) map[string]string {
	if t != nil && t.Put && t.Dialect != nil {
		text, _ := json.Marshal(t.Dialect) // it can be encoded
		settings["csv"] = string(text)
	}
	return settings
}

// comparison matches a field of the input that a filter compares with a number, on either side.
var comparison = regexp.MustCompile(`(?:^|[\s(,|])\.(\w+)\s*(?:[<>]=?|[=!]=)\s*-?\d|(?:^|[\s(,|])-?\d[\d.]*\s*(?:[<>]=?|[=!]=)\s*\.(\w+)\s*(?:$|[)\s,])`)

// comparedStrings returns a warning for each field of a CSV tap that a step directly downstream compares with a number, though it is a string.
func (f *File) comparedStrings(name string) (texts []string) {
	t := f.Roles[name].Tap
	if t == nil || !t.CSV {
		return nil
	}
	c := *cmp.Or(t.Dialect, new(Dialect))
	steps := make(map[string]string) // by field
	for _, e := range f.Pipeline.Graph.Edges {
		s := f.Roles[e.To].Step
		if e.From != name || s == nil {
			continue
		}
		filters := s.JQ
		for _, r := range s.Routes {
			filters += "," + r.Filter
		}
		for _, at := range comparison.FindAllStringSubmatchIndex(filters, -1) {
			field, before := filters[max(at[2], at[4]):max(at[3], at[5])], filters[:at[0]]
			converted := strings.Contains(before, "tonumber") || strings.Contains(before, "fromjson") || strings.Contains(before, "length")
			if !slices.Contains(c.Numbers, field) && !(converted && strings.Count(before, field) > 0) {
				steps[field] = e.To
			}
		}
	}
	fields := slices.Sorted(maps.Keys(steps))
	c.Numbers = slices.Concat(c.Numbers, fields)
	for _, field := range fields {
		texts = append(texts, fmt.Sprintf("reads %s as a string, and role %s compares it with a number: write %s", field, steps[field], c))
	}
	return texts
}

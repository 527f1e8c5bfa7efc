package plan

// Values that are written as for other tools.

import (
	"fmt"
	"regexp"
	"strings"
)

// bareField matches a name in braces that is no variable, as other tools write a field in a URL.
var bareField = regexp.MustCompile(`(?:^|[^$])\{([A-Za-z_][\w.]*)\}`)

// lintURL warns of a field that an endpoint would get as it is written.
func (r *role) lintURL() []string {
	if r.HTTP == nil {
		return nil
	}
	m := bareField.FindStringSubmatch(string(r.HTTP.URL))
	if m == nil {
		return nil
	}
	return []string{fmt.Sprintf("has {%s} in its URL, which is sent as it is: write {json:%[1]s} for that field of each line", m[1])}
}

// lintPattern warns of a tap's file whose name looks like a pattern.
func (p *Plan) lintPattern(name string) []string {
	if !strings.ContainsAny(strings.TrimPrefix(p.of(name).tap.File, p.file.Dir), "*?") {
		return nil
	}
	return []string{"has a pattern in file, which names one file: write glob instead"}
}

package plan

// This file has the lint checks for values that use the syntax of other tools, which weir would take literally.

import (
	"fmt"
	"regexp"
	"strings"
)

// bareFieldPattern matches {name} without a leading $, which is how other tools put a field into a URL.
var bareFieldPattern = regexp.MustCompile(`(?:^|[^$])\{([A-Za-z_][\w.]*)\}`)

// lintURL warns about a {name} in the URL of an endpoint, which weir would send literally.
func (r *roleInfo) lintURL() []string {
	if r.HTTP == nil {
		return nil
	}
	m := bareFieldPattern.FindStringSubmatch(string(r.HTTP.URL))
	if m == nil {
		return nil
	}
	return []string{fmt.Sprintf("has {%s} in its URL, which is sent as it is: write {json:%[1]s} for that field of each line", m[1])}
}

// lintWildcardInPath warns about a wildcard in a tap's "file" setting. Only the "glob" setting expands wildcards.
func (p *Plan) lintWildcardInPath(name string) []string {
	if !strings.ContainsAny(strings.TrimPrefix(p.role(name).tapTraits.File, p.file.Dir), "*?") {
		return nil
	}
	return []string{"has a pattern in file, which names one file: write glob instead"}
}

package ship

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"weir/internal/base/glob"
)

// privatePattern matches the paths of version control and of credentials, which no warning suggests shipping.
var privatePattern = regexp.MustCompile(`(^|/)\.(git|hg|svn|env(rc|\.[^/]*)?|ssh|aws|netrc)(/|$)`)

// hiddenEntryWarning returns a warning if the bundle lacks a path that pattern would match if it were not hidden, or
// else "". Package managers such as pnpm keep code in hidden directories. All patterns must have been added.
func (c entryCollector) hiddenEntryWarning(pattern string) string {
	prefix := strings.TrimSuffix(c.dir, "/") + "/"
	for _, found := range glob.FindWithHidden(glob.Quote(prefix) + pattern) {
		name := path.Clean(strings.TrimPrefix(found, prefix))
		if _, isShipped := c.entries[c.resolveParent(name)]; isShipped || name == "." || privatePattern.MatchString(name) {
			continue
		}
		return fmt.Sprintf("the pattern %q skips hidden entries such as %q: if the programs need them, %s",
			pattern, name, c.hiddenEntryRemedy(pattern))
	}
	return ""
}

// hiddenEntryRemedy advises shipping the directory of a pattern, unless that is the project or has private entries.
func (c entryCollector) hiddenEntryRemedy(pattern string) string {
	literalStart, _ := glob.LiteralPrefix(pattern)
	dir := path.Dir(literalStart)
	isPrivate := func(found string) bool { return privatePattern.MatchString(path.Base(found)) }
	if dir == "." || strings.Contains(dir, "{") ||
		slices.ContainsFunc(glob.FindWithHidden(glob.Quote(path.Join(c.dir, dir))+"/**"), isPrivate) {
		return "name them under files"
	}
	return fmt.Sprintf("add files: [%s]", glob.Quote(dir))
}

// resolveParent returns name with the collected symlinks among its directories resolved.
func (c entryCollector) resolveParent(name string) string {
	if name == "." {
		return name
	}
	parent := c.resolveParent(path.Dir(name))
	if e := c.entries[parent]; e.kind == kindSymlink {
		parent = e.target
	}
	return path.Join(parent, path.Base(name))
}

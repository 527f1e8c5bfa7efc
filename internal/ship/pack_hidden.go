package ship

import (
	"fmt"
	"path"
	"strings"

	"weir/internal/base/glob"
)

// hiddenEntryWarning returns a warning if the bundle lacks a path that pattern would match if it were not hidden, or
// else "". Package managers such as pnpm keep code in hidden directories. All patterns must have been added.
func (c entryCollector) hiddenEntryWarning(pattern string) string {
	prefix := strings.TrimSuffix(c.dir, "/") + "/"
	for _, found := range glob.FindWithHidden(glob.Quote(prefix) + pattern) {
		name := path.Clean(strings.TrimPrefix(found, prefix))
		if _, isShipped := c.entries[c.resolveParent(name)]; isShipped || name == "." {
			continue
		}
		literalStart, _ := glob.LiteralPrefix(pattern)
		dir := path.Dir(literalStart)
		if dir == "." || strings.Contains(dir, "{") { // The entire project may well have secrets.
			dir, _, _ = strings.Cut(name, "/")
		}
		return fmt.Sprintf("the pattern %q skips hidden entries such as %q: if the programs need them, add files: [%s]",
			pattern, name, glob.Quote(dir))
	}
	return ""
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

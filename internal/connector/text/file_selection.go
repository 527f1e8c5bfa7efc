package text

import "weir/internal/base/glob"

// WithExclude returns a copy of c whose globs leave out the paths that patterns match, and all paths below those.
func WithExclude(c Config, patterns []string) Config {
	c.exclude = glob.NewSubtrees(patterns)
	return c
}

// IsExcluded reports whether WithExclude has left out a path.
func IsExcluded(c Config, path string) bool { return c.exclude.Contains(path) }

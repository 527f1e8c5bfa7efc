package glob

import (
	"strings"

	"github.com/bmatcuk/doublestar/v4"
)

// KeyMatcher applies a glob to an object store, which has a flat list of keys instead of directories. globText must
// have passed Validate, and must have no brace alternatives such as {a,b}; ExpandBraces removes those.
//
// match reports whether the glob would match a key if the key were a file path. isRecursive reports whether listing one
// level of the store is not enough. That is the case if a matching key can have a slash at or after the first wildcard:
// it is true for logs/*/a.log and logs/**, but false for logs/*.log.
func KeyMatcher(globText string) (match func(key string) bool, isRecursive bool) {
	var segs []segmentPattern
	for text := range strings.SplitSeq(globText, "/") {
		literalStart, _ := LiteralPrefix(text)
		pattern, _ := compileSegment(text)
		// Consecutive ** segments are equivalent to one.
		if n := len(segs); text != "**" || n == 0 || segs[n-1].pattern != "**" {
			segs = append(segs, segmentPattern{pattern, isHidden(literalStart)})
		}
	}
	// A final ** matches all files at any depth, like **/*.
	if segs[len(segs)-1].pattern == "**" {
		segs = append(segs, segmentPattern{pattern: "*"})
	}
	prefix, _ := LiteralPrefix(globText)
	return func(key string) bool { return matchSegments(segs, strings.Split(key, "/")) }, len(segs) > strings.Count(prefix, "/")+1
}

// segmentPattern is the compiled form of one segment of a glob, the text between two slashes. Except for **, a segment
// matches one name of a key, which is likewise the text between two slashes.
type segmentPattern struct {
	pattern       string
	matchesHidden bool // The pattern begins with a dot, so it may match names that do.
}

// matchSegments reports whether the segment patterns match all the names of a key, in order. It uses dynamic
// programming, because ** can match any number of names.
func matchSegments(segs []segmentPattern, names []string) bool {
	matched := make([]bool, len(names)+1) // matched[i]: the segments processed so far match names[:i]
	matched[0] = true
	for _, seg := range segs {
		if seg.pattern == "**" {
			for i, name := range names {
				matched[i+1] = matched[i+1] || matched[i] && !isHidden(name) // ** does not match names that begin with a dot.
			}
			continue
		}
		for i := len(names) - 1; i >= 0; i-- {
			matched[i+1] = matched[i] && (seg.matchesHidden || !isHidden(names[i])) && doublestar.MatchUnvalidated(seg.pattern, names[i])
		}
		matched[0] = false
	}
	return matched[len(names)]
}

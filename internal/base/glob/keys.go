package glob

import (
	"strings"

	"github.com/bmatcuk/doublestar/v4"
)

// KeyMatcher returns a function that reports whether Find would match a path with a word, for stores that have a list of keys and no
// directories. deep says that a match may have a slash behind the word's Prefix. The word has passed Check.
func KeyMatcher(word string) (match func(key string) bool, deep bool) {
	var segs []segment
	for text := range strings.SplitSeq(word, "/") {
		name, _ := LiteralPrefix(text)
		pattern, _ := compile(text)
		if n := len(segs); text != "**" || n == 0 || segs[n-1].pattern != "**" {
			segs = append(segs, segment{pattern, hidden(name)})
		}
	}
	if segs[len(segs)-1].pattern == "**" {
		segs = append(segs, segment{pattern: "*"})
	}
	prefix, _ := LiteralPrefix(word)
	return func(key string) bool { return matches(segs, strings.Split(key, "/")) }, len(segs) > strings.Count(prefix, "/")+1
}

// segment is the pattern of one name.
type segment struct {
	pattern string
	hidden  bool // it begins with a dot
}

func matches(segs []segment, names []string) bool {
	at := make([]bool, len(names)+1) // whether the segments so far match the names before each index
	at[0] = true
	for _, seg := range segs {
		if seg.pattern == "**" {
			for i, name := range names {
				at[i+1] = at[i+1] || at[i] && !hidden(name)
			}
			continue
		}
		for i := len(names) - 1; i >= 0; i-- {
			at[i+1] = at[i] && (seg.hidden || !hidden(names[i])) && doublestar.MatchUnvalidated(seg.pattern, names[i])
		}
		at[0] = false
	}
	return at[len(names)]
}

package parse

import (
	"context"
	"errors"
	"fmt"
	"regexp/syntax"
	"slices"
	"sync"

	"weir/internal/expr/pattern"
)

// regexFormat converts a line to a JSON object with a user's regular expression. Each named group of the first match
// becomes a member of that object. The member is null if the group did not participate in the match.
type regexFormat struct {
	matchers *sync.Pool // holds *pattern.Matcher, which is not safe for concurrent use
	members  []outputMember
	// groups has the numbers of the groups for each member. Several groups may have the same name, as in
	// (?P<x>a)|(?P<x>b). The first one that participates in the match supplies the value.
	groups [][]int
}

func newRegexFormat(s Spec) (*regexFormat, error) {
	re, err := pattern.Compile(s.Regex)
	if syntaxErr, ok := errors.AsType[*syntax.Error](err); ok {
		return nil, fmt.Errorf("the regex is invalid at %s: %s", quoteExcerpt([]byte(syntaxErr.Expr)), syntaxErr.Code)
	} else if err != nil {
		return nil, err
	}
	r := &regexFormat{matchers: &sync.Pool{New: func() any { return re.NewMatcher() }}}
	var names []string
	for group, name := range re.SubexpNames() {
		if i := slices.Index(names, name); i >= 0 {
			r.groups[i] = append(r.groups[i], group)
		} else if name != "" {
			names, r.groups = append(names, name), append(r.groups, []int{group})
		}
	}
	if len(names) == 0 {
		return nil, errors.New("the regex has no named group: write (?P<name>…) around each field")
	}
	// s.Numbers names the groups that are output as numbers instead of strings.
	r.members, err = newMembers(names, s.Numbers)
	return r, err
}

// appendMembers matches line, and appends the members of its JSON object to dst, each preceded by a comma.
func (r *regexFormat) appendMembers(ctx context.Context, dst, line []byte) (out []byte, err error) {
	matcher := r.matchers.Get().(*pattern.Matcher)
	defer r.matchers.Put(matcher)
	offsets, err := matcher.Find(ctx, line) // the start and end of each group, or -1, as from regexp.FindSubmatchIndex
	if err != nil {
		return nil, err
	}
	if offsets == nil {
		return nil, errors.New("the line does not match the regex")
	}
	for i, groups := range r.groups {
		// Skip a member that no later step reads, unless it is a number. A line with an invalid number must fail either way, so
		// appendValue checks such a member without writing it.
		if m := &r.members[i]; m.omitted && !m.isNumber {
			continue
		}
		n := slices.IndexFunc(groups, func(group int) bool { return offsets[2*group] >= 0 })
		if n < 0 {
			dst = r.members[i].appendNull(dst)
		} else if dst, err = r.members[i].appendValue(dst, line[offsets[2*groups[n]]:offsets[2*groups[n]+1]]); err != nil {
			return nil, err
		}
	}
	return dst, nil
}

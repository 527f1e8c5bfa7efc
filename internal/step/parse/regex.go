package parse

import (
	"context"
	"errors"
	"fmt"
	"regexp/syntax"
	"slices"
	"sync"

	"weir/internal/step/pattern"
)

// regex makes a member of each named group of the first match.
type regex struct {
	matchers *sync.Pool // of *pattern.Matcher
	members  []member
	groups   [][]int // of each member; alternatives may use the same name
}

func newRegex(s Spec) (*regex, error) {
	re, err := pattern.Compile(s.Regex)
	if bad, ok := errors.AsType[*syntax.Error](err); ok {
		return nil, fmt.Errorf("the regex has a mistake at %s: %s", shown([]byte(bad.Expr)), bad.Code)
	} else if err != nil {
		return nil, err
	}
	r := &regex{matchers: &sync.Pool{New: func() any { return re.NewMatcher() }}}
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
	r.members, err = newMembers(names, s.Numbers)
	return r, err
}

func (r *regex) appendMembers(ctx context.Context, dst, line []byte) (out []byte, err error) {
	matcher := r.matchers.Get().(*pattern.Matcher)
	defer r.matchers.Put(matcher)
	at, err := matcher.Find(ctx, line)
	if err != nil {
		return nil, err
	}
	if at == nil {
		return nil, errors.New("the line does not match the regex")
	}
	for i, groups := range r.groups {
		if m := &r.members[i]; m.unread && !m.number {
			continue
		}
		n := slices.IndexFunc(groups, func(group int) bool { return at[2*group] >= 0 })
		if n < 0 {
			dst = r.members[i].appendNull(dst)
		} else if dst, err = r.members[i].append(dst, line[at[2*groups[n]]:at[2*groups[n]+1]]); err != nil {
			return nil, err
		}
	}
	return dst, nil
}

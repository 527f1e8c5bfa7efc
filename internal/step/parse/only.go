package parse

import (
	"slices"
	"unicode/utf8"
)

// Only returns a Parser that may leave out each member that is not among names. It fails the same lines with the same errors.
func (p *Parser) Only(names []string) *Parser {
	return &Parser{p.format.only(slices.Clone(names))}
}

// narrowed returns a copy of members in which all but names are unread.
func narrowed(members []member, names []string) []member {
	members = slices.Clone(members)
	for i := range members {
		// A name that is not UTF-8 is written, and thus read, with other bytes.
		members[i].unread = !slices.Contains(names, members[i].name) && utf8.ValidString(members[i].name)
	}
	return members
}

// keepIfRead removes the member, which begins at dst[start], if it is unread.
func (m *member) keepIfRead(dst []byte, start int) []byte {
	if m.unread {
		return dst[:start]
	}
	return dst
}

func (c *combined) only(names []string) format {
	n := *c
	for _, m := range []*member{
		&n.ip, &n.ident, &n.user, &n.time, &n.method, &n.url, &n.protocol, &n.request, &n.status, &n.bytes, &n.referer, &n.agent, &n.rest,
	} {
		m.unread = !slices.Contains(names, m.name)
	}
	return &n
}

func (f *fields) only(names []string) format { return &fields{f.sep, narrowed(f.members, names)} }

func (r *regex) only(names []string) format {
	n := *r
	n.members = narrowed(r.members, names)
	return &n
}

func (f logfmt) only(names []string) format {
	return logfmt{numbers: f.numbers, narrow: true, read: names}
}

// Syslog spends its time on the date, and JSON on the check of the whole line, so they write all members.

func (f *syslog) only([]string) format { return f }

func (o object) only([]string) format { return o }

package parse

import (
	"slices"
	"unicode/utf8"
)

// SelectMembers returns a Parser that may omit the members that are not in names. A Parser turns each line of text into
// a JSON object, and members are that object's fields. Omitting them saves time when later steps read only a few. The
// new Parser rejects the same lines as p, with the same errors.
func (p *Parser) SelectMembers(names []string) *Parser {
	return &Parser{p.format.selectMembers(slices.Clone(names))}
}

// omitUnselected returns a copy of members in which all that are not in names are marked as omitted.
func omitUnselected(members []outputMember, names []string) []outputMember {
	members = slices.Clone(members)
	for i := range members {
		// Never omit a name that is not valid UTF-8: it is written with replacement characters, so later steps refer to it
		// by different bytes.
		members[i].omitted = !slices.Contains(names, members[i].name) && utf8.ValidString(members[i].name)
	}
	return members
}

// dropIfOmitted removes the member that was just written at dst[start:] if m is omitted.
func (m *outputMember) dropIfOmitted(dst []byte, start int) []byte {
	if m.omitted {
		return dst[:start]
	}
	return dst
}

// selectMembers implements lineFormat for the "combined" access log format of Apache and nginx.
func (c *combinedFormat) selectMembers(names []string) lineFormat {
	n := *c
	for _, m := range []*outputMember{
		&n.ip, &n.ident, &n.user, &n.time, &n.method, &n.url, &n.protocol, &n.request, &n.status, &n.bytes, &n.referer, &n.agent, &n.rest,
	} {
		m.omitted = !slices.Contains(names, m.name)
	}
	return &n
}

func (f *delimitedFormat) selectMembers(names []string) lineFormat {
	return &delimitedFormat{f.sep, omitUnselected(f.members, names)}
}

func (r *regexFormat) selectMembers(names []string) lineFormat {
	n := *r
	n.members = omitUnselected(r.members, names)
	return &n
}

func (f logfmtFormat) selectMembers(names []string) lineFormat {
	return logfmtFormat{numericKeys: f.numericKeys, selectedOnly: true, selectedKeys: names}
}

// The syslog and JSON formats always write all members. Omitting some would save little, because syslog spends its
// time on the timestamp, and JSON on validating the entire line.

func (f *syslogFormat) selectMembers([]string) lineFormat { return f }

func (o jsonFormat) selectMembers([]string) lineFormat { return o }

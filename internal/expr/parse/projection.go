package parse

import (
	"slices"
	"unicode/utf8"
)

// SelectMembers returns a variant of p for pipelines whose later steps read only a few fields. A Parser turns each line
// of text into a JSON object, whose fields are called members. The variant saves time by omitting the members that are
// not in names, if its line format supports that. It rejects the same lines as p, with the same errors.
func (p *Parser) SelectMembers(names []string) *Parser {
	return &Parser{p.format.selectMembers(slices.Clone(names))}
}

// omitUnselected returns a copy of members in which all that are not in names are marked as omitted.
func omitUnselected(members []outputMember, names []string) []outputMember {
	members = slices.Clone(members)
	for i := range members {
		// Never omit a member whose name is not valid UTF-8. The output has that name with replacement characters. A later
		// step that reads the member would list it in that form, so the comparison with names would miss it.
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

// Each format that a Parser can read (a lineFormat) has a selectMembers method, which does the work of SelectMembers.
// This one is for the "combined" access log format of Apache and nginx.
func (c *combinedFormat) selectMembers(names []string) lineFormat {
	projected := *c
	for _, m := range []*outputMember{
		&projected.ip, &projected.ident, &projected.user, &projected.time, &projected.method, &projected.url, &projected.protocol, &projected.request, &projected.status, &projected.bytes, &projected.referer, &projected.agent, &projected.rest,
	} {
		m.omitted = !slices.Contains(names, m.name)
	}
	return &projected
}

func (f *delimitedFormat) selectMembers(names []string) lineFormat {
	return &delimitedFormat{f.sep, omitUnselected(f.members, names)}
}

func (r *regexFormat) selectMembers(names []string) lineFormat {
	projected := *r
	projected.members = omitUnselected(r.members, names)
	return &projected
}

func (f logfmtFormat) selectMembers(names []string) lineFormat {
	return logfmtFormat{numericKeys: f.numericKeys, selectedOnly: true, selectedKeys: names}
}

// The syslog and JSON formats always write all members. Omitting some would save little, because syslog spends its
// time on the timestamp, and JSON on validating the entire line.

func (f *syslogFormat) selectMembers([]string) lineFormat { return f }

func (o jsonFormat) selectMembers([]string) lineFormat { return o }

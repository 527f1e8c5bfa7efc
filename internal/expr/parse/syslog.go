package parse

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"weir/internal/base/rawjson"
	"weir/internal/base/timeparse"
)

// The severities and facilities of RFC 5424, section 6.2.1, are indexed by number, and spelled as in syslog.conf.
var (
	severities = strings.Fields("emerg alert crit err warning notice info debug")
	facilities = strings.Fields("kern user mail daemon auth syslog lpr news uucp cron authpriv ftp ntp audit alert clock " +
		"local0 local1 local2 local3 local4 local5 local6 local7")
)

// syslogFormat converts a syslog message of RFC 5424 or RFC 3164 to the members, or name-value pairs, of a JSON object:
//
//	<165>1 2026-10-11T22:14:15.003Z host app 77 ID47 [id name="value"] message
//	<34>Oct  1 22:14:15 host app[77]: message
//
// It also accepts the variant of RFC 3164 that syslog daemons write to files. That lacks the leading <priority>, and may
// have an RFC 3339 timestamp.
type syslogFormat struct {
	headerMembers []outputMember // the JSON members "host", "app", "pid" and "msgid"
	zone          *time.Location // for timestamps that have no zone
}

func newSyslogFormat(s Spec) (*syslogFormat, error) {
	// Look up the configured IANA time zone.
	zone := timeparse.LookupRegion(cmp.Or(s.Zone, "UTC"))
	if zone == nil {
		return nil, fmt.Errorf("unknown time zone %q: write it as Europe/Berlin", s.Zone)
	}
	members, err := newMembers([]string{"host", "app", "pid", "msgid"}, s.Numbers) // s.Numbers names the members to output as numbers.
	return &syslogFormat{members, zone}, err
}

// appendMembers appends the members for one line to dst, each preceded by a comma. The caller adds the braces.
func (f *syslogFormat) appendMembers(_ context.Context, dst, line []byte) ([]byte, error) {
	dst, s, err := appendPriority(dst, line)
	if err != nil {
		return nil, err
	}
	s, isRFC5424 := bytes.CutPrefix(s, []byte("1 "))
	if dst, s, err = f.appendTime(append(dst, `,"time":`...), skipBlanks(s), isRFC5424); err != nil {
		return nil, err
	}
	var headerValues [4][]byte
	if isRFC5424 {
		for i := range headerValues {
			headerValues[i], s = cutWord(skipBlanks(s))
		}
	} else {
		headerValues, s = cutHostAndTag(skipBlanks(s))
	}
	for i, name := range headerValues {
		if len(name) == 0 {
			dst = f.headerMembers[i].appendNull(dst)
		} else if dst, err = appendValueOrNull(dst, &f.headerMembers[i], name); err != nil {
			return nil, err
		}
	}
	dst = append(dst, `,"data":`...)
	if !isRFC5424 {
		dst = append(dst, "null"...)
	} else if dst, s, err = appendStructuredData(dst, skipBlanks(s)); err != nil {
		return nil, err
	}
	s = bytes.TrimPrefix(bytes.TrimPrefix(s, []byte(" ")), []byte("\ufeff"))
	return rawjson.Sanitized.AppendQuoted(append(dst, `,"message":`...), s), nil
}

// appendPriority appends the facility and severity from a leading priority such as <34>, or nulls if there is none.
func appendPriority(dst, s []byte) (out, rest []byte, err error) {
	if !hasPrefix(s, "<") {
		return append(dst, `,"facility":null,"severity":null`...), s, nil
	}
	digits, rest := cutDigits(s[1:])
	n, err := strconv.Atoi(string(digits))
	if err != nil || n/8 >= len(facilities) || !hasPrefix(rest, ">") {
		return nil, nil, syslogError("a priority from <0> to <191>", s)
	}
	dst = append(append(dst, `,"facility":"`...), facilities[n/8]...)
	dst = append(append(dst, `","severity":"`...), severities[n%8]...)
	return append(dst, '"'), rest[1:], nil
}

// appendTime appends the timestamp at the start of s in RFC 3339, and returns the text after it.
func (f *syslogFormat) appendTime(dst, s []byte, isRFC5424 bool) (out, rest []byte, err error) {
	const headBytes = 48 // long enough for any RFC 3164 timestamp
	var t time.Time
	word, rest := cutWord(s)
	switch {
	case isRFC5424 && isDash(word):
		return append(dst, "null"...), rest, nil
	case len(word) > len(time.DateOnly): // A word longer than a date can only be a complete timestamp, as in RFC 3339.
		t, err = timeparse.ParseInLocation(string(word), f.zone)
	default:
		head := string(s[:min(len(s), headBytes)])
		for _, format := range candidateTimeFormats(s) {
			var after string
			if t, after, err = timeparse.ParsePrefix(head, format, f.zone, time.Now()); err == nil {
				rest = bytes.TrimPrefix(s[len(head)-len(after):], []byte(":"))
				break
			}
		}
	}
	if err != nil || len(rest) == 0 || !isBlank(rest[0]) {
		return nil, nil, syslogError("a time such as Oct 11 22:14:15 or 2026-10-11T22:14:15Z, and a sender", s)
	}
	return append(t.AppendFormat(append(dst, '"'), time.RFC3339Nano), '"'), rest, nil
}

// Timestamps of several words are parsed with these strptime formats. Some devices write the year after the time
// of day, or after the zone.
var (
	defaultTimeFormats = []string{"%b %d %T", "%b %d %Y %T", "%F %T"}
	yearTimeFormats    = []string{"%b %d %T %Y"}
	// The word before the year may be a host name instead of a zone, so the default formats are tried too.
	zoneYearTimeFormats = append([]string{"%b %d %T %Z %Y"}, defaultTimeFormats...)
)

// candidateTimeFormats returns the formats to try for the timestamp at the start of s.
func candidateTimeFormats(s []byte) []string {
	var words [5][]byte
	for i := range words {
		words[i], s = cutWord(skipBlanks(s))
	}
	switch {
	case len(words[0]) == len(time.DateOnly): // The text starts with a date such as 2026-10-11.
	case isYear(words[3]):
		return yearTimeFormats
	case isYear(words[4]):
		return zoneYearTimeFormats
	}
	return defaultTimeFormats
}

func isYear(word []byte) bool {
	digits, rest := cutDigits(word)
	return len(digits) == 4 && (hasPrefix(digits, "19") || hasPrefix(digits, "20")) && (len(rest) == 0 || string(rest) == ":")
}

// canBeHostOrTag reports whether word may be a host name or a tag, as opposed to the start of a JSON message.
func canBeHostOrTag(word []byte) bool {
	return !slices.ContainsFunc(word, func(c byte) bool { return c == '{' || c == '"' })
}

// cutHostAndTag splits "host app[pid]:" off the start of an RFC 3164 message. A local sender omits the host, and some
// messages have no tag, which is the "app[pid]:" part. headerValues holds the host, app, pid and msgid, in that order.
func cutHostAndTag(s []byte) (headerValues [4][]byte, message []byte) {
	if hasPrefix(s, "[") && json.Valid(s) { // The message is a JSON array, so there is neither a host nor a tag.
		return headerValues, s
	}
	if host, rest := cutWord(s); canBeHostOrTag(host) && !bytes.HasSuffix(host, []byte(":")) {
		headerValues[0] = host
		s = skipBlanks(rest)
	}
	word, _ := cutWord(s)
	if end := bytes.IndexByte(word, ']'); end > 0 && canBeHostOrTag(word[:end]) {
		if app, pid, ok := bytes.Cut(word[:end], []byte("[")); ok && len(app) > 0 && app[len(app)-1] != ':' {
			headerValues[1], headerValues[2] = app, pid
			return headerValues, bytes.TrimPrefix(s[end+1:], []byte(":"))
		}
	}
	if app, ok := bytes.CutSuffix(word, []byte(":")); ok && canBeHostOrTag(app) {
		headerValues[1] = app
		s = s[len(word):]
	}
	return headerValues, s
}

// appendStructuredData appends the structured data of RFC 5424 as an object that maps the ID of each element to an
// object of its parameters.
func appendStructuredData(dst, s []byte) (out, rest []byte, err error) {
	if word, rest := cutWord(s); isDash(word) {
		return append(dst, "null"...), rest, nil
	}
	if !hasPrefix(s, "[") {
		return nil, nil, syslogError("structured data or -", s)
	}
	for sep := byte('{'); hasPrefix(s, "["); sep = ',' {
		end := bytes.IndexAny(s, " ]")
		if end < 2 {
			return nil, nil, syslogError(`[ID name="value"]`, s)
		}
		dst = append(rawjson.Sanitized.AppendQuoted(append(dst, sep), s[1:end]), ':')
		var params []dataParam
		if params, s, err = cutParams(s[end:]); err != nil {
			return nil, nil, err
		}
		dst = appendParams(dst, params)
	}
	return append(dst, '}'), s, nil
}

// A dataParam is a parameter in an element of structured data. An element may repeat a parameter.
type dataParam struct {
	name   []byte
	values [][]byte // encoded as JSON strings
}

// cutParams parses the parameters of an element, and returns the text after its closing bracket.
func cutParams(s []byte) (params []dataParam, rest []byte, err error) {
	for s = skipBlanks(s); !hasPrefix(s, "]"); s = skipBlanks(rest[1:]) {
		var name, value []byte
		name, rest, _ = bytes.Cut(s, []byte(`="`))
		for ; len(rest) > 0 && rest[0] != '"'; rest = rest[1:] {
			if hasPrefix(rest, `\"`) || hasPrefix(rest, `\\`) || hasPrefix(rest, `\]`) { // Any other backslash is literal.
				rest = rest[1:]
			}
			value = append(value, rest[0])
		}
		if len(rest) == 0 || len(name) == 0 || bytes.ContainsAny(name, ` ]"=`) {
			return nil, nil, syslogError(`name="value" or ]`, s)
		}
		i := slices.IndexFunc(params, func(p dataParam) bool { return bytes.Equal(p.name, name) })
		if i < 0 {
			i = len(params)
			params = append(params, dataParam{name: name})
		}
		if i == maxPairs { // The limit bounds the search for repeated names above, which is quadratic.
			return nil, nil, fmt.Errorf("the structured data has more than %d names in one element", maxPairs)
		}
		params[i].values = append(params[i].values, rawjson.Sanitized.AppendQuoted(nil, value))
	}
	return params, s[1:], nil
}

// appendParams appends params as an object. A repeated parameter becomes an array.
func appendParams(dst []byte, params []dataParam) []byte {
	dst = append(dst, '{')
	for i, p := range params {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = append(rawjson.Sanitized.AppendQuoted(dst, p.name), ':')
		if len(p.values) == 1 {
			dst = append(dst, p.values[0]...)
		} else {
			dst = fmt.Appendf(dst, "[%s]", bytes.Join(p.values, []byte(",")))
		}
	}
	return append(dst, '}')
}

func syslogError(expected string, remaining []byte) error {
	if len(remaining) == 0 {
		return fmt.Errorf("not syslog: the line ends before %s", expected)
	}
	return fmt.Errorf("not syslog: expected %s at %s", expected, quoteExcerpt(remaining))
}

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

	"weir/internal/base/timeparse"
)

// The names of RFC 5424, section 6.2.1, as syslog.conf spells them.
var (
	severities = strings.Fields("emerg alert crit err warning notice info debug")
	facilities = strings.Fields("kern user mail daemon auth syslog lpr news uucp cron authpriv ftp ntp audit alert clock " +
		"local0 local1 local2 local3 local4 local5 local6 local7")
)

// syslog is a message of RFC 5424 or RFC 3164. In files, the latter lacks the priority, and may have a time of RFC 3339.
//
//	<165>1 2026-10-11T22:14:15.003Z host app 77 ID47 [id name="value"] message
//	<34>Oct  1 22:14:15 host app[77]: message
type syslog struct {
	names []member // host, app, pid and msgid
	zone  *time.Location
}

func newSyslog(s Spec) (*syslog, error) {
	zone := timeparse.LookupRegion(cmp.Or(s.Zone, "UTC"))
	if zone == nil {
		return nil, fmt.Errorf("there is no time zone %q: write it as Europe/Berlin", s.Zone)
	}
	names, err := newMembers([]string{"host", "app", "pid", "msgid"}, s.Numbers)
	return &syslog{names, zone}, err
}

func (f *syslog) appendMembers(_ context.Context, dst, line []byte) ([]byte, error) {
	dst, s, err := appendPriority(dst, line)
	if err != nil {
		return nil, err
	}
	s, modern := bytes.CutPrefix(s, []byte("1 "))
	if dst, s, err = f.appendTime(append(dst, `,"time":`...), skipBlanks(s), modern); err != nil {
		return nil, err
	}
	var names [4][]byte
	if modern {
		for i := range names {
			names[i], s = cutWord(skipBlanks(s))
		}
	} else {
		names, s = cutSender(skipBlanks(s))
	}
	for i, name := range names {
		if len(name) == 0 {
			dst = f.names[i].appendNull(dst)
		} else if dst, err = appendField(dst, &f.names[i], name); err != nil {
			return nil, err
		}
	}
	dst = append(dst, `,"data":`...)
	if !modern {
		dst = append(dst, "null"...)
	} else if dst, s, err = appendData(dst, skipBlanks(s)); err != nil {
		return nil, err
	}
	s = bytes.TrimPrefix(bytes.TrimPrefix(s, []byte(" ")), []byte("\ufeff"))
	return appendString(append(dst, `,"message":`...), s), nil
}

func appendPriority(dst, s []byte) (out, rest []byte, err error) {
	if !begins(s, "<") {
		return append(dst, `,"facility":null,"severity":null`...), s, nil
	}
	digits, rest := cutDigits(s[1:])
	n, err := strconv.Atoi(string(digits))
	if err != nil || n/8 >= len(facilities) || !begins(rest, ">") {
		return nil, nil, notSyslog("a priority from <0> to <191>", s)
	}
	dst = append(append(dst, `,"facility":"`...), facilities[n/8]...)
	dst = append(append(dst, `","severity":"`...), severities[n%8]...)
	return append(dst, '"'), rest[1:], nil
}

func (f *syslog) appendTime(dst, s []byte, modern bool) (out, rest []byte, err error) {
	const headBytes = 48 // It holds any time of RFC 3164.
	var t time.Time
	word, rest := cutWord(s)
	switch {
	case modern && isDash(word):
		return append(dst, "null"...), rest, nil
	case len(word) > len(time.DateOnly):
		t, err = timeparse.ParseInLocation(string(word), f.zone)
	default:
		head := string(s[:min(len(s), headBytes)])
		for _, format := range timeFormats(s) {
			var after string
			if t, after, err = timeparse.ParsePrefix(head, format, f.zone, time.Now()); err == nil {
				rest = bytes.TrimPrefix(s[len(head)-len(after):], []byte(":"))
				break
			}
		}
	}
	if err != nil || len(rest) == 0 || !isBlank(rest[0]) {
		return nil, nil, notSyslog("a time such as Oct 11 22:14:15 or 2026-10-11T22:14:15Z, and a sender", s)
	}
	return append(t.AppendFormat(append(dst, '"'), time.RFC3339Nano), '"'), rest, nil
}

// These are the formats of a time of several words. Some devices write the year after the time of day, or after the zone.
var (
	usualFormats    = []string{"%b %d %T", "%b %d %Y %T", "%F %T"}
	yearFormats     = []string{"%b %d %T %Y"}
	zoneYearFormats = append([]string{"%b %d %T %Z %Y"}, usualFormats...) // What is no zone is a host.
)

// timeFormats returns the formats to try on the start of a text.
func timeFormats(s []byte) []string {
	var words [5][]byte
	for i := range words {
		words[i], s = cutWord(skipBlanks(s))
	}
	switch {
	case len(words[0]) == len(time.DateOnly):
	case isYear(words[3]):
		return yearFormats
	case isYear(words[4]):
		return zoneYearFormats
	}
	return usualFormats
}

func isYear(word []byte) bool {
	digits, rest := cutDigits(word)
	return len(digits) == 4 && (begins(digits, "19") || begins(digits, "20")) && (len(rest) == 0 || string(rest) == ":")
}

// isName reports whether a word may be a host or a tag, and is no part of JSON.
func isName(word []byte) bool {
	return !slices.ContainsFunc(word, func(c byte) bool { return c == '{' || c == '"' })
}

// cutSender cuts "host app[pid]:" from a message of RFC 3164. A local sender leaves out the host, and some messages have no tag.
func cutSender(s []byte) (names [4][]byte, message []byte) {
	if begins(s, "[") && json.Valid(s) {
		return names, s
	}
	if host, rest := cutWord(s); isName(host) && !bytes.HasSuffix(host, []byte(":")) {
		names[0] = host
		s = skipBlanks(rest)
	}
	word, _ := cutWord(s)
	if end := bytes.IndexByte(word, ']'); end > 0 && isName(word[:end]) {
		if app, pid, ok := bytes.Cut(word[:end], []byte("[")); ok && len(app) > 0 && app[len(app)-1] != ':' {
			names[1], names[2] = app, pid
			return names, bytes.TrimPrefix(s[end+1:], []byte(":"))
		}
	}
	if app, ok := bytes.CutSuffix(word, []byte(":")); ok && isName(app) {
		names[1] = app
		s = s[len(word):]
	}
	return names, s
}

// appendData appends the structured data of RFC 5424 as an object with an object for each element.
func appendData(dst, s []byte) (out, rest []byte, err error) {
	if word, rest := cutWord(s); isDash(word) {
		return append(dst, "null"...), rest, nil
	}
	if !begins(s, "[") {
		return nil, nil, notSyslog("structured data or -", s)
	}
	for sep := byte('{'); begins(s, "["); sep = ',' {
		end := bytes.IndexAny(s, " ]")
		if end < 2 {
			return nil, nil, notSyslog(`[ID name="value"]`, s)
		}
		dst = append(appendString(append(dst, sep), s[1:end]), ':')
		var params []param
		if params, s, err = cutParams(s[end:]); err != nil {
			return nil, nil, err
		}
		dst = appendParams(dst, params)
	}
	return append(dst, '}'), s, nil
}

// param is a parameter of structured data. An element may repeat it.
type param struct {
	name   []byte
	values [][]byte // in JSON
}

// cutParams cuts the parameters of an element, and its closing bracket.
func cutParams(s []byte) (params []param, rest []byte, err error) {
	for s = skipBlanks(s); !begins(s, "]"); s = skipBlanks(rest[1:]) {
		var name, value []byte
		name, rest, _ = bytes.Cut(s, []byte(`="`))
		for ; len(rest) > 0 && rest[0] != '"'; rest = rest[1:] {
			if begins(rest, `\"`) || begins(rest, `\\`) || begins(rest, `\]`) { // Any other backslash stays.
				rest = rest[1:]
			}
			value = append(value, rest[0])
		}
		if len(rest) == 0 || len(name) == 0 || bytes.ContainsAny(name, ` ]"=`) {
			return nil, nil, notSyslog(`name="value" or ]`, s)
		}
		i := slices.IndexFunc(params, func(p param) bool { return bytes.Equal(p.name, name) })
		if i < 0 {
			i = len(params)
			params = append(params, param{name: name})
		}
		if i == pairsMax {
			return nil, nil, fmt.Errorf("the structured data has more than %d names in one element", pairsMax)
		}
		params[i].values = append(params[i].values, appendString(nil, value))
	}
	return params, s[1:], nil
}

// appendParams appends an object, in which a repeated parameter is an array.
func appendParams(dst []byte, params []param) []byte {
	dst = append(dst, '{')
	for i, p := range params {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = append(appendString(dst, p.name), ':')
		if len(p.values) == 1 {
			dst = append(dst, p.values[0]...)
		} else {
			dst = fmt.Appendf(dst, "[%s]", bytes.Join(p.values, []byte(",")))
		}
	}
	return append(dst, '}')
}

func notSyslog(what string, at []byte) error {
	if len(at) == 0 {
		return fmt.Errorf("not syslog: the line ends before %s", what)
	}
	return fmt.Errorf("not syslog: expected %s at %s", what, shown(at))
}

package parse

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
)

// combined is the access log of Apache and nginx. Its last two fields are missing in the common format:
//
//	ip ident user [10/Oct/2000:13:55:36 -0700] "GET /url HTTP/1.0" 200 2326 "referer" "agent"
type combined struct {
	ip, ident, user, time, method, url, protocol, request, status, bytes, referer, agent, rest member

	usual bool // appendUsual may be tried: Numbers names none of the members that it writes as strings
}

func newCombined(s Spec) (*combined, error) {
	m, err := newMembers([]string{
		"ip", "ident", "remote_user", "time", "method", "url", "protocol", "request", "status", "bytes", "referer", "agent", "rest",
	}, s.Numbers)
	if err != nil {
		return nil, err
	}
	c := &combined{m[0], m[1], m[2], m[3], m[4], m[5], m[6], m[7], m[8], m[9], m[10], m[11], m[12], true}
	for _, name := range s.Numbers {
		switch name {
		case "time":
			return nil, fmt.Errorf("numbers names %q, which is never a number in an access log", name)
		case "status", "bytes", "rest":
		default:
			c.usual = false
		}
	}
	return c, nil
}

func (c *combined) appendMembers(_ context.Context, dst, line []byte) ([]byte, error) {
	if c.usual {
		if out, rest := c.appendUsual(dst, line); out != nil {
			return c.appendRest(out, rest)
		}
	}
	dst, s, err := c.appendClient(dst, line)
	if err != nil {
		return nil, err
	}
	dst, ok := appendTime(append(dst, c.time.prefix...), (*[timeBytes]byte)(s))
	if !ok {
		return nil, expected("a time such as 10/Oct/2000:13:55:36 -0700", s)
	}
	s = s[timeBytes+len("] "):]
	request, rest := cutQuoted(s)
	if rest == nil {
		return nil, expected("a request in quotes", s)
	}
	if dst, err = c.appendRequest(dst, request); err != nil {
		return nil, err
	}
	if dst, s = appendCount(dst, &c.status, rest, "null"); s == nil {
		return nil, expected("a status", rest)
	}
	if dst, rest = appendCount(dst, &c.bytes, s, "0"); rest == nil {
		return nil, expected("a number of bytes", s)
	}
	return c.appendTail(dst, skipBlanks(rest))
}

// appendClient appends the fields before the time. rest begins with timeBytes bytes and "] ".
func (c *combined) appendClient(dst, line []byte) (out, rest []byte, err error) {
	ip, s := cutWord(line)
	ident, s := cutWord(skipBlanks(s))
	s = s[min(1, len(s)):]
	// A user's name may have spaces and brackets, but the servers escape a quote in it.
	const end = ` [` + `] "`
	n := 0
	for n+timeBytes+len(end) <= len(s) && (string(s[n:n+2]) != end[:2] || string(s[n+2+timeBytes:][:3]) != end[2:]) {
		n++
	}
	// With an ident, spaces in the user rather mean that further fields stand before the address.
	user := skipBlanks(s[:n])
	if len(user) == 0 { // A client may send a name of blanks.
		user = s[:n]
	}
	if len(ip) == 0 || n+timeBytes+len(end) > len(s) || !isDash(ident) && bytes.IndexByte(user, ' ') >= 0 {
		return nil, nil, expected(`ADDRESS IDENT USER [TIME] "REQUEST"`, line)
	}
	if dst, err = appendField(dst, &c.ip, ip); err != nil {
		return nil, nil, err
	}
	if !isDash(ident) {
		if dst, err = c.ident.append(dst, ident); err != nil {
			return nil, nil, err
		}
	}
	if string(user) == `""` { // Apache's empty name
		user = nil
	} else if !isDash(user) && bytes.IndexByte(user, '\\') >= 0 {
		user = unescape(user)
	}
	dst, err = appendField(dst, &c.user, user)
	return dst, s[n+2:], err
}

// timeBytes is the length of the time of an access log, between its brackets.
const timeBytes = len("10/Oct/2000:13:55:36 -0700")

// appendTime appends the time as a string in RFC 3339, which sorts, and which databases read. It checks the form of the
// time, not the calendar.
func appendTime(dst []byte, t *[timeBytes]byte) ([]byte, bool) {
	const months = "JanFebMarAprMayJunJulAugSepOctNovDec"
	// Of the twelve names, no two have the same sum of their last two letters modulo 32.
	const monthBySum = "\x00\x07\x04\x06\x00\x0b\x00\x02\x0c\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x03\x00\x09\x00\x0a\x00\x00\x05\x00\x08\x00\x00\x00"
	month := monthBySum[(t[4]+t[5])%32]
	if month == 0 || string(t[3:6]) != months[3*month-3:][:3] ||
		t[2] != '/' || t[6] != '/' || t[11] != ':' || t[14] != ':' || t[17] != ':' || t[20] != ' ' || t[21] != '+' && t[21] != '-' {
		return nil, false
	}
	two := func(i int) uint64 { return uint64(binary.LittleEndian.Uint16(t[i:])) }
	four := func(i int) uint64 { return uint64(binary.LittleEndian.Uint32(t[i:])) }
	if !allDigits(two(0)|two(12)<<16|two(15)<<32|two(18)<<48) || !allDigits(four(7)|four(22)<<32) {
		return nil, false
	}
	dst = append(dst, '"', t[7], t[8], t[9], t[10], '-', '0'+month/10, '0'+month%10, '-', t[0], t[1], 'T')
	dst = append(dst, t[12:20]...)
	if string(t[22:]) == "0000" {
		return append(dst, `Z"`...), true
	}
	return append(dst, t[21], t[22], t[23], ':', t[24], t[25], '"'), true
}

// allDigits reports whether the eight bytes of w are decimal digits.
func allDigits(w uint64) bool {
	w ^= ones * '0'
	return (w|(w+ones*(0x80-10)))&highs == 0
}

// appendRequest appends the three parts of a request. If it does not have them, they are null, and the request is kept whole.
func (c *combined) appendRequest(dst, request []byte) (out []byte, err error) {
	method, url, protocol := splitRequest(request)
	if method == nil {
		dst = c.protocol.appendNull(c.url.appendNull(c.method.appendNull(dst)))
		if isDash(request) {
			return dst, nil
		}
		return c.request.append(dst, request)
	}
	if dst, err = appendField(dst, &c.method, method); err != nil {
		return nil, err
	}
	if dst, err = appendField(dst, &c.url, url); err != nil {
		return nil, err
	}
	if protocol == nil {
		return c.protocol.appendNull(dst), nil
	}
	return appendField(dst, &c.protocol, protocol)
}

// splitRequest returns a nil method for what is not HTTP, and a nil protocol for HTTP/0.9. A URL may have spaces.
func splitRequest(s []byte) (method, url, protocol []byte) {
	i := 0
	for i < len(s) && (isLetter(s[i]) || s[i] == '-' || s[i] == '_') {
		i++
	}
	if i == 0 || i+1 >= len(s) || s[i] != ' ' {
		return nil, nil, nil
	}
	method, s = s[:i], s[i+1:]
	switch last := bytes.LastIndexByte(s, ' '); {
	case last < 0 && s[0] == '/':
		return method, s, nil
	case last > 0 && bytes.HasPrefix(s[last+1:], []byte("HTTP/")):
		return method, s[:last], s[last+1:]
	}
	return nil, nil, nil
}

// appendTail appends what follows the bytes: the referer and the agent if they are there, and all further fields as one.
func (c *combined) appendTail(dst, s []byte) (out []byte, err error) {
	if len(s) == 0 || s[0] != '"' {
		dst = c.agent.appendNull(c.referer.appendNull(dst))
	} else {
		for _, m := range [...]*member{&c.referer, &c.agent} {
			text, rest := cutQuoted(s)
			if rest == nil || len(rest) > 0 && !isBlank(rest[0]) {
				return nil, expected("the "+m.name+" in quotes", s)
			}
			if dst, err = appendField(dst, m, text); err != nil {
				return nil, err
			}
			s = skipBlanks(rest)
		}
	}
	return c.appendRest(dst, s)
}

func (c *combined) appendRest(dst, s []byte) ([]byte, error) {
	if s = skipBlanks(s); len(s) == 0 {
		return dst, nil
	}
	return c.rest.append(dst, s)
}

// appendField appends a member, as null if the server had no value.
func appendField(dst []byte, m *member, text []byte) ([]byte, error) {
	if isDash(text) {
		return m.appendNull(dst), nil
	}
	return m.append(dst, text)
}

// appendCount appends the whole number that follows a space, or dash in place of "-". rest is nil if there is neither.
func appendCount(dst []byte, m *member, s []byte, dash string) (out, rest []byte) {
	if len(s) < 2 || s[0] != ' ' {
		return nil, nil
	}
	dst = append(dst, m.prefix...)
	digits, rest := cutDigits(s[1:])
	if s[1] == '-' {
		dst, rest = append(dst, dash...), s[2:]
	} else if len(digits) == 0 {
		return nil, nil
	}
	if len(rest) > 0 && !isBlank(rest[0]) {
		return nil, nil
	}
	for len(digits) > 1 && digits[0] == '0' { // nginx has the status 000
		digits = digits[1:]
	}
	return append(dst, digits...), rest
}

func isLetter(c byte) bool { return (c|0x20)-'a' < 26 }

func isDash(s []byte) bool { return len(s) == 1 && s[0] == '-' }

func expected(what string, at []byte) error {
	if at = skipBlanks(at); len(at) == 0 {
		return fmt.Errorf("not a line of an access log: it ends before %s", what)
	}
	return fmt.Errorf("not a line of an access log: expected %s at %s", what, shown(at))
}

package parse

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
)

// combinedFormat parses the "combined" access log format of Apache and nginx. It also accepts the "common" format,
// which lacks the last two fields:
//
//	ip ident user [10/Oct/2000:13:55:36 -0700] "GET /url HTTP/1.0" 200 2326 "referer" "agent"
//
// ident is the user name that the client's identd reports, and is nearly always "-", which stands for a missing value.
//
// Each line becomes a JSON object. Each field of the line becomes a member of that object, that is, a name with a value.
// Any further fields are output together as the member "rest". This file has the general parser, which handles every
// valid line. Typical lines take a faster path, the method appendFast.
type combinedFormat struct {
	ip, ident, user, time, method, url, protocol, request, status, bytes, referer, agent, rest outputMember

	// useFastPath allows the use of appendFast. Under "numbers" in the pipeline file, the user can list members to be written
	// as JSON numbers. useFastPath is false if that list has a member that appendFast can only write as a string.
	useFastPath bool
}

func newCombinedFormat(s Spec) (*combinedFormat, error) {
	m, err := newMembers([]string{
		"ip", "ident", "remote_user", "time", "method", "url", "protocol", "request", "status", "bytes", "referer", "agent", "rest",
	}, s.Numbers)
	if err != nil {
		return nil, err
	}
	c := &combinedFormat{m[0], m[1], m[2], m[3], m[4], m[5], m[6], m[7], m[8], m[9], m[10], m[11], m[12], true} // true is useFastPath.
	for _, name := range s.Numbers {
		switch name {
		case "time":
			return nil, fmt.Errorf("numbers lists %q, which is never a number in an access log", name)
		case "status", "bytes", "rest":
		default:
			c.useFastPath = false
		}
	}
	return c, nil
}

func (c *combinedFormat) appendMembers(_ context.Context, dst, line []byte) ([]byte, error) {
	if c.useFastPath {
		if out, rest := c.appendFast(dst, line); out != nil {
			return c.appendRest(out, rest)
		}
	}
	dst, s, err := c.appendClientFields(dst, line)
	if err != nil {
		return nil, err
	}
	// c.time.prefix is the JSON text that precedes the member's value: `,"time":`.
	dst, validTime := appendTime(append(dst, c.time.prefix...), (*[accessTimeLen]byte)(s))
	if !validTime {
		return nil, accessLogError("a time such as 10/Oct/2000:13:55:36 -0700", s)
	}
	s = s[accessTimeLen+len("] "):]
	request, rest := cutQuoted(s)
	if rest == nil {
		return nil, accessLogError("a request in quotes", s)
	}
	if dst, err = c.appendRequest(dst, request); err != nil {
		return nil, err
	}
	// A status of "-" becomes null, whereas a byte count of "-" means that no bytes were sent.
	if dst, s = appendInteger(dst, &c.status, rest, "null"); s == nil {
		return nil, accessLogError("a status", rest)
	}
	if dst, rest = appendInteger(dst, &c.bytes, s, "0"); rest == nil {
		return nil, accessLogError("a number of bytes", s)
	}
	return c.appendTrailingFields(dst, skipBlanks(rest))
}

// appendClientFields appends the fields before the timestamp. rest starts with the accessTimeLen bytes of the timestamp,
// followed by "] ".
func (c *combinedFormat) appendClientFields(dst, line []byte) (out, rest []byte, err error) {
	ip, s := cutWord(line)
	ident, s := cutWord(skipBlanks(s))
	s = s[min(1, len(s)):]
	// Find the timestamp by its delimiters, including the request's opening quote. A user name may contain spaces and
	// brackets, but the servers escape any quote in it.
	const delimiters = ` [` + `] "`
	n := 0
	for n+accessTimeLen+len(delimiters) <= len(s) && (string(s[n:n+2]) != delimiters[:2] || string(s[n+2+accessTimeLen:][:3]) != delimiters[2:]) {
		n++
	}
	// The user name is all the text between ident and the timestamp. If the line had extra fields before the address, they
	// would shift the real fields into that text. A name with spaces is therefore accepted below only if ident is "-".
	user := skipBlanks(s[:n])
	if len(user) == 0 { // A client may send a name that consists of spaces.
		user = s[:n]
	}
	if len(ip) == 0 || n+accessTimeLen+len(delimiters) > len(s) || !isDash(ident) && bytes.IndexByte(user, ' ') >= 0 {
		return nil, nil, accessLogError(`ADDRESS IDENT USER [TIME] "REQUEST"`, line)
	}
	if dst, err = appendValueOrNull(dst, &c.ip, ip); err != nil {
		return nil, nil, err
	}
	if !isDash(ident) {
		if dst, err = c.ident.appendValue(dst, ident); err != nil {
			return nil, nil, err
		}
	}
	if string(user) == `""` { // Apache writes an empty name this way.
		user = nil
	} else if !isDash(user) && bytes.IndexByte(user, '\\') >= 0 {
		user = unescape(user)
	}
	dst, err = appendValueOrNull(dst, &c.user, user)
	return dst, s[n+2:], err
}

// accessTimeLen is the length of an access log's timestamp, without its brackets.
const accessTimeLen = len("10/Oct/2000:13:55:36 -0700")

// appendTime appends the timestamp as a JSON string in RFC 3339, which is sortable and which databases can read. It
// validates the syntax, but not whether the date exists.
func appendTime(dst []byte, t *[accessTimeLen]byte) ([]byte, bool) {
	const months = "JanFebMarAprMayJunJulAugSepOctNovDec"
	// monthBySum is a perfect hash table that gives the number of a month, or 0 for none. Its index is the sum of the last two
	// letters of the month's abbreviation, modulo 32, which differs for each month.
	const monthBySum = "\x00\x07\x04\x06\x00\x0b\x00\x02\x0c\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x03\x00\x09\x00\x0a\x00\x00\x05\x00\x08\x00\x00\x00"
	month := monthBySum[(t[4]+t[5])%32]
	if month == 0 || string(t[3:6]) != months[3*month-3:][:3] ||
		t[2] != '/' || t[6] != '/' || t[11] != ':' || t[14] != ':' || t[17] != ':' || t[20] != ' ' || t[21] != '+' && t[21] != '-' {
		return nil, false
	}
	twoBytes := func(i int) uint64 { return uint64(binary.LittleEndian.Uint16(t[i:])) }
	fourBytes := func(i int) uint64 { return uint64(binary.LittleEndian.Uint32(t[i:])) }
	if !allDigits(twoBytes(0)|twoBytes(12)<<16|twoBytes(15)<<32|twoBytes(18)<<48) || !allDigits(fourBytes(7)|fourBytes(22)<<32) {
		return nil, false
	}
	dst = append(dst, '"', t[7], t[8], t[9], t[10], '-', '0'+month/10, '0'+month%10, '-', t[0], t[1], 'T')
	dst = append(dst, t[12:20]...)
	if string(t[22:]) == "0000" {
		return append(dst, `Z"`...), true
	}
	return append(dst, t[21], t[22], t[23], ':', t[24], t[25], '"'), true
}

// allDigits reports whether all eight bytes of w are decimal digits.
func allDigits(w uint64) bool {
	// lowBits and highBits have the lowest and the highest bit of every byte set. The XOR maps digits to 0 through 9, and
	// the addition sets the highest bit of any larger byte.
	w ^= lowBits * '0'
	return (w|(w+lowBits*(0x80-10)))&highBits == 0
}

// appendRequest appends the method, URL and protocol of an HTTP request line. If the line is malformed, these are
// null, and the original text is output as the member "request".
func (c *combinedFormat) appendRequest(dst, request []byte) (out []byte, err error) {
	method, url, protocol := splitRequest(request)
	if method == nil {
		dst = c.protocol.appendNull(c.url.appendNull(c.method.appendNull(dst)))
		if isDash(request) {
			return dst, nil
		}
		return c.request.appendValue(dst, request)
	}
	if dst, err = appendValueOrNull(dst, &c.method, method); err != nil {
		return nil, err
	}
	if dst, err = appendValueOrNull(dst, &c.url, url); err != nil {
		return nil, err
	}
	if protocol == nil {
		return c.protocol.appendNull(dst), nil
	}
	return appendValueOrNull(dst, &c.protocol, protocol)
}

// splitRequest splits an HTTP request line. method is nil if s is not one, and protocol is nil for HTTP/0.9. The
// URL may contain spaces.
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

// appendTrailingFields appends what follows the byte count: the referer and the agent, which are null if absent,
// and all further fields as one member.
func (c *combinedFormat) appendTrailingFields(dst, s []byte) (out []byte, err error) {
	if len(s) == 0 || s[0] != '"' {
		dst = c.agent.appendNull(c.referer.appendNull(dst))
	} else {
		for _, m := range [...]*outputMember{&c.referer, &c.agent} {
			text, rest := cutQuoted(s)
			if rest == nil || len(rest) > 0 && !isBlank(rest[0]) {
				return nil, accessLogError("the "+m.name+" in quotes", s)
			}
			if dst, err = appendValueOrNull(dst, m, text); err != nil {
				return nil, err
			}
			s = skipBlanks(rest)
		}
	}
	return c.appendRest(dst, s)
}

// appendRest appends any fields after the agent as the member "rest".
func (c *combinedFormat) appendRest(dst, s []byte) ([]byte, error) {
	if s = skipBlanks(s); len(s) == 0 {
		return dst, nil
	}
	return c.rest.appendValue(dst, s)
}

// appendValueOrNull appends a member. The text "-", which servers log for a missing value, becomes null.
func appendValueOrNull(dst []byte, m *outputMember, text []byte) ([]byte, error) {
	if isDash(text) {
		return m.appendNull(dst), nil
	}
	return m.appendValue(dst, text)
}

// appendInteger appends the member m with the integer that follows the leading space of s. For "-" it writes
// dashValue instead. rest is nil if s has neither.
func appendInteger(dst []byte, m *outputMember, s []byte, dashValue string) (out, rest []byte) {
	if len(s) < 2 || s[0] != ' ' {
		return nil, nil
	}
	dst = append(dst, m.prefix...)
	digits, rest := cutDigits(s[1:])
	if s[1] == '-' {
		dst, rest = append(dst, dashValue...), s[2:]
	} else if len(digits) == 0 {
		return nil, nil
	}
	if len(rest) > 0 && !isBlank(rest[0]) {
		return nil, nil
	}
	for len(digits) > 1 && digits[0] == '0' { // JSON forbids leading zeros, and nginx can log the status 000.
		digits = digits[1:]
	}
	return append(dst, digits...), rest
}

func isLetter(c byte) bool { return (c|0x20)-'a' < 26 }

func isDash(s []byte) bool { return len(s) == 1 && s[0] == '-' }

func accessLogError(expected string, remaining []byte) error {
	if remaining = skipBlanks(remaining); len(remaining) == 0 {
		return fmt.Errorf("not a line of an access log: it ends before %s", expected)
	}
	return fmt.Errorf("not a line of an access log: expected %s at %s", expected, quoteExcerpt(remaining))
}

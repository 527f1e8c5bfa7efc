package parse

// appendUsual is the fast path of combined, for a line as nearly all are: no ident, single spaces, a request of HTTP, and
// nothing that JSON escapes. It reads each byte once, and appends what the general path would, up to the further fields,
// which it returns. For any other line out is nil.
func (c *combined) appendUsual(dst, s []byte) (out, rest []byte) {
	if len(s) == 0 || s[0] == ' ' || s[0] == '-' {
		return nil, nil
	}
	start := len(dst) // of the member that is being written
	dst, s = appendPlain(append(dst, `,"ip":"`...), s, '!')
	dst = c.ip.keepIfRead(append(dst, '"'), start)
	start = len(dst)
	if begins(s, " - - [") {
		dst, s = append(dst, `,"remote_user":null`...), s[len(" - - ["):]
	} else if begins(s, " - ") && !begins(s, " -  ") {
		if dst, s = appendPlain(append(dst, `,"remote_user":"`...), s[len(" - "):], '!'); !begins(s, " [") {
			return nil, nil
		}
		dst, s = append(dst, '"'), s[len(" ["):]
	} else {
		return nil, nil
	}
	if len(s) < timeBytes || !begins(s[timeBytes:], `] "`) {
		return nil, nil
	}
	dst = c.user.keepIfRead(dst, start)
	start = len(dst)
	dst, ok := appendTime(append(dst, `,"time":`...), (*[timeBytes]byte)(s))
	if s = s[timeBytes+len(`] "`):]; !ok || len(s) == 0 || !isLetter(s[0]) {
		return nil, nil
	}
	dst = c.time.keepIfRead(dst, start)
	start = len(dst)
	dst = append(dst, `,"method":"`...)
	for ; len(s) > 0 && isLetter(s[0]); s = s[1:] {
		dst = append(dst, s[0])
	}
	if !begins(s, " /") {
		return nil, nil
	}
	dst = c.method.keepIfRead(append(dst, '"'), start)
	start = len(dst)
	dst, s = appendPlain(append(dst, `,"url":"`...), s[1:], '!')
	if len(s) < len(` HTTP/1.1" 200 0`) || !begins(s, " HTTP/") || s[6]-'0' > 9 || s[7] != '.' || s[8]-'0' > 9 ||
		!begins(s[9:], `" `) || s[11]-'1' > 8 || s[12]-'0' > 9 || s[13]-'0' > 9 || s[14] != ' ' {
		return nil, nil
	}
	dst = c.url.keepIfRead(append(dst, '"'), start)
	if !c.protocol.unread {
		dst = append(append(dst, `,"protocol":"`...), s[1:10]...)
	}
	if !c.status.unread {
		dst = append(append(dst, `,"status":`...), s[11], s[12], s[13])
	}
	start = len(dst)
	dst, s = append(dst, `,"bytes":`...), s[15:]
	if s[0] == '-' || s[0] == '0' {
		dst, s = append(dst, '0'), s[1:]
	} else if s[0]-'0' > 9 {
		return nil, nil
	} else {
		for ; len(s) > 0 && s[0]-'0' <= 9; s = s[1:] {
			dst = append(dst, s[0])
		}
	}
	dst = c.bytes.keepIfRead(dst, start)
	if len(s) == 0 {
		return c.agent.appendNull(c.referer.appendNull(dst)), nil
	}
	start = len(dst)
	if dst, s = appendUsualQuoted(append(dst, `,"referer":`...), s); dst == nil {
		return nil, nil
	}
	dst = c.referer.keepIfRead(dst, start)
	start = len(dst)
	if dst, s = appendUsualQuoted(append(dst, `,"agent":`...), s); dst == nil || len(s) > 0 && s[0] != ' ' {
		return nil, nil
	}
	return c.agent.keepIfRead(dst, start), s
}

// appendUsualQuoted appends the text in quotes that follows a space. out is nil if there is none, or if it needs escapes.
func appendUsualQuoted(dst, s []byte) (out, rest []byte) {
	if begins(s, ` "-"`) {
		return append(dst, "null"...), s[len(` "-"`):]
	}
	if begins(s, ` "`) {
		if dst, s = appendPlain(append(dst, '"'), s[2:], ' '); begins(s, `"`) {
			return append(dst, '"'), s[1:]
		}
	}
	return nil, nil
}

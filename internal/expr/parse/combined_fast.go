package parse

// appendFast is the fast path for parsing a line in the "combined" access log format of Apache and nginx into the
// members (names and values) of a JSON object:
//
//	ip - user [10/Oct/2000:13:55:36 -0700] "GET /url HTTP/1.0" 200 2326 "referer" "agent"
//
// It handles what nearly all lines look like: "-" in the second field (the identd user), single spaces, a well-formed
// HTTP request, and no bytes that JSON must escape. It reads each byte once, and appends to dst exactly what the general
// parser in combined.go would. Any fields after the agent are returned in rest. For any other line, out is nil, and the
// caller uses the general parser.
//
// With only the general parser, a run that counts the requests for each URL takes 1.4 times as long.
func (c *combinedFormat) appendFast(dst, s []byte) (out, rest []byte) {
	if len(s) == 0 || s[0] == ' ' || s[0] == '-' {
		return nil, nil
	}
	// c describes each member in a field such as c.ip. A member has the flag omitted if no later step of the pipeline reads
	// it. Most such members are written anyway, and then dropIfOmitted truncates dst to start, where the member begins.
	start := len(dst)
	// appendPlain copies from s until it meets a byte that needs escaping, or one that is less than its third argument. In
	// ASCII '!' follows the space, so this call stops at the next space.
	dst, s = appendPlain(append(dst, `,"ip":"`...), s, '!')
	dst = c.ip.dropIfOmitted(append(dst, '"'), start)
	start = len(dst)
	if hasPrefix(s, " - - [") {
		dst, s = append(dst, `,"remote_user":null`...), s[len(" - - ["):]
	} else if hasPrefix(s, " - ") && !hasPrefix(s, " -  ") {
		if dst, s = appendPlain(append(dst, `,"remote_user":"`...), s[len(" - "):], '!'); !hasPrefix(s, " [") {
			return nil, nil
		}
		dst, s = append(dst, '"'), s[len(" ["):]
	} else {
		return nil, nil
	}
	if len(s) < accessTimeLen || !hasPrefix(s[accessTimeLen:], `] "`) {
		return nil, nil
	}
	dst = c.user.dropIfOmitted(dst, start)
	start = len(dst)
	dst, ok := appendTime(append(dst, `,"time":`...), (*[accessTimeLen]byte)(s))
	if s = s[accessTimeLen+len(`] "`):]; !ok || len(s) == 0 || !isLetter(s[0]) {
		return nil, nil
	}
	dst = c.time.dropIfOmitted(dst, start)
	start = len(dst)
	dst = append(dst, `,"method":"`...)
	for ; len(s) > 0 && isLetter(s[0]); s = s[1:] {
		dst = append(dst, s[0])
	}
	if !hasPrefix(s, " /") {
		return nil, nil
	}
	dst = c.method.dropIfOmitted(append(dst, '"'), start)
	start = len(dst)
	dst, s = appendPlain(append(dst, `,"url":"`...), s[1:], '!')
	// Check the protocol and the three-digit status, which are at fixed offsets. Byte subtraction wraps around, so
	// b-'0' > 9 means that b is not a digit.
	if len(s) < len(` HTTP/1.1" 200 0`) || !hasPrefix(s, " HTTP/") || s[6]-'0' > 9 || s[7] != '.' || s[8]-'0' > 9 ||
		!hasPrefix(s[9:], `" `) || s[11]-'1' > 8 || s[12]-'0' > 9 || s[13]-'0' > 9 || s[14] != ' ' {
		return nil, nil
	}
	dst = c.url.dropIfOmitted(append(dst, '"'), start)
	if !c.protocol.omitted {
		dst = append(append(dst, `,"protocol":"`...), s[1:10]...)
	}
	if !c.status.omitted {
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
	dst = c.bytes.dropIfOmitted(dst, start)
	// If the line ends after the byte count, the referer and the agent are null.
	if len(s) == 0 {
		return c.agent.appendNull(c.referer.appendNull(dst)), nil
	}
	start = len(dst)
	if dst, s = appendQuotedFast(append(dst, `,"referer":`...), s); dst == nil {
		return nil, nil
	}
	dst = c.referer.dropIfOmitted(dst, start)
	start = len(dst)
	if dst, s = appendQuotedFast(append(dst, `,"agent":`...), s); dst == nil || len(s) > 0 && s[0] != ' ' {
		return nil, nil
	}
	return c.agent.dropIfOmitted(dst, start), s
}

// appendQuotedFast appends the quoted text that follows the leading space of s, or null for "-". out is nil if
// there is no such text, or if it needs escaping.
func appendQuotedFast(dst, s []byte) (out, rest []byte) {
	if hasPrefix(s, ` "-"`) {
		return append(dst, "null"...), s[len(` "-"`):]
	}
	if hasPrefix(s, ` "`) {
		if dst, s = appendPlain(append(dst, '"'), s[2:], ' '); hasPrefix(s, `"`) {
			return append(dst, '"'), s[1:]
		}
	}
	return nil, nil
}

package shellcmd

import (
	"bytes"
	"regexp"
	"strconv"
	"strings"
)

// classifyTr decides whether a tr command treats each line independently, so that weir may run it on blocks of lines in
// parallel. That is the case if each input newline comes out as exactly one newline.
//
// The result is stored in c. If the lines are independent, it calls c.markPerLine. Otherwise the command must run once
// over all input, and one of these methods records that, together with a reason:
//
//   - markCrossLine, if the output depends on several lines;
//   - markUncertain, if the arguments are not understood;
//   - markNonFilter, if the command does not filter its input.
func classifyTr(c *Command) {
	parsed, ok := flagSpec{boolFlags: "-c -C -d -s --complement --delete --squeeze-repeats"}.parseArgs(c)
	if !ok { // The command has a flag that is not listed here, and parseArgs has already classified it.
		return
	}
	var sets [][]byte
	for i, operand := range parsed.operands {
		if m := trRepeatSyntax.FindStringSubmatch(operand); m != nil && i == 1 {
			operand = m[1] // Treat [c*] as c, since tr repeats the last byte of the second set anyway.
		}
		set, ok := expandTrSet(operand)
		if !ok || len(set) == 0 {
			c.markUncertain("has the set " + strconv.Quote(operand))
			return
		}
		sets = append(sets, set)
	}
	if len(sets) == 0 {
		c.markNonFilter("has no set")
		return
	}
	if parsed.has("-c -C --complement") {
		original := sets[0]
		sets[0] = bytesMatching(func(b byte) bool { return bytes.IndexByte(original, b) < 0 })
	}
	newlineIndex, lastSet := bytes.LastIndexByte(sets[0], '\n'), sets[len(sets)-1]
	switch {
	case newlineIndex >= 0 && parsed.has("-d --delete"):
		c.markCrossLine("deletes newlines")
	case newlineIndex >= 0 && lastSet[min(newlineIndex, len(lastSet)-1)] != '\n':
		c.markCrossLine("replaces newlines")
	case parsed.has("-s --squeeze-repeats") && bytes.IndexByte(lastSet, '\n') >= 0:
		c.markCrossLine("squeezes newlines")
		// Run on blocks, the command may print an extra empty line at the start of each. The caller can still allow parallel runs
		// if the next command of the shell pipeline drops empty lines.
		c.squeezesNewlines = true
	default:
		c.markPerLine()
	}
}

var (
	// trRepeatSyntax matches a set of the form [c*], which repeats the byte c as often as needed.
	trRepeatSyntax = regexp.MustCompile(`^\[(\\?.|\\[0-7]+)\*\]$`)
	// trElement matches one element of a set. Group 1 is a character class such as [:alpha:]. Group 2 is the start of an
	// unsupported construct, [=c=] or [c*n]. If both are empty, the element is a single byte, which may be escaped.
	trElement = regexp.MustCompile(`(?s)^(?:(\[:\w+:\])|(\[=|\[(?:\\?.|\\[0-7]+)\*)|\\[0-7]{1,3}|\\?.)`)
)

// expandTrSet lists the bytes of a tr set, in order. It rejects sets that are not ASCII, because some implementations of
// tr read them as bytes and others as multibyte characters.
func expandTrSet(text string) (set []byte, ok bool) {
	if strings.ContainsFunc(text, func(r rune) bool { return r > 127 }) {
		return nil, false
	}
	// In a range such as a-z, canStartRange is true after the a, and afterHyphen is true before the z.
	canStartRange, afterHyphen := false, false
	for text != "" {
		m := trElement.FindStringSubmatch(text)
		text = text[len(m[0]):]
		switch {
		case m[2] != "" || m[1] != "" && afterHyphen:
			return nil, false
		case m[1] != "":
			class, err := regexp.Compile("[" + m[1] + "]")
			if err != nil {
				return nil, false
			}
			set, canStartRange = append(set, bytesMatching(func(b byte) bool { return class.Match([]byte{b}) })...), false
		case afterHyphen:
			for b := int(set[len(set)-1]) + 1; b <= int(decodeTrByte(m[0])); b++ {
				set = append(set, byte(b))
			}
			canStartRange, afterHyphen = false, false
		case m[0] == "-" && canStartRange && text != "":
			afterHyphen = true
		default:
			set, canStartRange = append(set, decodeTrByte(m[0])), true
		}
	}
	return set, true
}

// decodeTrByte returns the byte that a character or an escape sequence stands for.
func decodeTrByte(element string) byte {
	if len(element) == 1 {
		return element[0]
	}
	if n, err := strconv.ParseUint(element[1:], 8, 8); err == nil {
		return byte(n)
	}
	if i := strings.IndexByte("abfnrtv", element[1]); i >= 0 {
		return "\a\b\f\n\r\t\v"[i]
	}
	return element[1]
}

func bytesMatching(match func(byte) bool) (set []byte) {
	for b := range 256 {
		if match(byte(b)) {
			set = append(set, byte(b))
		}
	}
	return set
}

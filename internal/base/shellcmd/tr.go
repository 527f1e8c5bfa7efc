package shellcmd

import (
	"bytes"
	"regexp"
	"strconv"
	"strings"
)

// tr treats each line alone if a newline comes out as one newline.
func tr(c *Command) {
	g, ok := flags{plain: "-c -C -d -s --complement --delete --squeeze-repeats"}.read(c)
	if !ok {
		return
	}
	var sets [][]byte
	for i, operand := range g.operands {
		if m := repeated.FindStringSubmatch(operand); m != nil && i == 1 {
			operand = m[1] // The last byte of the second set is repeated anyway.
		}
		set, ok := trSet(operand)
		if !ok || len(set) == 0 {
			c.doubt("has the set " + strconv.Quote(operand))
			return
		}
		sets = append(sets, set)
	}
	if len(sets) == 0 {
		c.apart("has no set")
		return
	}
	if g.has("-c -C --complement") {
		named := sets[0]
		sets[0] = bytesThat(func(b byte) bool { return bytes.IndexByte(named, b) < 0 })
	}
	at, last := bytes.LastIndexByte(sets[0], '\n'), sets[len(sets)-1]
	switch {
	case at >= 0 && g.has("-d --delete"):
		c.whole("deletes newlines")
	case at >= 0 && last[min(at, len(last)-1)] != '\n':
		c.whole("replaces newlines")
	case g.has("-s --squeeze-repeats") && bytes.IndexByte(last, '\n') >= 0:
		c.whole("squeezes newlines")
		c.squeezes = true
	default:
		c.each()
	}
}

var (
	repeated = regexp.MustCompile(`^\[(\\?.|\\[0-7]+)\*\]$`)
	// trElement matches a class, a construct that the table does not read, or one byte.
	trElement = regexp.MustCompile(`(?s)^(?:(\[:\w+:\])|(\[=|\[(?:\\?.|\\[0-7]+)\*)|\\[0-7]{1,3}|\\?.)`)
)

// trSet lists the bytes of a set of tr, in order. It refuses what is not ASCII, on which systems differ.
func trSet(text string) (set []byte, ok bool) {
	if strings.ContainsFunc(text, func(r rune) bool { return r > 127 }) {
		return nil, false
	}
	canRange, inRange := false, false
	for text != "" {
		m := trElement.FindStringSubmatch(text)
		text = text[len(m[0]):]
		switch {
		case m[2] != "" || m[1] != "" && inRange:
			return nil, false
		case m[1] != "":
			class, err := regexp.Compile("[" + m[1] + "]")
			if err != nil {
				return nil, false
			}
			set, canRange = append(set, bytesThat(func(b byte) bool { return class.Match([]byte{b}) })...), false
		case inRange:
			for b := int(set[len(set)-1]) + 1; b <= int(trByte(m[0])); b++ {
				set = append(set, byte(b))
			}
			canRange, inRange = false, false
		case m[0] == "-" && canRange && text != "":
			inRange = true
		default:
			set, canRange = append(set, trByte(m[0])), true
		}
	}
	return set, true
}

// trByte is the byte that a character or an escape stands for.
func trByte(element string) byte {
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

func bytesThat(match func(byte) bool) (set []byte) {
	for b := range 256 {
		if match(byte(b)) {
			set = append(set, byte(b))
		}
	}
	return set
}

package fieldpath

import "bytes"

// NthField returns field n of a line, counting from 1, or nil if the line has fewer fields. If sep is empty, runs of
// blanks separate the fields, as in awk.
func NthField(line []byte, n int, sep string) []byte {
	if sep == "" {
		return nthWord(line, n)
	}
	for ; n > 1; n-- {
		_, rest, ok := bytes.Cut(line, []byte(sep))
		if !ok {
			return nil
		}
		line = rest
	}
	line, _, _ = bytes.Cut(line, []byte(sep))
	return line
}

func nthWord(line []byte, n int) []byte {
	isBlank := func(c byte) bool { return c == ' ' || c == '\t' }
	for i := 0; i < len(line); n-- {
		for i < len(line) && isBlank(line[i]) {
			i++
		}
		start := i
		for i < len(line) && !isBlank(line[i]) {
			i++
		}
		if n == 1 {
			return line[start:i]
		}
	}
	return nil
}

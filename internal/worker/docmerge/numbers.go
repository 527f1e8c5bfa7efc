package docmerge

// Most languages read a JSON number with a fraction as a double. A program that returns its document thus rounds the
// decimals in it, although it has changed nothing. A merge undoes that.

import (
	"strconv"
	"strings"

	"weir/internal/base/fieldpath"
	"weir/internal/base/rawjson"
	"weir/internal/record/docbuffer"
)

// RestoreNumbers gives each number that has come back equal as a double its digits from original, at any depth. o must start
// with the fields of original. Two integers are the exception: programs keep those exact, so a difference is a change.
func (o *jsonObject) RestoreNumbers(original *jsonObject) {
	for i := range original.members {
		if before, after := original.members[i].value, &o.members[i].value; before != *after && mayHaveNumbers(before) {
			*after = string(appendRestored(nil, []byte(before), []byte(*after), maxCanonicalDepth))
		}
	}
}

// RestoreTypes gives each field that has come back as the JSON of its typed values these values again. o must start with the fields
// of original.
func (o *jsonObject) RestoreTypes(original *jsonObject, buffers *docbuffer.Set) {
	for i := 0; buffers.HasTypedValues() && i < len(original.members); i++ {
		before, after := original.members[i].value, &o.members[i].value
		if before == *after {
			continue
		}
		if asText := string(buffers.Untyped([]byte(before))); asText != before && canonicalJSON(asText) == canonicalJSON(*after) {
			*after = before
		} else if asText != before {
			*after = string(buffers.RestoreTypes(appendRestored(nil, []byte(asText), []byte(*after), maxCanonicalDepth), []byte(before), nil))
		}
	}
}

func mayHaveNumbers(value string) bool {
	return value[0] == '{' || value[0] == '[' || isNumber(value[0])
}

func isNumber(first byte) bool { return first == '-' || first-'0' <= 9 }

// appendRestored appends after, with the numbers of before that it has only rounded. All other bytes stay as they are.
func appendRestored(dst, before, after []byte, depth int) []byte {
	switch {
	case isNumber(before[0]) && isNumber(after[0]) && isSameDouble(string(before), string(after)):
		return append(dst, before...)
	case before[0] != after[0] || before[0] != '{' && before[0] != '[' || depth == 0:
		return append(dst, after...)
	}
	var elements [][]byte
	members := make(map[string][]byte)
	for name, value := range fieldpath.Members(before) {
		if before[0] == '[' {
			elements = append(elements, value)
		} else {
			members[string(name)] = value
		}
	}
	copied := 0 // after[:copied] is in dst
	for name, value := range fieldpath.Members(after) {
		counterpart := members[string(name)]
		if len(elements) > 0 {
			counterpart, elements = elements[0], elements[1:]
		}
		start := valueStart(after, copied)
		dst = append(dst, after[copied:start]...)
		if copied = start + len(value); counterpart == nil {
			dst = append(dst, value...)
		} else {
			dst = appendRestored(dst, counterpart, value, depth-1)
		}
	}
	return append(dst, after[copied:]...)
}

// valueStart returns the offset of the next value in a valid object or array. from is 0, or the end of the previous value.
func valueStart(text []byte, from int) int {
	skipPunctuation := func(i int) int { return rawjson.SkipWhitespace(text, rawjson.SkipWhitespace(text, i)+1) }
	start := skipPunctuation(from)
	if text[0] == '{' {
		return skipPunctuation(rawjson.StringEnd(text, start))
	}
	return start
}

func isSameDouble(a, b string) bool {
	if !strings.ContainsAny(a, ".eE") && !strings.ContainsAny(b, ".eE") {
		return false
	}
	x, errA := strconv.ParseFloat(a, 64)
	y, errB := strconv.ParseFloat(b, 64)
	return errA == nil && errB == nil && x == y
}

package program

import (
	"slices"
	"strings"
	"testing"
)

func TestPrintedTextDropsWhatIsPrintedAgain(t *testing.T) {
	long := strings.Repeat("x", keptHeadBytes)
	for _, c := range []struct {
		name      string
		processes []string
		want      string // ends with ! if a process differs
	}{
		{"one process", []string{"a\nb\n"}, "a\nb\n"},
		{"a failure within a line", []string{"a\nb", "a\nbc\nd\n"}, "a\nbc\nd\n"},
		{"an earlier second failure", []string{"a\nb\n", "a\n", "a\nb\nc\n"}, "a\nb\nc\n"},
		{"a later second failure", []string{"a\n", "a\nb\n", "a\nb\nc\n"}, "a\nb\nc\n"},
		{"a stream", []string{"a\nb\n", "c\n"}, "a\nb\n!"},
		{"the same after the head", []string{long + "a\n", long + "a\nb\n"}, long + "a\nb\n"},
		{"a difference after the head", []string{long + "a\n", long + "b\nc\n"}, long + "a\n!"},
	} {
		for _, readSize := range []int{1, 3, 2 * keptHeadBytes} {
			var text printedText
			var got []byte
			for _, output := range c.processes {
				text.restart()
				for chunk := range slices.Chunk([]byte(output), readSize) {
					fresh, isSame := text.add(chunk)
					if got = append(got, fresh...); !isSame {
						got = append(got, '!')
						break
					}
				}
			}
			if string(got) != c.want {
				t.Errorf("%s, in reads of %d: got %q, want %q", c.name, readSize, strings.TrimPrefix(string(got), long), strings.TrimPrefix(c.want, long))
			}
		}
	}
}

package program

import (
	"bytes"

	"github.com/zeebo/xxh3"
)

// keptHeadBytes is how much of the output is compared byte by byte, so that a stream is found out by its first lines.
const keptHeadBytes = 64 << 10

// printedText lets a restarted program continue its output. The program must first print the same bytes as before. Those are
// dropped, and only the ones after them are delivered.
type printedText struct {
	size int64 // of the bytes that were delivered
	head []byte
	hash xxh3.Hasher

	repeated     int64 // how many of those the present process has printed
	repeatedHash xxh3.Hasher
}

// restart prepares for the output of another process.
func (t *printedText) restart() {
	t.repeated = 0
	t.repeatedHash.Reset()
}

// isCaughtUp reports whether the present process has printed all that was delivered.
func (t *printedText) isCaughtUp() bool { return t.repeated == t.size }

// add takes the next output of the process, and returns its new part. isSame is false if the process has printed other bytes
// than an earlier one.
func (t *printedText) add(output []byte) (fresh []byte, isSame bool) {
	if !t.isCaughtUp() {
		old := output[:min(int64(len(output)), t.size-t.repeated)]
		head := t.head[min(t.repeated, int64(len(t.head))):]
		if n := min(len(old), len(head)); !bytes.Equal(old[:n], head[:n]) {
			return nil, false
		}
		_, _ = t.repeatedHash.Write(old) // never fails
		t.repeated += int64(len(old))
		if t.isCaughtUp() && t.repeatedHash.Sum128() != t.hash.Sum128() {
			return nil, false
		}
		output = output[len(old):]
	}
	t.head = append(t.head, output[:min(len(output), keptHeadBytes-len(t.head))]...)
	_, _ = t.hash.Write(output) // never fails
	t.size += int64(len(output))
	t.repeated += int64(len(output))
	return output, true
}

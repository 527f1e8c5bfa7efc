package load

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"weir/sim/check"
	"weir/sim/draw"
	"weir/topology"
)

// body returns the body of a record that came by path. The role that made it may expand it.
func (w *Workload) body(number uint64, path string) []byte {
	var line [lineBytes]byte
	b := w.appendLine(line[:0], number, path)
	body := bytes.Repeat([]byte("."), max(len(b), w.sizeOf(path)))
	copy(body, b)
	return body
}

// sizeOf returns the least size of a body that came by path.
func (w *Workload) sizeOf(path string) int {
	maker := strings.TrimSuffix(path[strings.LastIndexByte(path, '>')+1:], second)
	return max(w.size, w.roles[maker].Expands)
}

// lineBytes is enough for most lines, so that they need no allocation.
const lineBytes = 128

// appendLine appends the body without the points that fill it up. A sink writes this line.
func (w *Workload) appendLine(b []byte, number uint64, path string) []byte {
	b = strconv.AppendUint(b, number, 10)
	b = append(append(append(b, ' '), path...), ' ')
	return strconv.AppendUint(b, draw.Mix(w.seed, draw.Mix(number, draw.Hash(path))), 16)
}

// keyHeader is the header that has the key of a record.
const keyHeader = "key"

// header returns the headers of a record: its key, if records have any.
func (w *Workload) header(number uint64) map[string]string {
	if w.keys == 0 {
		return nil
	}
	return map[string]string{keyHeader: strconv.FormatUint(check.KeyOf(number, w.keys), 10)}
}

var errBody = errors.New("the body is not what was sent")

// parse reads a body and checks it.
func (w *Workload) parse(body []byte) (number uint64, path string, err error) {
	line := bytes.TrimRight(body, ".")
	number, path, err = w.parseLine(line)
	if err != nil || len(body) != max(len(line), w.sizeOf(path)) {
		return 0, "", errBody
	}
	return number, path, nil
}

// parseLine reads a line of a sink's file and checks it.
func (w *Workload) parseLine(line []byte) (number uint64, path string, err error) {
	digits, rest, _ := bytes.Cut(line, []byte(" "))
	way, _, _ := bytes.Cut(rest, []byte(" "))
	path = string(way)
	number, err = strconv.ParseUint(string(digits), 10, 64)
	var want [lineBytes]byte
	if err != nil || !bytes.Equal(w.appendLine(want[:0], number, path), line) {
		return 0, "", errBody
	}
	return number, path, nil
}

// broken notes a body that nobody sent.
func (w *Workload) broken(id topology.NodeID, role string, body []byte) {
	w.history.Add(check.Event{Kind: check.EventBroken, Node: id, Text: fmt.Sprintf("%s was given %.60q", role, body)})
}

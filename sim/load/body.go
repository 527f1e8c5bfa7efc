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
	b := w.line(number, path)
	maker := strings.TrimSuffix(path[strings.LastIndexByte(path, '>')+1:], second)
	return append(b, bytes.Repeat([]byte("."), max(max(w.size, w.roles[maker].Expands)-len(b), 0))...)
}

// line returns the body without the points that fill it up. A sink writes this line.
func (w *Workload) line(number uint64, path string) []byte {
	b := strconv.AppendUint(nil, number, 10)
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
	return parseAs(body, w.body)
}

// parseLine reads a line of a sink's file and checks it.
func (w *Workload) parseLine(line []byte) (number uint64, path string, err error) {
	return parseAs(line, w.line)
}

func parseAs(body []byte, made func(uint64, string) []byte) (number uint64, path string, err error) {
	words := strings.Split(string(body), " ")
	if len(words) != 3 {
		return 0, "", errBody
	}
	number, err = strconv.ParseUint(words[0], 10, 64)
	if err != nil || string(made(number, words[1])) != string(body) {
		return 0, "", errBody
	}
	return number, words[1], nil
}

// broken notes a body that nobody sent.
func (w *Workload) broken(id topology.NodeID, role string, body []byte) {
	w.history.Add(check.Event{Kind: check.EventBroken, Node: id, Text: fmt.Sprintf("%s was given %.60q", role, body)})
}

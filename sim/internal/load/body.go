package load

import (
	"bytes"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"weir/internal/base/draw"
	"weir/sim/internal/check"
	"weir/topology"
)

// makeBody returns the body of a record of the Workload, the synthetic pipeline and input of a simulated run. From a body
// alone, any role can tell which record it has and whether weir has corrupted it. The format is "NUMBER PATH SUM", padded
// with dots:
//
//   - NUMBER is the number of the source record.
//   - PATH lists the roles that the record has passed through, as in "source>work".
//   - SUM is a checksum of NUMBER, PATH and the seed.
func (w *Workload) makeBody(number uint64, path string) []byte {
	var line [lineBufferBytes]byte
	b := w.appendLine(line[:0], number, path)
	body := bytes.Repeat([]byte("."), max(len(b), w.minBodySize(path)))
	copy(body, b)
	return body
}

// minBodySize returns the size in bytes to which a body with this path is padded. That is the workload's body size,
// unless the role that produced the body, the last of the path, has a larger output size in its field Expands.
func (w *Workload) minBodySize(path string) int {
	// If a role emits two outputs for one input, the path of the second has a suffix after the role's name. Remove it.
	producer := strings.TrimSuffix(path[strings.LastIndexByte(path, '>')+1:], secondOutputSuffix)
	return max(w.bodySize, w.roles[producer].Expands)
}

// lineBufferBytes is enough for most unpadded bodies, so that they need no allocation.
const lineBufferBytes = 128

// appendLine appends the body without its padding to b. This is the line that a sink writes.
func (w *Workload) appendLine(b []byte, number uint64, path string) []byte {
	b = strconv.AppendUint(b, number, 10)
	b = append(append(append(b, ' '), path...), ' ')
	// Append SUM. Package draw has the simulator's deterministic hash functions, and Mix combines two numbers into one hash.
	return strconv.AppendUint(b, draw.Mix(w.seed, draw.Mix(number, draw.Hash(path))), 16)
}

// keyHeader is the name of the header that holds a record's key.
const keyHeader = "key"

// makeHeader returns the headers of a record, or nil if the workload has no keys. The only header is the routing key,
// which check.KeyOf derives from the record's number.
func (w *Workload) makeHeader(number uint64) map[string]string {
	if w.numKeys == 0 {
		return nil
	}
	return map[string]string{keyHeader: strconv.FormatUint(check.KeyOf(number, w.numKeys), 10)}
}

var errCorruptBody = errors.New("the body is not what was sent")

// parseBody returns the record number and the path in a body, after verifying its checksum and its padding.
func (w *Workload) parseBody(body []byte) (number uint64, path string, err error) {
	line := bytes.TrimRight(body, ".")
	number, path, err = w.parseLine(line)
	if err != nil || len(body) != max(len(line), w.minBodySize(path)) {
		return 0, "", errCorruptBody
	}
	return number, path, nil
}

// parseLine is like parseBody for a line of a sink's file, which has no padding.
func (w *Workload) parseLine(line []byte) (number uint64, path string, err error) {
	digits, rest, _ := bytes.Cut(line, []byte(" "))
	rawPath, _, _ := bytes.Cut(rest, []byte(" "))
	path = string(rawPath)
	number, err = strconv.ParseUint(string(digits), 10, 64)
	var want [lineBufferBytes]byte
	if err != nil || !bytes.Equal(w.appendLine(want[:0], number, path), line) {
		return 0, "", errCorruptBody
	}
	return number, path, nil
}

// reportCorrupt records in the run's history that a role received a body that the workload never produced. EventBroken
// is the kind of event for corrupt data.
func (w *Workload) reportCorrupt(id topology.NodeID, role string, body []byte) {
	w.history.Add(check.Event{Kind: check.EventBroken, Node: id, Text: fmt.Sprintf("%s was given %.60q", role, body)})
}

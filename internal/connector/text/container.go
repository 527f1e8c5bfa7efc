package text

import (
	"bytes"
	"encoding/json"
	"slices"

	"weir/internal/base/fieldpath"
	"weir/internal/base/jsonl"
)

// This file is pure: it unwraps the lines of container logs.

// streamNames are in the order of Ahead.
var streamNames = []string{"stdout", "stderr"}

// noStream is the stream of a line that is not in the format of its log.
const noStream = -1

// An entry is a line of a log without its wrapping.
type entry struct {
	time    []byte
	stream  int // an index of streamNames, or noStream
	text    []byte
	partial bool   // The next entry of its stream continues the line.
	attrs   []byte // the tag and the labels of a Docker container, as a member of JSON after its comma; nil: there are none
}

// unwrap returns the entry of a line. Its text is the caller's until the next call.
func (j *EventJoiner) unwrap(line []byte) entry {
	line = bytes.TrimPrefix(line, []byte("\ufeff"))
	e := entry{text: line}
	switch j.format {
	case "cri":
		e = unwrapCRI(line)
	case "docker":
		e = j.unwrapDocker(line)
	}
	if e.stream == noStream {
		return entry{stream: noStream, text: line}
	}
	return e
}

// unwrapCRI reads "TIME STREAM TAGS TEXT". Colons separate the tags, and the first is P for a partial line or F for a full one.
func unwrapCRI(line []byte) entry {
	blank := []byte(" ")
	time, rest, _ := bytes.Cut(line, blank)
	name, rest, _ := bytes.Cut(rest, blank)
	tags, text, _ := bytes.Cut(rest, blank)
	tag, _, _ := bytes.Cut(bytes.TrimSuffix(tags, []byte("\r")), []byte(":"))
	if string(tag) != "P" && string(tag) != "F" {
		return entry{stream: noStream}
	}
	return entry{time: time, stream: slices.Index(streamNames, string(name)), text: text, partial: tag[0] == 'P'}
}

// unwrapDocker reads a line of the log driver json-file. Its text is partial unless it ends with a newline.
func (j *EventJoiner) unwrapDocker(line []byte) entry {
	quoted, name, time, usual := cutUsualDocker(line)
	var attrs []byte
	if !usual {
		var fields struct {
			Log, Attrs   json.RawMessage
			Stream, Time string
		}
		if json.Unmarshal(line, &fields) != nil || !bytes.HasPrefix(fields.Log, []byte(`"`)) {
			return entry{stream: noStream}
		}
		quoted = fields.Log
		name = []byte(fields.Stream)
		time = []byte(fields.Time)
		if bytes.HasPrefix(fields.Attrs, []byte("{")) {
			attrs = append([]byte(`,"attrs":`), jsonl.FixUnicode(fields.Attrs)...)
		}
	}
	j.unquoted = fieldpath.AppendUnquoted(j.unquoted[:0], quoted)
	text, whole := bytes.CutSuffix(j.unquoted, newline)
	return entry{time: time, stream: slices.Index(streamNames, string(name)), text: text, partial: !whole, attrs: attrs}
}

// cutUsualDocker is a fast path for a line that has only log, stream and time, as Docker writes them.
func cutUsualDocker(line []byte) (quoted, name, time []byte, ok bool) {
	const lead = `{"log":"`
	end := len(lead)
	for ; end < len(line) && line[end] != '"'; end++ {
		if line[end] == '\\' {
			end++
		}
	}
	if end >= len(line) || !bytes.HasPrefix(line, []byte(lead)) {
		return nil, nil, nil, false
	}
	rest, ok := bytes.CutPrefix(line[end:], []byte(`","stream":"`))
	name, rest, _ = bytes.Cut(rest, []byte(`","time":"`))
	time, rest, _ = bytes.Cut(rest, []byte(`"`))
	return line[len(lead)-1 : end+1], name, time, ok && len(name) == len("stdout") && string(rest) == "}"
}

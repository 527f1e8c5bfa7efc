package backupfile

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"io"
	"slices"
)

// maxFrameBytes limits one frame of a section. Longer content takes several.
const maxFrameBytes = 1 << 20

// Kind says what a section contains.
type Kind string

// The kinds of section. A file starts with its only KindState section.
const (
	KindState       Kind = "state"        // the replicated state, as in a backup without --full
	KindShard       Kind = "shard"        // the store of the shard "pipeline/role/number"
	KindDeadLetters Kind = "dead-letters" // a batch of dead letters
	KindDeadFile    Kind = "dead-file"    // a file that later dead letters refer to, named by its digest
	KindBundle      Kind = "bundle"       // shipped files, named by their hash
	KindNodeFile    Kind = "node-file"    // a file of a tap or sink, named "pipeline/role/node/directory/path"
)

// Section is the header of one part of a backup.
type Section struct {
	Kind Kind   `json:"kind"`
	Name string `json:"name,omitempty"`
}

// WriteSection writes a section whose content fill supplies.
func WriteSection(w io.Writer, s Section, fill func(io.Writer) error) error {
	header, _ := json.Marshal(s) // cannot fail for strings
	if err := WriteFrame(w, header); err != nil {
		return err
	}
	if err := fill(contentWriter{w}); err != nil {
		return err
	}
	return WriteFrame(w, nil)
}

// EndSections marks the end of a list of sections.
func EndSections(w io.Writer) error { return WriteFrame(w, nil) }

// ReadSections calls visit for each section up to the end of the list, and skips the content that visit leaves unread.
func ReadSections(r io.Reader, visit func(Section, io.Reader) error) error {
	content := &contentReader{r: r}
	for {
		header, err := ReadFrame(r, new(bytes.Buffer), maxFrameBytes)
		if err != nil || len(header) == 0 {
			return unexpectedEOF(err)
		}
		var s Section
		if err := json.Unmarshal(header, &s); err != nil {
			return err
		}
		content.err = nil
		if err := visit(s, content); err != nil {
			return err
		}
		if _, err := io.Copy(io.Discard, content); err != nil {
			return err
		}
	}
}

// WriteFrame writes data with a length prefix.
func WriteFrame(w io.Writer, data []byte) error {
	if err := binary.Write(w, binary.BigEndian, uint32(len(data))); err != nil {
		return err
	}
	_, err := w.Write(data)
	return err
}

// ReadFrame reads one frame into buf, which grows only as the bytes arrive. io.EOF means that no frame has begun.
func ReadFrame(r io.Reader, buf *bytes.Buffer, maxBytes uint32) ([]byte, error) {
	var size uint32
	if err := binary.Read(r, binary.BigEndian, &size); err != nil {
		return nil, err
	}
	if size > maxBytes {
		return nil, fmt.Errorf("a frame has %d bytes, and the limit is %d", size, maxBytes)
	}
	buf.Reset()
	if _, err := io.CopyN(buf, r, int64(size)); err != nil {
		return nil, unexpectedEOF(err)
	}
	return buf.Bytes(), nil
}

type contentWriter struct{ w io.Writer }

func (c contentWriter) Write(p []byte) (n int, _ error) {
	for chunk := range slices.Chunk(p, maxFrameBytes) {
		if err := WriteFrame(c.w, chunk); err != nil {
			return n, err
		}
		n += len(chunk)
	}
	return n, nil
}

// contentReader reads frames up to an empty one, at which it returns io.EOF.
type contentReader struct {
	r     io.Reader
	frame bytes.Buffer
	err   error
}

func (c *contentReader) Read(p []byte) (int, error) {
	if c.err == nil && c.frame.Len() == 0 {
		if data, err := ReadFrame(c.r, &c.frame, maxFrameBytes); len(data) == 0 {
			c.err = cmp.Or(unexpectedEOF(err), io.EOF)
		}
	}
	if c.err != nil {
		return 0, c.err
	}
	return c.frame.Read(p)
}

func unexpectedEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}

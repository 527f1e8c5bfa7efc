package text

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"
)

// A decoder turns the input of a tap with an Encoding into UTF-8. Positions count the bytes of a file as they are, so the decoder of a
// Source keeps those until the reader has made records of their text. Each line of text is one line of them, which is all the mapping
// that it needs. A nil decoder stands for UTF-8.
type decoder struct {
	cfg  Config
	from readFunc
	src  Source // nil: the input is a stream that nobody resumes, and raw has only what is not decoded yet
	name string // of that stream

	decoderFile

	warnedOfBytes bool
	judged        bool // It is settled whether the input looks like UTF-8.
	evidence      int  // how many characters have spoken for that
}

// decoderFile is what a decoder knows of the file that it is reading.
type decoderFile struct {
	charset *charset // nil: it is not known yet
	raw     []byte   // read, and in no record yet
	padding int      // bytes at the start of raw that the file lacks there
	decoded int      // bytes of raw
	text    []byte   // decoded, and not yet returned
	end     error    // follows text: io.EOF or ErrNextFile
	over    bool     // ErrNextFile was returned.
}

// A reopener is a Source that can read the start of a file again, for its byte order mark.
type reopener interface {
	Reopen(path string) (io.ReadCloser, error)
}

// decoding returns a function that reads the text of a stream as UTF-8.
func decoding(c Config, name string, from readFunc) readFunc {
	if c.Encoding == "" || c.CSV {
		return from
	}
	return (&decoder{cfg: WithSharedWarnings(c), from: from, name: name}).read
}

func (d *decoder) read(ctx context.Context, p []byte) (int, error) {
	if d.over {
		d.forget()
	}
	for len(d.text) == 0 && d.end == nil {
		n, err := d.from(ctx, p)
		d.raw = append(d.raw, p[:n]...)
		switch {
		case errors.Is(err, io.EOF), errors.Is(err, ErrNextFile):
			d.end = err
		case errors.Is(err, ErrRewind):
			d.forget()
			return 0, err
		case err != nil:
			return 0, err
		}
		if d.charset == nil {
			if err := d.begin(); err != nil {
				return 0, err
			}
		}
		if d.charset != nil {
			d.decode()
		}
	}
	if len(d.text) == 0 {
		d.over = errors.Is(d.end, ErrNextFile)
		return 0, d.end
	}
	n := copy(p, d.text)
	d.text = rest(d.text, n)
	return n, nil
}

// rest returns b without its first n bytes. It frees a buffer that is used up, since a followed glob has thousands of decoders.
func rest(b []byte, n int) []byte {
	if n == len(b) {
		return nil
	}
	return b[n:]
}

func (d *decoder) at() (name string, offset int64) {
	if d.src == nil {
		return d.name, 0
	}
	return d.src.Location()
}

// begin finds the charset of a file, unless too little of it has been read.
func (d *decoder) begin() error {
	if len(d.raw) == 0 || d.end == nil && beginsMark(d.raw) {
		return nil
	}
	name, offset := d.at()
	if offset == 0 && formatOf(d.raw) != nil {
		return refuseBinary(name, d.raw, false)
	}
	head := d.raw
	if files, ok := d.src.(reopener); ok && offset > 0 {
		in, err := files.Reopen(name)
		if err != nil {
			return err
		}
		defer in.Close()
		head, err = io.ReadAll(io.LimitReader(in, markBytesMax))
		if err != nil {
			return err
		}
	}
	d.charset = charsetOf(d.cfg, head)
	if bytes.HasPrefix(d.raw, []byte(d.charset.mark)) {
		d.decoded = len(d.charset.mark)
	}
	if d.charset.wide() && offset%2 == 1 {
		// A follower has skipped a leading NUL, which is half of a big-endian character, or half of a little-endian newline.
		d.raw = slices.Insert(d.raw, 0, 0)
		d.padding = 1
		d.decoded = 2 * bytes.IndexByte(d.charset.lineEnd, 0)
	}
	return nil
}

// decode turns the new bytes into text, which must be empty.
func (d *decoder) decode() {
	raw := d.raw[d.decoded:]
	text, n := d.charset.appendText(nil, raw, d.end != nil)
	raw = raw[:n]
	d.text = text
	d.decoded += n
	if !d.judged && d.looksLikeUTF8(raw) {
		d.warn("the input looks like UTF-8, and is decoded as another encoding", "leave encoding out if its letters arrive garbled")
	}
	if !d.warnedOfBytes && d.charset.lost(text, raw) {
		d.warnedOfBytes = true
		d.warn("bytes that do not fit the encoding become U+FFFD", "correct the key encoding of the tap")
	}
	if d.src == nil {
		d.take(d.decoded)
	}
}

func (d *decoder) warn(message, remedy string) {
	name, _ := d.at()
	d.cfg.warnOnce(message, "file", name, "encoding", d.charset.name, "remedy", remedy)
}

// evidenceMin is how many characters must speak for UTF-8 where an encoding has sequences of bytes. Every seventh character of GBK is
// valid UTF-8 by chance.
const evidenceMin = 6

// looksLikeUTF8 reports true once the bytes so far are unlikely to be in the tap's encoding.
func (d *decoder) looksLikeUTF8(raw []byte) bool {
	wide := d.charset.wide()
	if d.charset.mark != "" || d.charset.name == "utf-8" {
		return false
	}
	if !utf8.Valid(raw) || wide && bytes.IndexByte(raw, 0) >= 0 {
		d.judged = true
		return false
	}
	for _, r := range string(raw) {
		if wide || r >= utf8.RuneSelf {
			d.evidence++
		}
	}
	_, oneByte := d.charset.encoding.(*charmap.Charmap)
	d.judged = (d.evidence >= evidenceMin || oneByte && d.evidence > 0) && (!wide || bytes.Contains(raw, newline))
	return d.judged
}

// source returns the bytes of the file that have become the next text of the reader. If that text ends within a line, they have all of
// the line that is decoded. The reader then skips the rest of it, or the file has ended.
func (d *decoder) source(text []byte) []byte {
	if d == nil {
		return text
	}
	return d.sourceOfLines(bytes.Count(text, newline), !bytes.HasSuffix(text, newline))
}

func (d *decoder) sourceOfLines(lines int, unended bool) []byte {
	if d.charset == nil {
		return nil
	}
	n := 0
	for range lines {
		line, _ := d.charset.firstLine(d.raw[n:d.decoded])
		n += len(line) + len(d.charset.lineEnd)
	}
	if unended {
		line, _ := d.charset.firstLine(d.raw[n:d.decoded])
		n += len(line)
	}
	return d.raw[min(d.padding, n):n]
}

// take drops the n bytes that source has returned.
func (d *decoder) take(n int) {
	if d == nil || n == 0 {
		return
	}
	d.raw = rest(d.raw, d.padding+n)
	d.decoded -= d.padding + n
	d.padding = 0
}

// hasLeftover reports whether a file has ended with bytes that are in no record, as one that has only a byte order mark does.
func (d *decoder) hasLeftover() bool { return d != nil && d.over && len(d.raw) > 0 }

// wide reports whether the present file is UTF-16.
func (d *decoder) wide() bool { return d != nil && d.charset != nil && d.charset.wide() }

// forget drops all that was read of the present file.
func (d *decoder) forget() {
	if d != nil {
		d.decoderFile = decoderFile{}
	}
}

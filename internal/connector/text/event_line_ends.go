package text

// Some logs end their lines with CR alone. In others, a CR is part of a line, as in a progress bar. A complete file is
// taken for the first kind if its start has a CR and no LF, and is converted as it is read. Input that is still arriving
// cannot be classified in advance, so it only gets a warning.

import (
	"bufio"
	"bytes"
	"io"
)

// lineEndSniffBytes is how much of a file must be free of LF for its CRs to count as line ends.
const lineEndSniffBytes = 64 << 10

// hasOnlyCRLineEnds reports whether text has several lines that end in CR, and no LF. UTF-16, which has NULs, never does.
func hasOnlyCRLineEnds(text []byte) bool {
	return !bytes.ContainsAny(text, "\n\x00") && bytes.IndexByte(bytes.Trim(text, "\r"), '\r') >= 0
}

// withCRConversion returns a FileDecoder that turns each CR of f into LF, if the lines of f end in CR alone. base
// decompresses f, or is nil.
func withCRConversion(f InputFile, base *FileDecoder) *FileDecoder {
	dec := base
	if dec == nil {
		// Stop at the first LF, so that an ordinary log costs one small read. The next read reports any error.
		head, _ := bufio.NewReader(io.NewSectionReader(f, 0, lineEndSniffBytes)).ReadBytes('\n')
		if !hasOnlyCRLineEnds(head) {
			return nil
		}
		dec = newFileDecoder(f, f.Name(), "")
		dec.decompressed = dec.input
	}
	text := bufio.NewReaderSize(readerAdapter(dec.readDecompressed), lineEndSniffBytes)
	var sniffed, converts bool
	dec.converter = readerAdapter(func(p []byte) (int, error) {
		if !sniffed {
			head, _ := text.Peek(lineEndSniffBytes) // readDecompressed returns any error again.
			sniffed, converts = true, hasOnlyCRLineEnds(head)
		}
		n, err := text.Read(p)
		for i := 0; converts && i < n; i++ {
			if p[i] == '\r' {
				p[i] = '\n'
			}
		}
		return n, err
	})
	return dec
}

// warnOfCRLineEnds warns if a CR alone seems to end a line of the event at the start of text: either the input has no
// other line end so far, or the start of an event follows the CR.
func (r *EventReader) warnOfCRLineEnds(text []byte, result JoinResult) {
	if result.Reach > 0 {
		text = text[:result.Reach]
	}
	_, rest, found := bytes.Cut(text, []byte("\r"))
	if !found {
		return
	}
	name, offset := r.src.Location()
	suspect := offset == 0 && r.textBytes == 0 && hasOnlyCRLineEnds(text)
	if j := r.joiner; j.pattern != nil && !j.matchesContinuation && j.format == "" {
		for line := range bytes.SplitSeq(rest, []byte("\r")) {
			line, _, _ = bytes.Cut(line, newline)
			suspect = suspect || len(line) > 0 && j.pattern.Match(line)
		}
	}
	if suspect {
		r.cfg.warnOnce("lines seem to end in CR alone, so they run together", "file", name, "remedy", `convert the input first, as with tr '\r' '\n'`)
	}
}

package endpoint

// This file turns the body of a response into the text that the endpoint meant: it undoes compression and indentation,
// and recognizes a JSON body that never arrived.

import (
	"bufio"
	"bytes"
	"compress/flate"
	"compress/gzip"
	"compress/zlib"
	"fmt"
	"io"
	"mime"
	"net/http"
	"slices"
	"strings"

	"github.com/klauspost/compress/zstd"

	"weir/internal/base/jsonl"
)

// maxZstdWindowBytes limits the history that one zstd response can make its decoder keep. HTTP allows 8 MiB (RFC 9659),
// and the highest levels of some libraries use more.
const maxZstdWindowBytes = 32 << 20

// contentCodings are the values of Content-Encoding that transform a body: those of IANA's registry, and the unregistered
// compressions that servers offer. Any other value, such as "UTF-8" or "none", is a mistaken label, which browsers ignore too.
var contentCodings = []string{
	"aes128gcm", "br", "compress", "dcb", "dcz", "deflate", "exi", "gzip", "pack200-gzip", "x-compress", "x-gzip", "zstd",
	"bzip2", "lz4", "lzma", "snappy", "xz",
}

// decodeBody makes resp.Body undo the response's Content-Encoding. net/http does that only for gzip, and only if the
// request has no Accept-Encoding of its own. The caller must limit how much it reads, because a small body can expand
// without bound.
func decodeBody(resp *http.Response) {
	labels := strings.ToLower(strings.Join(resp.Header.Values("Content-Encoding"), ","))
	codings := strings.FieldsFunc(labels, func(c rune) bool { return c == ',' || c == ' ' || c == '\t' })
	codings = slices.DeleteFunc(codings, func(coding string) bool { return !slices.Contains(contentCodings, coding) })
	if encoding := strings.Join(codings, ", "); encoding != "" {
		resp.Body = &decodingReader{encoded: resp.Body, encoding: encoding}
	}
}

// A decodingReader decompresses a body. The first Read creates the decoder, so a body that nobody needs cannot fail.
type decodingReader struct {
	encoded  io.ReadCloser
	encoding string
	decoder  io.ReadCloser
	openErr  error
}

func (r *decodingReader) Read(p []byte) (int, error) {
	if r.decoder == nil && r.openErr == nil {
		r.decoder, r.openErr = newDecoder(bufio.NewReader(r.encoded), r.encoding)
	}
	if r.openErr != nil {
		return 0, r.openErr
	}
	return r.decoder.Read(p)
}

func (r *decodingReader) Close() error {
	if r.decoder != nil && r.openErr == nil {
		_ = r.decoder.Close() // Read has reported any error.
	}
	return r.encoded.Close()
}

// newDecoder returns a reader of the decoded body. An empty body, such as that of a response to HEAD, gives io.EOF.
func newDecoder(body *bufio.Reader, encoding string) (io.ReadCloser, error) {
	head, err := body.Peek(2)
	if len(head) == 0 {
		return nil, err
	}
	switch encoding {
	case "gzip", "x-gzip":
		return gzip.NewReader(body)
	case "deflate":
		// The standard means the zlib format, whose header is a multiple of 31 (RFC 1950). Some servers omit that header.
		if len(head) == 2 && head[0]&0x0f == 8 && (int(head[0])<<8|int(head[1]))%31 == 0 {
			return zlib.NewReader(body)
		}
		return flate.NewReader(body), nil
	case "zstd":
		decoder, err := zstd.NewReader(body, zstd.WithDecoderConcurrency(1), zstd.WithDecoderLowmem(true), zstd.WithDecoderMaxWindow(maxZstdWindowBytes))
		if err != nil {
			return nil, err
		}
		return decoder.IOReadCloser(), nil
	}
	return nil, fmt.Errorf("weir cannot decode the Content-Encoding %.40q: name only gzip, deflate or zstd in the header Accept-Encoding", encoding)
}

// isBlankJSON reports whether a successful response claims to be JSON, but its body is blank. Some services send the
// status and blank lines to keep the connection open, and then give up. An empty body is regular after HEAD, and with a
// status such as 202 or 204.
func isBlankJSON(resp *http.Response, body []byte) bool {
	if !jsonl.IsBlank(body) || len(body) == 0 && (resp.StatusCode != http.StatusOK || resp.Request.Method == http.MethodHead) {
		return false
	}
	mediaType, _, _ := mime.ParseMediaType(resp.Header.Get("Content-Type")) // A bad parameter leaves the type usable.
	return mediaType == "application/json" || strings.HasSuffix(mediaType, "+json")
}

// FlattenJSON returns a response with each indented JSON object or array on a single line. Any other response is
// unchanged. Blank lines around a document that is not indented are removed only if the request had a single line,
// because they may otherwise be the responses to other lines.
func FlattenJSON(response []byte, requestIsOneLine bool) []byte {
	text := jsonl.Trim(response)
	if len(text) == 0 || text[0] != '{' && text[0] != '[' {
		return response
	}
	firstLine, _, isMultiline := bytes.Cut(text, newline)
	if !isMultiline {
		if requestIsOneLine && bytes.Contains(bytes.TrimSuffix(response, newline), newline) && jsonl.Valid(text) {
			return text
		}
		return response
	}
	if jsonl.Valid(firstLine) { // JSON Lines
		return response
	}
	documents, isJSON := jsonl.Values(text)
	if !isJSON {
		return response
	}
	for i := range documents {
		documents[i] = jsonl.ToSingleLine(documents[i])
	}
	return bytes.Join(documents, newline)
}

package endpoint

import (
	"bytes"

	"weir/internal/base/jsonl"
	"weir/stream"
)

// needsSeveralRequests reports whether a record has several lines, each of which fills in the URL's fields.
func (c *Client) needsSeveralRequests(r *stream.Record) bool {
	return c.url.HasFields() && !r.IsIndivisible() && bytes.Contains(jsonl.Trim(r.Body), newline)
}

// requestContent describes what the request for a line contains of it: the values of the URL's fields, and whether the
// method sends a body.
func (c *Client) requestContent(line []byte) (urlFields [][]byte, sendsBody bool, err error) {
	urlFields, err = c.url.FieldValues(line)
	return urlFields, c.hasBody(), err
}

// sendsField reports whether the request for a document may depend on one of its top-level fields.
func (h *Handler) sendsField(name string) bool {
	return h.client.url.MayRead(name) || h.client.hasBody() && (h.body == nil || h.body.MayRead(name))
}
